//! The two keys that say whether a backup is due, and which one was the last. Their values never grow, so backups go on
//! when the keys or the memory are full.

use serde::{Deserialize, Serialize};
use slimcluster::metrics::Table;
use slimcluster::{Entry, Kv, ReadError, WriteError};

use crate::repository::{Made, unix_seconds};

/// Each write is a request. The value is the time of the oldest request that no backup has served.
const REQUEST_KEY: &str = "slimcluster/backup/due";
const RECORD_BYTES: usize = 256;

#[derive(Clone)]
pub(super) struct Keys {
    /// Each place has a record of its own.
    record: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Progress {
    /// The revision and the value of the request.
    pub request: Option<(u64, u64)>,
    pub record: Record,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub last: Option<Made>,
    /// The revision of the request that the last backup has served.
    pub served: u64,
}

impl Keys {
    pub fn of_place(address: &str) -> Keys {
        Keys { record: format!("slimcluster/backup/{:08x}", crc32c::crc32c(address.as_bytes())) }
    }

    pub fn local(&self, kv: &Kv) -> Progress {
        Progress::of(kv.get_local(REQUEST_KEY), kv.get_local(&self.record))
    }

    pub async fn latest(&self, kv: &Kv) -> Result<Progress, ReadError> {
        Ok(Progress::of(kv.get(REQUEST_KEY).await?, kv.get(&self.record).await?))
    }

    /// Returns the revision of the request.
    pub async fn request(&self, kv: &Kv) -> Result<u64, WriteError> {
        kv.put(REQUEST_KEY, self.local(kv).due_since().unwrap_or_else(unix_seconds).to_string()).await
    }

    pub async fn write(&self, kv: &Kv, record: &Record) -> Result<u64, WriteError> {
        kv.put(&self.record, format!("{:RECORD_BYTES$}", serde_json::json!(record).to_string())).await
    }
}

impl Progress {
    /// A value that somebody has overwritten only makes a backup due.
    fn of(request: Option<Entry>, record: Option<Entry>) -> Progress {
        let time = |entry: &Entry| serde_json::from_slice(&entry.value).unwrap_or(0);
        let record = record.and_then(|entry| serde_json::from_slice(&entry.value).ok()).unwrap_or_default();
        Progress { request: request.map(|entry| (entry.revision, time(&entry))), record }
    }

    pub fn is_due(&self) -> bool {
        self.request.is_none_or(|(revision, _)| revision != self.record.served)
    }

    /// A request that came during the last backup has the time of an older one.
    fn due_since(&self) -> Option<u64> {
        let last = self.record.last.as_ref().map_or(0, |last| last.time);
        self.request.filter(|_| self.is_due()).map(|(_, since)| since.max(last))
    }

    pub fn table() -> Table {
        Table::new("backup", "Backups")
            .gauge("age_seconds", "The age of the last good backup. Before the first one, how long that has been due.")
            .gauge("due_seconds", "How long a backup has been due, or 0.")
            .gauge("kept", "The whole backups in the place, after the last one.")
            .gauge("bytes", "The size of the state in the last backup.")
            .gauge("sent_bytes", "The part of it that no earlier backup had.")
    }

    pub fn row(&self) -> Vec<u64> {
        let age = |time| unix_seconds().saturating_sub(time);
        let due = self.due_since().map_or(0, age);
        match &self.record.last {
            Some(last) => vec![age(last.time), due, last.kept, last.bytes, last.sent_bytes],
            None => vec![due, due, 0, 0, 0],
        }
    }
}
