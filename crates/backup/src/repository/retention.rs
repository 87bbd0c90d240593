//! Decides which backups and bases may go. It sees only their facts, and no clock.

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
/// One backup deletes two others, or this part of the outdated ones.
const DELETED_DIVISOR: usize = 10;

/// The rule for scheduled backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Keep {
    pub newest: usize,
    /// The first backup of each hour, day and week stays for this many hours, days and weeks.
    pub ages: Option<[u32; 3]>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Retention {
    /// `settings` changes with the rule and with the schedule.
    Backups {
        keep: Keep,
        settings: u32,
    },
    Bases {
        reach_seconds: u64,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    pub uuid: u128,
    pub time: u64,
    /// The same, or the next right date if this one is wrong.
    pub made_by: u64,
    pub index: u64,
    pub details: Option<Details>,
    pub is_whole: bool,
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

    /// Adds this rule to the details of a new backup of the cluster `uuid`.
    pub(super) fn note(self, details: Details, uuid: u128, earlier: &[Facts]) -> Details {
        let now = details.date.seconds();
        let details = Details { leap: Leap::before(now, earlier), ..details };
        match self {
            Retention::Backups { settings, .. } => {
                let same = earlier.last().filter(|it| it.has(uuid, settings));
                let since = same.map_or(now, |it| it.settings_since().min(now));
                // A date in the past must not end the week of grace.
                let changed =
                    earlier.iter().rfind(|it| !it.has(uuid, settings) && it.time <= now).map_or(0, |it| it.time);
                Details { settings, settings_since: since.max(changed), ..details }
            }
            Retention::Bases { reach_seconds } => Details { reach_seconds, ..details },
        }
    }

    /// The places in `all` of those that go now. The last one is new and whole.
    pub(super) fn outdated(self, all: &[Facts]) -> Vec<usize> {
        let all = &ages::corrected(all)[..];
        let (Some(new), Some(now)) = (all.last(), ages::now(all)) else { return Vec::new() };
        let ours = (0..all.len()).filter(|at| new.descends_from(all[*at].uuid));
        match self {
            Retention::Bases { reach_seconds } => {
                few(ours.filter(|at| !is_needed_for_log(&all[*at..], reach_seconds, now)).collect())
            }
            Retention::Backups { keep, settings } => {
                let is_settled = now.saturating_sub(new.settings_since()) >= GRACE;
                // Nodes with different settings never settle, so each also judges the backups of its own rule.
                let is_judged =
                    |at: &usize| is_settled || all[*at].has(new.uuid, settings) && !is_in_grace(&all[*at..], now);
                let judged: Vec<usize> = ours.filter(is_judged).collect();
                let (scheduled, others): (Vec<_>, Vec<_>) = judged.iter().partition(|at| all[**at].is_scheduled());
                let newer = |among: &[usize], at| among.iter().filter(|it| **it > at && all[**it].is_whole).count();

                let mut outdated = beyond_ages(all, &others, keep.ages.or(Keep::DEFAULT.ages), now);
                let is_recent =
                    |at: usize| now.saturating_sub(all[at].made_by) < GRACE && newer(&others, at) < UNSCHEDULED_MAX;
                outdated.retain(|at| newer(&judged, *at) >= keep.newest && !is_recent(*at));
                if new.is_scheduled() {
                    // The newest go first, so that the history gets thinner before it gets shorter.
                    let old = beyond_ages(all, &scheduled, keep.ages, now).into_iter().rev();
                    let mut old: Vec<usize> = old.filter(|at| newer(&scheduled, *at) >= keep.newest).collect();
                    // One with a wrong date must not outlive its successor, or it would take the age of the next.
                    old.sort_by_key(|at| all[*at].time == all[*at].made_by);
                    outdated.extend(few(old));
                }
                outdated
            }
        }
    }
}

impl Facts {
    /// Whether this backup is of that cluster, or of one that has taken its place.
    pub fn descends_from(&self, uuid: u128) -> bool {
        self.uuid == uuid || ClusterUuid(self.uuid).succeeds(ClusterUuid(uuid))
    }

    pub fn branch(&self) -> Option<u64> {
        Some(self.details?.descent?.branch)
    }

    /// Whether the disks of the cluster went back to a time before an `earlier` backup.
    fn has_forgotten(&self, earlier: &Facts) -> bool {
        self.branch().zip(earlier.branch()).map_or(self.index < earlier.index, |(own, other)| own != other)
    }

    /// Version 1 did not say, so its backups count like those of the present schedule.
    fn is_scheduled(&self) -> bool {
        self.details.is_none_or(|details| details.is_scheduled)
    }

    fn has(&self, uuid: u128, settings: u32) -> bool {
        self.uuid == uuid && self.details.is_none_or(|details| details.settings == settings)
    }

    fn settings_since(&self) -> u64 {
        self.details.map_or(self.time, |details| details.settings_since)
    }
}

/// Those of `among` that no age keeps. The first one of each period stays, so a new backup never replaces an old one.
///
/// The last one before a restore, a recovery or a rollback stays forever, because it may have writes that no later one
/// has.
fn beyond_ages(all: &[Facts], among: &[usize], ages: Option<[u32; 3]>, now: u64) -> Vec<usize> {
    let stays = |at: usize| {
        let Facts { time, made_by, uuid, is_whole, .. } = all[at];
        let earlier = || among.iter().take_while(|it| **it < at).map(|it| &all[*it]).filter(|it| it.is_whole);
        let is_kept_by = |(count, period): (u32, u64)| {
            let is_young = count > 0 && made_by / period + u64::from(count) >= now / period;
            is_young && !earlier().any(|it| it.time / period == time / period)
        };
        let next = all[at + 1..].iter().find(|later| later.is_whole && later.uuid == uuid);
        let is_last = is_whole && next.is_none_or(|next| next.has_forgotten(&all[at]));
        is_last || ages.into_iter().flatten().zip([HOUR, DAY, WEEK]).any(is_kept_by)
    };
    among.iter().copied().filter(|at| !stays(*at)).collect()
}

/// Whether the cluster or the settings of the first backup were replaced lately.
fn is_in_grace(backups: &[Facts], now: u64) -> bool {
    let Some((own, later)) = backups.split_first() else { return false };
    let settings = backups.iter().find_map(|it| it.details).map_or(0, |details| details.settings);
    later
        .iter()
        .find(|it| !it.has(own.uuid, settings))
        .is_some_and(|change| now.saturating_sub(change.settings_since()) < GRACE)
}

/// The first base serves the moments up to the next whole one. It keeps the reach that it was made for.
fn is_needed_for_log(bases: &[Facts], reach_seconds: u64, now: u64) -> bool {
    let Some((own, later)) = bases.split_first() else { return false };
    let reach = reach_seconds.max(own.details.map_or(0, |details| details.reach_seconds));
    later.iter().find(|it| it.is_whole).is_none_or(|next| now.saturating_sub(next.made_by) < reach)
}

fn few(mut outdated: Vec<usize>) -> Vec<usize> {
    outdated.truncate((outdated.len() / DELETED_DIVISOR).max(2));
    outdated
}
