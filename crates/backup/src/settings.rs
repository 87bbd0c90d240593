//! The settings of backups, from code or from variables.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use slimcluster::{StartError, settings};

use crate::error::Result;
use crate::repository::{Keep, Key, Repository};
use crate::store::{RetryPolicy, TargetAddress};
use crate::variables::{KEEP, KEY, KEY_FILE, LOG, RESTORE_AFTER, SCHEDULE, START_EMPTY, TARGET};

/// The number of kept backups is limited, because each backup reads the manifests (chunk lists) of all others.
const KEEP_MAX: usize = 1_000;
/// The allowed recovery windows. The upper bound exists because a restore lists the objects of the shipped log, and
/// each day may add 86,400.
const RECOVERY_WINDOWS: RangeInclusive<Duration> = Duration::from_secs(3_600)..=Duration::from_secs(35 * 86_400);
const RECOVERY_WINDOW_REMEDY: &str = "say how far back a restore shall reach each second: from 1h to 35d, such as 7d";
/// The bounds of `restore_after`. The leader regularly writes a heartbeat to the target, and a shorter time without one
/// may just be an election.
const RESTORE_AFTER_MIN: Duration = Duration::from_secs(4);
const RESTORE_AFTER_MAX: Duration = Duration::from_secs(86_400);

/// A target for the backups of one cluster, with its key and its schedule. All nodes need the same settings.
///
/// To configure backups in code, pass this value to the cluster builder's method `with`.
///
/// # Backups
///
/// A backup's name and time come from the timestamp of the log entry that it captures. After an interrupted backup, the
/// next one uploads the changed chunks again. `slimcluster status` shows the progress. After a failure, the nodes retry
/// in 5 s, and then back off to at most 15 minutes between attempts. The cluster logs each deletion of a backup.
///
/// # The target
///
/// * If the cluster's last backup is missing from the target, its volume may no longer be mounted. Backups then pause
///   with the problem `backup_failed`, until that backup reappears or you run `slimcluster run slimcluster/backup`.
/// * A cluster whose addresses have all changed looks like one that was started from copied disks. So it first watches
///   the heartbeat in the target, and ships no log for up to a minute.
/// * If an S3 server answers 403 for a missing object, as Ceph does, the node asks a listing whether the object exists.
/// * If the target stops responding or is overloaded, `slimcluster backup` with `--list`, `--verify` or `--from` says
///   so, and waits for up to five minutes.
#[derive(Clone)]
#[must_use]
#[non_exhaustive]
pub struct Backups {
    pub(crate) address: TargetAddress,
    pub(crate) schedule: String,
    pub(crate) keep: Keep,
    /// The recovery window: how far back a point-in-time restore can go. `None` turns log shipping off.
    pub(crate) recovery_window: Option<Duration>,
    pub(crate) restore_after: Option<Duration>,
    /// `Some(false)` makes empty nodes wait until the target answers. With `None`, they give up after some seconds.
    pub(crate) starts_empty: Option<bool>,
    /// Whether the settings come from variables, and not from the program's code.
    pub(crate) is_from_variables: bool,
    /// The backup keys, at least one. The first one encrypts, and all of them decrypt.
    keys: Vec<Key>,
}

impl Backups {
    /// `place` is a folder that all nodes share, or `s3://BUCKET/PREFIX` with the feature `s3`. The variables of AWS
    /// name the credentials, the region and the endpoint.
    ///
    /// `key` has 64 hexadecimal digits; `slimcluster key` prints some. **No backup opens without it.** In a list such
    /// as `NEW,OLD`, the first key encrypts, and all of them decrypt.
    ///
    /// # Errors
    /// The target or the key is malformed. The target is not contacted yet.
    pub fn new(place: &str, key: &str) -> Result<Backups, StartError> {
        Backups::with_keys(place, checked_keys(KEY.name, Key::list(key))?)
    }

    /// Reads the variables that [`start`](crate::start()) lists, from the environment or a command line. Returns
    /// `None` without `SLIMCLUSTER_BACKUP`.
    ///
    /// # Errors
    /// A variable is missing or wrong. The error names it and the remedy.
    pub fn from_variables(variable: impl Fn(&'static str) -> Option<String>) -> Result<Option<Backups>, StartError> {
        // `settings::clean` trims a value. A blank variable counts as unset.
        let given = |name| variable(name).filter(|text| !settings::clean(text).is_empty());
        let Some(place) = given(TARGET.name) else {
            // A backup setting without a target is a mistake, which would otherwise go unnoticed until a restore.
            let stray =
                [SCHEDULE.name, KEEP.name, LOG.name, RESTORE_AFTER.name].into_iter().find(|name| given(name).is_some());
            return stray
                .map_or(Ok(None), |name| Err(missing(TARGET.name, format!("{name} needs a folder or a bucket"))));
        };
        let keys = match (given(KEY.name), given(KEY_FILE.name)) {
            (Some(key), None) => checked_keys(KEY.name, Key::list(&key)),
            (None, Some(file)) => checked_keys(KEY_FILE.name, read_key_file(&file)),
            (Some(_), Some(_)) => checked_keys(KEY.name, Err(format!("{KEY_FILE} is set too; set only one of them"))),
            (None, None) => Err(missing(
                KEY.name,
                "give the key of the backups. For a new target, `slimcluster key` prints one".into(),
            )),
        };
        let mut backups = Backups::with_keys(&place, keys?)?;
        backups.is_from_variables = true;
        if let Some(cron) = given(SCHEDULE.name) {
            backups = backups.schedule(&cron);
        }
        if let Some(text) = given(KEEP.name) {
            backups = match (settings::clean(&text).parse(), parse_ages(&text)) {
                (Ok(count), _) => backups.keep(count),
                (_, Some([hours, days, weeks])) => backups.keep_by_age(hours, days, weeks),
                _ => {
                    return Err(refused(
                        KEEP.name,
                        text,
                        "give a number of backups, such as 7, or ages, such as 24h,7d,4w",
                    ));
                }
            };
        }
        backups.recovery_window = LOG.read(&variable)?;
        backups.restore_after = RESTORE_AFTER.read(&variable)?;
        backups.starts_empty = START_EMPTY.read(&variable)?;
        backups.check().map(|()| Some(backups))
    }

    /// When a backup is due, as for [`Cluster::schedule`](slimcluster::Cluster::schedule). Default: `0 3 * * *`, which
    /// is every night at 03:00 UTC. The first backup in a new target is due at once.
    ///
    /// A backup reads its chunks back to verify them. A scheduled backup skips an unmodified chunk that was verified in
    /// the last 20 hours.
    ///
    /// If another node needs a copy of a database, and can get it only from the node that is making the backup, the
    /// transfer takes priority. The backup is retried later.
    pub fn schedule(self, cron: &str) -> Self {
        Backups { schedule: cron.to_owned(), ..self }
    }

    /// Keeps this many scheduled backups, whatever their age: 1 to 1,000. The further rules of
    /// [`Backups::keep_by_age`] apply too.
    pub fn keep(self, count: usize) -> Self {
        Backups { keep: Keep { newest: count, ages: None }, ..self }
    }

    /// Keeps the first backup of each hour for `hours`, that of each day for `days`, and that of each week for `weeks`.
    /// The newest seven stay too. Default: 24, 7 and 4. This replaces [`Backups::keep`].
    ///
    /// Days and weeks are in UTC, and a week begins on Thursday. These rules add to the policy:
    ///
    /// * **Unscheduled backups,** such as those from `slimcluster backup --now`, never cause a scheduled backup to be
    ///   deleted. The newest 200 of them are kept for at least a week. After that, an unscheduled backup is kept only
    ///   if the hourly, daily or weekly rule selects it, or while it is among the newest backups.
    /// * **After a restore, or a change to the retention policy or the schedule,** all existing backups are kept for
    ///   another week.
    /// * **Deletion is gradual.** Each successful backup deletes at most two expired scheduled backups, or a tenth of
    ///   the expired ones if that is more.
    /// * **A clock that jumps forward** could make all backups expire at once. So if two consecutive backups are dated
    ///   more than 26 hours apart, retention waits a week before it adds that gap to the age of the older backups.
    /// * **A backup whose date is out of order,** such as one dated 2040 between two from 2027, counts as being as old
    ///   as the next backup.
    ///
    /// `docs/operate/backups.md` names the two kinds of backup that never expire.
    pub fn keep_by_age(self, hours: u32, days: u32, weeks: u32) -> Self {
        Backups { keep: Keep { ages: Some([hours, days, weeks]), ..Keep::DEFAULT }, ..self }
    }

    /// Also sends the committed log to the target, about every second. [`Restore::at`](crate::Restore::at) then reaches
    /// each moment of the last `reach`: from an hour to 35 days.
    ///
    /// A restore replays the shipped log from an ordinary backup, or from a *base backup*, which the cluster makes for
    /// this purpose:
    ///
    /// * after a node starts, and after a gap in the shipped log;
    /// * once per day or per `reach`, whichever is shorter;
    /// * when the log shipped since the last base backup reaches 10,000 objects, or exceeds both 512 MiB and that
    ///   backup's size, but at the earliest ten minutes after that backup;
    /// * within five minutes of the next write, if a log object has disappeared from the target. Later times are then
    ///   restorable again. `slimcluster backup --verify` reports the missing object until that part of the log expires.
    ///
    /// A base backup is kept while a restore within `reach` needs it. If you shorten `reach`, existing base backups
    /// keep the value that they were made with.
    ///
    /// The node that ships the log holds a cluster-wide lock. Renewing that lock adds two log entries per second, even
    /// when the cluster is idle.
    pub fn ship_log(self, reach: Duration) -> Self {
        Backups { recovery_window: Some(reach), ..self }
    }

    /// Lets a cluster whose nodes all start with empty directories come back to its latest moment. That happens once
    /// no leader has written a heartbeat to the target for this time: from 4 s to a day. A minute is a good choice.
    ///
    /// If the lost cluster did not have this setting, its heartbeats were 15 s apart, and the nodes wait at least a
    /// minute even if you configure less.
    ///
    /// Without this setting, such nodes wait for an operator, and report the problem `backups_exist`.
    pub fn restore_after(self, silence: Duration) -> Self {
        Backups { restore_after: Some(silence), ..self }
    }

    /// Lets empty nodes found a new cluster, although the target has backups of a cluster with their cluster id. The
    /// new cluster refuses to use that target. `SLIMCLUSTER_BACKUP_START_EMPTY=true` does the same in any program.
    pub fn start_empty(self) -> Self {
        Backups { starts_empty: Some(true), ..self }
    }

    /// Gives S3 a value that replaces the environment variable of this name, such as `AWS_ENDPOINT_URL`.
    #[cfg(feature = "s3")]
    pub fn s3_variable(mut self, name: &str, value: &str) -> Self {
        if let TargetAddress::S3(bucket) = &mut self.address {
            bucket.variables.insert(name.to_owned(), value.to_owned());
        }
        self
    }

    fn with_keys(place: &str, keys: Vec<Key>) -> Result<Backups, StartError> {
        // A URL may have a secret before its host, or in its query.
        let shown = if place.contains("://") && place.contains(['@', '?']) { "(hidden)" } else { place };
        let address = TargetAddress::parse(place).map_err(|problem| refused(TARGET.name, shown, problem))?;
        Ok(Backups {
            address,
            schedule: "0 3 * * *".to_owned(),
            keep: Keep::DEFAULT,
            recovery_window: None,
            restore_after: None,
            starts_empty: None,
            is_from_variables: false,
            keys,
        })
    }

    pub(crate) fn check(&self) -> Result<(), StartError> {
        slimcluster::Cluster::check_cron(&self.schedule)
            .map_err(|problem| refused(SCHEDULE.name, &self.schedule, problem))?;
        let (count, given) = match self.keep.ages {
            Some([h, d, w]) => (h.saturating_add(d).saturating_add(w) as usize, format!("{h}h,{d}d,{w}w")),
            None => (self.keep.newest, self.keep.newest.to_string()),
        };
        if !(1..=KEEP_MAX).contains(&count) {
            return Err(refused(KEEP.name, given, format!("keep 1 to {KEEP_MAX} backups")));
        }
        if let Some(reach) = self.recovery_window.filter(|reach| !RECOVERY_WINDOWS.contains(reach)) {
            return Err(refused(LOG.name, format!("{reach:?}"), RECOVERY_WINDOW_REMEDY));
        }
        if self.starts_empty == Some(true) && self.restore_after.is_some() {
            return Err(refused(START_EMPTY.name, true, format!("{RESTORE_AFTER} is set too; set only one of them")));
        }
        match self.restore_after.filter(|time| !(RESTORE_AFTER_MIN..=RESTORE_AFTER_MAX).contains(time)) {
            Some(time) => {
                Err(refused(RESTORE_AFTER.name, format!("{time:?}"), "give a time from 4s to 24h, such as 60s"))
            }
            None => Ok(()),
        }
    }

    pub(crate) fn open(&self) -> Result<Repository> {
        self.open_with(RetryPolicy::default())
    }

    pub(crate) fn open_with(&self, retry_policy: RetryPolicy) -> Result<Repository> {
        Ok(Repository::new(self.address.open(retry_policy)?, self.address.to_string(), self.keys.clone()))
    }
}

impl fmt::Debug for Backups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Backups");
        fields.field("place", &self.address.to_string()).field("keys", &self.keys).field("schedule", &self.schedule);
        fields
            .field("keep", &self.keep)
            .field("log", &self.recovery_window)
            .field("restore_after", &self.restore_after)
            .field("start_empty", &self.starts_empty)
            .finish()
    }
}

/// Reads hours, days and weeks, such as `30d,12w`. Each unit may stand once.
fn parse_ages(text: &str) -> Option<[u32; 3]> {
    let mut ages = [None; 3];
    for age in settings::list(&text.to_lowercase()) {
        let (position, count) =
            (0..3).zip(['h', 'd', 'w']).find_map(|(at, unit)| Some((at, age.strip_suffix(unit)?)))?;
        let is_repeated = ages[position].replace(count.parse().ok()?).is_some();
        if is_repeated {
            return None;
        }
    }
    Some(ages.map(Option::unwrap_or_default))
}

pub(crate) fn recovery_window(text: &str) -> Result<Duration, String> {
    let reach = settings::duration(text).ok().filter(|reach| RECOVERY_WINDOWS.contains(reach));
    reach.ok_or_else(|| RECOVERY_WINDOW_REMEDY.to_owned())
}

fn read_key_file(file: &str) -> Result<Vec<Key>, String> {
    // Check this first, because the error for a missing file would show the key as its path.
    if Key::list(file).is_ok() {
        return Err(format!("this is a key, not the path of a file: use {KEY}"));
    }
    Key::list(&slimcluster::internal::text_in(&settings::path(file)?)?)
}

fn checked_keys(origin: &str, keys: Result<Vec<Key>, String>) -> Result<Vec<Key>, StartError> {
    keys.map_err(|problem| StartError::Key { origin: origin.to_owned(), problem })
}

fn missing(variable: &'static str, remedy: String) -> StartError {
    StartError::Missing { variable, remedy }
}

pub(crate) fn refused(option: &'static str, value: impl ToString, problem: impl ToString) -> StartError {
    StartError::Option { option, value: value.to_string(), problem: problem.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "abababababababababababababababababababababababababababababababab";

    fn read(more: &[(&str, &str)]) -> Result<Option<Backups>, StartError> {
        let all = [more, &[(TARGET.name, "/mnt/backups"), (KEY.name, SECRET)]].concat();
        Backups::from_variables(|name| all.iter().find(|(known, _)| *known == name).map(|(_, it)| it.to_string()))
    }

    #[test]
    fn values_count_as_people_write_them() {
        let typed = [
            (TARGET.name, "\"file:///mnt/backups/\"\r"),
            (KEEP.name, " '30'"),
            (RESTORE_AFTER.name, "1m"),
            (SCHEDULE.name, ""),
        ];
        let meant = Backups::new("/mnt/backups", SECRET).unwrap().keep(30).restore_after(Duration::from_secs(60));
        assert_eq!(format!("{:?}", read(&typed).unwrap().unwrap()), format!("{meant:?}"));
        let by_age = read(&[(KEEP.name, "12W, 30d"), (LOG.name, "2 days")]).unwrap().unwrap();
        assert_eq!((by_age.keep.ages, by_age.recovery_window), (Some([0, 30, 12]), Some(Duration::from_secs(172_800))));
        assert!(read(&[(TARGET.name, "")]).unwrap().is_none());
    }

    #[test]
    fn a_wrong_value_is_named_and_no_secret_is_shown() {
        for (variables, expected) in [
            (&[(KEEP.name, "0")][..], "KEEP \"0\" is refused: keep 1 to 1000"),
            (&[(KEEP.name, "7d,6m")], "give a number of backups"),
            (&[(KEEP.name, "7d,30d")], "such as 24h,7d,4w"),
            (&[(KEEP.name, "0d")], "keep 1 to 1000"),
            (&[(LOG.name, "true")], "LOG \"true\" is refused: say how far back"),
            (&[(LOG.name, "7")], "from 1h to 35d"),
            (&[(SCHEDULE.name, "0 25 * * *")], "\"25\" is no valid hour"),
            (&[(RESTORE_AFTER.name, "true")], "such as 60s"),
            (&[(RESTORE_AFTER.name, "1")], "from 4s to 24h"),
            (&[(START_EMPTY.name, "perhaps")], "give true or false"),
            (&[(START_EMPTY.name, "true"), (RESTORE_AFTER.name, "60s")], "set only one of them"),
            (&[(TARGET.name, ""), (RESTORE_AFTER.name, "60s")], "SLIMCLUSTER_BACKUP is not set"),
            (&[(TARGET.name, "https://s3.example/backups")], "AWS_ENDPOINT_URL"),
            (&[(TARGET.name, "s3:/backups")], "s3://BUCKET/PREFIX"),
            (&[(TARGET.name, "s3://me:abababab@backups")], "(hidden)"),
            (&[(KEY.name, "")], "KEY is not set"),
            (&[(KEY.name, &SECRET[1..])], "64 hexadecimal digits"),
            (&[(KEY.name, ""), (KEY_FILE.name, SECRET)], "this is a key"),
        ] {
            let error = read(variables).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("abababab"), "{error}");
        }
    }
}
