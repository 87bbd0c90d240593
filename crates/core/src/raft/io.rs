//! The inputs and outputs of a Raft group, as plain data. A [`Run`] has consecutive log entries of one term.
//!
//! A *baseline* is the metadata of a snapshot, and the *base* is the entry after which the log starts. A *round* is one
//! numbered heartbeat. *Leader tasks* are application code that must run on one node at a time.

use std::time::Duration;

use super::message::{Fitness, Message};
use crate::base::invariant::Broken;
use crate::log::storage::{Baseline, Fetched, LogSummary};
use crate::{HardState, Index, Instant, LogId, NodeId, Run, RunKind, Term, WriteSeq};

/// The recovered state of a group. All of it is durable.
#[derive(Clone, Debug)]
pub struct RecoveredLog {
    pub hard_state: HardState,
    /// The log starts after its base. Everything up to the base is committed.
    pub log: LogSummary,
    /// The newest runs up to the end of the log, without gaps. The list may be empty.
    pub tail: Vec<Run>,
    /// The state machines begin with the state at this index.
    pub applied: Index,
}

/// Everything that can happen to a group, except proposals and reads, which are methods of `Raft`.
#[derive(Clone, Debug)]
pub enum Input {
    /// The deadline of `poll_timeout` has passed. A timeout that is early or late is harmless.
    Timeout,
    Message {
        /// The sender, whose node id and cluster are verified.
        from: NodeId,
        message: Message,
    },
    /// Every write up to and including this number is durable.
    Written(WriteSeq),
    /// Everything up to and including this index is applied.
    Applied(Index),
    /// The answer to [`Output::Fetch`]. Every fetch is answered exactly once, in any order.
    Fetched(Fetched),
    /// There is a new connection to the peer. Messages sent over an earlier connection may be lost.
    PeerConnected(NodeId),
    PeerDisconnected(NodeId),
    /// This node has restarted. Before that, it may have promised a leader not to vote for others for a while, and a
    /// lease read may rely on that.
    Restarted,
    /// A new process of the peer has greeted, and its log ends with `last`.
    PeerRestarted {
        peer: NodeId,
        last: LogId,
    },
    /// This node continues with its log under a new id, because its data directory was an old copy. No configuration
    /// has this id yet.
    Renamed(NodeId),
    /// A hint that the named node no longer leads.
    LeaderGone(NodeId),
    /// A leader steps down now, and names a successor if it can.
    Resign {
        /// The process is stopping. This node never starts an election again.
        is_final: bool,
    },
    /// Leadership transfer: a leader brings this voter, or any, to its last entry and resigns to it. Meanwhile it
    /// refuses proposals. If that takes longer than an election timeout, it continues to lead.
    #[doc(alias = "TransferLeadership")]
    HandOver(Option<NodeId>),
    /// A leader starts an election for itself in the next term, so that its leader tasks get a new fencing token.
    Reelect,
    /// How well this node could lead from now on.
    Fitness(Fitness),
}

/// Everything that a group asks its caller to do. Execute the outputs in order, without waiting for their results.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    Send {
        to: NodeId,
        /// The message may be lost, duplicated or overtaken.
        message: Message,
    },
    /// Make this durable after all earlier writes, then answer with [`Input::Written`].
    Write {
        /// Writes are numbered 1, 2, 3 and so on.
        seq: WriteSeq,
        /// Term and vote. They must be durable before the runs of the same write.
        hard_state: Option<HardState>,
        /// The log begins anew after this baseline.
        begins_after: Option<Box<Baseline>>,
        /// Each run replaces all entries from its first index on.
        runs: Vec<Run>,
    },
    /// Read durable runs back, then answer with [`Input::Fetched`].
    Fetch {
        first: Index,
        last: Index,
        /// Stop after this many bytes, but return at least one entry.
        bytes_max: usize,
    },
    /// Apply committed runs in order, then answer with [`Input::Applied`].
    Apply(Vec<Run>),
    /// This peer lacks entries that this leader has forgotten. Offer it a snapshot. This output repeats until the peer
    /// has caught up.
    OfferSnapshot { to: NodeId },
    ReadReady {
        id: ReadId,
        /// The caller may read the state once this node has applied this index.
        index: Index,
    },
    ReadFailed {
        /// The read was not confirmed before the leadership ended.
        id: ReadId,
    },
    /// The known leader has changed. `None`: no leader is known.
    LeaderChanged(Option<LeaderInfo>),
    /// The log has another latest configuration, committed or not.
    ConfigurationChanged,
    /// An invariant is broken. The group has stopped, and no output follows.
    Fatal(Fatal),
}

/// The leader that this node knows. A newer one may exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderInfo {
    pub id: NodeId,
    pub term: Term,
}

/// A leadership, as its leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The first entry of this leader, a no-op.
    pub opening: Index,
    pub elected: Instant,
    /// When the last round of messages began that a quorum has answered. At that time, no other leader was elected yet.
    pub heard: Option<Instant>,
    /// The leader may run the application's leader tasks until this long after `heard`. Its successors read this time
    /// from the log.
    pub tenure: Duration,
    /// A leadership transfer is under way.
    pub is_handing_over: bool,
}

/// Identifies a read. The caller chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// Why a proposal was refused. Nothing was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("this node does not lead")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    #[error("too many bytes are uncommitted")]
    Overloaded,
    #[error("a command of {bytes} bytes is over the limit of {bytes_max}")]
    TooLarge {
        bytes: usize,
        /// The option `entry_bytes_max`.
        bytes_max: usize,
    },
    /// Only Raft itself creates entries of this kind.
    #[error("entries of the kind {0:?} are not proposed")]
    Kind(RunKind),
    /// The group has stopped, or this node is stopping.
    #[error("this group has stopped")]
    Stopped,
}

/// Why the configuration was not changed. Nothing was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    #[error("this node does not lead")]
    NotLeader,
    /// An earlier change, or the first entry of this leader, is not committed yet.
    #[error("an earlier change is under way")]
    Busy,
}

/// What the leader knows about another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerState {
    /// When the node last answered this leader, or last had a heartbeat skipped as an idle learner.
    pub contact: Instant,
    /// The latest round of heartbeats that the node has answered.
    pub round: u64,
    /// The node answers, and its disk has everything that was committed at the last heartbeat but one.
    pub is_caught_up: bool,
    /// The node has acknowledged the entries up to this one.
    pub match_index: Index,
    pub fitness: Fitness,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("this node does not lead")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    #[error("too many reads are waiting")]
    Overloaded,
    /// The group has stopped, or this node is stopping.
    #[error("this group has stopped")]
    Stopped,
}

/// The Raft role of a node. The configuration, not the role, says whether the node votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Follower,
    Candidate,
    Leader,
}

/// A broken invariant. The group has stopped, and only its durable state may be trusted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Fatal {
    reason: String,
}

impl From<Broken> for Fatal {
    fn from(broken: Broken) -> Self {
        Fatal::new(broken.to_string())
    }
}

impl Fatal {
    pub(super) fn new(reason: impl Into<String>) -> Self {
        Fatal { reason: reason.into() }
    }

    /// A state that correct code cannot reach. The operator needs the remedy more than the details.
    pub(super) fn bug(details: impl std::fmt::Display) -> Self {
        Fatal::new(format!("internal error in Raft: {details}. Restart this node, and report this as a bug"))
    }

    pub fn reason(&self) -> &str {
        &self.reason
    }
}

/// Why a message, or a part of it, was not used. Such cases are counted. They are not errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DropReason {
    /// The message has a number out of range, runs that do not follow each other, or entries of another group.
    Malformed,
    FromSelf,
    /// A response, or a resignation, that is out of date.
    Stale,
    /// A message that this node does not expect now, such as a response that it never asked for.
    Unexpected,
    /// A response from a node that this leader does not replicate to.
    NotInConfiguration,
}
