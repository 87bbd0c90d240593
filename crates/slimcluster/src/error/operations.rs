//! The errors of the basic operations: start, attach, submit, read, and changes of the cluster.
//!
//! Each operation has a small error type of its own, which says whether the operation has had an effect.

use std::fmt;
use std::net::SocketAddr;

use slimcluster_core::log::storage::StorageError;
use slimcluster_core::{CommandId, io, swim::TagError};

use crate::os::descriptors::remedy_suffix;

/// Any error of a task.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why a node did not start. Nothing runs, and nothing is bound.
///
/// Correct the problem that the message names, and start the node again. `docs/reference/settings.md` lists the
/// settings.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// Required environment variables are not set. The message lists all of them.
    #[error("{variable} is not set: {remedy}")]
    Missing {
        /// The name of the variable.
        variable: &'static str,
        /// The remedy, and a further line for each other variable that is missing.
        remedy: String,
    },
    /// A setting has an invalid value.
    #[error("{option} {value:?} is refused: {problem}")]
    Option {
        /// The name of the option.
        option: &'static str,
        /// The invalid value.
        value: String,
        /// The problem, and the remedy.
        problem: String,
    },
    /// An interval, a timeout or a multiplier of [`Raft`](crate::Raft) or [`Swim`](crate::Swim) is invalid.
    #[error("refused: {0}")]
    Timing(String),
    /// The cluster key cannot be read or is invalid. The message never shows the key.
    #[error("the key from {origin} is refused: {problem}")]
    Key {
        /// Where the key came from: a method of the builder, an environment variable or a file.
        origin: String,
        /// The problem, and the remedy.
        problem: String,
    },
    /// Other hosts could reach this node, and it has no cluster key. Set `SLIMCLUSTER_KEY` on every node.
    #[error(
        "binding {address} lets other hosts reach this node, and there is no key: set SLIMCLUSTER_KEY to the same 64 \
         hexadecimal digits on every node (`slimcluster key` prints some), or call .allow_insecure() to accept it"
    )]
    Insecure {
        /// The address that other hosts can reach.
        address: SocketAddr,
    },
    /// An address cannot be used, for example because its port is in use.
    #[error("the address {address} cannot be used: {problem}")]
    Address {
        /// The address, as it was given.
        address: String,
        /// The problem, and the remedy.
        problem: String,
    },
    /// A tag is invalid.
    #[error(transparent)]
    Tag(#[from] TagError),
    /// The storage, usually the data directory, could not be opened.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The node cannot continue from its stored state.
    #[error("the node cannot start: {0}")]
    State(String),
    /// The operating system could not start a thread or an event loop, or install the signal handlers.
    #[error("the operating system refused a thread or signals: {0}{remedy}", remedy = remedy_suffix(.0))]
    Thread(std::io::Error),
    /// An [`Extension`](crate::Extension), such as backups, has failed to start with this error.
    #[error("an extension has failed at the start: {0}")]
    Extension(Box<crate::Error>),
}

/// Shows the message, because `main` prints its error with `Debug`.
impl fmt::Debug for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl StartError {
    pub(crate) fn of_extension(error: crate::Error) -> Self {
        match error {
            crate::Error::Start(error) => error,
            other => StartError::Extension(Box::new(other)),
        }
    }

    pub(crate) fn option(option: &'static str, value: impl fmt::Display, problem: impl Into<String>) -> Self {
        StartError::Option { option, value: value.to_string(), problem: problem.into() }
    }

    pub(crate) fn address(address: impl fmt::Display, problem: impl Into<String>) -> Self {
        StartError::Address { address: address.to_string(), problem: problem.into() }
    }
}

/// Why a state machine was not attached. Nothing changed.
///
/// Inside an [`Error`](crate::Error), each variant has the HTTP status 500.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReplicateError {
    /// The node runs without consensus. Call `consensus` on the builder.
    #[error("state cannot be replicated without consensus: call .consensus(Raft::nodes(..)) on the builder")]
    NoConsensus,
    /// The name is empty or too long.
    #[error("the machine name {name:?} is refused: give it 1 to {bytes_max} bytes")]
    Name {
        /// The name.
        name: String,
        /// The longest name allowed, in bytes.
        bytes_max: usize,
    },
    /// The name is in use for a state machine of another type. Give each state machine its own name.
    #[error("the machine name {name:?} is in use for another type: give each machine a name of its own")]
    OtherType {
        /// The name.
        name: String,
    },
    /// The state machine was attached earlier in this process, without this codec. Attach it with `replicate_with` from
    /// the start.
    #[error(
        "the state machine {name:?} was attached without the codec {id}: attach it with replicate_with(..) from the start"
    )]
    OtherCodec {
        /// The name.
        name: String,
        /// The id of the codec.
        id: u8,
    },
    /// The id of a custom codec is below 128. Those ids are reserved for the codecs of this library.
    #[error("the codec id {id} is refused: a codec of your own takes an id from 128 to 255")]
    Codec {
        /// The id.
        id: u8,
    },
    /// The node is stopping or has stopped.
    #[error("the node is stopping")]
    ShuttingDown,
    /// A database or another on-disk state machine cannot be attached. Its name is invalid or in use, the configuration
    /// of its builder is invalid, or the storage of this node provides no directory for its files.
    #[error("the state machine {name:?} cannot be kept on disk: {reason}")]
    OnDisk {
        /// The name.
        name: String,
        /// The reason and the remedy, in plain words.
        reason: String,
    },
}

/// Why a command has no reply.
///
/// The HTTP status is 504 if the outcome is unknown, and 500 for `Reply`. The documentation of [`Refused`] has the
/// statuses for `NotCommitted`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitError {
    /// The command was not applied and never will be. It is safe to submit it again.
    #[error("not committed: {0}")]
    NotCommitted(Refused),
    /// The command may have been applied, or may still be applied. To find out, call
    /// [`resubmit`](crate::Replicated::resubmit) with the id, at once and on the same node. The command is applied at
    /// most once.
    #[error(
        "the outcome of command {id} is unknown: it may have been applied, or may still be; resubmit(id) finds out"
    )]
    Unknown {
        /// The id of the command, for `resubmit`.
        id: CommandId,
    },
    /// The command may have been applied, or may still be applied. This node no longer knows it, so
    /// [`resubmit`](crate::Replicated::resubmit) cannot find out. Read the state to check for the command's effect.
    #[error("this node has forgotten command {id}: it may have been applied, or may still be; check the state")]
    Forgotten {
        /// The id of the command.
        id: CommandId,
    },
    /// The state machine has stopped on this node, for example after a panic, so the outcome is unknown. If the command
    /// is in the log, it is applied when a corrected build runs. Fix your `apply` method, and then read the state.
    #[error("the state machine has stopped before the outcome of the command was known: {reason}")]
    Halted {
        /// The id of the command.
        id: CommandId,
        /// The reason, in plain words.
        reason: String,
    },
    /// The command may have been applied, or may still be applied. The node has stopped, so it cannot find out. Read
    /// the state on another node.
    #[error("the node ended before the outcome of the command was known: it may have been applied or may still be")]
    NodeStopped,
    /// The command was applied, so do not submit it again. But its reply cannot be encoded or decoded: fix your `Reply`
    /// type, or read the state.
    ///
    /// An on-disk state machine may also have no reply, because this node never ran the command. The node has then
    /// caught up by copying the state of another node, which already included the command.
    #[error("the command was applied, but its reply cannot be decoded: {0}")]
    Reply(String),
}

impl SubmitError {
    /// Whether it is safe to submit the command again, because it was not applied and never will be.
    pub fn is_not_committed(&self) -> bool {
        matches!(self, SubmitError::NotCommitted(_))
    }
}

/// Why a command was not applied.
///
/// The HTTP status is 413 for `TooLarge`, 500 for `Codec`, and 503 for the other variants.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refused {
    /// No leader was found in time, or the cluster has not formed yet. Try again.
    #[error("no leader was found in time: {reason}")]
    NoLeader {
        /// The reason, in plain words.
        reason: String,
    },
    /// An internal queue, the log or the disk is full (backpressure). Try again later.
    #[error("overloaded: earlier work is not done yet; try again later, and see `slimcluster status` if it lasts")]
    Overloaded,
    /// The command is too large. It will never be accepted. Split it into smaller commands.
    #[error("a command of {bytes} bytes is larger than the limit of {bytes_max}")]
    TooLarge {
        /// The size of the command, in bytes.
        bytes: usize,
        /// The largest size allowed, in bytes.
        bytes_max: usize,
    },
    /// Some nodes run a build that cannot read the command, or have not attached the state machine yet. Finish the
    /// rolling upgrade, and then try again.
    #[error(
        "{} cannot read this command yet: deploy the current build there, or wait until it has called replicate",
        .nodes.join(", ")
    )]
    Unreadable {
        /// The names of these nodes.
        nodes: Vec<String>,
    },
    /// The node is stopping or has stopped. Use another node.
    #[error("the node is stopping")]
    ShuttingDown,
    /// Consensus or the state machine has stopped on this node. Use another node, and fix the cause that the reason
    /// names.
    #[error("this node has stopped: {reason}")]
    Failed {
        /// The reason, in plain words.
        reason: String,
    },
    /// The command cannot be encoded, or would not come back from its encoding as it is. It will never be accepted. The
    /// message names the remedy.
    #[error("the command cannot be encoded: {0}")]
    Codec(String),
    /// An earlier command of the same [`submit_all`](crate::Replicated::submit_all) has failed, or may have. Handle the
    /// earlier errors first, and then submit this command again.
    #[error("not sent, because an earlier command of the list has failed: handle its error first")]
    AfterFailure,
    /// The command was submitted through a [`Hold`](crate::Hold), and that hold is lost. Stop the work that the hold
    /// protected.
    #[error("the hold is lost, and another process may continue this work")]
    Lost,
    /// This node or a voter is near its memory limit, so the state must not grow. Delete data, or raise the limit.
    #[error("{reason}")]
    MemoryFull {
        /// The node and the remedy, in plain words.
        reason: String,
    },
    /// This node is much slower than the others, and would hold up their writes to a database. Use another node.
    #[error("this node is much slower than the others, and would hold up their writes: use another one")]
    SlowWriter,
    /// This node's copy of a database, or of another on-disk state, is corrupt or missing. The node is fetching the
    /// state from another node. Use another node, or try again later.
    #[error("this node cannot use its state on disk: {reason}; use another node, or try again later")]
    StateUnusable {
        /// The reason, in plain words.
        reason: String,
    },
}

impl From<Refused> for SubmitError {
    fn from(refused: Refused) -> Self {
        SubmitError::NotCommitted(refused)
    }
}

/// Why nothing was read. It is always safe to read again.
///
/// The HTTP status is 409 for `LeasesOff`, 500 for `WithinApply`, and 503 for the other variants.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// No leader confirmed the read in time.
    #[error("not read: no leader confirmed it in time: {reason}")]
    NoLeader {
        /// The reason, in plain words.
        reason: String,
    },
    /// Too many requests are waiting. Try again later.
    #[error("not read: overloaded, because too many requests are waiting; try again later")]
    Overloaded,
    /// This node has not yet applied all commands that the read must see (replication lag). Try again, or use another
    /// node. `read_local` returns this error while the node catches up after a restart.
    #[error("not read: this node has not yet applied what the read must see; try again, or use another node")]
    Behind,
    /// `read_leased` was called, but this node was started without [`Raft::leases`](crate::Raft::leases).
    #[error("not read: leases are off; start the nodes with Raft::leases(0.1), --leases or SLIMCLUSTER_LEASES")]
    LeasesOff,
    /// The node is stopping or has stopped. Use another node.
    #[error("not read: the node is stopping")]
    ShuttingDown,
    /// Consensus or the state machine has stopped on this node. Use another node.
    #[error("not read: this node has stopped: {reason}")]
    Failed {
        /// The reason, in plain words.
        reason: String,
    },
    /// `apply` has tried to read its own state machine through a handle. It would wait for itself. Use `self` there.
    #[error("not read: `apply` cannot read its own state machine through a handle; use `self`")]
    WithinApply,
}

/// Why `set_voters`, `change_voters`, `remove` or `drain` has failed. The message gives the reason.
///
/// Usually nothing has changed, and the HTTP status is 409. But if the leader did not respond in time, the outcome is
/// unknown: [`ChangeError::is_unknown`] then returns true, and the HTTP status is 504.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct ChangeError {
    /// What would have happened, or what is missing.
    pub reason: String,
}

/// The prefix of a reason that marks an unknown outcome. Programs construct a [`ChangeError`] with a struct literal, so
/// it cannot get a field for that.
const UNKNOWN_CHANGE: &str = "the outcome is unknown, and the nodes of the cluster may still change";

impl ChangeError {
    /// Whether a leader may still make the change. [`Cluster::status`](crate::Cluster::status) then shows it.
    pub fn is_unknown(&self) -> bool {
        self.reason.starts_with(UNKNOWN_CHANGE)
    }

    pub(crate) fn new(why: io::Unchanged) -> Self {
        match why {
            io::Unchanged::Unknown(reason) => ChangeError { reason: format!("{UNKNOWN_CHANGE}: {reason}") },
            io::Unchanged::Refused(reason) | io::Unchanged::Unavailable(reason) => ChangeError { reason },
        }
    }
}

impl fmt::Display for ChangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = if self.is_unknown() { "" } else { "the nodes of the cluster are unchanged: " };
        write!(f, "{outcome}{}", self.reason)
    }
}

/// Why the leadership has not moved to a node.
///
/// The HTTP status is 409 for `Refused`, 503 for `Unavailable`, and 504 for `Unknown`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// The target node is not a voter, or has not caught up with the log. The leader is unchanged.
    #[error("{name:?} cannot lead: {reason}")]
    Refused {
        /// The node that should lead.
        name: String,
        /// The reason, in plain words.
        reason: String,
    },
    /// The request was not sent to any leader, so the transfer did not start. Try again.
    #[error("the leadership was not moved to {name:?}: {reason}")]
    Unavailable {
        /// The node that should lead.
        name: String,
        /// The reason, in plain words.
        reason: String,
    },
    /// The leader did not answer in time. The leadership may still move.
    #[error("{name:?} does not lead yet: {reason}")]
    Unknown {
        /// The node that should lead.
        name: String,
        /// The reason, in plain words.
        reason: String,
    },
}

/// Why the node did not leave the cluster. It continues as before.
///
/// Inside an [`Error`](crate::Error), each variant has the HTTP status 500.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeaveError {
    /// The cluster needs this node, for example because it is the last voter, or because another one is down.
    ///
    /// If the reason is that no leader answered in time, the node may still be removed.
    #[error("the node does not leave the cluster: {reason}")]
    Needed {
        /// What would have happened, or what is missing.
        reason: String,
    },
    /// The node is stopping or has stopped.
    #[error("the node is stopping")]
    ShuttingDown,
}
