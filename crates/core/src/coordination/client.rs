//! The locks of this process: connects its [`Holder`] with the log.

use std::time::Duration;

use super::io::{Outcome, Output, Refused, RequestId, Submit};
use super::node::Node;
use crate::MachineId;
use crate::coordination::{Coordination, Holder, LockRequest, Owner};
use crate::machine::{BUILT_IN, CODEC_MESSAGE_PACK, StateMachine as _};
use crate::storage::Identity;

/// The holder's commands have request numbers from here on. Those of the host are lower.
const OWN_REQUESTS: u64 = 1 << 63;

pub(super) struct Locks {
    pub(super) holder: Holder,
    /// The id of the state machine, once the log says what this build can read of it.
    machine: Option<MachineId>,
}

impl Locks {
    pub(super) fn new(identity: &Identity, election_timeout_max: Duration) -> Self {
        Locks { holder: Holder::new(owner(identity), election_timeout_max), machine: None }
    }

    pub(super) fn rename(&mut self, identity: &Identity) {
        self.holder.change_owner(owner(identity));
    }

    pub(super) fn learn(&mut self, machines: &[(String, MachineId)]) {
        let found = machines.iter().find(|(name, _)| name == BUILT_IN);
        self.machine = found.map(|(_, id)| *id).or(self.machine);
    }
}

fn owner(identity: &Identity) -> Owner {
    Owner { node: identity.node, generation: identity.generation }
}

impl Node {
    pub(super) fn acquire(&mut self, waiter: u64, request: LockRequest) {
        let stops = self.stopping.is_some().then_some(Refused::ShuttingDown);
        match stops.or_else(|| self.refusal()) {
            Some(refused) => self.outputs.push_back(Output::LockRefused { waiter, refused }),
            None => self.locks.holder.acquire(self.now, waiter, request),
        }
    }

    pub(super) fn end_locks(&mut self) {
        for waiter in self.locks.holder.stop(self.now) {
            self.outputs.push_back(Output::LockRefused { waiter, refused: Refused::ShuttingDown });
        }
    }

    /// Submits the commands of the holder, and passes on its event. Returns whether there were any commands.
    pub(super) fn drain_holder(&mut self) -> bool {
        while let Some(event) = self.locks.holder.poll_event() {
            self.outputs.push_back(Output::Lock(event));
        }
        let mut any = false;
        while let Some((number, command)) = self.locks.holder.poll_command() {
            any = true;
            // The renewals of locks go on although the disk of this node is full.
            let refused = self.refusal().filter(|refused| *refused != Refused::Overloaded);
            let refused = refused.or_else(|| self.locks.machine.is_none().then_some(Refused::NoLeader));
            let command =
                (Coordination::ENCODING.encode_command)(CODEC_MESSAGE_PACK, &command).map_err(|_| Refused::Failed);
            match (refused, self.locks.machine, command) {
                (None, Some(machine), Ok(command)) => {
                    let request = RequestId(OWN_REQUESTS | number);
                    let submit = Submit { request, machine, codec: CODEC_MESSAGE_PACK, version: 1, command };
                    self.proposals.submit(self.now, submit);
                }
                (refused, ..) => self.on_lock_refused(number, refused.unwrap_or(Refused::Failed)),
            }
        }
        any
    }

    /// Takes the answers to the commands of the holder. All others are for the host.
    pub(super) fn on_submitted(&mut self, request: RequestId, outcome: Outcome) {
        if request.0 < OWN_REQUESTS {
            if let Outcome::NotCommitted(refused) = &outcome {
                self.note_refusal(refused);
            }
            return self.outputs.push_back(Output::Submitted { request, outcome });
        }
        let (now, number) = (self.now, request.0 & !OWN_REQUESTS);
        match outcome {
            Outcome::Committed { index, reply, .. } => match (Coordination::ENCODING.decode_reply)(&reply) {
                Ok(reply) => self.locks.holder.on_committed(now, number, index, reply),
                Err(_) => self.locks.holder.on_unknown(now, number),
            },
            Outcome::NotCommitted(refused) => self.on_lock_refused(number, refused),
            Outcome::Unknown { .. } | Outcome::Forgotten { .. } => self.locks.holder.on_unknown(now, number),
        }
    }

    fn on_lock_refused(&mut self, number: u64, refused: Refused) {
        let is_final = matches!(refused, Refused::Failed | Refused::ShuttingDown);
        if let Some(waiter) = self.locks.holder.on_refused(self.now, number, is_final) {
            self.outputs.push_back(Output::LockRefused { waiter, refused });
        }
    }
}
