//! The replicated token buckets of all rate limits. A bucket is called a *budget*, and gains permits as log time
//! passes.
//!
//! A budget is stored as one value: the log time at which it will be full again. This is the generic cell rate
//! algorithm (GCRA). Taking a permit moves that time forward by the interval between two permits. A full budget needs
//! no record.
//!
//! A limit without a burst size *takes* permits for immediate use. A limit with a burst size *books turns*: it reserves
//! a future time slot for each permit (see `turns.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};

use crate::LogTime;

/// The most budgets that are stored. A full budget is not stored.
pub(super) const RATES_MAX: usize = 65_536;
/// Each request removes up to this many budgets that are full again.
const CLEANUP_BATCH: usize = 2;

/// A process may spend its permits for this time after it has asked for them. `per` is the period of the limit.
pub(super) fn permit_lifetime(per: Duration) -> Duration {
    (per / 8).min(Duration::from_secs(1))
}

/// The time at which each budget will be full again.
///
/// Each check of a limit changes a budget on every node. Persistent trees are slow at that. So
/// a clone shares ordinary trees, and the next change copies them, which takes some milliseconds at [`RATES_MAX`].
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "Budgets<String>")]
pub(super) struct Rates(Arc<Budgets<Arc<str>>>);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Budgets<Name: Ord> {
    full_at: BTreeMap<Name, LogTime>,
    by_time: BTreeSet<(LogTime, Name)>,
}

/// A request for turns, in a limit with a burst.
#[doc(alias = "reservation")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Booking {
    pub wanted: u32,
    /// The time between two turns.
    pub interval: Duration,
    /// The booking takes no turn that is further ahead than this.
    pub ahead_max: Duration,
    /// The next booking begins this much later than usual, because slow commits have made this one's turns longer.
    pub pause: Duration,
}

/// The permits that a process gets from a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Permits {
    pub count: u32,
    /// Without permits: the time until the next one. After a booking: the time until the first booked turn.
    pub wait: Duration,
}

impl Rates {
    /// Takes up to `wanted` permits of a budget that gets `permits` in each `per`. Returns `None` if there are too many
    /// budgets.
    pub(super) fn take(
        &mut self,
        now: LogTime,
        name: &str,
        permits: u32,
        per: Duration,
        wanted: u32,
    ) -> Option<Permits> {
        self.forget_full(now);
        let permits = u128::from(permits.max(1));
        let lifetime = permit_lifetime(per).as_micros();
        let per = per.as_micros();
        let time_of = |count: u128| (count * per).div_ceil(permits);
        // A process may spend permits shortly after it got them. A full budget is smaller by that amount, so that at
        // most twice the permits are spent in any `per`.
        let gained_per_lifetime = permits * lifetime / per.max(1);
        // The capacity and the missing permits are both measured in microseconds of refilling.
        let capacity = time_of(permits - gained_per_lifetime);
        let missing = self.0.full_at.get(name).map_or(0, |full| full.since(now).as_micros());
        let count = (capacity.saturating_sub(missing) * permits / per.max(1)).min(u128::from(wanted));
        if count == 0 {
            // The time until the budget has gained enough for one permit.
            let wait = (missing + time_of(1)).saturating_sub(capacity);
            return Some(Permits { count: 0, wait: Duration::from_micros(u64::try_from(wait).unwrap_or(u64::MAX)) });
        }
        self.set_full_at(
            name,
            now + Duration::from_micros(u64::try_from(missing + time_of(count)).unwrap_or(u64::MAX)),
        )?;
        Some(Permits { count: u32::try_from(count).unwrap_or(u32::MAX), wait: Duration::ZERO })
    }

    /// Books the next free turns. Returns `None` if there are too many budgets.
    pub(super) fn book(&mut self, now: LogTime, name: &str, booking: Booking) -> Option<Permits> {
        self.forget_full(now);
        let Booking { wanted, interval, ahead_max, pause } = booking;
        // For bookings, the stored time is the beginning of the next free turn.
        let ahead = self.0.full_at.get(name).map_or(Duration::ZERO, |full| full.since(now));
        // Count the turns that begin within `ahead_max`. The `+ 1` is the first of them, which begins at `ahead`.
        let free = ahead_max.checked_sub(ahead).map_or(0, |free| free.as_micros() / interval.as_micros().max(1) + 1);
        let count = wanted.min(u32::try_from(free).unwrap_or(u32::MAX));
        if count > 0 {
            self.set_full_at(name, now + ahead + interval.saturating_mul(count) + pause)?;
        }
        Some(Permits { count, wait: ahead })
    }

    pub(super) fn count(&self) -> usize {
        self.0.full_at.len()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.full_at.contains_key(name)
    }

    /// Notes when a budget will be full. Returns `None` if there are too many budgets.
    fn set_full_at(&mut self, name: &str, full: LogTime) -> Option<()> {
        let Budgets { full_at, by_time } = Arc::make_mut(&mut self.0);
        let name = match full_at.get_key_value(name) {
            Some((name, before)) => by_time.take(&(*before, Arc::clone(name)))?.1,
            None if full_at.len() >= RATES_MAX => return None,
            None => name.into(),
        };
        by_time.insert((full, Arc::clone(&name)));
        full_at.insert(name, full);
        Some(())
    }

    fn forget_full(&mut self, now: LogTime) {
        for _ in 0..CLEANUP_BATCH {
            if self.0.by_time.first().is_none_or(|(full, _)| *full > now) {
                return;
            }
            let Budgets { full_at, by_time } = Arc::make_mut(&mut self.0);
            if let Some((_, name)) = by_time.pop_first() {
                full_at.remove(&name);
            }
        }
    }
}

impl From<Budgets<String>> for Rates {
    fn from(stored: Budgets<String>) -> Rates {
        Rates(Arc::new(Budgets::of(stored.full_at.into_iter().map(|(name, full)| (name.into(), full)).collect())))
    }
}

impl Serialize for Rates {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Budgets::of(self.0.full_at.iter().map(|(name, full)| (&**name, *full)).collect()).serialize(serializer)
    }
}

impl<Name: Clone + Ord> Budgets<Name> {
    fn of(full_at: BTreeMap<Name, LogTime>) -> Self {
        Budgets { by_time: full_at.iter().map(|(name, full)| (*full, name.clone())).collect(), full_at }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(millis: u64) -> LogTime {
        LogTime(millis * 1_000)
    }

    #[test]
    fn a_budget_is_spent_and_fills_again() {
        let mut rates = Rates::default();
        let mut take = |now, wanted| rates.take(at(now), "x", 80, SECOND, wanted).unwrap();
        assert_eq!(take(0, 30).count, 30);
        assert_eq!(take(0, 100).count, 40, "a full budget has seven eighths of the permits");
        assert_eq!(take(0, 1), Permits { count: 0, wait: Duration::from_micros(12_500) });
        assert_eq!(take(100, 100).count, 8);
        assert_eq!(take(10_000, 100).count, 70);
        assert_eq!(rates.take(at(20_000), "y", 1, SECOND, 9).unwrap().count, 1, "one permit is always possible");
        assert_eq!(rates.count(), 1, "full budgets are forgotten");
        let mut all =
            |permits: u32| rates.take(at(30_000), &permits.to_string(), permits, 3_600 * SECOND, 99).unwrap().count;
        assert_eq!([2, 5, 10].map(&mut all), [2, 5, 10], "a small budget is spent as a whole");
    }

    #[test]
    fn a_snapshot_keeps_its_budgets_and_the_bytes_of_earlier_releases() {
        #[derive(Serialize)]
        struct Earlier {
            full_at: rpds::RedBlackTreeMapSync<String, LogTime>,
            by_time: rpds::RedBlackTreeSetSync<(LogTime, String)>,
        }
        let mut rates = Rates::default();
        for (now, name) in [(0, "a"), (1, "b"), (2, "a")] {
            rates.take(at(now), name, 10, SECOND, 1);
        }
        let snapshot = rates.clone();
        rates.take(at(9_000), "c", 10, SECOND, 1);
        let budgets = [("a", at(200)), ("b", at(101))].map(|(name, full)| (name.to_owned(), full));
        let earlier = Earlier {
            by_time: budgets.iter().map(|(name, full)| (*full, name.clone())).collect(),
            full_at: budgets.into_iter().collect(),
        };
        let bytes = rmp_serde::to_vec_named(&snapshot).unwrap();
        assert_eq!(bytes, rmp_serde::to_vec_named(&earlier).unwrap());
        let mut loaded: Rates = rmp_serde::from_slice(&bytes).unwrap();
        loaded.take(at(150), "c", 10, SECOND, 1);
        assert_eq!(["a", "b", "c"].map(|name| loaded.has(name)), [true, false, true]);
    }

    /// A process asks as often as possible, and spends as late as allowed.
    #[test]
    fn at_most_twice_the_permits_are_spent_in_any_period() {
        for (permits, per) in [(1, 1_000), (3, 1_000), (10, 100), (1_000, 60_000), (7, 13)] {
            let (mut rates, mut taken) = (Rates::default(), Vec::new());
            for now in 0..5 * per {
                let got = rates.take(at(now), "x", permits, Duration::from_millis(per), u32::MAX).unwrap();
                taken.push(got.count);
            }
            let late = (per.div_ceil(8)).min(1_000);
            let mut until = vec![0];
            taken.iter().for_each(|count| until.push(until[until.len() - 1] + count));
            let most = until.windows((per + late) as usize + 1).map(|sums| sums[sums.len() - 1] - sums[0]).max();
            assert!(most.unwrap() <= 2 * permits, "{permits} in {per} ms: {most:?}");
            assert!(taken.iter().sum::<u32>() >= 4 * permits, "{permits} in {per} ms");
        }
    }
}
