//! The state of the backups in the cluster's key-value store: whether a backup or base backup is due, and which one was
//! the last.
//!
//! A *request* is a write to one key, and is identified by that key's revision. The *record* names the last backup and
//! the request that it served. A backup is due while the two revisions differ.
//!
//! The values never grow, so backups go on when the key-value store or the memory is full.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::metrics::Table;
use slimcluster::{Entry, Kv, ReadError, WriteError};

use crate::repository::{CompletedBackup, Series, unix_seconds};

/// A record is padded to this size, so that a later one needs no more room.
const RECORD_BYTES: usize = 256;

/// The names of the keys of one series (the backups, or the base backups) in the key-value store.
#[derive(Clone)]
pub(crate) struct ProgressKeys {
    series: Series,
    /// Each write is a request. The value is the time of the oldest request that no backup has served.
    request: String,
    /// Empty marker keys, which a request with [`Cause::Unscheduled`] or [`Cause::Operator`] writes too. Only their
    /// revisions matter.
    unscheduled: String,
    by_operator: String,
    /// Each target has a record of its own.
    record: String,
    /// Holds the uuid of this cluster, and the node of another cluster that it has seen writing to the target.
    rival: String,
}

/// The reason for a request. Each variant takes precedence over those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Schedule,
    /// An unscheduled backup, such as `slimcluster backup --now`. It verifies all shared chunks, and makes no scheduled
    /// backup expire.
    Unscheduled,
    /// `slimcluster run slimcluster/backup`. Like `Unscheduled`, and the operator also accepts a target that has lost
    /// its backups, or that has had another owner.
    Operator,
}

/// The contents of the [`ProgressKeys`] at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    pub series: Series,
    pub request: Option<Request>,
    /// The strongest cause among the requests that wait.
    pub cause: Cause,
    pub record: Record,
}

/// The last write to the request key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub revision: u64,
    /// The Unix time of the oldest request that no backup has served.
    waiting_since: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub last: Option<CompletedBackup>,
    /// The revision of the request that the last backup has served.
    pub served: u64,
    /// The size of the databases and the keys at that time.
    #[serde(default)]
    pub data: Option<u64>,
}

impl ProgressKeys {
    pub fn new(address: &str, series: Series) -> ProgressKeys {
        let target_hash = format!("{:08x}", crc32c::crc32c(address.as_bytes()));
        let key = |name: &str| format!("slimcluster/{series}/{name}");
        let [request, unscheduled, by_operator, record] = ["due", "unscheduled", "operator", &target_hash].map(key);
        ProgressKeys { series, request, unscheduled, by_operator, rival: format!("{record}/rival"), record }
    }

    /// Reads the keys on this node. An unreadable value, which somebody may have overwritten, only makes a backup due.
    pub fn read_local(&self, kv: &Kv) -> Progress {
        let time = |entry: &Entry| serde_json::from_slice(&entry.value).unwrap_or(0);
        let request =
            kv.get_local(&self.request).map(|entry| Request { revision: entry.revision, waiting_since: time(&entry) });
        let record = kv.get_local(&self.record).and_then(|entry| serde_json::from_slice(&entry.value).ok());
        let record: Record = record.unwrap_or_default();
        // A marker counts only if it was written after the request that the last backup has served.
        let waits = |key| kv.get_local(key).is_some_and(|entry| entry.revision > record.served);
        let cause = match [&self.by_operator, &self.unscheduled].map(|key| waits(key)) {
            [true, _] => Cause::Operator,
            [_, true] => Cause::Unscheduled,
            _ => Cause::Schedule,
        };
        Progress { series: self.series, request, cause, record }
    }

    /// Like [`ProgressKeys::read_local`], but linearizable.
    pub async fn read_linearizable(&self, kv: &Kv) -> Result<Progress, ReadError> {
        // The linearizable read of one key brings this node's whole store up to date.
        kv.get(&self.record).await.map(|_| self.read_local(kv))
    }

    /// Returns the revision of the request.
    pub async fn request(&self, kv: &Kv, cause: Cause) -> Result<u64, WriteError> {
        // A repeated request keeps the time of the first one that still waits.
        let request_only =
            || kv.put(&self.request, self.read_local(kv).due_since().unwrap_or_else(unix_seconds).to_string());
        let write = match cause {
            Cause::Schedule => request_only(),
            Cause::Unscheduled => request_only().put(&self.unscheduled, ""),
            Cause::Operator => request_only().put(&self.unscheduled, "").put(&self.by_operator, ""),
        };
        match write.await {
            // A cluster from release 0.1.3 lacks the two further keys, and a full store cannot add them.
            Err(WriteError::Full) => request_only().await,
            written => written,
        }
    }

    pub async fn write(&self, kv: &Kv, record: &Record) -> Result<u64, WriteError> {
        // The format pads the JSON with spaces to `RECORD_BYTES`.
        kv.put(&self.record, format!("{:RECORD_BYTES$}", serde_json::json!(record).to_string())).await
    }

    /// The node of another cluster that has written to the target. The note lasts until an operator requests a backup,
    /// so that a test cluster does not take the target when the real one pauses.
    pub fn rival(&self, kv: &Kv, own: u128) -> Option<String> {
        let asked = kv.get_local(&self.by_operator).map_or(0, |entry| entry.revision);
        let note = kv.get_local(&self.rival).filter(|note| note.revision > asked)?;
        note.text().ok()?.strip_prefix(&format!("{own:x} ")).map(str::to_owned)
    }

    /// Stores that `node`, of another cluster, writes to the target. `own` is this cluster's uuid, so that a restored
    /// cluster ignores the note.
    pub async fn note_rival(&self, kv: &Kv, own: u128, node: &str) -> Result<u64, WriteError> {
        // The name is cut to 64 characters, which bounds the value.
        kv.put(&self.rival, format!("{own:x} {node:.64}")).await
    }
}

impl Progress {
    /// The first backup needs no request.
    pub fn is_due(&self) -> bool {
        self.request.map_or(self.series == Series::Backups, |request| request.revision != self.record.served)
    }

    /// Whether `last` is still the last backup, and no further one is due.
    pub fn is_idle_since(&self, last: &Option<CompletedBackup>) -> bool {
        self.record.last == *last && !self.is_due()
    }

    /// Since when a backup has been due. A request that came during the last backup carries the time of the request
    /// before it, so the result is no earlier than that backup.
    fn due_since(&self) -> Option<u64> {
        let last = self.record.last.as_ref().map_or(0, |last| last.time);
        let request = self.request?;
        if self.is_due() { Some(request.waiting_since.max(last)) } else { None }
    }

    /// The definition of the backup metrics.
    pub fn table() -> Table {
        Table::new("backup", "Backups")
            .gauge("age_seconds", "The age of the last good backup. Before the first one, how long that has been due.")
            .gauge("due_seconds", "How long a backup has been due, or 0.")
            .gauge("kept", "The whole backups in the target, after the last one.")
            .gauge("bytes", "The size of the state in the last backup.")
            .gauge("sent_bytes", "The part of it that no earlier backup had.")
            .gauge("running_percent", "The progress of the backup that this node is making, or 0.")
    }

    /// How long a backup has been due. `overdue` is that of the schedule, whose due time becomes a request only on a
    /// leader that has backups.
    pub fn due_seconds(&self, overdue: Duration) -> u64 {
        self.due_since().map_or(0, |time| unix_seconds().saturating_sub(time)).max(overdue.as_secs())
    }

    /// The values for [`Progress::table`], in the order of its columns.
    pub fn row(&self, overdue: Duration, running_percent: u64) -> Vec<u64> {
        let age = |time| unix_seconds().saturating_sub(time);
        let due = self.due_seconds(overdue);
        match &self.record.last {
            Some(last) => vec![age(last.time), due, last.kept, last.bytes, last.sent_bytes, running_percent],
            None => vec![due, due, 0, 0, 0, running_percent],
        }
    }
}
