//! Wakes the callers that watch one state machine. The runs of other machines do not wake them.

use tokio::sync::Notify;

use super::batching::Batching;

#[derive(Debug, Default)]
pub(crate) struct Wakers {
    pub state: Notify,
    pub events: Notify,
    /// Tells a machine on disk that a caller waits.
    pub batching: Batching,
}

impl Wakers {
    pub fn wake_all(&self) {
        self.state.notify_waiters();
        self.events.notify_waiters();
    }
}
