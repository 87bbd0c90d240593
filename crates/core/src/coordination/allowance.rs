//! The part of one process in a rate limit.

use std::time::Duration;

use super::rates::{Permits, spent_within};
use crate::Instant;
use crate::mutants::mutant;

/// The permits that a process has, and when to ask the cluster for more. If permits are spent quickly, the process
/// takes several at once.
#[derive(Clone, Debug)]
pub struct Allowance {
    permits: u32,
    per: Duration,
    left: u32,
    /// When the permits that are left lapse.
    lapses: Instant,
    /// The cluster has said that there is no permit before this time.
    empty_until: Instant,
    /// How many permits were spent since the last question to the cluster, and when that was.
    spent: u32,
    asked: Instant,
}

impl Allowance {
    pub fn new(permits: u32, per: Duration, now: Instant) -> Self {
        Allowance { permits, per, left: 0, lapses: now, empty_until: now, spent: 0, asked: now }
    }

    /// Spends a permit, or tells how long there is none. `None` if only the cluster knows.
    pub fn take(&mut self, now: Instant) -> Option<Result<(), Duration>> {
        if self.left > 0 && (now < self.lapses || mutant!(PermitsKept)) {
            self.left -= 1;
            self.spent += 1;
            return Some(Ok(()));
        }
        (now < self.empty_until).then(|| Err(self.empty_until - now))
    }

    /// How many permits to ask for: as many as callers wait, or as are soon spent at the present pace. What is not
    /// spent is lost for the other processes, so this grows only with what was spent.
    pub fn wanted(&self, now: Instant, waiting: u32) -> u32 {
        let time = now.since(self.asked).max(Duration::from_micros(1));
        let soon = f64::from(self.spent) * spent_within(self.per).as_secs_f64() / time.as_secs_f64();
        // The cast saturates.
        waiting.max((soon as u32).min(self.spent.saturating_mul(2))).clamp(1, self.permits.max(1))
    }

    /// Handles the answer to a question that was sent at `asked`. The caller spends the first permit at once.
    pub fn answered(&mut self, asked: Instant, now: Instant, Permits { count, wait }: Permits) -> Result<(), Duration> {
        (self.spent, self.asked) = (0, asked);
        if count == 0 {
            self.empty_until = now + wait;
            return Err(wait);
        }
        (self.left, self.lapses, self.spent) = (count - 1, asked + spent_within(self.per), 1);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::rates::Rates;
    use super::*;
    use crate::LogTime;

    #[test]
    fn permits_are_spent_here_until_they_lapse() {
        let at = |millis: u64| Instant::from_micros(millis * 1_000);
        let mut allowance = Allowance::new(80, Duration::from_secs(1), at(0));
        assert_eq!((allowance.take(at(0)), allowance.wanted(at(0), 3)), (None, 3));
        assert_eq!(allowance.answered(at(0), at(5), Permits { count: 3, wait: Duration::ZERO }), Ok(()));
        assert_eq!(
            (allowance.take(at(10)), allowance.take(at(20)), allowance.take(at(25))),
            (Some(Ok(())), Some(Ok(())), None)
        );
        assert_eq!(allowance.wanted(at(25), 1), 6);
        assert_eq!(allowance.answered(at(25), at(30), Permits { count: 6, wait: Duration::ZERO }), Ok(()));
        assert_eq!(allowance.take(at(150)), None, "the others have lapsed");
        let wait = Duration::from_millis(40);
        assert_eq!(allowance.answered(at(150), at(160), Permits { count: 0, wait }), Err(wait));
        assert_eq!((allowance.take(at(190)), allowance.take(at(200))), (Some(Err(Duration::from_millis(10))), None));
    }

    #[test]
    #[cfg(feature = "mutants")]
    fn the_mutant_spends_a_permit_that_has_lapsed() {
        for (mutant, taken) in [(None, None), (Some(crate::mutants::Mutant::PermitsKept), Some(Ok(())))] {
            let _planted = crate::mutants::plant(mutant);
            let (asked, per) = (Instant::from_micros(0), Duration::from_secs(1));
            let mut allowance = Allowance::new(80, per, asked);
            assert_eq!(allowance.answered(asked, asked, Permits { count: 2, wait: Duration::ZERO }), Ok(()));
            assert_eq!(allowance.take(asked + per), taken, "{mutant:?}");
        }
    }

    #[test]
    fn a_process_does_not_hoard_the_permits_of_the_others() {
        let (hour, at) = (Duration::from_secs(3_600), |second: u64| Instant::from_micros(second * 1_000_000));
        let mut rates = Rates::default();
        let mut copies = [Allowance::new(5, hour, at(0)), Allowance::new(5, hour, at(0))];
        for (copy, second) in [(0, 600), (0, 660), (1, 720)] {
            let (copy, now) = (&mut copies[copy], at(second));
            assert_eq!(copy.take(now), None);
            let permits = rates.take(LogTime(now.as_micros()), "mails", 5, hour, copy.wanted(now, 1));
            assert_eq!(copy.answered(now, now, permits.unwrap()), Ok(()), "after {second} s");
        }
    }
}
