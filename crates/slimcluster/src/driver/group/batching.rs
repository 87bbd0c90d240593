//! Lets an on-disk state machine apply its commands in larger batches while no caller on this node waits for it.
//!
//! A follower without clients would otherwise wake a thread and write a file for each commit. So the machine's thread
//! pauses for 5 ms after a batch, and commands accumulate meanwhile. The pause comes *after* a batch, so a command in a
//! quiet cluster is never delayed. The first caller that waits ends the pause at once.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The pause after a batch. It adds to the staleness of local reads, and to the latency of a subscriber that has had no
/// event for a second.
const PAUSE: Duration = Duration::from_millis(5);
/// There are no pauses for this long after a caller has waited. A caller often waits for more than its own command,
/// such as for a command with which another node responds.
const AWAITED_FOR: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Batching {
    state: Mutex<State>,
    /// Signals that a caller has ended the pause.
    ended: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// When a caller last began to wait for the machine.
    awaited_at: Option<Instant>,
    is_pausing: bool,
}

impl Batching {
    /// Ends the current pause, and prevents further ones for a while.
    pub fn on_caller_waiting(&self) {
        let awaited = State { awaited_at: Some(Instant::now()), is_pausing: false };
        let before = std::mem::replace(&mut *self.state.lock().unwrap_or_else(PoisonError::into_inner), awaited);
        if before.is_pausing {
            self.ended.notify_one();
        }
    }

    /// Blocks the machine's thread after a batch, unless a caller has waited lately. New commands do not end the pause.
    pub(super) fn pause(&self) {
        self.pause_for(PAUSE, Instant::now());
    }

    fn pause_for(&self, time: Duration, now: Instant) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        // The wait below returns at once if this is false, and early if `on_caller_waiting` clears it.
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
            batching.on_caller_waiting();
        });
        assert!(began.elapsed() < long);
    }
}
