//! Converts the refusals of the core (the pure Raft logic) into the public errors `Refused` and `ReadError`.
//!
//! The core gives only the kind of a refusal. This file adds the details from the node's status, such as why there is
//! no leader.

use slimcluster_core::io;

use super::shared::Shared;
use crate::error::{ReadError, Refused};

impl Refused {
    pub(crate) fn new(refused: io::Refused, shared: &Shared) -> Self {
        match refused {
            io::Refused::NoLeader => Refused::NoLeader { reason: shared.status().why_no_leader() },
            // The builds of these nodes cannot read the command.
            io::Refused::Unreadable(nodes) => Refused::Unreadable { nodes: shared.names_of(&nodes) },
            io::Refused::Overloaded => Refused::Overloaded,
            io::Refused::TooLarge { bytes, bytes_max } => Refused::TooLarge { bytes, bytes_max },
            // The command was submitted through a hold that has ended.
            io::Refused::Lost => Refused::Lost,
            io::Refused::ShuttingDown => Refused::ShuttingDown,
            io::Refused::Failed => Refused::Failed { reason: shared.why_failed() },
        }
    }
}

impl ReadError {
    pub(crate) fn new(refused: io::Refused, shared: &Shared) -> Self {
        match refused {
            io::Refused::NoLeader => ReadError::NoLeader { reason: shared.status().why_no_leader() },
            // `TooLarge`, `Unreadable` and `Lost` concern only commands. They are here to complete the match.
            io::Refused::Overloaded | io::Refused::TooLarge { .. } => ReadError::Overloaded,
            io::Refused::ShuttingDown => ReadError::ShuttingDown,
            io::Refused::Failed | io::Refused::Unreadable(_) | io::Refused::Lost => ReadError::failed(shared),
        }
    }

    pub(crate) fn failed(shared: &Shared) -> Self {
        ReadError::Failed { reason: shared.why_failed() }
    }
}
