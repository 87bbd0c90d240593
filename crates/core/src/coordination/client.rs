//! Connects the locks of this process to the Raft log. The [`Holder`] decides which lock commands to send. The
//! [`Client`] encodes them as proposals for the built-in state machine, and passes their outcomes back to the holder.

use std::time::Duration;

use super::holder::Holder;
use super::presence::Owner;
use super::state::Coordination;
use crate::log::proposal::{CommandKind, Commands, Outcome, Refused};
use crate::machine::{BUILT_IN, CODEC_MESSAGE_PACK, StateMachine as _};
use crate::{Instant, MachineId};

pub(crate) struct Client {
    pub(crate) holder: Holder,
    /// The id of the built-in state machine. It is `None` until the log has this node's announcement of that machine.
    machine: Option<MachineId>,
}

impl Client {
    pub(crate) fn new(owner: Owner, election_timeout_max: Duration) -> Self {
        Client { holder: Holder::new(owner, election_timeout_max), machine: None }
    }

    /// Takes the id of the built-in state machine from `machines`, the machines that the log has confirmed for this
    /// node.
    pub(crate) fn on_machines(&mut self, machines: &[(String, MachineId)]) {
        let found = machines.iter().find(|(name, _)| name == BUILT_IN);
        self.machine = found.map(|(_, id)| *id).or(self.machine);
    }

    /// Takes the next command, with its number for [`Client::on_outcome`]. Until the machine has an id, the command is
    /// refused as if there were no leader, and the holder treats that as temporary.
    pub(crate) fn poll_proposal(&mut self) -> Option<(u64, Result<Commands, Refused>)> {
        let (number, command) = self.holder.poll_command()?;
        let proposal = self.machine.ok_or(Refused::NoLeader).and_then(|machine| {
            let command = (Coordination::ENCODING.encode_command)(CODEC_MESSAGE_PACK, &command);
            // Version 1 is the `StateMachine::VERSION` of the built-in machine.
            let kind = CommandKind { machine, codec: CODEC_MESSAGE_PACK, version: 1 };
            Ok(Commands::one(kind, &command.or(Err(Refused::Failed))?))
        });
        Some((number, proposal))
    }

    /// Passes the outcome of command `number` to the holder. If a refusal has ended a *waiter* (one request for one
    /// lock), returns its number and the reason.
    pub(crate) fn on_outcome(&mut self, now: Instant, number: u64, outcome: Outcome) -> Option<(u64, Refused)> {
        match outcome {
            Outcome::Committed { index, reply, .. } => match (Coordination::ENCODING.decode_reply)(&reply) {
                Ok(reply) => self.holder.on_committed(now, number, index, reply),
                // The command was applied, but its reply is unreadable. The holder then finds the result in the state.
                Err(_) => self.holder.on_unknown(now, number),
            },
            Outcome::Unknown { .. } | Outcome::Forgotten { .. } => self.holder.on_unknown(now, number),
            Outcome::NotCommitted(refused) => {
                // After these refusals, the node accepts no later command either.
                let is_final = matches!(refused, Refused::Failed | Refused::ShuttingDown);
                return Some((self.holder.on_refused(now, number, is_final)?, refused));
            }
        }
        None
    }
}
