//! Lets a machine on disk apply in batches while no caller on this node waits for it.
//!
//! A follower without clients would otherwise wake a thread and write a file for each commit. The pause comes *after* a
//! batch, so a command in a quiet cluster is never delayed, and the first caller ends it at once.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Local reads can be this much more stale. So can a subscriber that has had no event for a second.
const PAUSE: Duration = Duration::from_millis(5);
/// A caller often waits for more than its own command, such as for the answer of another node to it.
const AWAITED_FOR: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Batching {
    state: Mutex<State>,
    ended: Condvar,
}

#[derive(Debug, Default)]
struct State {
    awaited_at: Option<Instant>,
    is_pausing: bool,
}

impl Batching {
    /// A caller begins to wait for the machine.
    pub fn hurry(&self) {
        let awaited = State { awaited_at: Some(Instant::now()), is_pausing: false };
        let before = std::mem::replace(&mut *self.state.lock().unwrap_or_else(PoisonError::into_inner), awaited);
        if before.is_pausing {
            self.ended.notify_one();
        }
    }

    /// The thread of the machine has applied all commands. New ones do not wake it here.
    pub(super) fn pause(&self) {
        self.pause_for(PAUSE, Instant::now());
    }

    fn pause_for(&self, time: Duration, now: Instant) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.is_pausing = state.awaited_at.is_none_or(|at| now - at >= AWAITED_FOR);
        let waited = self.ended.wait_timeout_while(state, time, |state| state.is_pausing);
        waited.unwrap_or_else(PoisonError::into_inner).0.is_pausing = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_ends_a_pause_and_prevents_the_next_one() {
        let (batching, began, long) = (Batching::default(), Instant::now(), Duration::from_secs(60));
        std::thread::scope(|threads| {
            let machine = threads.spawn(|| (0..2).for_each(|_| batching.pause_for(long, began)));
            while !batching.state.lock().unwrap().is_pausing {
                assert!(!machine.is_finished(), "it pauses without a caller");
                std::thread::yield_now();
            }
            batching.hurry();
        });
        assert!(began.elapsed() < long);
    }
}
