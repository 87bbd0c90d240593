//! A proposal is a command that was submitted and has no outcome yet.

use bytes::Bytes;

use crate::storage::Reply;
use crate::{CommandId, Index, MachineId, NodeId};

#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    pub(crate) machine: MachineId,
    /// The id of the codec that encoded the command.
    pub(crate) codec: u8,
    /// The lowest version of the state machine that can read the command.
    pub(crate) version: u32,
    pub(crate) command: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The command was applied exactly once.
    Committed {
        id: CommandId,
        /// The index of the command in the log.
        index: Index,
        reply: Reply,
    },
    /// The command was not applied, and never will be.
    NotCommitted(Refused),
    /// The command may have been applied, or may still be applied.
    Unknown {
        /// A resubmit with this id asks again.
        id: CommandId,
    },
    /// Like `Unknown`, but asking again does not help. Only a resubmit has this outcome.
    Forgotten { id: CommandId },
}

/// Why a node does not take a command, a read or a lock request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refused {
    /// No leader was found in time, or no cluster exists yet.
    NoLeader,
    /// A queue, the log or the disk is full.
    Overloaded,
    TooLarge {
        bytes: usize,
        bytes_max: usize,
    },
    /// These nodes run a build that cannot read the command.
    Unreadable(Vec<NodeId>),
    ShuttingDown,
    /// Consensus or apply has stopped on this node, or consensus is not configured.
    Failed,
}
