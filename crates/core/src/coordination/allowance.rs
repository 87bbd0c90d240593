//! The local side of a cluster-wide rate limit: the permits that one process has got from the cluster, and has not
//! spent yet.
//!
//! The cluster keeps one *budget* (a token bucket, see `rates.rs`) for each limit. Each request to it costs a Raft
//! commit, so a process asks for several permits at a time. There are two strategies:
//!
//! * Without a burst size, the process caches permits for a short time ([`PermitCache`]).
//! * With a burst size, it reserves a time slot for each permit ([`Turns`]).

use std::time::Duration;

use super::command::Command;
use super::limit::Limit;
use super::rates::{Permits, permit_lifetime};
use super::turns::Turns;
use crate::Instant;
use crate::base::mutants::mutant;

/// Spends the permits that a process has, and decides how many it asks the cluster for.
#[doc(alias = "rate limiter")]
#[derive(Clone, Debug)]
pub struct Allowance(Strategy);

#[derive(Clone, Debug)]
enum Strategy {
    PermitCache(PermitCache),
    Turns(Turns),
}

impl Allowance {
    pub fn new(limit: Limit, now: Instant) -> Self {
        let Limit { permits, per, burst } = limit.normalized();
        Allowance(match burst {
            None => Strategy::PermitCache(PermitCache {
                permits,
                per,
                left: 0,
                expires_at: now,
                empty_until: now,
                spent: 0,
                asked: now,
            }),
            Some(burst) => Strategy::Turns(Turns::new(permits, per, burst, now)),
        })
    }

    /// Spends a permit, or returns the time until the next one. `None` if the process must ask the cluster. `waits`
    /// says that the caller will wait for its permit, so that a later time slot may be reserved for it.
    pub fn take(&mut self, now: Instant, waits: bool) -> Option<Result<(), Duration>> {
        match &mut self.0 {
            Strategy::PermitCache(cache) => cache.take(now),
            Strategy::Turns(turns) => turns.take(now, waits),
        }
    }

    /// The command that requests permits for this many callers from the budget named `rate`.
    pub fn question(&self, rate: String, now: Instant, callers: u32, waits: bool) -> Command {
        match &self.0 {
            Strategy::PermitCache(cache @ PermitCache { permits, per, .. }) => {
                Command::Take { rate, permits: *permits, per: *per, wanted: cache.wanted(now, callers) }
            }
            Strategy::Turns(turns) => Command::Book { rate, booking: turns.booking(callers, waits) },
        }
    }

    /// Handles the reply to a [`question`](Allowance::question) that was sent at `asked`, and then works like
    /// [`Allowance::take`].
    pub fn answered(
        &mut self,
        asked: Instant,
        now: Instant,
        permits: Permits,
        waits: bool,
    ) -> Option<Result<(), Duration>> {
        match &mut self.0 {
            Strategy::PermitCache(cache) => Some(cache.answered(asked, now, permits)),
            Strategy::Turns(turns) => {
                turns.answered(asked, now, permits);
                turns.take(now, waits)
            }
        }
    }
}

/// The cached permits of a limit without a burst size. A process that spends them quickly asks for several at a time.
#[derive(Clone, Debug)]
struct PermitCache {
    /// The limit: this many permits in each period `per`.
    permits: u32,
    per: Duration,
    /// The cached permits that are not spent yet.
    left: u32,
    /// When the remaining permits expire.
    expires_at: Instant,
    /// The cluster has said that there is no permit before this time.
    empty_until: Instant,
    /// How many permits were spent since the last request to the cluster, and when that was.
    spent: u32,
    asked: Instant,
}

impl PermitCache {
    fn take(&mut self, now: Instant) -> Option<Result<(), Duration>> {
        if self.left > 0 && (now < self.expires_at || mutant!(PermitsKept)) {
            self.left -= 1;
            self.spent += 1;
            return Some(Ok(()));
        }
        if now < self.empty_until { Some(Err(self.empty_until - now)) } else { None }
    }

    /// How many permits to ask for: one per caller, or as many as the process will soon spend at its present rate.
    fn wanted(&self, now: Instant, callers: u32) -> u32 {
        // Cached permits expire after this time.
        let lifetime = permit_lifetime(self.per).as_secs_f64();
        // The `max` avoids a division by zero.
        let spent_per_lifetime = f64::from(self.spent) * lifetime / now.since(self.asked).as_secs_f64().max(1e-6);
        // An expired permit is lost for all processes. So a process risks at most an eighth of what the budget gains in
        // that time.
        let risked = f64::from(self.permits) * lifetime / self.per.as_secs_f64() / 8.0;
        // The batch at most doubles from one request to the next. The cast saturates.
        let ahead = (spent_per_lifetime.min(risked) as u32).min(self.spent.saturating_mul(2));
        callers.max(ahead).clamp(1, self.permits)
    }

    /// The caller that asked gets the first permit.
    fn answered(&mut self, asked: Instant, now: Instant, Permits { count, wait }: Permits) -> Result<(), Duration> {
        self.spent = 0;
        self.asked = asked;
        if count == 0 {
            self.empty_until = now + wait;
            return Err(wait);
        }
        self.left = count - 1;
        // Count from the request, because the cluster granted the permits at some unknown later moment.
        self.expires_at = asked + permit_lifetime(self.per);
        self.spent = 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::rates::Rates;
    use super::*;
    use crate::LogTime;

    const SECOND: Duration = Duration::from_secs(1);
    const HOUR: Duration = Duration::from_secs(3_600);

    fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    fn allowance(permits: u32, per: Duration, burst: Option<u32>) -> Allowance {
        Allowance::new(Limit { permits, per, burst }, at(0))
    }

    fn apply(rates: &mut Rates, now: Instant, command: Command) -> Permits {
        let now = LogTime(now.as_micros());
        match command {
            Command::Take { rate, permits, per, wanted } => rates.take(now, &rate, permits, per, wanted).unwrap(),
            Command::Book { rate, booking } => rates.book(now, &rate, booking).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    /// One caller that does not wait, in a cluster that answers at once.
    fn tries(allowance: &mut Allowance, rates: &mut Rates, now: Instant) -> bool {
        let known = allowance.take(now, false).or_else(|| {
            let permits = apply(rates, now, allowance.question("x".to_owned(), now, 1, false));
            allowance.answered(now, now, permits, false)
        });
        known == Some(Ok(()))
    }

    #[test]
    fn permits_are_spent_here_until_they_lapse() {
        let Allowance(Strategy::PermitCache(mut cache)) = allowance(800, SECOND, None) else { unreachable!() };
        assert_eq!((cache.take(at(0)), cache.wanted(at(0), 3)), (None, 3));
        assert_eq!(cache.answered(at(0), at(5), Permits { count: 3, wait: Duration::ZERO }), Ok(()));
        assert_eq!((cache.take(at(10)), cache.take(at(20)), cache.take(at(25))), (Some(Ok(())), Some(Ok(())), None));
        assert_eq!(cache.wanted(at(25), 1), 6);
        assert_eq!(cache.answered(at(25), at(30), Permits { count: 6, wait: Duration::ZERO }), Ok(()));
        assert_eq!(cache.take(at(150)), None, "the others have lapsed");
        let wait = Duration::from_millis(40);
        assert_eq!(cache.answered(at(150), at(160), Permits { count: 0, wait }), Err(wait));
        assert_eq!((cache.take(at(190)), cache.take(at(200))), (Some(Err(Duration::from_millis(10))), None));
    }

    #[test]
    #[cfg(feature = "mutants")]
    fn the_mutant_spends_a_permit_that_has_lapsed() {
        for (mutant, taken) in [(None, None), (Some(crate::base::mutants::Mutant::PermitsKept), Some(Ok(())))] {
            let _planted = crate::base::mutants::plant(mutant);
            for burst in [None, Some(2)] {
                let mut allowance = allowance(80, SECOND, burst);
                let two = Permits { count: 2, wait: Duration::ZERO };
                assert_eq!(allowance.answered(at(0), at(0), two, false), Some(Ok(())));
                assert_eq!(allowance.take(at(1_000), false), taken, "{mutant:?}");
            }
        }
    }

    #[test]
    fn a_process_does_not_hoard_the_permits_of_the_others() {
        let (mut rates, mut copies) = (Rates::default(), [allowance(5, HOUR, None), allowance(5, HOUR, None)]);
        for (copy, second) in [(0, 600), (0, 660), (1, 720)] {
            assert!(tries(&mut copies[copy], &mut rates, at(second * 1_000)), "after {second} s");
        }
    }

    #[test]
    fn no_permit_of_a_slow_limit_lapses() {
        for (permits, group) in [(10, 2), (30, 3), (1_000, 5)] {
            let (mut rates, mut here) = (Rates::default(), allowance(permits, HOUR, None));
            let times = (0..u64::from(permits)).map(|call| at(call / group * 1_200 + call % group));
            assert_eq!(times.filter(|now| tries(&mut here, &mut rates, *now)).count(), permits as usize);
        }
    }

    #[test]
    fn any_period_but_zero_works() {
        for (per, after) in [(HOUR * 24 * 31, 0), (Duration::MAX, 0), (Duration::from_millis(2), 2)] {
            let (mut rates, mut here) = (Rates::default(), allowance(1, per, None));
            while tries(&mut here, &mut rates, at(0)) {}
            assert_eq!(tries(&mut here, &mut rates, at(2)), after > 0, "{per:?}");
        }
    }

    /// Three processes spend permits for a minute, each in one loop. Returns the times in milliseconds.
    fn spend_in_turns(permits: u32, burst: u32, round_trip: impl Fn(u64) -> u64) -> Vec<u64> {
        let (mut rates, mut spent) = (Rates::default(), Vec::new());
        let mut processes = [(); 3].map(|()| (allowance(permits, SECOND, Some(burst)), None));
        for now in 0..60_000 {
            for (allowance, question) in &mut processes {
                let taken = match question.take() {
                    Some((asked, answer)) if now >= asked + round_trip(asked) => {
                        allowance.answered(at(asked), at(now), answer, true)
                    }
                    Some(open) => {
                        *question = Some(open);
                        continue;
                    }
                    None => allowance.take(at(now), true),
                };
                if taken.is_none() {
                    let command = allowance.question("x".to_owned(), at(now), 1, true);
                    *question = Some((now, apply(&mut rates, at(now), command)));
                }
                spent.extend((taken == Some(Ok(()))).then_some(now));
            }
        }
        spent
    }

    fn most_in_a_second(spent: &[u64]) -> usize {
        let within =
            |(first, at): (usize, &u64)| spent[first..].iter().take_while(|later| **later < at + 1_000).count();
        spent.iter().enumerate().map(within).max().unwrap()
    }

    #[test]
    fn a_burst_of_one_keeps_the_limit_in_any_period_and_nearly_reaches_it() {
        let spent = spend_in_turns(20, 1, |asked| 1 + asked % 29);
        assert!(most_in_a_second(&spent) <= 20 && spent.len() >= 18 * 60, "{}", spent.len());
        let spent = spend_in_turns(20, 5, |_| 2);
        assert!(spent[4] < 10 && most_in_a_second(&spent) <= 24, "{:?}", &spent[..30]);
    }

    #[test]
    fn slow_commits_cost_permits_but_never_the_limit() {
        let spent = spend_in_turns(20, 1, |asked| if asked < 30_000 { 70 + asked % 400 } else { 2 });
        let (slow, later) = (spent.iter().filter(|at| **at < 30_000), spent.iter().filter(|at| **at >= 35_000));
        assert!(most_in_a_second(&spent) <= 20 && slow.count() > 20 && later.count() >= 18 * 25, "{spent:?}");
    }
}
