//! The retention policy: decides which backups and base backups (the starts for replaying the shipped log) expire. It
//! is a pure function of their manifests, the stored descriptions, and reads no clock.
//!
//! Scheduled backups follow the grandfather-father-son scheme: the newest few stay, and so does the first one of each
//! recent hour, day and week. A base backup stays while the *recovery window*, the time that a point-in-time restore
//! can go back, needs it.
//!
//! A deletion cannot be undone, so several rules limit the harm of a wrong setting or clock: a week of grace after each
//! change, a limit on the deletions per backup, and the corrected dates of `ages.rs`.
//! The documentation of `Backups::keep_by_age` lists the rules.

use slimcluster::ClusterUuid;

use super::ages::{self, Leap};
use super::manifest::{Details, Series};

pub(super) const HOUR: u64 = 3_600;
pub(super) const DAY: u64 = 24 * HOUR;
const WEEK: u64 = 7 * DAY;
/// A backup outside the schedule stays this long. So do all backups after a restore, or after a change of the settings.
pub(super) const GRACE: u64 = WEEK;
/// A script that asks for a backup every minute must not fill the target.
const UNSCHEDULED_MAX: usize = 200;
/// One backup deletes at most a tenth of the expired ones, or two if that is more.
const DELETED_DIVISOR: usize = 10;

/// The rule for scheduled backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Keep {
    /// This many of the newest backups stay, whatever their age.
    pub newest: usize,
    /// The first backup of each hour, day and week stays for this many hours, days and weeks.
    pub ages: Option<[u32; 3]>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Retention {
    /// `settings` is a checksum of the rule and the schedule, to detect a change of either.
    Backups { keep: Keep, settings: u32 },
    /// `reach_seconds` is the recovery window.
    Bases { reach_seconds: u64 },
}

/// The values from one manifest that retention needs. Times are in Unix seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct BackupFacts {
    pub uuid: u128,
    pub time: u64,
    /// Equal to `time`, or the date of the next backup with a valid date if `time` is wrong.
    pub corrected_time: u64,
    pub index: u64,
    /// `None` for a manifest of format version 1.
    pub details: Option<Details>,
    /// Whether all its chunks exist.
    pub is_complete: bool,
}

impl Keep {
    const USUAL_AGES: [u32; 3] = [24, 7, 4];
    pub const DEFAULT: Keep = Keep { newest: 7, ages: Some(Keep::USUAL_AGES) };
}

impl Retention {
    pub fn of_backups(keep: Keep, schedule: &str) -> Retention {
        let [hours, days, weeks] = keep.ages.unwrap_or_default();
        let settings = crc32c::crc32c(format!("{} {hours} {days} {weeks} {schedule}", keep.newest).as_bytes());
        Retention::Backups { keep, settings }
    }

    pub fn series(self) -> Series {
        match self {
            Retention::Backups { .. } => Series::Backups,
            Retention::Bases { .. } => Series::Bases,
        }
    }

    /// Completes the details of a new backup of the cluster `uuid` with the values that later retention needs.
    pub(super) fn complete_details(self, details: Details, uuid: u128, earlier: &[BackupFacts]) -> Details {
        let now = details.date.seconds();
        // A *leap* is a suspected forward jump of the clock. It adds to no backup's age for a week.
        let details = Details { leap: Leap::before(now, earlier), ..details };
        match self {
            Retention::Backups { settings, .. } => {
                // If the previous backup has the same settings, take over the time since which they have applied.
                let same = earlier.last().filter(|it| it.is_made_with(uuid, settings));
                let since = same.map_or(now, |it| it.settings_since().min(now));
                // A clock in the past must not shorten the week of grace, so that begins no earlier than the last
                // backup with other settings.
                let changed = earlier
                    .iter()
                    .rfind(|it| !it.is_made_with(uuid, settings) && it.time <= now)
                    .map_or(0, |it| it.time);
                Details { settings, settings_since: since.max(changed), ..details }
            }
            Retention::Bases { reach_seconds } => Details { reach_seconds, ..details },
        }
    }

    /// The positions in `all` of the backups to delete now. `all` has the oldest first, and ends with the new, complete
    /// backup.
    pub(super) fn outdated(self, all: &[BackupFacts]) -> Vec<usize> {
        let all = &ages::corrected(all)[..];
        // `now` is at most the date of the second-newest backup, so that one wrong date expires nothing.
        let (Some(new), Some(now)) = (all.last(), ages::now(all)) else { return Vec::new() };
        // Backups of an unrelated cluster are never deleted.
        let ours = (0..all.len()).filter(|at| new.descends_from(all[*at].uuid));
        match self {
            Retention::Bases { reach_seconds } => {
                limit_deletions(ours.filter(|at| !is_needed_for_log(&all[*at..], reach_seconds, now)).collect())
            }
            Retention::Backups { keep, settings } => {
                let is_grace_over = now.saturating_sub(new.settings_since()) >= GRACE;
                // A week after the last change, the policy applies to all backups. If the nodes have different
                // settings, that week never ends. So the policy also applies to the backups that were made under it.
                let is_candidate = |at: &usize| {
                    is_grace_over || all[*at].is_made_with(new.uuid, settings) && !is_in_grace(&all[*at..], now)
                };
                let candidates: Vec<usize> = ours.filter(is_candidate).collect();
                let (scheduled, unscheduled): (Vec<_>, Vec<_>) =
                    candidates.iter().partition(|at| all[**at].is_scheduled());
                let count_newer =
                    |among: &[usize], at| among.iter().filter(|it| **it > at && all[**it].is_complete).count();

                // Unscheduled backups expire separately, so that they never push out a scheduled one.
                // They follow the default ages if the policy has only a count.
                let mut outdated = expired_by_age(all, &unscheduled, keep.ages.or(Keep::DEFAULT.ages), now);
                let is_recent = |at: usize| {
                    now.saturating_sub(all[at].corrected_time) < GRACE
                        && count_newer(&unscheduled, at) < UNSCHEDULED_MAX
                };
                outdated.retain(|at| count_newer(&candidates, *at) >= keep.newest && !is_recent(*at));
                // Only a scheduled backup makes scheduled ones expire.
                if new.is_scheduled() {
                    // Delete the newest expired ones first, so that the history gets thinner before it gets shorter.
                    let old = expired_by_age(all, &scheduled, keep.ages, now).into_iter().rev();
                    let mut old: Vec<usize> = old.filter(|at| count_newer(&scheduled, *at) >= keep.newest).collect();
                    // Wrong dates go before all others. Such a backup takes the age of its successor, and would become
                    // younger again if the successor were deleted first.
                    old.sort_by_key(|at| all[*at].time == all[*at].corrected_time);
                    outdated.extend(limit_deletions(old));
                }
                outdated
            }
        }
    }
}

impl BackupFacts {
    /// Whether this backup is of the cluster `uuid`, or of a cluster that was restored or recovered from it.
    pub fn descends_from(&self, uuid: u128) -> bool {
        self.uuid == uuid || ClusterUuid(self.uuid).succeeds(ClusterUuid(uuid))
    }

    /// A number that changes each time the disks of all nodes are rolled back. `None` before format version 3.
    pub fn branch(&self) -> Option<u64> {
        Some(self.details?.lineage?.branch)
    }

    /// Whether the cluster's disks were rolled back to a time before the `earlier` backup.
    fn follows_rollback_of(&self, earlier: &BackupFacts) -> bool {
        // Without the number of a branch, an index that has gone back shows the rollback.
        self.branch().zip(earlier.branch()).map_or(self.index < earlier.index, |(own, other)| own != other)
    }

    /// A manifest of format version 1 does not say, so its backup counts as scheduled.
    fn is_scheduled(&self) -> bool {
        self.details.is_none_or(|details| details.is_scheduled)
    }

    /// Whether the cluster `uuid` made this backup with these settings.
    fn is_made_with(&self, uuid: u128, settings: u32) -> bool {
        self.uuid == uuid && self.details.is_none_or(|details| details.settings == settings)
    }

    fn settings_since(&self) -> u64 {
        self.details.map_or(self.time, |details| details.settings_since)
    }
}

/// The positions of `among` that the hourly, daily and weekly rules do not keep. The first backup of each period stays,
/// so a new backup never replaces an old one.
///
/// The last backup before a restore, a recovery or a rollback stays forever, because it may have writes that no later
/// one has.
fn expired_by_age(all: &[BackupFacts], among: &[usize], ages: Option<[u32; 3]>, now: u64) -> Vec<usize> {
    let stays = |at: usize| {
        let BackupFacts { time, corrected_time, uuid, is_complete, .. } = all[at];
        let earlier = || among.iter().take_while(|it| **it < at).map(|it| &all[*it]).filter(|it| it.is_complete);
        let is_kept_by = |(count, period): (u32, u64)| {
            // The backup's period is the current one, or one of the `count` before it.
            let is_young = count > 0 && corrected_time / period + u64::from(count) >= now / period;
            is_young && !earlier().any(|it| it.time / period == time / period)
        };
        let next = all[at + 1..].iter().find(|later| later.is_complete && later.uuid == uuid);
        let is_last = is_complete && next.is_none_or(|next| next.follows_rollback_of(&all[at]));
        is_last || ages.into_iter().flatten().zip([HOUR, DAY, WEEK]).any(is_kept_by)
    };
    among.iter().copied().filter(|at| !stays(*at)).collect()
}

/// Whether the cluster or the settings of `backups[0]` were replaced less than a week ago.
fn is_in_grace(backups: &[BackupFacts], now: u64) -> bool {
    let Some((own, later)) = backups.split_first() else { return false };
    // A manifest of format version 1 has no settings, so those of the next backup with details stand in.
    let settings = backups.iter().find_map(|it| it.details).map_or(0, |details| details.settings);
    later
        .iter()
        .find(|it| !it.is_made_with(own.uuid, settings))
        .is_some_and(|change| now.saturating_sub(change.settings_since()) < GRACE)
}

/// Whether the recovery window still needs `bases[0]`, which serves the times up to the next complete base backup. It
/// keeps the window that it was made with, if that is longer.
fn is_needed_for_log(bases: &[BackupFacts], reach_seconds: u64, now: u64) -> bool {
    let Some((own, later)) = bases.split_first() else { return false };
    let reach = reach_seconds.max(own.details.map_or(0, |details| details.reach_seconds));
    later.iter().find(|it| it.is_complete).is_none_or(|next| now.saturating_sub(next.corrected_time) < reach)
}

/// Cuts the list of expired backups to those that may be deleted now; see [`DELETED_DIVISOR`].
fn limit_deletions(mut outdated: Vec<usize>) -> Vec<usize> {
    outdated.truncate((outdated.len() / DELETED_DIVISOR).max(2));
    outdated
}
