//! The public API of workers: [`Work`] has the settings, [`Queue::work`] starts a worker, and [`Worker`] stops it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use slimcluster::{DeferredShutdown, Hold};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::isolation::Isolation;
use super::job::{Job, JobError};
use super::runner;
use crate::Queue;
use crate::error::{QueueError, check_range};
use crate::limits::{DELAY_MAX, SLOTS};
use crate::service::QueueService;
use crate::state::{BackOff, Claimed, Ending};
use crate::store::BoxFuture;

/// The settings of a worker. A number of slots converts into them.
#[derive(Clone, Copy, Debug)]
#[doc(alias = "WorkerOptions")]
#[must_use]
pub struct Work {
    pub(super) slots: u32,
    pub(super) time_limit: Option<Duration>,
    pub(super) back_off: BackOff,
}

/// A running worker. It continues if this handle is dropped, and keeps the node running.
pub struct Worker {
    queue: Arc<str>,
    /// `None` until the worker is stopped, and then the time that the running jobs still get.
    stop: watch::Sender<Option<Duration>>,
    task: JoinHandle<()>,
}

/// The values that all tasks of one worker share.
pub(super) struct WorkerContext {
    /// Submits the commands and reads the state.
    pub service: Arc<QueueService>,
    pub queue: Arc<str>,
    pub work: Work,
    /// Keeps a suspected poison job apart from the other jobs of this node.
    pub isolation: Arc<Isolation>,
    pub handler: Handler,
    pub stop: watch::Receiver<Option<Duration>>,
    /// A shutdown with a grace period for jobs waits until the worker has ended, and this value with it.
    pub shutdown: DeferredShutdown,
}

/// The user's handler, with the decoding of the payload in front of it.
type Handler = Box<dyn Fn(Claimed, Hold) -> BoxFuture<'static, Ending> + Send + Sync>;

impl Work {
    /// The worker runs up to this many jobs at a time: 1 to 65,536.
    pub fn slots(slots: u32) -> Self {
        Work { slots, time_limit: None, back_off: BackOff::DEFAULT }
    }

    /// A handler that takes longer is cancelled at its next `.await`, and its attempt has failed. By default, a handler
    /// may run as long as its process lives.
    pub fn time_limit(self, time: Duration) -> Self {
        Work { time_limit: Some(time), ..self }
    }

    /// The pause after the first failure of a job, and the longest one. The pause doubles with each failure, less up to
    /// a quarter at random. The default is 1 s to 1 h.
    pub fn back_off(self, first: Duration, longest: Duration) -> Self {
        Work { back_off: BackOff { first, longest }, ..self }
    }

    fn checked(self) -> Result<Self, QueueError> {
        let times = Duration::from_millis(1)..=DELAY_MAX;
        check_range("the number of slots", self.slots, &SLOTS)?;
        self.time_limit.map(|time| check_range("the time limit", time, &times)).transpose()?;
        check_range("the first back-off", self.back_off.first, &times)?;
        check_range("the longest back-off", self.back_off.longest, &(self.back_off.first..=DELAY_MAX))?;
        Ok(self)
    }
}

impl From<u32> for Work {
    fn from(slots: u32) -> Self {
        Work::slots(slots)
    }
}

impl<J: DeserializeOwned + 'static> Queue<J> {
    /// Runs jobs on this node, each in a task of its own. Call this on every node that should work. `work` is the
    /// number of slots, or a [`Work`].
    ///
    /// `Ok(())` finishes the job. An error or a panic is a failed attempt, and [`JobError`] has further answers. A job
    /// may run again after a crash, so the handler must be safe to repeat. It must not block its thread, because it is
    /// cancelled only at an `.await`.
    ///
    /// Tasks that the handler spawns are not cancelled with it. The worker logs a failed attempt as a `tracing`
    /// warning, and the last one as an error.
    ///
    /// At a graceful shutdown, the worker takes no more jobs. Its handlers get the node's
    /// [`job_grace_period`](slimcluster::ClusterBuilder::job_grace_period), and then 2 s after [`Hold::lost`] has
    /// returned. A job that has not finished by then is *interrupted*: it goes to another node, and loses no attempt.
    ///
    /// # Poison jobs
    ///
    /// A job that may have crashed its process runs in a *trial*, isolated from other jobs. After the first crash that
    /// interrupts a job, the job runs again without backoff and alongside other jobs. The interrupted run uses an
    /// attempt. The job's last attempt is a trial, however; if the crash interrupted the last attempt, that attempt is
    /// repeated as the trial. After the second crash, which uses no attempt, every further run is a trial. After a
    /// crash during its trial, the job is dead.
    ///
    /// A crash interrupts all jobs on the node, so the queue cannot tell which job caused it. The first crash usually
    /// leads to no trial, because most crashes have another cause than a job.
    ///
    /// Before a trial, all workers on the node stop taking jobs, and the running jobs get 30 s to finish. The suspected
    /// job then has the node to itself for up to 30 s. If the trial takes longer, other jobs start alongside it, except
    /// for jobs that were themselves interrupted by a crash. After blocking other jobs for, say, 40 s, the node starts
    /// no trial for the next 40 s.
    ///
    /// # Errors
    /// [`QueueError::Option`] for a setting beyond its limits. Nothing runs.
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub fn work<F, Fut>(&self, work: impl Into<Work>, handler: F) -> Result<Worker, QueueError>
    where
        F: Fn(Job<J>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let handler = move |Claimed { id, attempt, attempts, content, .. }, hold| -> BoxFuture<'static, Ending> {
            let handling = serde_json::from_slice(content.payload()).map(|payload| {
                handler(Job { payload, id, key: content.key(), due: content.due(), attempt, attempts, hold })
            });
            Box::pin(async move {
                // A `JobError` wraps the `Ending` to report. `Unreadable` uses no attempt, and the job is tried again
                // later: during a rolling upgrade, another build may be able to read it.
                match handling {
                    Ok(handling) => handling.await.map_or_else(|error| error.0, |()| Ending::Finished),
                    Err(error) => Ending::Unreadable(format!("a worker cannot read the payload: {error}")),
                }
            })
        };
        Ok(Worker::start(Arc::clone(&self.service), Arc::clone(&self.name), work.into().checked()?, Box::new(handler)))
    }
}

impl Worker {
    fn start(service: Arc<QueueService>, queue: Arc<str>, work: Work, handler: Handler) -> Worker {
        let (stop, stop_receiver) = watch::channel(None);
        // All workers of this node get the same value, whichever queue they serve.
        let isolation = Isolation::of(service.store.cluster().node_id());
        let shutdown = service.store.cluster().defer_shutdown();
        let context = WorkerContext {
            service,
            queue: Arc::clone(&queue),
            work,
            isolation,
            handler,
            stop: stop_receiver,
            shutdown,
        };
        Worker { queue, stop, task: tokio::spawn(runner::run_all(Arc::new(context))) }
    }

    /// Takes no more jobs, and waits until the running ones have ended. After `time`, the remaining handlers are
    /// dropped, and their jobs go to other workers without losing an attempt.
    pub async fn stop(self, time: Duration) {
        self.stop.send_replace(Some(time));
        // The task never panics.
        let _ = self.task.await;
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Worker").field(&self.queue).finish()
    }
}
