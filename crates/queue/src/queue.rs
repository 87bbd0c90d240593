//! The handle of one queue: pushes, and the operations of operators.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;
use slimcluster::{Cluster, Task, TaskError};

use crate::error::{QueueError, check_name};
use crate::limits::NAME_BYTES_MAX;
use crate::new_job::{NewJob, Pushed, wall_time};
use crate::site::Site;
use crate::state::{Backlog, Command, Counts, JobId, Reply, StoredJob};

/// A schedule repeats a due time only until its run has succeeded.
const DUE_TIME_KEPT: Duration = Duration::from_secs(86_400);

/// A queue of jobs with payloads of the type `J`. Clones are cheap, and every method works on every node.
///
/// Payloads are stored as JSON, so other languages can push and read them, and a new build can add fields with
/// `#[serde(default)]`.
pub struct Queue<J> {
    pub(crate) site: Arc<Site>,
    pub(crate) name: Arc<str>,
    pub(crate) bytes_max: Option<u64>,
    payloads: PhantomData<fn(J) -> J>,
}

impl<J: Serialize + DeserializeOwned> Queue<J> {
    /// Adds a job: a payload, or a [`NewJob`] with options. Returns when a majority of the nodes has stored it.
    ///
    /// # Errors
    /// The job is invalid, or the queue or [the memory](Cluster::check_memory) is full. [`QueueError::Submit`] says
    /// whether the job may have been added. Give it an [idempotency key](NewJob::idempotency_key) to push it again in
    /// that case.
    pub async fn push(&self, job: impl Into<NewJob<J>>) -> Result<Pushed, QueueError> {
        let push = job.into().encoded(self.bytes_max)?;
        Pushed::from_reply(self.submit(Command::Push(push)).await?)
    }

    /// Adds many jobs in their order, and returns the result of each. That costs much less than a push for each job.
    ///
    /// # Errors
    /// Each job has its own error, as for [`Queue::push`]. The list is no transaction: later jobs are added although
    /// an earlier one was invalid or had no room.
    pub async fn push_all(
        &self,
        jobs: impl IntoIterator<Item = impl Into<NewJob<J>>>,
    ) -> Vec<Result<Pushed, QueueError>> {
        let mut commands = Vec::new();
        let encode = |job: NewJob<J>| job.encoded(self.bytes_max).map(|push| commands.push(Command::Push(push)));
        let checked: Vec<Result<(), QueueError>> = jobs.into_iter().map(Into::into).map(encode).collect();
        let mut replies = self.site.push_all(&self.name, commands).await.into_iter();
        let mut next = || Pushed::from_reply(replies.next().unwrap_or(Err(QueueError::NoReply))?);
        checked.into_iter().map(|checked| checked.and_then(|()| next())).collect()
    }

    /// Pushes one job for each due time of `cron`. Call this on every node. `job` gets the due time. The name and the
    /// times are those of [`Cluster::schedule`].
    ///
    /// The job gets an idempotency key, unless it has one. So a change of the leader does not push it twice.
    ///
    /// # Errors
    /// Like [`Cluster::schedule`].
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub fn schedule<N: Into<NewJob<J>>>(
        &self,
        name: &str,
        cron: &str,
        job: impl Fn(SystemTime) -> N + Send + Sync + 'static,
    ) -> Result<Task, TaskError>
    where
        J: Send + 'static,
    {
        // The name of a schedule may be as long as a whole key.
        let (queue, digest) = (self.clone(), xxhash_rust::xxh3::xxh3_128(name.as_bytes()));
        self.cluster().schedule(name, cron, move |tick| {
            let (queue, mut job): (_, NewJob<J>) = (queue.clone(), job(tick.due()).into());
            let key = format!("slimcluster/schedule/{digest:x}/{}", wall_time(tick.due()).0);
            job.options.idempotency.get_or_insert((key, DUE_TIME_KEPT));
            async move { Ok(queue.push(job).await.map(drop)?) }
        })
    }
}

impl<J> Queue<J> {
    pub(crate) fn new(name: &str, site: impl FnOnce() -> Arc<Site>) -> Result<Self, QueueError> {
        check_name("the queue name", name, NAME_BYTES_MAX)?;
        Ok(Queue { site: site(), name: name.into(), bytes_max: None, payloads: PhantomData })
    }

    /// The name of the queue.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The node that this handle belongs to.
    pub fn cluster(&self) -> &Cluster {
        self.site.home.cluster()
    }

    /// Returns a handle whose pushes are refused when the queue would exceed this size. The default is 512 MiB. All
    /// queues of [`Queues`](crate::Queues) together have at most 1 GiB.
    #[must_use]
    pub fn with_bytes_max(self, bytes: u64) -> Self {
        Queue { bytes_max: Some(bytes), ..self }
    }

    /// The latest numbers of the queue.
    ///
    /// # Errors
    /// [`QueueError::Read`]. It is safe to try again.
    pub async fn counts(&self) -> Result<Counts, QueueError> {
        self.read(|queue| queue.counts(wall_time(SystemTime::now()))).await
    }

    /// The job with this id. Returns `None` once it has finished, or was cancelled or deleted.
    ///
    /// # Errors
    /// Like [`Queue::counts`].
    pub async fn job(&self, id: JobId) -> Result<Option<StoredJob<J>>, QueueError> {
        self.read(|queue| queue.job(id)).await
    }

    /// Lists the jobs after this id in all states, the oldest first. A page has at most `limit` jobs, at most 1,000,
    /// and about 4 MiB. Continue with its last id until a page is empty.
    ///
    /// # Errors
    /// Like [`Queue::counts`].
    pub async fn jobs(&self, after: Option<JobId>, limit: usize) -> Result<Vec<StoredJob<J>>, QueueError> {
        self.read(|queue| queue.list(after, limit).0).await
    }

    /// Like [`Queue::jobs`], for the dead jobs.
    ///
    /// # Errors
    /// Like [`Queue::counts`].
    pub async fn dead(&self, after: Option<JobId>, limit: usize) -> Result<Vec<StoredJob<J>>, QueueError> {
        self.read(|queue| queue.list_dead(after, limit).0).await
    }

    /// Gives a dead job all its attempts again. Returns false if no dead job has this id. An ordered job comes next
    /// after the one of its key that is under way.
    ///
    /// # Errors
    /// [`QueueError::Submit`] says whether the change may have been applied.
    pub async fn retry(&self, id: JobId) -> Result<bool, QueueError> {
        self.change(Command::Retry(id)).await
    }

    /// Deletes a dead job. Returns false if no dead job has this id.
    ///
    /// # Errors
    /// Like [`Queue::retry`].
    pub async fn delete(&self, id: JobId) -> Result<bool, QueueError> {
        self.change(Command::Delete(id)).await
    }

    /// Deletes a job that waits or runs. Returns false if there is no such job. A running handler is dropped where it
    /// waits, soon after this call.
    ///
    /// # Errors
    /// Like [`Queue::retry`].
    pub async fn cancel(&self, id: JobId) -> Result<bool, QueueError> {
        self.change(Command::Cancel(id)).await
    }

    /// Starts no further job on any copy, until [`Queue::resume`]. Pushes still work, and running jobs go on.
    ///
    /// # Errors
    /// Like [`Queue::retry`].
    pub async fn pause(&self) -> Result<(), QueueError> {
        self.change(Command::Pause).await.map(drop)
    }

    /// Ends a pause.
    ///
    /// # Errors
    /// Like [`Queue::retry`].
    pub async fn resume(&self) -> Result<(), QueueError> {
        self.change(Command::Resume).await.map(drop)
    }

    /// Forgets the queue with its counters and idempotency keys. Returns false, and changes nothing, if it has a job, a
    /// worker, or more than 1 MiB of idempotency keys. A queue in your own state machine always stays.
    ///
    /// # Errors
    /// Like [`Queue::retry`].
    pub async fn remove(&self) -> Result<bool, QueueError> {
        self.change(Command::Remove).await
    }

    pub(crate) async fn submit(&self, command: Command) -> Result<Reply, QueueError> {
        self.site.submit(&self.name, command).await
    }

    /// Returns false for a conflict.
    pub(crate) async fn change(&self, command: Command) -> Result<bool, QueueError> {
        match self.submit(command).await? {
            Reply::TooManyQueues => Err(QueueError::TooManyQueues),
            reply => Ok(reply == Reply::Done),
        }
    }

    /// A queue that does not exist reads like an empty one.
    pub(crate) async fn read<T: Default + Send>(
        &self,
        read: impl Fn(&Backlog) -> T + Send + Sync,
    ) -> Result<T, QueueError> {
        Ok(self.site.home.read(|queues| queues.get(&self.name).map(&read)).await?.unwrap_or_default())
    }
}

impl<J> Clone for Queue<J> {
    fn clone(&self) -> Self {
        Queue { site: Arc::clone(&self.site), name: Arc::clone(&self.name), ..*self }
    }
}

impl<J> fmt::Debug for Queue<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("name", &self.name).field("cluster", self.cluster()).finish()
    }
}
