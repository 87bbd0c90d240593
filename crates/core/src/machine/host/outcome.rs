//! The results that the host (the apply loop) reports to the node after each step: outcomes of commands, changes of
//! builds, and the reason why apply waits.
//!
//! A *slice* is the part of the log that one step applies. A *session* deduplicates the commands of one process.
//! A *machine* is a state machine.

use std::time::Duration;

use crate::log::format::LogFormat;
use crate::log::snapshots::Received;
use crate::log::storage::{Baseline, Reply};
use crate::machine::builds::builds::Builds;
use crate::machine::builds::entry::MachineEntry;
use crate::{CommandId, Index, LogTime, MachineId, NodeId, SessionId};

/// The results of one slice of the log, as far as this node must know them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// All entries up to this index are applied.
    pub through: Index,
    /// The outcomes of commands from this node's own session, with their indices.
    pub outcomes: Vec<(CommandId, Index, CommandOutcome)>,
    /// This node's session, if an entry of the slice opened it or a restored snapshot contains it.
    pub session: Option<SessionId>,
    /// This node's session, if an entry of the slice closed it because the node is no longer in the configuration.
    pub closed: Option<SessionId>,
    /// This node's session was closed in a part of the log that a snapshot covers, so the outcomes of its commands are
    /// lost.
    pub has_lost_session: bool,
    /// The names and ids of this node's machines whose announcements in the log are up to date. An announcement says
    /// which commands a build can read.
    pub machines: Vec<(String, MachineId)>,
    /// The names that no longer belong to such a machine, because the catalog has taken them over.
    pub left_to_catalog: Vec<String>,
    /// The announcements that this node must still write to the log; `None` if nothing has changed.
    pub unannounced: Option<Vec<MachineEntry>>,
    /// The builds of all nodes; `None` if nothing has changed.
    pub builds: Option<Box<Builds>>,
    /// The earliest timer of the machines, in log time.
    pub deadline: Option<LogTime>,
    /// The last entry in which a leader stated its *tenure*: how long it may run leader tasks without contact to a
    /// majority. The duration is how long the tenure of an earlier leader may still last.
    pub opened: Option<(Index, Duration)>,
    /// How the commands at `through` are encoded.
    pub format: LogFormat,
    /// Why apply has stopped before the next entry, if it has.
    pub waiting: Option<Waiting>,
    /// A machine on disk lacks room or a usable state. The other machines continue.
    pub has_disk_trouble: bool,
}

/// The result of one command of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandOutcome {
    /// The command was applied, now or earlier. For a command that was submitted through a hold, the reply may instead
    /// say that the hold was lost.
    Applied(Reply),
    /// The command is a duplicate whose reply is no longer kept, or its sender has stopped waiting for it. It was not
    /// applied now.
    Evicted,
    /// The command was not applied, because these nodes cannot read it.
    Unreadable(Vec<NodeId>),
    /// The session is closed or was never opened. The command was not applied.
    UnknownSession,
}

/// The status of a command, for a caller who only has its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandStatus {
    Applied(Index),
    /// The command was not applied and never will be.
    Refused,
    /// The command was not applied yet. It may still be.
    Open,
    /// The session of the command is closed, or its owner no longer waits for it.
    Forgotten,
}

/// Why the next entry is not applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Waiting {
    /// The next entry is for this machine, which the application has not registered yet.
    Unregistered(String),
    /// The next entry cannot be applied, for example because the machine panicked. It is never skipped.
    Halted(String),
}

/// A snapshot that no longer waits. It had to wait until the files of the on-disk state machines included its commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unblocked {
    /// A snapshot of this node has ended, with its baseline (its position in the log, and the configuration there) or
    /// with the reason of its failure.
    Taken(Result<Baseline, String>),
    /// The snapshot from the leader at this index can be used now. [`Received`] says how many pieces it has.
    Received(Index, Received),
}
