//! The changes of schedules that come through a transactional outbox, as `intake.rs` describes it.
//!
//! The receipts of these rows are in the key-value store, so that one write changes a schedule and stores its receipt.
//! Otherwise a repeated row could bring a removed schedule back, or undo a later change. The key
//! `slimcluster/receipts/OWNER/QUEUE` has a hash of each such row's token, and `OWNER` is a hash, too. The *owner*
//! names the outbox, and is also stored in each definition that it sets.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use slimcluster::{Entry, Hold, Kv, Write};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::definition::{DEFINITION_PREFIX, Definition, delete_other_keys};
use super::setting::{self, Setting, key_of};
use crate::intake::{JobText, forget_all_receipts};
use crate::new_job::Options;
use crate::{NewJob, Queue, QueueError, Queues, Schedules};

/// A write changes at most 128 keys, and a schedule has five.
const REMOVED_AT_ONCE: usize = 25;

/// Marks a row of an outbox as the change of a schedule. Do not rename the fields: outbox tables store them as JSON.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScheduleChange {
    name: String,
    /// `None` removes the schedule.
    cron: Option<String>,
}

/// Applies the changes from one outbox to the schedules of one queue.
#[derive(Debug)]
pub(crate) struct ScheduleIntake {
    queue: Queue<()>,
    /// It is fenced by the relay's hold.
    kv: Kv,
    owner: String,
    receipts_key: String,
}

impl JobText {
    /// The row that sets a schedule like [`Schedules::set`].
    ///
    /// # Errors
    /// Like [`Schedules::set`], or the queue is [within](Queue::within) your own state machine.
    pub fn set_schedule<J: Serialize + DeserializeOwned>(
        schedules: &Schedules<J>,
        name: &str,
        cron: &str,
        job: NewJob<J>,
    ) -> Result<Self, QueueError> {
        let queue = JobText::name_of(&schedules.queue)?;
        let key = key_of(queue, name)?;
        // The relay checks this, too, but there a refusal blocks the later rows.
        if schedules.queue.cluster().kv().get_local(&key).is_none() {
            setting::check_room(&schedules.queue, &key)?;
        }
        JobText::set_schedule_in(queue, name, cron, job)
    }

    /// Like [`JobText::set_schedule`], for code without a handle.
    ///
    /// # Errors
    /// A name, the expression or the job is invalid.
    pub fn set_schedule_in<J: Serialize + DeserializeOwned>(
        queue: &str,
        name: &str,
        cron: &str,
        job: NewJob<J>,
    ) -> Result<Self, QueueError> {
        let options = job.options.clone();
        let push = job.encoded(None)?;
        setting::check(cron, &options, push.content.payload())?;
        let change = ScheduleChange { name: name.to_owned(), cron: Some(cron.to_owned()) };
        change.into_row(queue, &options, push.content.payload())
    }

    /// The row that removes a schedule like [`Schedules::remove`].
    ///
    /// # Errors
    /// The name is invalid, or the queue is [within](Queue::within) your own state machine.
    pub fn remove_schedule<J>(schedules: &Schedules<J>, name: &str) -> Result<Self, QueueError> {
        JobText::remove_schedule_in(JobText::name_of(&schedules.queue)?, name)
    }

    /// Like [`JobText::remove_schedule`], for code without a handle.
    ///
    /// # Errors
    /// A name is invalid.
    pub fn remove_schedule_in(queue: &str, name: &str) -> Result<Self, QueueError> {
        ScheduleChange { name: name.to_owned(), cron: None }.into_row(queue, &Options::default(), b"null")
    }
}

impl ScheduleChange {
    fn into_row(self, queue: &str, options: &Options, payload: &[u8]) -> Result<JobText, QueueError> {
        JobText::check_queue_name(queue)?;
        key_of(queue, &self.name)?;
        JobText::of(queue, &(options, None::<u64>, self), payload)
    }
}

impl ScheduleIntake {
    pub fn new(queue: Queue<()>, owner: &str, hold: &Hold) -> Self {
        let receipts_key = receipts_prefix(owner) + queue.name();
        ScheduleIntake { queue, kv: hold.kv(), owner: owner.to_owned(), receipts_key }
    }

    /// Applies the change of the row with this token, unless the row has a receipt.
    pub async fn apply(
        &self,
        token: &str,
        change: ScheduleChange,
        options: Options,
        payload: &str,
    ) -> Result<(), QueueError> {
        let key = key_of(self.queue.name(), &change.name)?;
        let stored = self.kv.get(&self.receipts_key).await?;
        let mut receipts = receipts_in(stored.as_ref());
        let receipt = receipt_of(token);
        if !receipts.insert(&receipt) {
            return Ok(());
        }
        let write = self.write_receipts(stored.as_ref(), receipts);
        let write = match &change.cron {
            None => delete_other_keys(write.delete(&key), &key),
            Some(cron) => {
                // A user may have edited the row.
                options.clone().checked(payload.as_bytes(), None)?;
                setting::check(cron, &options, payload.as_bytes())?;
                let setting = Setting { key: &key, cron, options, payload: Bytes::copy_from_slice(payload.as_bytes()) };
                match setting.new_value(&self.queue, Some(&self.owner)).await? {
                    Some(value) => write.put(&key, value),
                    None => write,
                }
            }
        };
        write.await.map(drop).map_err(QueueError::of_write)
    }

    /// Deletes the receipts of all rows but those of `tokens`.
    pub async fn forget_except(&self, tokens: &[String]) -> Result<(), QueueError> {
        // A local read keeps this free for an outbox without schedules. The write fails if the value was stale.
        let Some(stored) = self.kv.get_local(&self.receipts_key) else { return Ok(()) };
        let kept: BTreeSet<String> = tokens.iter().map(|token| receipt_of(token)).collect();
        let mut receipts = receipts_in(Some(&stored));
        let count = receipts.len();
        receipts.retain(|receipt| kept.contains(*receipt));
        if receipts.len() < count {
            self.write_receipts(Some(&stored), receipts).await.map_err(QueueError::of_write)?;
        }
        Ok(())
    }

    /// The condition keeps an earlier write with an unknown outcome from being applied after its repetition.
    fn write_receipts(&self, stored: Option<&Entry>, receipts: BTreeSet<&str>) -> Write {
        let write = if receipts.is_empty() {
            self.kv.delete(&self.receipts_key)
        } else {
            self.kv.put(&self.receipts_key, Vec::from_iter(receipts).join(" "))
        };
        match stored {
            Some(stored) => write.if_revision(stored.revision),
            None => write.if_absent(),
        }
    }
}

/// The outboxes that own a stored schedule, by the `source` of their [`Intake`](crate::intake::Intake). The outbox that
/// has set a schedule last owns it, until [`Schedules::set`] replaces it. The call reads all definitions.
///
/// # Errors
/// Nothing was read. It is safe to try again.
pub async fn schedule_owners(queues: &Queues) -> Result<BTreeSet<String>, QueueError> {
    Ok(queues.cluster().kv().list(DEFINITION_PREFIX).await?.iter().filter_map(owner_of).collect())
}

/// Removes all schedules and receipts of an outbox, in all queues. The jobs stay. Its relay must never run again,
/// because a row without its receipt would be applied again.
///
/// # Errors
/// Some may be left, for example because `hold` is lost. It is safe to repeat the call. The schedules go last, so
/// [`schedule_owners`] names their owner until all is done.
pub async fn remove_owner(queues: &Queues, owner: &str, hold: &Hold) -> Result<(), QueueError> {
    let kv = hold.kv();
    forget_all_receipts(queues, owner, hold).await?;
    for receipts in kv.list(&receipts_prefix(owner)).await? {
        kv.delete(&receipts.key).await.map_err(QueueError::of_write)?;
    }
    let mut owned = kv.list(DEFINITION_PREFIX).await?;
    owned.retain(|entry| owner_of(entry).as_deref() == Some(owner));
    for batch in owned.chunks(REMOVED_AT_ONCE) {
        let mut write: Option<Write> = None;
        for Entry { key, revision, .. } in batch {
            // The condition spares a schedule that has got another owner meanwhile.
            let deletion = write.map_or_else(|| kv.delete(key), |write| write.delete(key)).if_revision(*revision);
            write = Some(delete_other_keys(deletion, key));
        }
        if let Some(write) = write {
            write.await.map_err(QueueError::of_write)?;
        }
    }
    Ok(())
}

fn owner_of(definition: &Entry) -> Option<String> {
    Definition::decode(&definition.value).ok()?.owner
}

fn receipts_prefix(owner: &str) -> String {
    format!("slimcluster/receipts/{:x}/", xxh3_128(owner.as_bytes()))
}

/// Only the first 256 rows of a queue can have a receipt, so 64 bits keep them apart.
fn receipt_of(token: &str) -> String {
    format!("{:x}", xxh3_64(token.as_bytes()))
}

fn receipts_in(stored: Option<&Entry>) -> BTreeSet<&str> {
    stored.and_then(|entry| entry.text().ok()).unwrap_or_default().split_whitespace().collect()
}
