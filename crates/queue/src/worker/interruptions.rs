//! Logs and counts the attempts that were interrupted because their worker had to stop.
//!
//! The process usually ends a moment later, so nobody would read a counter in its memory. And a new field in the state
//! of the queue would rule out a downgrade. So each queue has its count in the key-value store. Only a node
//! with a grace period writes it, because other programs may expect only their own keys there.

use slimcluster::settings::variables;
use slimcluster::{Entry, Kv, WriteError, log};

use super::handle::WorkerContext;
use crate::JobId;

/// A worker may have thousands of slots, and its one line must stay readable.
const LOGGED_IDS_MAX: usize = 20;

/// Reports the jobs that the end of one worker has interrupted.
pub(super) async fn report(context: &WorkerContext, jobs: &[JobId]) {
    if jobs.is_empty() {
        return;
    }
    let ids: Vec<String> = jobs.iter().take(LOGGED_IDS_MAX).map(JobId::to_string).collect();
    let more = if jobs.len() > ids.len() { format!(" and {} more", jobs.len() - ids.len()) } else { String::new() };
    log!(
        WARN,
        node = context.cluster().node_name(),
        queue = &*context.queue,
        "a worker stops or is cut off, so these jobs are interrupted, and will run again: {}{more}. To let jobs \
         finish, raise {} for a shutdown, or the time of `Worker::stop`",
        ids.join(", "),
        variables::JOB_GRACE_PERIOD.name
    );
    if !context.shutdown.grace_period().is_zero() {
        add(&context.cluster().kv(), context.service.full_name(&context.queue), jobs.len() as u64).await;
    }
}

/// The count as this node knows it. `queue` is the full name.
pub(crate) fn read(kv: &Kv, queue: &str) -> u64 {
    kv.get_local(&key_of(queue)).as_ref().map_or(0, count_in)
}

/// Adds to the count. It gives up after an error, because a repeated write might count twice.
async fn add(kv: &Kv, queue: &str, count: u64) {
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
