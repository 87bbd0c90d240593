//! The methods of [`Queue`] for operators: count and list jobs, retry, release, cancel, delete and clear them, and
//! pause or remove the queue.
//!
//! *Format 6* is a version of the cluster's stored data. Some of these operations use commands that older formats lack.
//! Their first use raises the cluster to format 6.

use slimcluster::SubmitError;

use crate::Queue;
use crate::error::{QueueError, check_name};
use crate::limits::KEY_BYTES_MAX;
use crate::state::{Backlogs, Command, Counts, JobFilter, JobId, JobState, Page, Reply, StoredJob};
use crate::worker::interruptions;

impl<J> Queue<J> {
    /// The latest numbers of the queue.
    ///
    /// # Errors
    /// [`QueueError::Read`]. It is safe to try again.
    pub async fn counts(&self) -> Result<Counts, QueueError> {
        self.read(|queue| queue.counts(self.cluster().wall_time())).await
    }

    /// The job with this id. Returns `None` once it has finished, or was cancelled or deleted.
    ///
    /// # Errors
    /// Like [`Queue::counts`].
    pub async fn job(&self, id: JobId) -> Result<Option<StoredJob<J>>, QueueError> {
        self.read(|queue| queue.job(id)).await
    }

    /// Lists the jobs after this id in all states, the oldest first. One call returns at most `limit` jobs, at most
    /// 1,000, and about 4 MiB. To paginate, continue with the last id until the result is empty.
    ///
    /// # Errors
    /// Like [`Queue::counts`].
    pub async fn jobs(&self, after: Option<JobId>, limit: usize) -> Result<Vec<StoredJob<J>>, QueueError> {
        self.find(&JobFilter::default(), after, limit).await
    }

    /// Like [`Queue::jobs`], for the dead jobs.
    ///
    /// # Errors
    /// Like [`Queue::counts`].
    pub async fn dead(&self, after: Option<JobId>, limit: usize) -> Result<Vec<StoredJob<J>>, QueueError> {
        self.find(&JobFilter::default().state(JobState::Dead), after, limit).await
    }

    /// Like [`Queue::jobs`], for the jobs that `filter` selects. Jobs may change while a large queue is searched.
    ///
    /// # Errors
    /// Like [`Queue::counts`], or [`QueueError::Option`] for an invalid key.
    pub async fn find(
        &self,
        filter: &JobFilter,
        after: Option<JobId>,
        limit: usize,
    ) -> Result<Vec<StoredJob<J>>, QueueError> {
        Ok(self.page(filter, after, limit).await?.jobs)
    }

    /// Makes a dead or delayed job ready now. Returns false if there is no such job.
    ///
    /// A dead job gets all its attempts again. If it is ordered, it runs next after the current ordered job of its key.
    /// A delayed job keeps its attempts and its place, and needs format 6 like [`Queue::clear`].
    ///
    /// The job must still wait for the ordering, concurrency limit and rate limit of its job key.
    ///
    /// # Errors
    /// [`QueueError::Submit`] says whether the change may have been applied.
    pub async fn retry(&self, id: JobId) -> Result<bool, QueueError> {
        // `Retry` works only for a dead job, and `Hasten` only for a delayed one.
        let was_dead = self.change(Command::Retry(id)).await?;
        if was_dead {
            return Ok(true);
        }
        // Look first, so that a call that would change nothing does not raise the format.
        if self.job(id).await?.is_none_or(|job| job.state != JobState::Delayed) {
            return Ok(false);
        }
        self.require_format_6().await?;
        self.change(Command::Hasten(id)).await
    }

    /// Ends the claim of a running job. Returns false if there is no such job. The job is ready again and loses no
    /// attempt, or is deleted if it was cancelled.
    ///
    /// An HTTP client loses the job at once, even if it still works on it. A Rust worker first cancels the handler at
    /// its next `.await`, which needs format 6 like [`Queue::clear`].
    ///
    /// # Errors
    /// Like [`Queue::retry`].
    pub async fn release(&self, id: JobId) -> Result<bool, QueueError> {
        // The command depends on who runs the job. `Recall` is the one for a Rust worker.
        let Some(command) = self.read(|queue| queue.release_of(id)).await? else { return Ok(false) };
        if let Command::Recall(..) = command {
            self.require_format_6().await?;
        }
        self.change(command).await
    }

    /// Deletes the delayed and ready jobs that `filter` selects, or the dead ones if it names that state. Returns
    /// their number.
    ///
    /// It works in small steps from the newest job to the oldest, until this future is dropped. Later pushes stay.
    /// Jobs may start meanwhile, unless the queue is paused.
    ///
    /// Running jobs and idempotency keys stay, too. The names that the deleted jobs had reserved with
    /// `unique_while_waiting` can be used again.
    ///
    /// The first deletion raises the cluster to format 6.
    ///
    /// # Errors
    /// [`QueueError::Option`] for running jobs or an invalid key. [`QueueError::Submit`] for the first step, also while
    /// a node has an older build, and [`QueueError::PartlyCleared`] for a later one.
    pub async fn clear(&self, filter: &JobFilter) -> Result<u64, QueueError> {
        if filter.state == Some(JobState::Running) {
            return Err(QueueError::option("the state", "running", "cancel or release each running job instead"));
        }
        // Look first, so that a call that would change nothing does not raise the format.
        if !self.has_jobs_to_clear(filter).await? {
            return Ok(0);
        }
        self.require_format_6().await?;
        let mut cleared = 0;
        // The jobs with ids below this one are still to be examined.
        let mut rest = Some(JobId::from(u64::MAX));
        while let Some(before) = rest {
            match self.submit(Command::Clear { state: filter.state, key: filter.key.clone(), before }).await {
                Ok(Reply::Cleared { count, next }) => (cleared, rest) = (cleared + count, next),
                // The queue was removed meanwhile.
                Ok(_) => break,
                Err(error) if cleared == 0 => return Err(error),
                Err(error) => return Err(QueueError::PartlyCleared { cleared, reason: error.to_string() }),
            }
        }
        Ok(cleared)
    }

    /// Deletes a dead job. Returns false if no dead job has this id.
    ///
    /// # Errors
    /// Like [`Queue::retry`].
    pub async fn delete(&self, id: JobId) -> Result<bool, QueueError> {
        self.change(Command::Delete(id)).await
    }

    /// Deletes a job that waits or runs. Returns false if there is no such job. Soon after this call, a running
    /// handler is cancelled at its next `.await`.
    ///
    /// # Errors
    /// Like [`Queue::retry`].
    pub async fn cancel(&self, id: JobId) -> Result<bool, QueueError> {
        self.change(Command::Cancel(id)).await
    }

    /// Starts no further job on any node, until [`Queue::resume`]. Pushes still work, and running jobs go on.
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
    /// Removing a queue also discards its *receipts*, with which the queue ignores a row that a transactional outbox
    /// pushes for the second time.
    ///
    /// # Errors
    /// Like [`Queue::retry`].
    pub async fn remove(&self) -> Result<bool, QueueError> {
        let is_removed = self.change(Command::Remove).await?;
        if is_removed {
            interruptions::forget(&self.cluster().kv(), self.full_name()).await;
        }
        Ok(is_removed)
    }

    /// Collects one page of a listing. It reads in bounded steps, so that a long search does not block commands.
    pub(crate) async fn page(
        &self,
        filter: &JobFilter,
        after: Option<JobId>,
        limit: usize,
    ) -> Result<Page<J>, QueueError> {
        filter.key.iter().try_for_each(|key| check_name("the key", key, KEY_BYTES_MAX))?;
        let mut page = Page::new(after, limit);
        let mut is_complete = false;
        while !is_complete {
            let mut fill = |queues: &dyn Backlogs| {
                // `Backlog::fill` scans a bounded number of jobs, and returns true once the page is full or no job is
                // left.
                is_complete = queues.get(&self.name).is_none_or(|queue| queue.fill(&mut page, filter));
                true
            };
            // The closure always returns true, so this is one linearizable read, without a wait.
            self.service.store.wait_for(&mut fill).await?;
            tokio::task::yield_now().await;
        }
        Ok(page)
    }

    async fn has_jobs_to_clear(&self, filter: &JobFilter) -> Result<bool, QueueError> {
        for state in filter.state.map_or(vec![JobState::Delayed, JobState::Ready], |state| vec![state]) {
            // A page with the limit 0 "has more" if any job matches.
            if self.page(&filter.clone().state(state), None, 0).await?.has_more {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Raises the cluster to format 6. That prevents a downgrade to release 0.1.2, so call it only if a job will
    /// change.
    async fn require_format_6(&self) -> Result<(), QueueError> {
        Ok(slimcluster::internal::use_format_6(self.service.store.cluster()).await.map_err(SubmitError::from)?)
    }
}
