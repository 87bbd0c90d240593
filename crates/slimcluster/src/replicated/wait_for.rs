//! `Replicated::wait_for`, which waits until the state meets a condition. It checks the condition again after each
//! change.

use crate::error::ReadError;
use crate::{Replicated, StateMachine};

/// The result of a condition of [`Replicated::wait_for`]: a `bool`, or an `Option` with what it has found.
pub trait Found: sealed::Sealed {
    /// The value that `wait_for` returns.
    type Value;

    #[doc(hidden)]
    fn value(self) -> Option<Self::Value>;
}

impl Found for bool {
    type Value = ();

    fn value(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> Found for Option<T> {
    type Value = T;

    fn value(self) -> Option<T> {
        self
    }
}

mod sealed {
    pub trait Sealed {}
    impl Sealed for bool {}
    impl<T> Sealed for Option<T> {}
}

impl<S: StateMachine> Replicated<S> {
    /// Waits until `condition` returns `true` or `Some(value)`, and returns that value.
    ///
    /// The first call of `condition` sees the latest state, like [`read`](Replicated::read). Further calls follow when
    /// the state on this node has changed. One call may see the effect of many commands, so a condition that holds only
    /// for a moment may be missed. [`subscribe`](Replicated::subscribe) misses nothing.
    ///
    /// There is no time limit. Use [`tokio::time::timeout`] if you need one.
    ///
    /// # Errors
    /// The first read has failed, or this node has stopped. Later elections and partitions only make the call wait.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect.
    pub async fn wait_for<F: Found>(&self, mut condition: impl FnMut(&S) -> F) -> Result<F::Value, ReadError> {
        // Register for the notification before each check of the condition, so that no change in between is missed.
        let mut changed = self.attachment.wakers.state.notified();
        if let Some(value) = self.read(|state| condition(state).value()).await? {
            return Ok(value);
        }
        loop {
            changed.await;
            changed = self.attachment.wakers.state.notified();
            // Check for a stop first, but report it only after the condition has seen the final state.
            let running = self.attachment.check_running();
            // This reads the local state, which is enough after the linearizable read above.
            if let Some(value) = self.read_applied(|state| condition(state).value())? {
                return Ok(value);
            }
            running?;
        }
    }
}
