//! Notices from other threads that the event loop stands still. Its last status would otherwise say that all is well.
//!
//! Anything on its thread can block it: a custom transport, or an `INLINE` state machine.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use slimcluster_core::Instant;

use super::clock::Clock;
use crate::status::{Problem, ProblemKind};

/// By then, the other nodes have elected a leader without this one.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// A restart costs the state in memory, so a swapping or throttled host gets much more time.
const HUNG_AFTER: Duration = Duration::from_secs(30);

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
        self.overdue(self.clock.now()) >= STALLED_AFTER
    }

    pub fn problems(&self, now: Instant) -> Vec<Problem> {
        let stages = [
            (STALLED_AFTER, ProblemKind::Stalled, "this node has stood still for seconds"),
            (HUNG_AFTER, ProblemKind::NeedsRestart, "the event loop of this node has stood still for 30 s"),
        ];
        let overdue = self.overdue(now);
        stages
            .into_iter()
            .filter(|(after, ..)| overdue >= *after)
            .map(|(_, kind, text)| Problem::new(kind, text))
            .collect()
    }

    fn overdue(&self, now: Instant) -> Duration {
        now.since(Instant::from_micros(self.due.load(Ordering::Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_stall_needs_a_restart() {
        let (pulse, at) = (Pulse::new(), |seconds| Instant::ZERO + Duration::from_secs(seconds));
        let names = |seconds| pulse.problems(at(seconds)).iter().map(Problem::name).collect::<Vec<_>>().join(" ");
        pulse.beat(at(0), Some(at(10)));
        assert_eq!([11, 12, 39, 40].map(names), ["", "stalled", "stalled", "stalled needs_restart"]);
        pulse.beat(at(40), Some(at(41)));
        assert_eq!(names(41), "");
    }
}
