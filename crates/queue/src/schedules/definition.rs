//! The key and the value that define a stored schedule. Both are a stored format.
//!
//! The key is `slimcluster/queue/QUEUE/NAME`. The value is one line of JSON, and then the payload:
//!
//! ```text
//! {"cron":"0 3 * * *","since":1798761600,"options":{"key":"acme"}}
//! {"report":"sales"}
//! ```

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use slimcluster::Write;

use crate::QueueError;

/// The beginning of the keys of all definitions.
pub(super) const DEFINITION_PREFIX: &str = "slimcluster/queue/";
/// The key of a definition after this prefix has the note of `last_job.rs`.
pub(super) const NOTE_PREFIX: &str = "slimcluster/job/";
/// The other keys of a schedule are that of its definition after these prefixes: those of a cron job, as
/// `docs/use/tasks.md` lists them, and the note.
pub(super) const OTHER_PREFIXES: [&str; 4] =
    ["slimcluster/schedule/", "slimcluster/cron/", "slimcluster/run/", NOTE_PREFIX];

#[derive(Serialize, Deserialize)]
pub(super) struct Definition {
    pub cron: String,
    /// The Unix time at which the schedule got this expression.
    pub since: u64,
    /// The options of the job. They are decoded only for a push, so that every build can list and follow the schedule.
    pub options: Value,
    /// The outbox that has set the schedule last. Release 0.1.8 ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    #[serde(skip)]
    pub payload: Bytes,
}

impl Definition {
    pub fn decode(value: &Bytes) -> Result<Definition, QueueError> {
        let line_end = value.iter().position(|byte| *byte == b'\n').map_or(value.len(), |at| at + 1);
        let head = serde_json::from_slice(&value[..line_end]).map_err(unreadable)?;
        Ok(Definition { payload: value.slice(line_end..), ..head })
    }

    pub fn encode(&self) -> Result<Bytes, QueueError> {
        let head = serde_json::to_vec(self).map_err(unreadable)?;
        Ok([&head[..], b"\n", &self.payload].concat().into())
    }
}

pub(super) fn unreadable(error: serde_json::Error) -> QueueError {
    QueueError::Payload(format!("the definition of the schedule is unreadable: {error}"))
}

/// The beginning of the keys of this queue's schedules. The escapes keep the queues `a` and `a/b` apart.
pub(super) fn prefix_of(queue: &str) -> String {
    format!("{DEFINITION_PREFIX}{}/", queue.replace('%', "%25").replace('/', "%2F"))
}

/// Adds the deletion of a schedule's other keys to the write that deletes its definition. They go together, so that a
/// compaction right afterwards forgets the name.
pub(super) fn delete_other_keys(write: Write, key: &str) -> Write {
    OTHER_PREFIXES.iter().fold(write, |write, prefix| write.delete(&format!("{prefix}{key}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_stays() {
        let stored = Bytes::from("{\"cron\":\"0 3 * * *\",\"since\":7,\"options\":{\"key\":\"a\\nb\"}}\n[1,\n2]");
        let read = Definition::decode(&stored).unwrap();
        assert_eq!((&*read.cron, read.since, &read.payload[..]), ("0 3 * * *", 7, &b"[1,\n2]"[..]));
        assert_eq!(read.encode().unwrap(), stored);
        for wrong in ["", "\n", "text", "{}\n1"] {
            assert!(Definition::decode(&wrong.into()).is_err(), "{wrong:?}");
        }
    }
}
