//! Faults of the state machine. It panics on one command on every replica, panics on one replica only, or is not
//! deterministic. [`Sabotaged`] wraps the machine of any workload.

use std::io;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};

use slimcluster_core::machine::{ApplyContext, Command, EncodedState, Machine, MachineError, ReadableCommands};
use slimcluster_core::node::io::Stage;
use slimcluster_core::random::Random;
use slimcluster_core::situations::{Situation, sometimes};
use slimcluster_core::storage::Reply;
use slimcluster_core::{Index, LogTime};

use super::upgrades::Build;
use crate::checkers::replicas::{Effect, Effects};
use crate::checkers::{Verdict, Violation};
use crate::world::network::Endpoint;
use crate::world::node::lifecycle::LOG_BYTES_MAX;
use crate::world::{SECOND, World};

#[derive(Debug, Default)]
pub struct Orders {
    /// The machine panics on the first command at or after this index. 0 means never.
    poison_from: AtomicU64,
    panics_next: AtomicBool,
    has_panicked: AtomicBool,
    /// The machine drops the next command but replies as if it had applied it, so its state diverges silently.
    forgets_next: AtomicBool,
}

impl Orders {
    pub fn poison_from(&self, index: Index) {
        self.poison_from.store(index.0, Ordering::Relaxed);
    }

    pub fn panic_next(&self) {
        self.panics_next.store(true, Ordering::Relaxed);
    }

    #[cfg(feature = "mutants")]
    pub fn forget_next(&self) {
        self.forgets_next.store(true, Ordering::Relaxed);
    }

    /// A machine that has panicked applies nothing any more.
    pub fn has_panicked(&self) -> bool {
        self.has_panicked.load(Ordering::Relaxed)
    }

    pub fn withdraw(&self) {
        self.poison_from.store(0, Ordering::Relaxed);
        self.panics_next.store(false, Ordering::Relaxed);
    }

    fn panics_at(&self, index: Index) -> bool {
        let poison_from = self.poison_from.load(Ordering::Relaxed);
        self.panics_next.swap(false, Ordering::Relaxed) || poison_from != 0 && index.0 >= poison_from
    }
}

/// A machine that fails as its [`Orders`] say, and records every command and deadline.
pub struct Sabotaged {
    machine: Box<dyn Machine>,
    orders: Arc<Orders>,
    effects: Effects,
}

impl Sabotaged {
    pub fn new(machine: Box<dyn Machine>, orders: Arc<Orders>, effects: Effects) -> Self {
        Sabotaged { machine, orders, effects }
    }

    fn note(&self, effect: Effect) {
        self.effects.lock().unwrap_or_else(PoisonError::into_inner).push(effect);
    }
}

impl Machine for Sabotaged {
    fn readable(&self) -> ReadableCommands {
        self.machine.readable()
    }

    fn inline(&self) -> bool {
        self.machine.inline()
    }

    fn apply(&self, cx: &ApplyContext, command: Command<'_>) -> Result<Reply, MachineError> {
        if self.orders.panics_at(cx.index()) {
            self.orders.has_panicked.store(true, Ordering::Relaxed);
            // `resume_unwind` skips the panic hook, which would print to standard error.
            resume_unwind(Box::new(PANIC.to_owned()));
        }
        let before = self.orders.forgets_next.swap(false, Ordering::Relaxed).then(|| self.machine.snapshot());
        let reply = self.machine.apply(cx, command)?;
        if let Some(state) = before {
            self.machine.restore(Some(&state?))?;
        }
        self.note(Effect::of(cx, command.bytes, &reply));
        Ok(reply)
    }

    fn deadline(&self, cx: &ApplyContext) -> Result<Option<LogTime>, MachineError> {
        self.machine.deadline(cx)
    }

    fn on_deadline(&self, cx: &ApplyContext) -> Result<(), MachineError> {
        self.machine.on_deadline(cx)?;
        self.note(Effect::of(cx, &[], &[]));
        Ok(())
    }

    fn frozen(&self) -> Result<Option<Arc<dyn Machine>>, MachineError> {
        self.machine.frozen()
    }

    fn write_state(&self, out: &mut dyn io::Write) -> Result<(), MachineError> {
        self.machine.write_state(out)
    }

    fn restore(&self, state: Option<&dyn EncodedState>) -> Result<(), MachineError> {
        self.machine.restore(state)?;
        // The snapshot of another node covers the command on which this machine has panicked.
        self.orders.has_panicked.store(false, Ordering::Relaxed);
        Ok(())
    }
}

pub const PANIC: &str = "the state machine panics, as it was ordered to";
/// `World::poison_from` is at most this many entries after the last applied entry.
const POISON_WITHIN: u64 = 30;

impl World {
    pub(crate) fn give_orders(&self, _endpoint: Endpoint, orders: &Orders) {
        if let Some(index) = self.poison_from {
            orders.poison_from(index);
        }
        #[cfg(feature = "mutants")]
        if self.options.mutant == Some(slimcluster_core::mutants::Mutant::ApplyForgets) && _endpoint.place == 0 {
            orders.forget_next();
        }
    }

    /// An upcoming command makes every replica panic, until the operator installs a better build.
    pub(crate) fn poison(&mut self, rng: &mut Random) -> Verdict {
        let formed = (0..self.parameters.nodes).find(|place| self.checkers.stores[*place].cluster().is_some());
        let (None, Some(formed)) = (self.poison_from, formed) else { return Ok(()) };
        self.checkers.expect_poison(formed)?;
        let from = Index(self.applied.0 + 1 + rng.below(POISON_WITHIN));
        self.poison_from = Some(from);
        for process in self.places.iter().flat_map(|place| &place.process) {
            process.orders.poison_from(from);
        }
        // If the faults end first, their end already installs the better build.
        self.try_later(SECOND + rng.below(3 * SECOND), |world| match world.poison_from {
            Some(_) => world.roll_out(),
            None => Ok(()),
        });
        Ok(())
    }

    /// The operator restarts every process with a new build. This build survives the command on which the machine
    /// panicked. After the faults, it also gives more room to logs with a small limit.
    pub(crate) fn roll_out(&mut self) -> Verdict {
        if self.poison_from.take().is_some() {
            self.check_halted()?;
            self.checkers.lift_poison();
        } else if self.parameters.log_bytes_max == LOG_BYTES_MAX && !self.parameters.ends_upgraded {
            return Ok(());
        }
        for place in 0..self.parameters.nodes {
            if self.parameters.ends_upgraded {
                self.places[place].build = Build::New;
            }
            if self.places[place].process.is_some() {
                self.restart(place, false)?;
            }
        }
        Ok(())
    }

    /// Makes one replica panic on its next command, if this command comes soon. Then the operator restarts the process.
    pub(crate) fn lone_panic(&mut self, place: usize, rng: &mut Random) {
        let Some(process) = &self.places[place].process else { return };
        process.orders.panic_next();
        let endpoint = process.endpoint;
        self.checkers.expect_lone_halt(endpoint);
        self.try_later(SECOND / 2 + rng.below(3 * SECOND), move |world| {
            let Some(process) = world.process(endpoint) else { return Ok(()) };
            process.orders.panics_next.store(false, Ordering::Relaxed);
            if process.orders.has_panicked() {
                world.check_halted()?;
                world.restart(place, false)?;
            }
            Ok(())
        });
    }

    /// A node whose machine has panicked must report the reason and keep everything else running.
    fn check_halted(&self) -> Verdict {
        let (mut running, mut halted) = (0, 0);
        for process in self.places.iter().flat_map(|place| &place.process) {
            running += 1;
            let is_told = process.inbox.is_empty() && process.orders.has_panicked();
            let Some(raft) = process.node.raft().filter(|_| is_told) else { continue };
            halted += 1;
            if raft.commit_index() > process.host.applied().next() {
                sometimes(Situation::CommittedBeyondAHalt);
            }
            match process.node.status().stage {
                Stage::WaitingForMachine { waiting } if waiting.contains(PANIC) => {}
                Stage::WaitingForLeader { .. } | Stage::Stopped { .. } => {}
                stage => {
                    let detail = format!("the machine of n{} has panicked: {stage:?}", process.endpoint.place + 1);
                    return Err(Violation::of("a halt is said", detail));
                }
            }
        }
        if halted > 1 && halted == running {
            sometimes(Situation::EveryReplicaHalted);
        } else if halted == 1 {
            sometimes(Situation::OneReplicaHalted);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use slimcluster_core::Generation;
    use slimcluster_core::NodeId;
    use slimcluster_core::machine::{Host, Typed};
    use slimcluster_core::snapshots::MemorySnapshots;

    #[test]
    fn orders_are_given_and_withdrawn() {
        let orders = Orders::default();
        assert!(!orders.panics_at(Index(9)));
        orders.poison_from(Index(5));
        assert!(!orders.panics_at(Index(4)) && orders.panics_at(Index(5)) && orders.panics_at(Index(6)));
        orders.panic_next();
        orders.withdraw();
        assert!(!orders.panics_at(Index(9)));
        orders.panic_next();
        assert!(orders.panics_at(Index(1)) && !orders.panics_at(Index(2)));
    }

    #[test]
    fn a_sabotaged_machine_is_registered_like_any_other() {
        let machine =
            Sabotaged::new(Box::new(Typed::<crate::load::registers::Registers>::new()), Arc::default(), Arc::default());
        let mut host = Host::new(NodeId(1), Generation(1), Arc::new(MemorySnapshots::default()), u64::MAX);
        host.register("registers", Box::new(machine)).unwrap();
    }
}
