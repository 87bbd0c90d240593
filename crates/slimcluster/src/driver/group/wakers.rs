//! Wakes the callers that watch one state machine. The runs of other machines do not wake them.

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(crate) struct Wakers {
    pub state: Notify,
    pub events: Notify,
}

impl Wakers {
    pub fn wake_all(&self) {
        self.state.notify_waiters();
        self.events.notify_waiters();
    }
}
