//! The rate of one key: at most `starts` jobs start in any time of the length `per`.
//!
//! Starts are spaced evenly, as in the generic cell rate algorithm. A start may come a little early, so that a late
//! deadline does not lower the rate. The spacing is wider by as much, so the limit stays strict.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::LogTime;

/// A start may be early by this part of the period, so a key reaches 98 % of its rate.
const TOLERANCE: u64 = 50;
/// A deadline is seldom later than this. More tolerance would only allow bursts.
const TOLERANCE_MICROS_MAX: u64 = 20_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Rate {
    spacing_micros: u64,
    tolerance_micros: u64,
    /// The time of the next start, if none was early.
    planned: LogTime,
    /// The timer of the line, if it has one.
    pub wake: Option<LogTime>,
}

impl Rate {
    pub fn set(&mut self, starts: u32, per: Duration) {
        let per = (LogTime(0) + per).0;
        let last = self.planned.0.checked_sub(self.spacing_micros).filter(|_| self.planned > LogTime(0));
        self.tolerance_micros = (per / TOLERANCE).min(TOLERANCE_MICROS_MAX);
        self.spacing_micros = per.saturating_add(self.tolerance_micros).div_ceil(starts.max(1).into());
        // Otherwise a key that had one start in a month would feel a higher rate only next month.
        self.planned = LogTime(last.map_or(0, |last| last.saturating_add(self.spacing_micros)));
    }

    pub fn next_start(&self) -> LogTime {
        LogTime(self.planned.0.saturating_sub(self.tolerance_micros))
    }

    /// From this time on, the earlier starts do not matter.
    pub fn rested_at(&self) -> LogTime {
        self.planned
    }

    pub fn start(&mut self, now: LogTime) {
        self.planned = self.planned.max(now) + Duration::from_micros(self.spacing_micros);
    }
}

#[cfg(test)]
mod tests {
    use slimcluster_sim::Random;

    use super::*;

    #[test]
    fn no_period_has_too_many_starts_and_late_deadlines_cost_little() {
        for starts in [1, 2, 20, 1_000, 30_000] {
            let (mut rate, mut rng, mut times) = (Rate::default(), Random::new(1), Vec::new());
            rate.set(starts, Duration::from_secs(1));
            let mut now = LogTime(5_000_000);
            while now < LogTime(25_000_000) {
                while rate.next_start() <= now {
                    rate.start(now);
                    times.push(now.0);
                }
                now = LogTime(rate.next_start().0 + rng.below(5_000));
            }
            let starts = starts as usize;
            assert!(times.windows(starts + 1).all(|times| times[starts] - times[0] >= 1_000_000), "{starts}");
            assert!(times.len() * 100 >= starts * 20 * 95, "{} of {starts} in 20 s", times.len());
        }
    }

    #[test]
    fn a_long_period_has_no_burst() {
        let mut rate = Rate::default();
        rate.set(10_000, Duration::from_secs(86_400));
        rate.start(LogTime(0));
        assert!(rate.next_start() > LogTime(8_600_000));
    }

    #[test]
    fn a_new_rate_counts_from_the_last_start() {
        let mut rate = Rate::default();
        rate.set(1, Duration::from_secs(3_600));
        rate.start(LogTime(7));
        rate.set(1, Duration::from_secs(1));
        assert_eq!(rate.next_start(), LogTime(1_000_007));
    }
}
