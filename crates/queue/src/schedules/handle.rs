//! The public API of stored schedules: [`Queue::stored_schedules`] returns the handle [`Schedules`].

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use slimcluster::Kv;

use super::definition::{Definition, delete_other_keys, prefix_of};
use super::follower;
use super::setting::{self, Setting, key_of};
use crate::new_job::Options;
use crate::store::BoxFuture;
use crate::{NewJob, Queue, QueueError};

/// The schedules that a queue stores. Clones are cheap, and every method works on every node.
///
/// ```no_run
/// # use slimcluster_queue::{NewJob, Queue};
/// # async fn example(reports: Queue<String>) -> slimcluster::Result<()> {
/// let schedules = reports.stored_schedules(); // on every node
/// schedules.set("acme", "0 3 * * *", NewJob::new("sales".to_owned()).key("acme")).await?;
/// schedules.remove("acme").await?;
/// # Ok(())
/// # }
/// ```
pub struct Schedules<J> {
    pub(super) queue: Queue<()>,
    prefix: Arc<str>,
    payloads: PhantomData<fn(J) -> J>,
}

/// A schedule as [`Schedules::list`] finds it.
#[non_exhaustive]
pub struct StoredSchedule<J> {
    /// The name of the schedule.
    pub name: String,
    /// Its cron expression.
    pub cron: String,
    payload: Bytes,
    payloads: PhantomData<fn() -> J>,
}

impl<J> Queue<J> {
    /// Runs the schedules that are stored for this queue, and returns the handle that changes them. Call this on every
    /// node, because only the leader pushes their jobs. The schedules continue if the handle is dropped, and keep the
    /// node running.
    ///
    /// Each one is a [cron job](slimcluster::Cluster::schedule) named `slimcluster/queue/QUEUE/NAME`. So
    /// `slimcluster tasks` and the dashboard show its name, and `slimcluster run` requests a run.
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub fn stored_schedules(&self) -> Schedules<J> {
        let Queue { service, name, bytes_max, .. } = self.clone();
        let queue = Queue { service, name, bytes_max, payloads: PhantomData };
        let prefix = prefix_of(queue.full_name()).into();
        follower::start(&queue, &prefix);
        Schedules { queue, prefix, payloads: PhantomData }
    }
}

impl<J> Schedules<J> {
    /// Pushes `job` at each due time of `cron` from now on. This replaces the schedule of this name, if there is one.
    ///
    /// The next push waits until the last job has finished, is dead or was cancelled, so also for its delay and its
    /// retries. With a [concurrency](NewJob::concurrency) above 1, it goes ahead while that job runs.
    ///
    /// A failover neither skips a due time nor pushes its job twice. If several due times pass during a wait, without a
    /// leader, or while the queue is full, only the last one gets a job. A call that changes nothing writes nothing.
    ///
    /// The schedule is stored in the key `slimcluster/queue/QUEUE/NAME`, and a key under `slimcluster/job/` remembers
    /// its last job. The schedule is *late* if that job has been ready for 10 s, or holds up the next due time for
    /// that long.
    ///
    /// # Errors
    /// [`QueueError::Option`] for a wrong name or expression, for a job with an idempotency key, and for a new schedule
    /// beyond the limit of 10,000. [`QueueError::TooLarge`] for a payload of more than 64 KiB. It is safe to repeat the
    /// call after any error.
    pub async fn set(&self, name: &str, cron: &str, job: impl Into<NewJob<J>>) -> Result<(), QueueError>
    where
        J: Serialize + DeserializeOwned,
    {
        let job = job.into();
        let options = job.options.clone();
        let payload = Bytes::copy_from_slice(job.encoded(None)?.content.payload());
        store(&self.queue, key_of(self.queue.full_name(), name)?, cron, options, payload).await
    }

    /// Removes a schedule, if it exists, with the keys of its cron job.
    ///
    /// The jobs that it has pushed stay in the queue, and a push that is under way may still arrive.
    ///
    /// # Errors
    /// The name is invalid, or the write has failed. It is safe to repeat the call.
    pub async fn remove(&self, name: &str) -> Result<(), QueueError> {
        let key = key_of(self.queue.full_name(), name)?;
        delete_other_keys(self.kv().delete(&key), &key).await.map(drop).map_err(QueueError::of_write)
    }

    /// Reads all schedules of the queue, sorted by name. It sees every change that was acknowledged before the call.
    ///
    /// # Errors
    /// Nothing was read. It is safe to try again.
    pub async fn list(&self) -> Result<Vec<StoredSchedule<J>>, QueueError> {
        let entries = self.kv().list(&self.prefix).await?;
        // An unreadable value is no schedule, and the follower has warned of it.
        let schedules = entries.iter().filter_map(|entry| {
            let Definition { cron, payload, .. } = Definition::decode(&entry.value).ok()?;
            let name = entry.key.strip_prefix(&*self.prefix)?.to_owned();
            Some(StoredSchedule { name, cron, payload, payloads: PhantomData })
        });
        Ok(schedules.collect())
    }

    fn kv(&self) -> Kv {
        self.queue.cluster().kv()
    }
}

/// Checks a definition, and writes it under `key`.
fn store<'a>(
    queue: &'a Queue<()>,
    key: String,
    cron: &'a str,
    options: Options,
    payload: Bytes,
) -> BoxFuture<'a, Result<(), QueueError>> {
    Box::pin(async move {
        setting::check(cron, &options, &payload)?;
        if let Some(value) = (Setting { key: &key, cron, options, payload }).new_value(queue, None).await? {
            queue.cluster().kv().put(&key, value).await.map_err(QueueError::of_write)?;
        }
        Ok(())
    })
}

impl<J> StoredSchedule<J> {
    /// Decodes the payload of its jobs.
    ///
    /// # Errors
    /// [`QueueError::Payload`] if this build cannot read it.
    pub fn payload(&self) -> Result<J, QueueError>
    where
        J: DeserializeOwned,
    {
        serde_json::from_slice(&self.payload).map_err(|error| QueueError::Payload(error.to_string()))
    }
}

impl<J> Clone for Schedules<J> {
    fn clone(&self) -> Self {
        Schedules { queue: self.queue.clone(), prefix: Arc::clone(&self.prefix), payloads: PhantomData }
    }
}

impl<J> fmt::Debug for Schedules<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Schedules").field(&self.queue).finish()
    }
}

impl<J> fmt::Debug for StoredSchedule<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredSchedule").field("name", &self.name).field("cron", &self.cron).finish_non_exhaustive()
    }
}
