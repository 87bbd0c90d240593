//! A wrapper around the state machine of any workload. On order, it panics or forgets a command.

use std::io;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};

use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::{ApplyContext, Command, EncodedState, Machine, MachineError, ReadableCommands};
use slimcluster_core::{Index, LogTime};

use crate::checkers::replicas::{Effect, Effects};

#[derive(Debug, Default)]
pub struct Orders {
    /// The machine panics on the first command at or after this index. 0 means never.
    poison_from: AtomicU64,
    pub(super) panics_next: AtomicBool,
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

    fn continue_after(&self, index: Index) {
        self.machine.continue_after(index);
    }

    fn restore(&self, state: Option<&dyn EncodedState>) -> Result<(), MachineError> {
        self.machine.restore(state)?;
        // The snapshot of another node covers the command on which this machine has panicked.
        self.orders.has_panicked.store(false, Ordering::Relaxed);
        Ok(())
    }
}

pub const PANIC: &str = "the state machine panics, as it was ordered to";

#[cfg(test)]
mod tests {
    use super::*;
    use slimcluster_core::Generation;
    use slimcluster_core::NodeId;
    use slimcluster_core::log::snapshots::MemorySnapshots;
    use slimcluster_core::machine::{Host, Typed};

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
        let machine = Sabotaged::new(
            Box::new(Typed::<crate::load::register_machine::Registers>::new()),
            Arc::default(),
            Arc::default(),
        );
        let mut host = Host::new(NodeId(1), Generation(1), Arc::new(MemorySnapshots::default()), u64::MAX);
        host.register("registers", Box::new(machine)).unwrap();
    }
}
