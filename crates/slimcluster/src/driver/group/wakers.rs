//! The notifications with which callers wait for one state machine. Changes of other machines do not wake them.

use tokio::sync::Notify;

use super::batching::Batching;

#[derive(Debug, Default)]
pub(crate) struct Wakers {
    /// Signals that the state has changed, for `wait_for`.
    pub state: Notify,
    /// Signals that the machine has emitted an event, for subscribers.
    pub events: Notify,
    /// Tells an on-disk state machine that a caller waits, so that it stops pausing between batches.
    pub batching: Batching,
}

impl Wakers {
    pub fn wake_all(&self) {
        self.state.notify_waiters();
        self.events.notify_waiters();
    }
}
