//! The ages of backups and bases, if any of their dates may be wrong.
//!
//! Their order is certain, and so it corrects the dates. Each doubt makes a backup younger, so that it stays longer,
//! but no doubt lasts: a backup from the year 2040 gets old together with its successor.

use serde::{Deserialize, Serialize};

use super::retention::{DAY, Facts, GRACE, HOUR};

/// A running cluster makes a base each day, and usually a backup too.
const LEAP_MIN: u64 = DAY + 2 * HOUR;

/// A long time between two backups: a pause, or a clock that has jumped. It makes nothing older until the new date has
/// held for a week. Each manifest of that week repeats it, because the two backups themselves may be deleted.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Leap {
    from: u64,
    to: u64,
}

impl Leap {
    /// The leap that is still in doubt for a new backup at `time`, after the `earlier` ones.
    pub(super) fn before(time: u64, earlier: &[Facts]) -> Option<Leap> {
        let previous = earlier.iter().rfind(|it| it.time <= time)?;
        let own = Leap { from: previous.time, to: time };
        let doubted = previous.details.and_then(|it| it.leap).filter(|leap| time.saturating_sub(leap.to) < GRACE);
        doubted.into_iter().chain([own]).filter(|leap| leap.seconds() > LEAP_MIN).max_by_key(|leap| leap.seconds())
    }

    fn seconds(self) -> u64 {
        self.to.saturating_sub(self.from)
    }
}

/// The time from which ages count. It is that of the backup before the newest one, so one date alone makes nothing old.
pub(super) fn now(all: &[Facts]) -> Option<u64> {
    let [.., previous, new] = all else { return None };
    let doubted = new.details.and_then(|details| details.leap).map_or(0, Leap::seconds);
    Some(previous.time.min(new.time.saturating_sub(doubted)))
}

/// Sets [`Facts::made_by`]. A date is wrong if it is later than the newest one, or earlier than a right one before it.
pub(super) fn corrected(all: &[Facts]) -> Vec<Facts> {
    let newest = all.last().map_or(0, |new| new.time);
    let mut all = all.to_vec();
    let (mut earliest, mut undated) = (0, 0);
    for at in 0..all.len() {
        if (earliest..=newest).contains(&all[at].time) {
            earliest = all[at].time;
            all[undated..=at].iter_mut().for_each(|facts| facts.made_by = earliest);
            undated = at + 1;
        }
    }
    all
}
