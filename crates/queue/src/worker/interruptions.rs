//! Counts the attempts that were interrupted because their worker had to stop.
//!
//! The process usually ends a moment later, so nobody would read a counter in its memory. And a new field in the state
//! of the queue would rule out a downgrade. So each queue has its count in the key-value store.

use slimcluster::{Entry, Kv, WriteError};

/// The count as this node knows it. `queue` is the full name.
pub(crate) fn read(kv: &Kv, queue: &str) -> u64 {
    kv.get_local(&key_of(queue)).as_ref().map_or(0, count_in)
}

/// Adds to the count. It gives up after an error, because a repeated write might count twice.
pub(super) async fn add(kv: &Kv, queue: &str, count: u64) {
    let key = key_of(queue);
    loop {
        let write = match kv.get_local(&key) {
            Some(entry) => kv.put(&key, count_in(&entry).saturating_add(count).to_string()).if_revision(entry.revision),
            None => kv.put(&key, count.to_string()).if_absent(),
        };
        // After a conflict, another worker has just added its own.
        if !matches!(write.await, Err(WriteError::Conflict { .. })) {
            return;
        }
    }
}

/// Deletes the count of a removed queue. After an error, only that small key is left.
pub(crate) async fn forget(kv: &Kv, queue: &str) {
    if read(kv, queue) > 0 {
        let _ = kv.delete(&key_of(queue)).await;
    }
}

fn key_of(queue: &str) -> String {
    format!("slimcluster/interrupted/{queue}")
}

fn count_in(entry: &Entry) -> u64 {
    entry.text().ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}
