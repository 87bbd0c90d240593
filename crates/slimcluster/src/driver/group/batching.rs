//! Lets an on-disk state machine apply its commands in larger batches while no caller on this node waits for it.
//!
//! A follower without clients would otherwise wake a thread and write a file for each commit. So the machine
//! pauses for 5 ms after a batch, and commands accumulate meanwhile. The pause comes *after* a batch, so a command in a
//! quiet cluster is never delayed. The first caller that waits ends the pause at once.

use std::fmt;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// The pause after a batch. It adds to the staleness of local reads, and to the latency of a subscriber that has had no
/// event for a second.
const PAUSE: Duration = Duration::from_millis(5);

/// There are no pauses for this long after a caller has waited. A caller often waits for more than its own command,
/// such as for a command with which another node responds.
const AWAITED_FOR: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Batching {
    /// When a caller last began to wait for the machine.
    awaited_at: Mutex<Option<Instant>>,
    /// Ends a pause. Only a machine on disk has it.
    pub(super) hurry: OnceLock<Box<dyn Fn() + Send + Sync + std::panic::RefUnwindSafe + std::panic::UnwindSafe>>,
}

impl Batching {
    /// Ends the current pause, and prevents further ones for a while.
    pub fn on_caller_waiting(&self) {
        let now = Instant::now();
        let before = self.awaited_at().replace(now);
        if allows_pause(before, now)
            && let Some(hurry) = self.hurry.get()
        {
            hurry();
        }
    }

    /// The end of the pause after a batch, unless a caller has waited lately. New commands do not end the pause.
    pub(super) fn pause(&self) -> Option<Instant> {
        let awaited_at = self.awaited_at();
        let now = Instant::now();
        allows_pause(*awaited_at, now).then(|| now + PAUSE)
    }

    fn awaited_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.awaited_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn allows_pause(awaited_at: Option<Instant>, now: Instant) -> bool {
    awaited_at.is_none_or(|at| now - at >= AWAITED_FOR)
}

impl fmt::Debug for Batching {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batching").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn a_caller_ends_a_pause_and_prevents_the_next_one() {
        let (batching, is_hurried) = (Batching::default(), Arc::new(AtomicBool::new(false)));
        let flag = Arc::clone(&is_hurried);
        batching.hurry.get_or_init(|| Box::new(move || flag.store(true, Ordering::SeqCst)));
        assert!(batching.pause().is_some());
        batching.on_caller_waiting();
        assert!(is_hurried.load(Ordering::SeqCst));
        let awaited_at = *batching.awaited_at();
        assert!(!allows_pause(awaited_at, awaited_at.unwrap() + PAUSE));
        assert!(allows_pause(awaited_at, awaited_at.unwrap() + AWAITED_FOR));
    }
}
