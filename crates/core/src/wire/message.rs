//! Messages between nodes on links (stream connections): plain data, which `wire` encodes.
//!
//! The *configuration* is the list of voters and learners, and a *group* is one Raft log. A *baseline* is the metadata
//! of a snapshot. A *run* is consecutive log entries of one term. An *echo* is a ping.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;

use crate::bootstrap;
use crate::health::Causes;
use crate::log::storage::Baseline;
use crate::swim::Meta;
use crate::{
    ClusterUuid, Generation, GroupId, Index, Instant, LogId, NodeId, Nonce, Run, RunKind, Term, WallTime, raft,
};

/// The version of the messages on links that this build knows. Raise it with each message that the last release
/// cannot decode, and send that message only to peers with the new version.
pub const PROTOCOL: u32 = 7;
/// The version of the last release. A peer with a lower one is refused (`releases.rs`).
pub(crate) const PROTOCOL_MIN: u32 = 7;
/// The most bytes of a message or an answer of the application.
pub const BYTES_MAX: usize = 1 << 20;
pub const TOPIC_BYTES_MAX: usize = 64;
/// A piece fits into one frame, with its head in any encoding.
pub const PIECE_BYTES_MAX: usize = 32 << 10;
/// Each message and each piece counts as this much longer, so that empty ones fill a queue, too.
pub const OVERHEAD_BYTES: usize = 256;

#[derive(Clone, Debug, PartialEq)]
pub enum PeerMessage {
    /// The first message on a link, from the node that dialled.
    Hello(Box<Hello>),
    /// Accepts a `Hello`. The link now carries messages from the node that dialled.
    Welcome(Box<Hello>),
    /// Rejects a `Hello`. The link is closed.
    Refused(Refusal),
    Raft {
        group: GroupId,
        message: raft::Message,
    },
    Bootstrap(bootstrap::Message),
    Forward(Forward),
    /// Answers a `Forward` immediately, without waiting for the disk.
    ForwardResponse(ForwardResponse),
    /// Asks the leader for the index that a linearizable read must wait for.
    ReadIndex {
        group: GroupId,
        question: Question,
    },
    ReadIndexResponse {
        group: GroupId,
        id: u64,
        /// `None` if the asked node does not lead or has too many reads waiting.
        index: Option<Index>,
    },
    /// The leader has a snapshot at this baseline, and no longer has the entries that the receiver needs next.
    SnapshotOffer {
        group: GroupId,
        baseline: Baseline,
    },
    /// Asks for a piece of a snapshot.
    SnapshotRequest {
        group: GroupId,
        index: Index,
        piece: u64,
    },
    SnapshotPiece {
        group: GroupId,
        index: Index,
        piece: u64,
        /// The number of pieces of the whole snapshot.
        of: u64,
        bytes: Bytes,
    },
    /// Asks the leader for a change of the configuration. A leader asks another node to leave with `Change::Remove`.
    Change {
        group: GroupId,
        change: Change,
    },
    ChangeRefused {
        group: GroupId,
        change: Change,
        reason: String,
        /// The change may become possible soon, so the asking node waits.
        may_pass: bool,
    },
    /// A part of a message between applications.
    Piece(Piece),
    /// Flow control: pieces of this [cost](Piece::cost) have arrived, so the sender may send more. A receipt travels
    /// back on the link that carried them. With 0, it is a keepalive.
    Receipt(u32),
    Report(Report),
    /// A ping, with the time of the sender. As the first message of a link, it only tests the path, and the link then
    /// ends.
    #[doc(alias = "ping")]
    Echo(Instant),
    /// Travels back on the link that carried the echo, and repeats its time.
    EchoResponse(Instant, Pace, Option<Findings>),
}

/// A ReadIndex request for all reads that wait at one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "ReadIndex")]
pub struct Question {
    /// The asking node has never used this id, not even in an earlier process.
    pub id: u64,
    /// The leader may answer by its lease, without asking a quorum.
    pub by_lease: bool,
    /// The term of the asking node.
    pub term: Term,
}

/// How quick a node is, by its own measurements, and its date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[doc(alias = "latency")]
pub struct Pace {
    /// The usual time until a write is durable, or the age of an unfinished write if that is more.
    pub disk: Duration,
    /// The time of the last write that has ended.
    pub last_write: Duration,
    /// The process often wakes this much too late.
    pub lateness: Duration,
    /// The round trip within which a quorum answers.
    pub to_quorum: Duration,
    pub to_leader: Duration,
    /// The node is much slower than a quorum of the others.
    pub is_slow: bool,
    /// The node has recently given up the leadership because it was slow.
    pub has_yielded: bool,
    /// The wall clock at the time of the answer.
    pub date: Option<WallTime>,
    /// A majority of the voters has another date.
    pub has_wrong_date: bool,
    /// The last applied entry. `None` while apply waits for a state machine.
    pub applied: Option<Index>,
}

/// The trouble that a node finds in itself and in its links. The leader cannot see either.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Findings {
    pub causes: Causes,
    /// A digest of the nodes in the sender's configuration. The sender says nothing about a node that it does not know.
    pub nodes_digest: u64,
    /// The nodes to which the sender has no working link now.
    pub unreached: Vec<NodeId>,
}

/// The leader tells the other nodes what only it knows about the health of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub group: GroupId,
    pub term: Term,
    /// The time since the election.
    pub leads_for: Duration,
    /// The nodes of the configuration on which the cluster cannot rely now.
    pub hindered: Vec<(NodeId, Hindrance)>,
    /// The zones whose loss would stop the cluster, sorted. `None` if no voter has a zone.
    pub critical_zones: Option<Vec<String>>,
    /// The pairs of voters that answer the leader, but have lacked a link to each other for some seconds.
    pub unlinked: Vec<[NodeId; 2]>,
    /// How many more voters may fail.
    pub tolerates: Option<usize>,
}

/// Why the cluster cannot rely on a node now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "impairment")]
pub enum Hindrance {
    /// The node does not answer the leader.
    Silent,
    /// The node answers, but entries do not reach its disk in time.
    Behind,
    /// The node still stores entries, but it is stopping, its storage is full, or a state machine has halted.
    Unfit,
}

/// A part of a message between applications. The pieces of one message follow each other.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias = "chunk")]
pub struct Piece {
    pub kind: Kind,
    pub topic: String,
    pub bytes: Bytes,
    pub is_last: bool,
}

impl Piece {
    /// The bytes that this piece counts for in the flow control of its link.
    pub fn cost(&self) -> usize {
        self.bytes.len() + OVERHEAD_BYTES
    }
}

/// The kind of a message between applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Earlier messages may be lost, and an unfinished one will not be finished.
    Gap,
    /// A message that needs no answer.
    Plain,
    /// The answer repeats the number.
    Request(u64),
    Answer(u64, Option<Unanswered>),
}

/// A request for another configuration or leader. A node repeats it until it sees the result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Sets how many voters the leader should keep. 0: it leaves them alone.
    KeepVoters(u32),
    /// Exactly these nodes should vote. The ids are sorted. All other voters become learners.
    Voters(Vec<NodeId>),
    Remove(NodeId),
    /// This voter is about to stop. If another node can take its place, it should.
    Replace(NodeId),
    /// This voter should be the leader.
    Lead(NodeId),
    /// This node is about to stop. Votes should move only if the other voters would be no majority. The log cannot
    /// show that, so the request ends with a refusal: no further change is required, or none is possible.
    DoWithout(NodeId),
}

/// Why the leader cannot make a [`Change`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChangeRefusal {
    pub(crate) reason: String,
    /// The change may become possible, for example when a node answers again.
    pub(crate) may_pass: bool,
}

/// The greeting of a node on a link. It counts as proof of the sender's id and cluster. Reports of other nodes do not.
#[derive(Clone, Debug, PartialEq)]
pub struct Hello {
    /// The configured cluster id. Several clusters may have the same id by mistake; `uuid` distinguishes them.
    pub cluster_id: String,
    /// The cluster that the sender is part of, or has met and waits to join.
    pub uuid: Option<ClusterUuid>,
    pub from: NodeId,
    /// The node that the sender wants to reach; `None` if it only knows an address.
    pub to: Option<NodeId>,
    pub name: String,
    pub address: SocketAddr,
    /// The count of the sender's starts.
    pub generation: Generation,
    /// The random id of the sender's process.
    pub nonce: Nonce,
    /// The last entry of the sender's log.
    pub last: LogId,
    pub meta: Meta,
    /// `None` if the sender takes no part in consensus.
    pub bootstrap: Option<bootstrap::Hello>,
    /// The highest format version that the sender reads. Release 0.1.8 requires it.
    pub format_max: Option<u32>,
    /// The sender's [`PROTOCOL`].
    pub protocol: u32,
}

/// Why a `Hello` was refused, in words that help an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The cluster of the node that refuses.
    pub cluster_id: String,
    pub reason: String,
    /// The process with this nonce runs on an old copy of its data directory.
    pub outdated: Option<Nonce>,
}

/// Log entries for the leader of one term: commands, the request for a session, or the announcement of what a build can
/// read.
#[derive(Clone, Debug, PartialEq)]
pub struct Forward {
    /// Only the leader of the run's term may append it. The leader sets the index, times and hash.
    pub run: Run,
    /// A forward that was perhaps lost is sent again under the same number, so that the leader appends it at most once.
    pub number: u64,
    /// The sender no longer waits for answers to forwards below this number.
    pub answered_below: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardResponse {
    pub group: GroupId,
    pub number: u64,
    pub kind: RunKind,
    pub outcome: ForwardOutcome,
}

/// Whether the leader has appended a forward. A process that has refused a forward also refuses later copies of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForwardOutcome {
    /// The forward is in the leader's log, but may not be committed yet.
    Appended,
    NotLeading,
    Overloaded,
}

/// Why a request has no answer.
///
/// Inside a `slimcluster::MessageError`, the HTTP status is 503 for `NoHandler` and `Overloaded`, 504 for `Gone` and
/// `Timeout`, and 500 for the other reasons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unanswered {
    /// The member has no handler for the topic. The request was not handled.
    #[error("the member has no handler for the topic; call answer(..) there")]
    NoHandler,
    /// Too many requests are under way. The request was not handled. Try again.
    #[error("too many requests are under way; try again")]
    Overloaded,
    /// The handler ran, and panicked. See the log output of the destination node.
    #[error("the handler panicked; the log of the member says why")]
    Panicked,
    /// The handler ran, and its answer is too large.
    #[error("the answer has more than {BYTES_MAX} bytes; ask for smaller parts")]
    TooLarge,
    /// The handler ran, and its answer was dropped because a buffer was full.
    #[error("the request was handled, but too many answers were under way; ask for less at a time")]
    Dropped,
    /// The member is dead, or one of the two nodes has stopped. The member may have handled the request.
    #[error("the member or this node has stopped; the member may have handled the request")]
    Gone,
    /// The time is up. The member may have handled the request, or may still do so.
    #[error("the time is up; the member may have handled the request")]
    Timeout,
}
