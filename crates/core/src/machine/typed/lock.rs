//! The reader-writer lock of a state machine's state. It is fair to readers, and reentrant for reads.
//!
//! A plain `RwLock` has two faults here. A busy writer starves the readers: it takes the lock again before they have
//! woken up. And a nested read deadlocks: it waits for a queued writer, which waits for the outer read.
//!
//! So [`StateLock`] consists of three locks, which are taken in this order:
//!
//! 1. `waiting` prevents starvation. A blocked reader holds it, and a writer must pass it before it takes the gate.
//! 2. `gate` excludes readers and the writer from each other. Only the outermost read of a thread takes it.
//! 3. `value` holds the state, and is poisoned by a panic of the writer.

use std::cell::RefCell;
use std::sync::{LockResult, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, TryLockError};

use super::typed::MachineError;

pub(in crate::machine) struct StateLock<S> {
    /// Only a holder of the gate takes this lock, so no thread ever waits for it.
    value: RwLock<S>,
    /// A thread takes the gate once, however deep its reads are nested.
    gate: RwLock<()>,
    /// Readers hold this lock while they wait for the gate.
    waiting: RwLock<()>,
}

/// The fields are dropped in this order.
pub(in crate::machine) struct WriteGuard<'a, S> {
    /// An error after a panic under an earlier guard.
    value: LockResult<RwLockWriteGuard<'a, S>>,
    _gate: RwLockWriteGuard<'a, ()>,
    _held: HeldGate,
}

impl<S> StateLock<S> {
    pub(in crate::machine) fn new(value: S) -> Self {
        StateLock { value: RwLock::new(value), gate: RwLock::new(()), waiting: RwLock::new(()) }
    }

    pub(in crate::machine) fn read<R>(&self, read: impl FnOnce(&S) -> R) -> Result<R, MachineError> {
        let (_held, outer) = HeldGate::enter(&self.gate, Access::Read);
        let _gate = match outer {
            None => Some(lock_gate_for_read(&self.gate, &self.waiting)),
            // A nested read: the outer read of this thread holds the gate already.
            Some(Access::Read) => None,
            // The caller runs within `apply`, and would wait for itself.
            Some(Access::Write) => return Err(MachineError::ReadInApply),
        };
        let value = self.value.read().map_err(|_| poisoned_error())?;
        Ok(read(&value))
    }

    pub(in crate::machine) fn write(&self) -> WriteGuard<'_, S> {
        // Wait until the readers that are blocked now have got the gate.
        drop(self.waiting.write());
        let gate = self.gate.write().unwrap_or_else(PoisonError::into_inner);
        WriteGuard { value: self.value.write(), _gate: gate, _held: HeldGate::enter(&self.gate, Access::Write).0 }
    }

    /// Replaces the state. It is then valid again, even after a panic.
    pub(in crate::machine) fn replace(&self, value: S) {
        let mut locked = self.write();
        **locked.value.as_mut().unwrap_or_else(PoisonError::get_mut) = value;
        self.value.clear_poison();
    }
}

impl<S> WriteGuard<'_, S> {
    #[inline]
    pub(in crate::machine) fn state(&mut self) -> Result<&mut S, MachineError> {
        self.value.as_deref_mut().map_err(|_| poisoned_error())
    }
}

/// Takes the gate for reading. A reader that must wait holds `waiting` meanwhile, so that the next writer lets it go
/// first.
fn lock_gate_for_read<'a>(gate: &'a RwLock<()>, waiting: &RwLock<()>) -> RwLockReadGuard<'a, ()> {
    match gate.try_read() {
        Ok(passed) => passed,
        // This error holds the lock. Asking for it again could wait for a writer that waits for this reader.
        Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
        Err(TryLockError::WouldBlock) => {
            let _waiting = waiting.read();
            gate.read().unwrap_or_else(PoisonError::into_inner)
        }
    }
}

fn poisoned_error() -> MachineError {
    MachineError::Panicked(
        "an earlier command left the state half changed: correct the panic in `apply`, and restart the node".to_owned(),
    )
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write,
}

thread_local! {
    /// The addresses of the gates that this thread holds, the innermost last.
    static HELD: RefCell<Vec<(usize, Access)>> = const { RefCell::new(Vec::new()) };
}

/// Removes the last entry of [`HELD`] when it is dropped. While a thread ends, that list may already be destroyed, and
/// nothing is recorded.
struct HeldGate;

impl HeldGate {
    /// Records that this thread takes `gate`. Also returns how the thread holds the gate already, if it does.
    fn enter(gate: &RwLock<()>, access: Access) -> (HeldGate, Option<Access>) {
        let address = std::ptr::from_ref(gate).addr();
        let outer = HELD.try_with(|held| {
            let mut held = held.borrow_mut();
            let outer = held.iter().find(|(known, _)| *known == address).map(|(_, access)| *access);
            held.push((address, access));
            outer
        });
        (HeldGate, outer.ok().flatten())
    }
}

impl Drop for HeldGate {
    fn drop(&mut self) {
        let _ = HELD.try_with(|held| held.borrow_mut().pop());
    }
}

/// Whether the caller runs within the `apply` or `on_deadline` of any state machine.
pub fn is_within_apply() -> bool {
    HELD.try_with(|held| held.borrow().iter().any(|(_, access)| *access == Access::Write)).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::disallowed_methods, reason = "only a second thread can show that a reader does not wait")]

    use std::panic::catch_unwind;
    use std::sync::{Arc, mpsc};
    use std::thread;
    use std::time::Duration;

    use super::*;

    fn without_a_hang<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
        let (done, is_done) = mpsc::channel();
        thread::spawn(move || done.send(work()));
        is_done.recv_timeout(Duration::from_secs(10)).expect("no deadlock")
    }

    /// After a panic in `apply`, the application goes on reading while a snapshot replaces the state.
    #[test]
    fn a_reader_of_a_poisoned_state_does_not_block_the_next_write() {
        let lock = Arc::new(StateLock::new(1));
        let poisoned = catch_unwind(|| {
            let _locked = lock.write();
            panic!("the state is half changed");
        });
        assert!(poisoned.is_err());
        // A reader that waited here would hold the state meanwhile.
        let waiting = lock.waiting.write();
        let reader = Arc::clone(&lock);
        assert_eq!(without_a_hang(move || reader.read(|_| ())), Err(poisoned_error()));
        drop(waiting);
        lock.replace(2);
        assert_eq!(lock.read(|value| *value), Ok(2));
    }

    #[test]
    fn a_nested_read_passes_a_waiting_writer() {
        let lock = Arc::new(StateLock::new(1));
        let nested = without_a_hang(move || {
            lock.read(|_| {
                let writer = Arc::clone(&lock);
                thread::spawn(move || writer.replace(2));
                // A writer that waits keeps new readers out.
                while lock.gate.try_read().is_ok() {
                    thread::yield_now();
                }
                lock.read(|value| *value)
            })
        });
        assert_eq!(nested, Ok(Ok(1)));
    }

    #[test]
    fn a_read_within_a_write_fails() {
        let read = without_a_hang(|| {
            let lock = StateLock::new(());
            let _locked = lock.write();
            (lock.read(|()| ()), is_within_apply())
        });
        assert_eq!((read, is_within_apply()), ((Err(MachineError::ReadInApply), true), false));
    }
}
