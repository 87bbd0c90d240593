//! The last job of each stored schedule, for which the next run waits. So the runs neither overlap nor pile up, and
//! the job's own key, concurrency and unique name stay free for the user.
//!
//! After a push, the leader writes `JOB_ID DUE` into a key, the *note*. `DUE` counts microseconds. The job's
//! idempotency key says the same for a shorter time. It covers a leader that fails before the note, or that has release
//! 0.1.8.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use slimcluster::internal::{PushedJobs, UnfinishedJob};
use slimcluster::{Tick, WallTime, WriteError};
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;

use super::definition::{Definition, NOTE_PREFIX};
use crate::new_job::wall_time;
use crate::queue::prefix_of_due_times;
use crate::state::Backlogs;
use crate::store::BoxFuture;
use crate::{JobId, JobState, Queue, StoredJob};

/// How often the leader looks at the jobs for which runs wait. A look after each command would cost too much.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The pause grows by one interval for this many runs, so that the looks take a bounded share of the time.
const RUNS_PER_INTERVAL: usize = 1_000;

/// Finds the last job of one schedule.
#[derive(Debug)]
pub(super) struct LastJob {
    pub runs: Arc<WaitingRuns>,
    /// The key of the definition.
    pub key: Arc<str>,
}

/// The runs that wait for a job of one queue.
#[derive(Debug)]
pub(super) struct WaitingRuns {
    queue: Queue<()>,
    /// By the key of the definition, so a schedule has at most one entry.
    by_key: Mutex<BTreeMap<Arc<str>, WaitingRun>>,
    added: Notify,
}

#[derive(Debug)]
struct WaitingRun {
    job: JobId,
    state: JobState,
    /// Dropping this wakes the run.
    wake: oneshot::Sender<()>,
}

/// Stores which job the run has pushed.
pub(super) async fn note(key: &str, tick: &Tick, job: JobId) -> Result<(), WriteError> {
    match tick.kv().put(&format!("{NOTE_PREFIX}{key}"), format!("{job} {}", wall_time(tick.due()).0)).await {
        // A full store must not stop the schedule.
        Ok(_) | Err(WriteError::Full) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether a run must wait for the last job. A job whose own limit allows several at a time only has to start.
fn must_wait(state: JobState, concurrency: Option<u64>) -> bool {
    match state {
        JobState::Delayed | JobState::Ready => true,
        JobState::Running => concurrency.is_none_or(|jobs| jobs <= 1),
        JobState::Dead => false,
    }
}

impl LastJob {
    /// The job with its due time, unless it is deleted.
    fn find(&self) -> Option<(StoredJob<()>, WallTime)> {
        let note = self.runs.queue.cluster().kv().get_local(&format!("{NOTE_PREFIX}{}", self.key));
        let noted = note.and_then(|note| {
            let (job, due) = note.text().ok()?.split_once(' ')?;
            Some((JobId::from(job.parse::<u64>().ok()?), due.parse::<u64>().ok()?))
        });
        let prefix = prefix_of_due_times(&self.key);
        let mut found = None;
        let _ = self.runs.queue.service.store.read_local(&mut |queues: &dyn Backlogs| {
            found = queues.get(&self.runs.queue.name).and_then(|queue| {
                let keys = queue.idempotency_keys(&prefix);
                let remembered = keys.filter_map(|(key, job)| Some((job, key[prefix.len()..].parse().ok()?)));
                let (job, due) = remembered.chain(noted).max()?;
                Some((queue.job(job)?, WallTime(due)))
            });
            true
        });
        found
    }

    fn concurrency(&self) -> Option<u64> {
        let entry = self.runs.queue.cluster().kv().get_local(&self.key)?;
        Definition::decode(&entry.value).ok()?.options.get("concurrency")?.as_u64()
    }
}

impl PushedJobs for LastJob {
    fn unfinished(&self) -> Option<UnfinishedJob> {
        let (job, _) = self.find()?;
        let state = match job.state {
            JobState::Delayed if job.error.is_some() => "has failed, and waits for its retry",
            JobState::Delayed => "is delayed",
            JobState::Ready => "waits for a worker, for its key, or for the end of a pause",
            JobState::Running => "is still running",
            JobState::Dead => return None,
        };
        let ready_since = job.ready_at.filter(|_| job.state == JobState::Ready);
        Some(UnfinishedJob { ready_since, reason: format!("its job {} {state}", job.id) })
    }

    fn obstacle(&self, due: SystemTime) -> Option<BoxFuture<'static, ()>> {
        let (job, due_of_job) = self.find()?;
        // A repeated run finds its own job, and its push is a duplicate.
        if due_of_job == wall_time(due) || !must_wait(job.state, self.concurrency()) {
            return None;
        }
        let (wake, woken) = oneshot::channel();
        self.runs.by_key().insert(Arc::clone(&self.key), WaitingRun { job: job.id, state: job.state, wake });
        self.runs.added.notify_one();
        Some(Box::pin(async move { woken.await.unwrap_or_default() }))
    }
}

impl WaitingRuns {
    pub fn new(queue: Queue<()>) -> Self {
        WaitingRuns { queue, by_key: Mutex::default(), added: Notify::new() }
    }

    /// Lets the run of this schedule decide anew.
    pub fn wake(&self, key: &str) {
        self.by_key().remove(key);
    }

    /// Wakes each run whose job has changed its state. Never returns.
    pub async fn watch(&self) {
        loop {
            let count = self.by_key().len();
            if count == 0 {
                self.added.notified().await;
            }
            sleep(POLL_INTERVAL * (1 + count / RUNS_PER_INTERVAL) as u32).await;
            let _ = self.queue.service.store.read_local(&mut |queues: &dyn Backlogs| {
                let queue = queues.get(&self.queue.name);
                let state_of = |job| queue.and_then(|queue| queue.state_of(job));
                self.by_key().retain(|_, run| !run.wake.is_closed() && state_of(run.job) == Some(run.state));
                true
            });
        }
    }

    fn by_key(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, WaitingRun>> {
        self.by_key.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
