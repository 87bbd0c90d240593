//! Notices from other threads that the event loop stands still. Its last status would otherwise say that all is well.
//!
//! Anything on its thread can block it: a log line that is not read, a custom transport, or an `INLINE` state machine.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use slimcluster_core::Instant;

use super::clock::Clock;

/// By then, the other nodes have elected a leader without this one.
const STALLED_AFTER: Duration = Duration::from_secs(2);

pub(crate) struct Pulse {
    pub clock: Clock,
    /// When the next turn must begin, in microseconds.
    due: AtomicU64,
}

impl Pulse {
    pub fn new() -> Self {
        Pulse { clock: Clock::start(), due: AtomicU64::new(u64::MAX) }
    }

    /// A turn has ended at `now`. Returns whether a reader may have seen a stall before it.
    pub fn beat(&self, now: Instant, next: Option<Instant>) -> bool {
        let before = self.due.swap(next.map_or(u64::MAX, |next| next.max(now).as_micros()), Ordering::Relaxed);
        now.since(Instant::from_micros(before)) >= STALLED_AFTER / 2
    }

    pub fn is_stalled(&self) -> bool {
        self.clock.now().since(Instant::from_micros(self.due.load(Ordering::Relaxed))) >= STALLED_AFTER
    }
}
