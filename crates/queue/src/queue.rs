//! [`Queue`], the handle of one queue. This file has its pushes and schedules, and the private methods that submit
//! commands and read the state. `operations.rs` and `worker/handle.rs` add further methods.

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
use crate::service::QueueService;
use crate::state::{Backlog, Command, Reply};

/// The lifetime of a scheduled job's idempotency key. A day is ample, because a schedule repeats a due time only until
/// its push has succeeded.
const SCHEDULE_KEY_TTL: Duration = Duration::from_secs(86_400);

/// A queue of jobs with payloads of the type `J`. Clones are cheap, and every method works on every node.
///
/// Payloads are stored as JSON, so other languages can push and read them, and a new build can add fields with
/// `#[serde(default)]`.
pub struct Queue<J> {
    /// Submits the commands and reads the state. All queues of one state machine share it.
    pub(crate) service: Arc<QueueService>,
    pub(crate) name: Arc<str>,
    /// The size limit that the pushes of this handle carry. `None` stands for the default.
    pub(crate) bytes_max: Option<u64>,
    pub(crate) payloads: PhantomData<fn(J) -> J>,
}

impl<J: Serialize + DeserializeOwned> Queue<J> {
    /// Adds a job: a payload, or a [`NewJob`] with options. Returns when a majority of the nodes has stored it.
    ///
    /// # Errors
    /// The job is invalid, or the queue or [the memory](Cluster::check_memory) is full. [`QueueError::Submit`] says
    /// whether the job may have been added. Give it an [idempotency key](NewJob::idempotency_key) to push it again in
    /// that case.
    pub async fn push(&self, job: impl Into<NewJob<J>>) -> Result<Pushed, QueueError> {
        // `encoded` validates the options, and writes the payload as JSON. `from_reply` turns a refusal into an error.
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
        // Only the valid jobs are submitted. Their replies are then merged with the errors of the others, in order.
        let mut commands = Vec::new();
        let encode = |job: NewJob<J>| job.encoded(self.bytes_max).map(|push| commands.push(Command::Push(push)));
        let checked: Vec<Result<(), QueueError>> = jobs.into_iter().map(Into::into).map(encode).collect();
        let mut replies = self.service.push_all(&self.name, commands).await.into_iter();
        // Each command has one reply, so `NoReply` is only a fallback.
        let mut next = || Pushed::from_reply(replies.next().unwrap_or(Err(QueueError::NoReply))?);
        checked.into_iter().map(|checked| checked.and_then(|()| next())).collect()
    }

    /// Pushes one job for each due time of `cron`. Call this on every node. `job` gets the due time. The name and the
    /// times are those of [`Cluster::schedule`]. For schedules that change at run time, see
    /// [`Queue::stored_schedules`].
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
        let queue = self.clone();
        let own_name = name.to_owned();
        self.cluster().schedule(name, cron, move |tick| {
            let (queue, mut job): (_, NewJob<J>) = (queue.clone(), job(tick.due()).into());
            job.options.idempotency.get_or_insert((key_of_due_time(&own_name, tick.due()), SCHEDULE_KEY_TTL));
            async move { Ok(queue.push(job).await.map(drop)?) }
        })
    }
}

/// The idempotency key of a scheduled job. It is the same on every node that pushes this job.
pub(crate) fn key_of_due_time(schedule: &str, due: SystemTime) -> String {
    format!("{}{}", prefix_of_due_times(schedule), wall_time(due).0)
}

/// The beginning of these keys. The due time follows in microseconds.
pub(crate) fn prefix_of_due_times(schedule: &str) -> String {
    // The key has a hash of the name, because the name alone may reach the length limit for keys.
    let digest = xxhash_rust::xxh3::xxh3_128(schedule.as_bytes());
    format!("slimcluster/schedule/{digest:x}/")
}

impl<J> Queue<J> {
    /// `service` is called only for a valid name, because it may start background tasks.
    pub(crate) fn new(name: &str, service: impl FnOnce() -> Arc<QueueService>) -> Result<Self, QueueError> {
        check_name("the queue name", name, NAME_BYTES_MAX)?;
        Ok(Queue { service: service(), name: name.into(), bytes_max: None, payloads: PhantomData })
    }

    /// The name of the queue.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The name in the metrics and the routes: `MACHINE/NAME` for a queue in a state machine of the user.
    pub(crate) fn full_name(&self) -> &Arc<str> {
        self.service.full_name(&self.name)
    }

    /// The node that this handle belongs to.
    pub fn cluster(&self) -> &Cluster {
        self.service.store.cluster()
    }

    /// Returns a handle whose pushes are refused when the queue would exceed this size. The default is 512 MiB. All
    /// queues of [`Queues`](crate::Queues) together have at most 1 GiB.
    ///
    /// The error messages of failed jobs count towards the size, but even a full queue stores them. While they take
    /// more than 16 KiB plus a quarter of the jobs' total size (about 25 MiB for 100 MiB of jobs), the queue cuts each
    /// new message to its first 100 bytes.
    #[must_use]
    pub fn with_bytes_max(self, bytes: u64) -> Self {
        // The health warning for a nearly full queue needs this limit, too.
        self.service.size_limits.set(&self.name, bytes);
        Queue { bytes_max: Some(bytes), ..self }
    }

    pub(crate) async fn submit(&self, command: Command) -> Result<Reply, QueueError> {
        self.service.submit(&self.name, command).await
    }

    /// Submits a command. Returns false if the job or queue was not in the state that the command requires.
    pub(crate) async fn change(&self, command: Command) -> Result<bool, QueueError> {
        match self.submit(command).await? {
            // `Pause` creates a queue that does not exist, so it can hit this limit.
            Reply::TooManyQueues => Err(QueueError::TooManyQueues),
            reply => Ok(reply == Reply::Done),
        }
    }

    /// A linearizable read of this queue. For a queue that does not exist, it returns the default of `T`.
    pub(crate) async fn read<T: Default + Send>(
        &self,
        read: impl Fn(&Backlog) -> T + Send + Sync,
    ) -> Result<T, QueueError> {
        Ok(self.service.store.read(|queues| queues.get(&self.name).map(&read)).await?.unwrap_or_default())
    }
}

impl<J> Clone for Queue<J> {
    fn clone(&self) -> Self {
        Queue { service: Arc::clone(&self.service), name: Arc::clone(&self.name), ..*self }
    }
}

impl<J> fmt::Debug for Queue<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("name", &self.name).field("cluster", self.cluster()).finish()
    }
}
