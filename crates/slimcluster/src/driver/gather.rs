//! Lets callers that got their answers together come back together.
//!
//! Such callers often send their next requests at once, some microseconds apart. If the loop took the first ones
//! immediately, the others would need their own messages, and would wait for two syncs of the disk.

use std::time::Duration;

use slimcluster_core::Instant;

use super::sleeper::Crowding;

/// A larger batch gains more from an early start than from further commands.
const EXPECTED_MAX: usize = 512;
/// The loop waits for at most this time after the answers, and no longer than the pause for the next request.
const WAIT_MAX: Duration = Duration::from_micros(400);
const PAUSE_MAX: Duration = Duration::from_micros(50);

#[derive(Default)]
pub(super) struct Gather {
    expected: usize,
    until: Instant,
    crowding: Crowding,
}

impl Gather {
    pub fn on_answered(&mut self, now: Instant, requests: usize) {
        if requests > 0 {
            let earlier = if now < self.until { self.expected } else { 0 };
            (self.expected, self.until) = ((earlier + requests).min(EXPECTED_MAX), now + WAIT_MAX);
        }
    }

    /// Gives the core to the callers while their requests keep arriving. Returns at once if none has arrived yet.
    pub fn wait(&mut self, clock: impl Fn() -> Instant, count_arrived: impl Fn() -> usize) {
        if self.expected < 2 {
            return;
        }
        let (mut arrived, mut now) = (count_arrived(), clock());
        if arrived == 0 && now < self.until {
            return;
        }
        let (expected, mut last_at) = (std::mem::take(&mut self.expected), now);
        while arrived < expected && now < self.until.min(last_at + PAUSE_MAX) && !self.crowding.lasts_at(now) {
            std::thread::yield_now();
            let offered = std::mem::replace(&mut now, clock());
            self.crowding.on_core_returned(now, now.since(offered));
            if std::mem::replace(&mut arrived, count_arrived()) < arrived {
                last_at = now;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// How many µs the loop waits after it has answered `answered` requests. Each look takes 10 µs.
    fn waited(answered: usize, arrived_at: impl Fn(u64) -> u64) -> u64 {
        let (mut gather, looks) = (Gather::default(), Cell::new(0));
        gather.on_answered(Instant::ZERO, answered);
        let clock = || Instant::ZERO + Duration::from_micros(10 * looks.replace(looks.get() + 1));
        let waited = || 10 * looks.get().saturating_sub(1);
        gather.wait(clock, || arrived_at(waited()) as usize);
        waited()
    }

    #[test]
    fn the_loop_waits_until_the_callers_are_back() {
        assert_eq!(waited(64, |micros| 1 + micros / 2), 130);
    }

    #[test]
    fn the_wait_ends_at_a_pause_and_at_its_limit() {
        assert_eq!(waited(64, |micros| 1 + micros.min(20)), 70);
        assert_eq!(waited(64, |micros| 1 + micros / 20), 400);
    }

    #[test]
    fn a_lone_caller_and_other_work_never_wait() {
        assert_eq!(waited(1, |_| 1), 0);
        assert_eq!(waited(64, |_| 0), 0);
    }
}
