//! The environment variables of the backups. [`start`](crate::start()) describes them.
//!
//! Those of the type `String` come as they were given. [`Backups`](crate::Backups) checks them, like values from code.

use std::time::Duration;

use slimcluster::settings::{self, Variable};

use crate::settings::recovery_window;

/// `SLIMCLUSTER_BACKUP`.
pub const TARGET: Variable<String> = Variable::new(
    "SLIMCLUSTER_BACKUP",
    "Writes scheduled backups to this backup target: a directory that all nodes share, or s3://BUCKET/PREFIX. \
     Needs the backup key in SLIMCLUSTER_BACKUP_KEY or --backup-key-file.",
    as_given,
)
.shown_as("TARGET");
/// `SLIMCLUSTER_BACKUP_KEY`.
pub const KEY: Variable<String> = Variable::new(
    "SLIMCLUSTER_BACKUP_KEY",
    "The backup key, which encrypts the backups. In a list, the first key encrypts, and all of them decrypt.",
    as_given,
);
/// `SLIMCLUSTER_BACKUP_KEY_FILE`.
pub const KEY_FILE: Variable<String> = Variable::new(
    "SLIMCLUSTER_BACKUP_KEY_FILE",
    "A file that contains the backup key, which encrypts the backups.",
    as_given,
)
.shown_as("FILE");
/// `SLIMCLUSTER_BACKUP_SCHEDULE`.
pub const SCHEDULE: Variable<String> = Variable::new(
    "SLIMCLUSTER_BACKUP_SCHEDULE",
    "The backup schedule, as a cron expression; \"0 3 * * *\" (daily at 03:00 UTC) by default.",
    as_given,
)
.shown_as("CRON");
/// `SLIMCLUSTER_BACKUP_KEEP`.
pub const KEEP: Variable<String> = Variable::new(
    "SLIMCLUSTER_BACKUP_KEEP",
    "The backup retention: the number of scheduled backups to keep, or how long to keep hourly, daily and weekly \
     backups; 24h,7d,4w by default.",
    as_given,
)
.shown_as("N");
/// `SLIMCLUSTER_BACKUP_LOG`.
pub const LOG: Variable<Duration> = Variable::new(
    "SLIMCLUSTER_BACKUP_LOG",
    "Enables point-in-time recovery for this period, such as 7d, by also shipping the Raft log to the backup \
     target about every second.",
    recovery_window,
)
.shown_as("TIME");
/// `SLIMCLUSTER_BACKUP_RESTORE_AFTER`.
pub const RESTORE_AFTER: Variable<Duration> = Variable::new(
    "SLIMCLUSTER_BACKUP_RESTORE_AFTER",
    "Enables automatic restore. If all nodes start without data, they restore the latest state from the backup \
     target once no leader has written a heartbeat there for this time, such as 60s.",
    settings::duration,
)
.shown_as("TIME");
/// `SLIMCLUSTER_BACKUP_START_EMPTY`.
pub const START_EMPTY: Variable<bool> = Variable::new(
    "SLIMCLUSTER_BACKUP_START_EMPTY",
    "With `true`, empty nodes bootstrap a cluster although the target has its backups, or cannot be read.",
    settings::flag,
);

pub(crate) const NAMES: [&str; 8] =
    [TARGET.name, SCHEDULE.name, RESTORE_AFTER.name, START_EMPTY.name, KEEP.name, LOG.name, KEY.name, KEY_FILE.name];

fn as_given(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}
