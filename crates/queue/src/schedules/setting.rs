//! Checks a schedule that is being set, and turns it into a definition. `Schedules::set` and the outbox share this.

use std::time::Duration;

use bytes::Bytes;
use slimcluster::Cluster;

use super::definition::{Definition, prefix_of, unreadable};
use crate::error::check_name;
use crate::limits::{KEY_BYTES_MAX, SCHEDULE_BYTES_MAX, SCHEDULES_MAX, TASK_NAME_BYTES_MAX};
use crate::new_job::Options;
use crate::{Queue, QueueError};

/// A valid expression and job for the schedule with this key.
pub(super) struct Setting<'a> {
    pub key: &'a str,
    pub cron: &'a str,
    pub options: Options,
    pub payload: Bytes,
}

/// The key of a definition. `queue` is the full name of the queue.
pub(super) fn key_of(queue: &str, name: &str) -> Result<String, QueueError> {
    let prefix = prefix_of(queue);
    check_name("the schedule name", name, TASK_NAME_BYTES_MAX.saturating_sub(prefix.len()))?;
    Ok(prefix + name)
}

/// Checks the expression, and the limits that only the job of a schedule has.
pub(super) fn check(cron: &str, options: &Options, payload: &[u8]) -> Result<(), QueueError> {
    check_name("the cron expression", cron, KEY_BYTES_MAX)?;
    Cluster::check_cron(cron).map_err(|problem| QueueError::option("the cron expression", cron, problem))?;
    if let Some((key, _)) = &options.idempotency {
        let remedy = "leave it out, because each due time gets one of its own";
        return Err(QueueError::option("the idempotency key", key, remedy));
    }
    if payload.len() > SCHEDULE_BYTES_MAX {
        return Err(QueueError::TooLarge { bytes: payload.len(), bytes_max: SCHEDULE_BYTES_MAX });
    }
    Ok(())
}

/// Fails if the cluster has no room for a new schedule, as far as this node knows.
pub(super) fn check_room(queue: &Queue<()>, key: &str) -> Result<(), QueueError> {
    if queue.service.followers.schedule_count() >= SCHEDULES_MAX {
        let remedy = format!("there are {SCHEDULES_MAX} already; remove one, or let one job serve many tenants");
        return Err(QueueError::option("the schedule", key, remedy));
    }
    Ok(())
}

impl Setting<'_> {
    /// The value to write under the key, or `None` if the key already has it.
    pub async fn new_value(self, queue: &Queue<()>, owner: Option<&str>) -> Result<Option<Bytes>, QueueError> {
        let Setting { key, cron, options, payload } = self;
        let before = queue.cluster().kv().get(key).await?.map(|entry| entry.value);
        if before.is_none() {
            check_room(queue, key)?;
        }
        // A due time that still waits for its job must not be lost if only the job changes.
        let since = match before.as_ref().map(Definition::decode) {
            Some(Ok(before)) if before.cron == cron => before.since,
            _ => Duration::from_micros(queue.cluster().wall_time().0).as_secs(),
        };
        let options = serde_json::to_value(options).map_err(unreadable)?;
        let owner = owner.map(str::to_owned);
        let value = Definition { cron: cron.to_owned(), since, options, owner, payload }.encode()?;
        if before.as_ref() == Some(&value) {
            return Ok(None);
        }
        // The key-value store takes the library's small keys even when the memory is full.
        queue.service.check_memory()?;
        Ok(Some(value))
    }
}
