//! Computes the ages of backups for retention, although any of their dates may come from a wrong clock.
//!
//! The order of the backups is certain, because their names are numbered. So the order corrects the dates. In doubt, a
//! backup counts as younger, and is kept longer. But it still expires: a backup that is wrongly dated 2040 counts as
//! being as old as the next backup.

use serde::{Deserialize, Serialize};

use super::retention::{BackupFacts, DAY, GRACE, HOUR};

/// A longer time between two backups is suspicious, because a running cluster makes a base backup (for replaying the
/// shipped log) each day, and usually a backup too.
const LEAP_MIN: u64 = DAY + 2 * HOUR;

/// A suspected forward jump of the clock: a long time between two backups, in Unix seconds. The cluster may also just
/// have been down.
///
/// Such a jump could expire all backups at once. So this time adds to no age until a week has passed. The manifest
/// (stored description) of each backup in that week repeats the leap, because the two backups themselves may be
/// deleted.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Leap {
    from: u64,
    to: u64,
}

impl Leap {
    /// The longest leap that is still in doubt for a new backup at `time`: the time since the last of the `earlier`
    /// backups, or the leap that this backup has recorded, if it ended less than a week ([`GRACE`]) ago.
    pub(super) fn before(time: u64, earlier: &[BackupFacts]) -> Option<Leap> {
        // Skip the backups that are dated after `time`, because one of the two clocks was wrong.
        let previous = earlier.iter().rfind(|it| it.time <= time)?;
        let own = Leap { from: previous.time, to: time };
        let suspected = previous.details.and_then(|it| it.leap).filter(|leap| time.saturating_sub(leap.to) < GRACE);
        suspected.into_iter().chain([own]).filter(|leap| leap.seconds() > LEAP_MIN).max_by_key(|leap| leap.seconds())
    }

    fn seconds(self) -> u64 {
        self.to.saturating_sub(self.from)
    }
}

/// The time at which ages are measured. It is at most the date of the second-newest backup, so that one wrong date
/// alone expires nothing.
pub(super) fn now(all: &[BackupFacts]) -> Option<u64> {
    let [.., previous, new] = all else { return None };
    // Leave out the time of a leap that is still in doubt.
    let suspected = new.details.and_then(|details| details.leap).map_or(0, Leap::seconds);
    Some(previous.time.min(new.time.saturating_sub(suspected)))
}

/// Sets [`BackupFacts::corrected_time`]. A date is wrong if it is later than the newest backup's, or earlier than a
/// valid date before it. A backup with a wrong date gets the next valid one.
pub(super) fn corrected(all: &[BackupFacts]) -> Vec<BackupFacts> {
    let newest = all.last().map_or(0, |new| new.time);
    let mut all = all.to_vec();
    let (mut last_valid_date, mut first_uncorrected) = (0, 0);
    for at in 0..all.len() {
        if (last_valid_date..=newest).contains(&all[at].time) {
            last_valid_date = all[at].time;
            // This date is valid. The backups with wrong dates since the last valid one get it too.
            all[first_uncorrected..=at].iter_mut().for_each(|facts| facts.corrected_time = last_valid_date);
            first_uncorrected = at + 1;
        }
    }
    all
}
