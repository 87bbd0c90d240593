//! Lists and clears the jobs that match a [`JobFilter`], by state and job key.
//!
//! Both scan the jobs, because an index of job keys would cost memory. They work in bounded steps, so that a large
//! queue does not block other commands.

use super::backlog::Backlog;
use super::command::Reply;
use super::record::{JobId, Record};
use super::views::{JobState, StoredJob};
use crate::limits::{ANSWER_BYTES_MAX, CLEARED_AT_ONCE, LISTED_MAX, SEARCHED_AT_ONCE};

/// Selects jobs for [`Queue::find`](crate::Queue::find) and [`Queue::clear`](crate::Queue::clear). The default has no
/// condition.
#[derive(Clone, Debug, Default)]
#[must_use]
#[non_exhaustive]
pub struct JobFilter {
    pub(crate) state: Option<JobState>,
    pub(crate) key: Option<String>,
}

/// One page of a list, while it is collected.
pub(crate) struct Page<J> {
    pub jobs: Vec<StoredJob<J>>,
    pub has_more: bool,
    /// The last job that was looked at.
    after: Option<JobId>,
    limit: usize,
    /// The size of the payloads in `jobs`.
    bytes: usize,
}

impl JobFilter {
    /// Only the jobs in this state.
    pub fn state(self, state: JobState) -> Self {
        JobFilter { state: Some(state), ..self }
    }

    /// Only the jobs with this key.
    pub fn key(self, key: impl Into<String>) -> Self {
        JobFilter { key: Some(key.into()), ..self }
    }

    fn selects(&self, job: &Record) -> bool {
        self.state.is_none_or(|state| state == job.state())
            && self.key.as_ref().is_none_or(|key| key.as_bytes() == job.content.key_bytes())
    }

    /// `clear` never deletes a running job, and a dead one only if the filter asks for dead jobs.
    fn clears(&self, job: &Record) -> bool {
        match job.state() {
            JobState::Running => false,
            JobState::Dead if self.state.is_none() => false,
            _ => self.selects(job),
        }
    }
}

impl<J> Page<J> {
    pub fn new(after: Option<JobId>, limit: usize) -> Self {
        Page { jobs: Vec::new(), has_more: false, after, limit: limit.min(LISTED_MAX), bytes: 0 }
    }
}

impl Backlog {
    /// Scans the next jobs for a page. Returns true if the page is full or the scan has reached the end.
    pub fn fill<J>(&self, page: &mut Page<J>, filter: &JobFilter) -> bool {
        let from = JobId::after(page.after);
        let with_record = |id: &JobId| Some((*id, self.jobs.get(id)?));
        // Dead and running jobs have their own indexes by id. The other states need a scan of all jobs.
        let jobs: &mut dyn Iterator<Item = (JobId, &Record)> = match filter.state {
            Some(JobState::Dead) => &mut self.dead.iter_from(&from).filter_map(|(id, ())| with_record(id)),
            Some(JobState::Running) => &mut self.claims.iter_from(&from).filter_map(|(id, _)| with_record(id)),
            _ => &mut self.jobs.iter_from(&from).map(|(id, job)| (*id, job)),
        };
        for (id, job) in jobs.take(SEARCHED_AT_ONCE) {
            if filter.selects(job) {
                if page.jobs.len() >= page.limit || page.bytes >= ANSWER_BYTES_MAX {
                    page.has_more = true;
                    return true;
                }
                page.bytes += job.content.payload().len();
                page.jobs.extend(self.job(id));
            }
            page.after = Some(id);
        }
        // If jobs are left, the caller calls again, and the scan continues at `page.after`.
        jobs.next().is_none()
    }

    /// One step of a clear: examines the next jobs with ids below `before`, and deletes those that match.
    ///
    /// It goes from the newest job to the oldest. So later pushes stay, and no ordered job starts because the one in
    /// front of it was deleted first.
    pub(super) fn clear(&mut self, filter: &JobFilter, before: JobId) -> Reply {
        let batch: Vec<_> = self.jobs.iter_below(before).take(CLEARED_AT_ONCE).collect();
        // After a full batch, older jobs may be left. The next step continues below its last id.
        let next = batch.get(CLEARED_AT_ONCE - 1).map(|(id, _)| *id);
        let ids: Vec<JobId> = batch.into_iter().filter(|(_, job)| filter.clears(job)).map(|(id, _)| *id).collect();
        Reply::Cleared { count: ids.into_iter().filter_map(|id| self.delete(id)).count() as u64, next }
    }
}
