//! The settings of backups, from code or from variables.

use std::fmt;
use std::time::Duration;

use slimcluster::{StartError, settings};

use crate::error::Result;
use crate::place::Address;
use crate::repository::{Key, Repository};

pub(crate) const PLACE: &str = "SLIMCLUSTER_BACKUP";
pub(crate) const SCHEDULE: &str = "SLIMCLUSTER_BACKUP_SCHEDULE";
pub(crate) const RESTORE_AFTER: &str = "SLIMCLUSTER_BACKUP_RESTORE_AFTER";
const KEEP: &str = "SLIMCLUSTER_BACKUP_KEEP";
const KEY: &str = "SLIMCLUSTER_BACKUP_KEY";
const KEY_FILE: &str = "SLIMCLUSTER_BACKUP_KEY_FILE";
pub(crate) const VARIABLES: [&str; 6] = [PLACE, SCHEDULE, RESTORE_AFTER, KEEP, KEY, KEY_FILE];

/// Each backup reads the manifests of all others.
const KEEP_MAX: usize = 1_000;
/// A shorter silence may be an election.
const SILENCE_MIN: Duration = Duration::from_secs(4);
const SILENCE_MAX: Duration = Duration::from_secs(86_400);

/// A place for the backups of one cluster, with its key and its schedule. All nodes need the same settings.
#[derive(Clone)]
#[must_use]
#[non_exhaustive]
pub struct Backups {
    pub(crate) address: Address,
    pub(crate) schedule: String,
    pub(crate) keep: usize,
    pub(crate) restore_after: Option<Duration>,
    pub(crate) is_from_variables: bool,
    /// Not empty. The first one encrypts.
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
    /// The place or the key is malformed. The place is not contacted yet.
    pub fn new(place: &str, key: &str) -> Result<Backups, StartError> {
        Backups::with_keys(place, checked_keys(KEY, Key::list(key))?)
    }

    /// Reads the variables that [`start`](crate::start()) lists, from the environment or a command line. Returns
    /// `None` without `SLIMCLUSTER_BACKUP`.
    ///
    /// # Errors
    /// A variable is missing or wrong. The error names it and the remedy.
    pub fn from_variables(variable: impl Fn(&'static str) -> Option<String>) -> Result<Option<Backups>, StartError> {
        let given = |name| variable(name).filter(|text| !settings::clean(text).is_empty());
        let Some(place) = given(PLACE) else {
            let stray = [SCHEDULE, KEEP, RESTORE_AFTER].into_iter().find(|name| given(name).is_some());
            return stray.map_or(Ok(None), |name| Err(missing(PLACE, format!("{name} needs a folder or a bucket"))));
        };
        let keys = match (given(KEY), given(KEY_FILE)) {
            (Some(key), None) => checked_keys(KEY, Key::list(&key)),
            (None, Some(file)) => checked_keys(KEY_FILE, keys_in(&file)),
            (Some(_), Some(_)) => checked_keys(KEY, Err(format!("{KEY_FILE} is set too; set only one of them"))),
            (None, None) => Err(missing(KEY, "give the key of the backups. `slimcluster key` prints a new one".into())),
        };
        let mut backups = Backups::with_keys(&place, keys?)?;
        backups.is_from_variables = true;
        if let Some(cron) = given(SCHEDULE) {
            backups = backups.schedule(&cron);
        }
        if let Some(text) = given(KEEP) {
            let count = settings::clean(&text).parse();
            backups = backups.keep(count.map_err(|_| refused(KEEP, text, "give a number of backups, such as 7"))?);
        }
        if let Some(text) = given(RESTORE_AFTER) {
            let time = settings::duration(&text);
            backups = backups.restore_after(time.map_err(|remedy| refused(RESTORE_AFTER, text, remedy))?);
        }
        backups.check().map(|()| Some(backups))
    }

    /// When a backup is due, as for [`Cluster::schedule`](slimcluster::Cluster::schedule). Default: `0 3 * * *`, which
    /// is every night at 03:00 UTC. The first backup in a new place is due at once.
    pub fn schedule(self, cron: &str) -> Self {
        Backups { schedule: cron.to_owned(), ..self }
    }

    /// How many whole backups stay: 1 to 1,000. Default: 7.
    pub fn keep(self, count: usize) -> Self {
        Backups { keep: count, ..self }
    }

    /// Lets a cluster whose nodes all start with empty directories come back from its newest backup. That happens once
    /// no leader has written a heartbeat to the place for this time: from 4 s to a day. A minute is a good choice.
    ///
    /// Without this setting, such nodes found an empty cluster, which refuses to use the place.
    pub fn restore_after(self, silence: Duration) -> Self {
        Backups { restore_after: Some(silence), ..self }
    }

    /// Gives S3 a value that replaces the environment variable of this name, such as `AWS_ENDPOINT_URL`.
    #[cfg(feature = "s3")]
    pub fn s3_variable(mut self, name: &str, value: &str) -> Self {
        if let Address::S3(bucket) = &mut self.address {
            bucket.variables.insert(name.to_owned(), value.to_owned());
        }
        self
    }

    fn with_keys(place: &str, keys: Vec<Key>) -> Result<Backups, StartError> {
        // A URL may have a secret before its host, or in its query.
        let shown = if place.contains("://") && place.contains(['@', '?']) { "(hidden)" } else { place };
        let address = Address::parse(place).map_err(|problem| refused(PLACE, shown, problem))?;
        Ok(Backups {
            address,
            schedule: "0 3 * * *".to_owned(),
            keep: 7,
            restore_after: None,
            is_from_variables: false,
            keys,
        })
    }

    pub(crate) fn check(&self) -> Result<(), StartError> {
        slimcluster::Cluster::check_cron(&self.schedule)
            .map_err(|problem| refused(SCHEDULE, &self.schedule, problem))?;
        if !(1..=KEEP_MAX).contains(&self.keep) {
            return Err(refused(KEEP, self.keep, format!("keep 1 to {KEEP_MAX} backups")));
        }
        match self.restore_after.filter(|time| !(SILENCE_MIN..=SILENCE_MAX).contains(time)) {
            Some(time) => Err(refused(RESTORE_AFTER, format!("{time:?}"), "give a time from 4s to 24h, such as 60s")),
            None => Ok(()),
        }
    }

    pub(crate) fn open(&self) -> Result<Repository> {
        Ok(Repository::new(self.address.open()?, self.address.to_string(), self.keys.clone()))
    }
}

impl fmt::Debug for Backups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Backups");
        fields.field("place", &self.address.to_string()).field("keys", &self.keys).field("schedule", &self.schedule);
        fields.field("keep", &self.keep).field("restore_after", &self.restore_after).finish()
    }
}

fn keys_in(file: &str) -> Result<Vec<Key>, String> {
    if Key::list(file).is_ok() {
        return Err(format!("this is a key, not the path of a file: use {KEY}"));
    }
    Key::list(&settings::text_in(&settings::path(file)?)?)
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
        let all = [more, &[(PLACE, "/mnt/backups"), (KEY, SECRET)]].concat();
        Backups::from_variables(|name| all.iter().find(|(known, _)| *known == name).map(|(_, it)| it.to_string()))
    }

    #[test]
    fn values_count_as_people_write_them() {
        let typed = [(PLACE, "\"file:///mnt/backups/\"\r"), (KEEP, " '30'"), (RESTORE_AFTER, "1m"), (SCHEDULE, "")];
        let meant = Backups::new("/mnt/backups", SECRET).unwrap().keep(30).restore_after(Duration::from_secs(60));
        assert_eq!(format!("{:?}", read(&typed).unwrap().unwrap()), format!("{meant:?}"));
        assert!(read(&[(PLACE, "")]).unwrap().is_none());
    }

    #[test]
    fn a_wrong_value_is_named_and_no_secret_is_shown() {
        for (variables, expected) in [
            (&[(KEEP, "0")][..], "KEEP \"0\" is refused: keep 1 to 1000"),
            (&[(KEEP, "7d")], "give a number of backups"),
            (&[(SCHEDULE, "0 25 * * *")], "\"25\" is no valid hour"),
            (&[(RESTORE_AFTER, "true")], "such as 60s"),
            (&[(RESTORE_AFTER, "1")], "from 4s to 24h"),
            (&[(PLACE, ""), (RESTORE_AFTER, "60s")], "SLIMCLUSTER_BACKUP is not set"),
            (&[(PLACE, "https://s3.example/backups")], "AWS_ENDPOINT_URL"),
            (&[(PLACE, "s3:/backups")], "s3://BUCKET/PREFIX"),
            (&[(PLACE, "s3://me:abababab@backups")], "(hidden)"),
            (&[(KEY, "")], "KEY is not set"),
            (&[(KEY, &SECRET[1..])], "64 hexadecimal digits"),
            (&[(KEY, ""), (KEY_FILE, SECRET)], "this is a key"),
        ] {
            let error = read(variables).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("abababab"), "{error}");
        }
    }
}
