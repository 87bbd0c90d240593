//! Inputs and outputs of a node: plain data, one enum each, so that everything a node did can be replayed exactly.
//!
//! The *host* is the code that runs the node and does its I/O: the driver or the simulator. A *link* is a stream
//! connection to a peer, a *run* is consecutive log entries of one term, and a *baseline* is the log position of a
//! snapshot.
//!
//! A *turn* is one iteration of the host's event loop. The *state machine host* applies committed commands, usually on
//! a thread of its own. A snapshot is first *taken* (written), and then *kept* (made permanent by the storage). It
//! travels in *pieces* of 256 KiB. *Leader tasks* are application code that must run on one node at a time, during the
//! leader's [`Tenure`]. A *store* is a node's identity, vote, log and snapshots on disk.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::topics;
use crate::coordination::{self, LockRequest, OwnLocks};
use crate::health::{Causes, Condition};
pub use crate::health::{Problem, ProblemKind};
pub use crate::log::proposal::{CommandBuffer, CommandKind, Commands, Outcome, Refused};
use crate::log::snapshots::Received;
use crate::log::storage::{Baseline, Fetched, KnownPeer, LatentDamage, StorageError, Write};
use crate::machine::{Applied, Unblocked};
pub use crate::raft::LeaderInfo;
use crate::swim;
pub use crate::swim::{Member, MemberState, Meta};
pub use crate::wire::message::Change;
use crate::{CommandId, Generation, GroupId, Index, Instant, LogId, LogTime, NodeId, Run, Term, WriteSeq};

/// A stream connection. Links that the core dials get odd numbers. Accepted links get rising even numbers from the
/// driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// Identifies a request of the application. The driver chooses the number, and the answer repeats it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// How a link has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkEnd {
    /// The dialled host has answered that no process listens at the address.
    Refused,
    /// The other side has taken the connection, and has ended it, for example because it has another key.
    Closed,
    /// Anything else, such as a timeout or a missing route.
    Failed,
}

#[derive(Clone, Debug)]
pub enum Input {
    Datagram {
        from: SocketAddr,
        bytes: Bytes,
    },
    /// A datagram from the multicast group.
    Announcement {
        from: SocketAddr,
        bytes: Bytes,
    },
    /// Answers [`Output::Discover`]. The addresses may include this node's own.
    Discovered(Vec<SocketAddr>),
    /// A link that this node dialled is up.
    Connected(LinkId),
    Accepted {
        link: LinkId,
        from: SocketAddr,
    },
    /// The peer on an accepted link has sent bytes that are valid for the cluster key, although they may be a replay.
    /// Its greeting follows.
    Opened(LinkId),
    /// One frame, without its length prefix.
    Frame {
        link: LinkId,
        bytes: Bytes,
    },
    /// A link has ended, or dialling has failed. The host does not report links that the core closed.
    Disconnected {
        link: LinkId,
        reason: String,
        end: LinkEnd,
    },

    /// All writes up to and including this number are durable.
    Written(WriteSeq),
    /// Storage failed. Nothing may be written after a failed write, so consensus stops on this node.
    StorageFailed(String),
    /// The reason why the storage is full, or `None` once it has space. A full storage accepts no commands.
    StorageFull(Option<String>),
    /// The verification of old files has found this damage, or all damage is gone.
    Verified(Option<LatentDamage>),
    /// Answers [`Output::Fetch`].
    Fetched(Fetched),
    /// Answers [`Output::Apply`].
    Applied(Applied),
    /// The state machine host has written a snapshot, or the reason why it could not.
    SnapshotTaken(Result<Baseline, String>),
    /// The storage has kept a snapshot.
    SnapshotKept(Baseline),
    /// Answers [`Output::GiveUpDamaged`].
    DamagedGivenUp,
    /// Answers [`Output::ReadPiece`] with the piece and the number of pieces of the snapshot.
    PieceRead {
        to: NodeId,
        index: Index,
        piece: u64,
        read: Result<(Bytes, u64), StorageError>,
    },
    /// Answers [`Output::Receive`]: how much of the snapshot is here, or why it cannot be stored.
    Received {
        index: Index,
        received: Result<Received, String>,
    },

    /// A batch of commands. `request` is that of the first one, and the others have the following numbers.
    Submit {
        request: RequestId,
        commands: Commands,
    },
    /// Asks again for the outcome of a command that was reported as [`Outcome::Unknown`].
    Resubmit {
        request: RequestId,
        id: CommandId,
    },
    /// Asks for the index of a linearizable read; answered by [`Output::ReadReady`].
    Read {
        request: RequestId,
        /// The leader may answer by its lease. The request must have arrived before the time of this turn.
        by_lease: bool,
    },
    /// Asks for another configuration or leader; answered by [`Output::Changed`].
    Change {
        request: RequestId,
        change: Change,
    },
    /// The host begins or ends loading a state from a snapshot.
    LoadingState(bool),
    /// Publishes new metadata of this node to the other members.
    Advertise(Meta),
    /// A message of the application for other members.
    Message(topics::Input),
    /// The application wants a lock. A *waiter* is one such request. The host numbers the waiters, and never uses a
    /// number again.
    Acquire {
        waiter: u64,
        request: LockRequest,
    },
    /// The application gives up a lock, or stops waiting for it.
    Release {
        waiter: u64,
    },
    /// The replicated state of the locks has changed for this process. The host passes this in before the
    /// [`Input::Applied`] of the same step.
    OwnLocks(OwnLocks),
    /// For tests: a leader moves the log time forward to this value, unless it is there already. Locks can end early.
    SkipTo(LogTime),
    /// The present trouble of this node that only the host sees, such as full memory. The leader learns of it.
    HostCauses(Causes),
    /// The application has tasks that the leader must run. From now on, a leader has a [`Tenure`].
    LeaderTasks,
    /// All leader tasks have ended, after a [`Tenure`] that is ending.
    TasksEnded,
    /// An extension of the tenure reached the host after the old end had passed. Tasks may have seen that end, so the
    /// tenure is over.
    TenureLost,
    /// Gives the leadership to another node, once the leader tasks have ended. From then on, this node leads only if no
    /// other one does. Answered by [`Output::Changed`].
    HandOver {
        request: RequestId,
    },
    /// Asks the leader once to raise the log to this format version, if all nodes read it. A later [`Input::Applied`]
    /// shows the result in its `builds`.
    RaiseFormat(u32),
    /// Stops the node. The last output is [`Output::Stopped`]. A voter may first give its vote away (rule 30).
    Shutdown,
    /// Leaves the configuration and the membership, then stops. Answered by [`Output::Changed`]. If the cluster needs
    /// this node, it stays.
    Leave {
        request: RequestId,
    },
}

impl Input {
    /// The memory that this input takes. A host with too much waiting input stops reading links and drops datagrams.
    pub fn waiting_bytes(&self) -> usize {
        let carried = match self {
            Input::Datagram { bytes, .. } | Input::Announcement { bytes, .. } | Input::Frame { bytes, .. } => {
                bytes.len()
            }
            _ => 0,
        };
        // Even an empty frame takes memory and time.
        64 + carried
    }
}

/// The host may execute every output as soon as it is polled, in the order of polling.
#[derive(Clone, Debug)]
pub enum Output {
    Datagram {
        to: SocketAddr,
        /// At most 1,232 bytes by default.
        bytes: Bytes,
    },
    /// Ask every discovery source for addresses, and resolve names again. Answer with [`Input::Discovered`].
    Discover,
    /// Send this on the multicast group, if there is one.
    Announce(Bytes),
    /// Answer with [`Input::Connected`] or [`Input::Disconnected`].
    Connect {
        link: LinkId,
        to: SocketAddr,
    },
    /// Queue a frame on a link. The control lane overtakes the others, and each lane keeps its order.
    Frame {
        link: LinkId,
        lane: Lane,
        /// Without the length prefix; at most 64 KiB.
        bytes: Bytes,
    },
    /// Close a link. Frames that are already queued are still sent where possible.
    Close(LinkId),

    /// Execute the writes in order; answer with [`Input::Written`].
    Write(Write),
    /// Read runs back from the log; answer with [`Input::Fetched`].
    Fetch {
        group: GroupId,
        first: Index,
        last: Index,
        /// Stop after this many bytes, but return at least one entry.
        bytes_max: usize,
    },
    /// Begin with the state at this baseline, which may be in a snapshot. Runs to apply follow.
    Restore(Baseline),
    /// Apply committed runs in order; answer with [`Input::Applied`].
    Apply(Vec<Run>),
    /// The log durably holds the committed entries up to this one. Only a node with a machine on disk is told.
    Durable(Index),
    /// Write a snapshot even if none is due. The storage is full, or the snapshot at `damaged` cannot be read.
    TakeSnapshot {
        damaged: Option<Index>,
    },
    /// Keep this snapshot, so that a restart begins with it; answer with [`Input::SnapshotKept`].
    KeepSnapshot(Baseline),
    /// Free the log up to this baseline.
    FreeLog(Baseline),
    /// The cluster no longer needs the damaged stores of this node, so set them aside; answer with
    /// [`Input::DamagedGivenUp`].
    GiveUpDamaged,
    /// This restored node has found a leader of its original cluster. It must not start again by itself (rule 46).
    RefuseRestore,
    /// Read a piece of a kept snapshot for a peer; answer with [`Input::PieceRead`].
    ReadPiece {
        to: NodeId,
        index: Index,
        piece: u64,
    },
    /// Pass these arguments to [`Host::receive`](crate::machine::Host::receive); answer with [`Input::Received`].
    Receive {
        index: Index,
        piece: Option<(u64, Bytes)>,
    },
    /// This node has a new id. The state machine host must know it.
    Renamed {
        node: NodeId,
        generation: Generation,
    },
    /// Save the peers' addresses and generations. Nothing waits for this, so it is not part of the write stream.
    RememberPeers(Vec<KnownPeer>),

    /// Answers [`Input::Submit`] and [`Input::Resubmit`]: the outcomes of `request` and of those that follow it. The
    /// outcomes of a batch may come in several parts.
    Submitted {
        request: RequestId,
        outcomes: Vec<Outcome>,
    },
    /// Answers [`Input::Read`]: the state may be read once the machine has applied this index.
    ReadReady {
        request: RequestId,
        index: Result<Index, Refused>,
    },
    /// Answers [`Input::Change`], [`Input::HandOver`] and [`Input::Leave`]: it is done, or the reason why it is not.
    Changed {
        request: RequestId,
        result: Result<(), Unchanged>,
    },
    /// The present tenure of this node, or `None` if it has none. When the time is up, the host ends the leader tasks,
    /// even if it hears no more from the node.
    Tenure(Option<Tenure>),
    /// An event about the locks that the application wants or holds.
    Lock(coordination::LockEvent),
    /// Answers [`Input::Acquire`] or [`Input::Release`]: the node could not do it. The waiter no longer exists, but its
    /// lock may stay busy for some seconds.
    LockRefused {
        waiter: u64,
        refused: Refused,
    },
    /// A message of another member for the application.
    Message(topics::Output),
    Event(Event),
    /// The node has stopped. No output follows.
    Stopped,
}

/// Why a change is not done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unchanged {
    #[error("{0}")]
    Refused(String),
    /// No leader was asked for the change.
    #[error("{0}")]
    Unavailable(String),
    /// A leader may still make the change.
    #[error("{0}")]
    Unknown(String),
}

/// A leader's lease for running leader tasks, so that no two nodes run them at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "lease")]
pub struct Tenure {
    pub term: Term,
    /// The fencing token: the index of the first entry of this leader, plus the offset of the last recovery
    /// ([`crate::log::recovery`]). Later tenures have higher tokens.
    pub token: Index,
    /// The tenure ends at this time, unless the node extends it.
    pub until: Instant,
    /// The node is stopping. Tasks must end soon.
    pub is_ending: bool,
}

/// A send queue of a link. Each link has three, so that a heartbeat never waits for data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "priority")]
pub enum Lane {
    /// Votes, heartbeats and responses.
    Control,
    /// Runs, resignations, forwarded commands and pieces of snapshots.
    Log,
    /// Messages between applications. This lane and the log lane take turns.
    Messages,
}

/// The Raft role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Consensus is off or has stopped, or this node is not part of a cluster yet.
    None,
    /// The node receives the log and has no vote.
    Learner,
    /// The node follows a leader, or waits for one.
    Follower,
    /// The node asks for votes to become the leader.
    Candidate,
    /// The node leads the cluster.
    Leader,
}

/// An event for the application. The host adds the time of the current turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Joined(Member),
    Left(Member),
    /// The member was declared dead.
    Failed(Member),
    Suspected(Member),
    /// The member is no longer suspected, announced a restart, or has restarted.
    StatusChanged(Member),
    AddressChanged(Member),
    MetaChanged(Member),
    /// The member was suspected this many times since the last report about it.
    Flapping {
        member: Member,
        count: u32,
    },
    /// This node hears no other member any more.
    Isolated,
    Reconnected,
    /// The leader that this node knows, if any.
    LeaderChanged(Option<LeaderInfo>),
    /// This node has formed or joined the cluster.
    Formed(crate::ClusterUuid),
    Warning(String),
    ConsensusStopped(String),
    /// The storage has found corruption. The text says what the node does about it.
    Damaged(String),
    Repaired(String),
    /// Another process runs on a copy of a data directory. This node keeps its id.
    IdentityClash(String),
    /// A peer has proved that this process runs on an old copy of its data directory, so this node takes a new id.
    IdentityOutdated(String),
}

impl Event {
    /// The member that has changed.
    pub fn member(&self) -> Option<&Member> {
        match self {
            Event::Joined(member)
            | Event::Left(member)
            | Event::Failed(member)
            | Event::Suspected(member)
            | Event::StatusChanged(member)
            | Event::AddressChanged(member)
            | Event::MetaChanged(member) => Some(member),
            _ => None,
        }
    }
}

impl From<swim::Event> for Event {
    fn from(event: swim::Event) -> Self {
        match event {
            swim::Event::Joined(member) => Event::Joined(member),
            swim::Event::Left(member) => Event::Left(member),
            swim::Event::Failed(member) => Event::Failed(member),
            swim::Event::Suspected(member) => Event::Suspected(member),
            swim::Event::StatusChanged(member) => Event::StatusChanged(member),
            swim::Event::AddressChanged(member) => Event::AddressChanged(member),
            swim::Event::MetaChanged(member) => Event::MetaChanged(member),
            swim::Event::Isolated => Event::Isolated,
            swim::Event::Reconnected => Event::Reconnected,
            swim::Event::Warning(text) => Event::Warning(text),
        }
    }
}

/// The state of a node. The driver publishes its changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub role: Role,
    pub term: Term,
    pub leader: Option<LeaderInfo>,
    pub commit: Index,
    pub applied: Index,
    /// This node has applied everything that the leader had committed when this node began to follow it, and the log
    /// says what its build can read.
    pub ready: bool,
    pub stage: Stage,
    /// The cluster that this node is part of, or has met and waits to join.
    pub uuid: Option<crate::ClusterUuid>,
    /// The entry with the latest configuration, which [`Raft`](crate::raft::Raft) returns.
    pub configured_at: LogId,
    /// The next change of the configuration, or what the leader waits for. Only the leader knows.
    pub outlook: Option<Arc<str>>,
    /// The snapshot that this node is getting from the leader.
    pub receiving: Option<Receiving>,
    /// The latest report about damage in this process.
    pub damage: Option<Arc<str>>,
    /// The causes of trouble on this node, which decide whether it leads, is ready and takes work.
    pub condition: Condition,
    /// The problems beside the one that `stage` may state.
    pub problems: Arc<[Problem]>,
    /// How many more voters may fail. `None` until the leader has said it.
    pub tolerates: Option<usize>,
    /// The zones whose loss would stop the cluster. `None` until the leader has said it, and if no voter has a zone.
    pub critical_zones: Option<Arc<[String]>>,
    /// At this time, the leader had led for this long. `None` until the leader has said it.
    pub leader_age: Option<(Instant, Duration)>,
    /// The peers whose links have had trouble.
    pub links: Arc<[(NodeId, LinkHealth)]>,
}

/// The health of the links to one peer. Other connections to its host probably have the same problems.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkHealth {
    /// The peer has not answered for about an election timeout.
    pub is_silent: bool,
    /// How often a link was dead although a new connection worked.
    pub replacements: u64,
}

/// The progress of a snapshot that a node gets from the leader, because it needs deleted entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receiving {
    /// The snapshot has the state after this entry.
    pub index: Index,
    /// The bytes that this node has stored, in whole pieces of 256 KiB.
    pub bytes: u64,
    /// The size of the snapshot, in whole pieces of 256 KiB.
    pub of: u64,
}

/// The stage in the life of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stage {
    /// This node is not part of a cluster yet.
    Forming {
        /// The missing nodes, for example `waiting for 1 of 3: n2`.
        waiting: String,
    },
    /// The cluster exists, but this node knows no leader.
    WaitingForLeader {
        /// The reason, in plain words.
        waiting: String,
    },
    /// This node cannot apply the next command: its state machine was not attached with `replicate`, or has failed.
    WaitingForMachine {
        /// The reason, in plain words.
        waiting: String,
    },
    /// The node works.
    Working,
    /// The node, or consensus on it, has stopped.
    Stopped {
        /// The reason, in plain words.
        reason: String,
    },
}

impl From<Unblocked> for Input {
    fn from(unblocked: Unblocked) -> Self {
        match unblocked {
            Unblocked::Taken(taken) => Input::SnapshotTaken(taken),
            Unblocked::Received(index, received) => Input::Received { index, received: Ok(received) },
        }
    }
}
