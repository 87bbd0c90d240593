//! [`Backlog`], the replicated state of one queue. This file dispatches its commands, moves jobs between their stages,
//! and handles its timers.
//!
//! `push.rs`, `claims.rs`, `suspects.rs`, `views.rs`, `filter.rs` and `browse.rs` add further methods. Most private
//! methods return `None` if the job is missing or in the wrong stage, which becomes `Reply::Conflict`.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::{ApplyContext, LogTime, WallTime};

use super::claims::Claim;
use super::command::{Command, Ended, Ending, Reply, truncated};
use super::duplicates::Duplicates;
use super::filter::JobFilter;
use super::lines::{LineId, Lines};
use super::ready_counts::ReadyCounts;
use super::record::{JobId, JobStage, Order, Record, Stamp};
use super::sorted::Sorted;
use super::workers::{Gone, Workers, WorkersChanged};
use crate::limits::{BATCH_MAX, ITEM_BYTES};

/// Deadlines are in log time, which stands still without a leader, and the wall clock may be adjusted. So the queue
/// checks the wall clock this often while a job waits for a date.
const DATES_CHECKED_EVERY: Duration = Duration::from_secs(10);
/// Error texts may take this many bytes, plus a quarter of the size of the jobs.
const ERROR_BYTES_ALLOWANCE: u64 = 16 << 10;
/// Further error texts are cut to this length.
const SHORT_ERROR_BYTES: usize = 100;
/// A removal frees all idempotency keys in one step. This many bytes of them take less than 1 ms.
const REMOVED_BYTES_MAX: u64 = 1 << 20;

/// Do not rename the fields: snapshots store them by name.
///
/// Invariant: each job is in the index of its stage, and in no other: `delayed`, `dated`, `ready`, `claims` or `dead`.
/// A ready job also has a *seat* (an entry) in `lines`, so that it can be chosen, unless it waits behind another
/// ordered job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Backlog {
    /// All jobs, in every stage.
    pub(super) jobs: Sorted<JobId, Record>,
    /// The jobs that wait for a delay or a retry, by their due time in log time.
    pub(super) delayed: Sorted<(LogTime, JobId)>,
    /// The jobs that wait for a date, by that date.
    pub(super) dated: Sorted<(WallTime, JobId)>,
    /// The number and the age of the ready jobs. Their ids are in `lines`.
    pub(super) ready: ReadyCounts,
    /// The running jobs.
    pub(super) claims: Sorted<JobId, Claim>,
    pub(super) dead: Sorted<JobId>,

    /// The scheduler, which chooses the next job to start. It has a *line* (a sub-queue) for each job key.
    pub(super) lines: Lines,
    pub(super) workers: Workers,
    /// When the claims of HTTP clients end.
    pub(super) expiries: Sorted<(LogTime, JobId)>,
    /// The unique names and idempotency keys, including the *receipts*: such keys for the rows of an outbox.
    pub(super) duplicates: Duplicates,
    /// The last error of each job that has one.
    pub(super) errors: Sorted<JobId, Arc<str>>,

    /// The last job id and the last claim token that were given out.
    pub(super) last_id: u64,
    pub(super) last_token: u64,
    /// The totals of finished jobs and of failed attempts.
    pub(super) finished: u64,
    pub(super) failed: u64,
    /// The sizes of `jobs` and of `errors`.
    pub(super) bytes: u64,
    error_bytes: u64,
    pub(super) is_paused: bool,
    /// The log time and the wall-clock time of the last change.
    pub(super) now: LogTime,
    pub(super) wall: WallTime,
    /// The timestamp for the jobs that the current change pushes or starts. Each change sets it, so it is not stored.
    #[serde(skip)]
    pub(super) stamp: Stamp,
}

impl Backlog {
    /// An empty queue whose ids and tokens are above `last_number`.
    pub(super) fn after(last_number: u64) -> Self {
        Backlog { last_id: last_number, last_token: last_number, ..Backlog::default() }
    }

    /// Applies a command, and then assigns ready jobs to free workers. `room` is the number of bytes that are left
    /// within the limit for all queues.
    pub fn apply(&mut self, cx: &ApplyContext, command: Command, room: u64) -> Reply {
        self.step(cx, |backlog| backlog.change(cx, command, room).unwrap_or(Reply::Conflict))
    }

    /// Runs one change between the work that every change needs.
    fn step<T>(&mut self, cx: &ApplyContext, change: impl FnOnce(&mut Self) -> T) -> T {
        // A state from a disk or a peer may be wrong, which must cause no panic.
        let was_consistent = cfg!(debug_assertions) && self.has_each_job_in_one_stage();
        self.sync_with_entry(cx);
        let result = change(self);
        self.assign_jobs();
        debug_assert!(!was_consistent || self.has_each_job_in_one_stage(), "each job must be in one stage");
        result
    }

    /// Only counts, so that a large queue stays fast. A job that is indexed twice, or not at all, changes the sum.
    fn has_each_job_in_one_stage(&self) -> bool {
        let indexed = self.delayed.len() + self.dated.len() + self.claims.len() + self.dead.len();
        (indexed as u64).checked_add(self.ready.count()) == Some(self.jobs.len() as u64)
    }

    /// Takes the times and the recovery base from the current log entry. Each change begins with this.
    fn sync_with_entry(&mut self, cx: &ApplyContext) {
        self.now = cx.log_time();
        self.wall = cx.wall_time();
        self.stamp = Stamp::of(cx);
        // A restore takes the counters back, but clients may still know the lost ids and tokens. The recovery base
        // rises with each restore, so no number is used twice.
        self.last_id = self.last_id.max(cx.recovery_base());
        self.last_token = self.last_token.max(cx.recovery_base());
    }

    /// Returns `None` for a conflict.
    fn change(&mut self, cx: &ApplyContext, command: Command, room: u64) -> Option<Reply> {
        match command {
            Command::Push(push) => return Some(self.push(cx, push, room)),
            Command::PushWithReceipt(receipt, push) => return Some(self.push_with_receipt(cx, &receipt, push, room)),
            Command::Forget(receipts) => receipts.iter().for_each(|receipt| self.duplicates.forget_receipt(receipt)),
            Command::Offer(worker, offer) => {
                // A worker registers or changes its slots. The event makes the rescuer, which detects dead workers,
                // watch a new one.
                let is_new = self.workers.offer(worker, offer)?;
                if is_new {
                    cx.emit(WorkersChanged);
                }
            }
            // A worker has really begun a job that was lost before, so another crash counts against that job.
            Command::Begin(id, token) => self.mark_witnessed(id, token)?,
            // A worker reports how its attempts have ended. The commands from `Claim` to `Finish` are those of HTTP
            // clients.
            Command::Report(all) => all.into_iter().for_each(|ended| self.end_worker_claim(cx, ended)),
            // The worker has stopped cleanly, or was found dead. Its remaining jobs (orphans) go back to the queue.
            Command::Leave(worker) | Command::Retire(worker) => {
                self.workers
                    .mark_gone(worker, if matches!(command, Command::Leave(_)) { Gone::Left } else { Gone::Died });
                cx.emit(WorkersChanged);
                self.free_orphans(cx);
            }
            Command::Claim { owner, ttl, max } => return Some(Reply::Claimed(self.claim(&owner, ttl, max))),
            Command::Extend { id, token, ttl } => self.extend(id, token, ttl)?,
            Command::End(ended) => self.end_client_claim(cx, ended)?,
            Command::Finish(claims) => {
                let mut finish = |(id, token)| self.end_client_claim(cx, Ended(id, token, Ending::Finished));
                let failed = claims.into_iter().filter(|claim| finish(*claim).is_none());
                return Some(Reply::NotClaimed(failed.map(|(id, _)| id).collect()));
            }
            Command::Pause => self.is_paused = true,
            Command::Resume => self.is_paused = false,
            Command::Cancel(id) => match self.jobs.get(&id)?.stage {
                JobStage::Dead => return None,
                // The handler may still run, so the job is only marked, and is deleted when its claim ends.
                JobStage::Running => self.cancel_claim(id)?,
                _ => self.delete(id)?,
            },
            Command::Retry(id) => self.revive(id)?,
            Command::Hasten(id) => match self.jobs.get(&id)?.stage {
                JobStage::Delayed(_) | JobStage::Dated(_) => self.move_to(id, JobStage::Ready(self.wall))?,
                _ => return None,
            },
            // An operator releases a running job, so its worker must cancel the handler.
            Command::Recall(id, token) => self.recall(id, token)?,
            Command::Clear { state, key, before } => return Some(self.clear(&JobFilter { state, key }, before)),
            Command::Delete(id) => {
                // Only a dead job may be deleted.
                self.dead.get(&id)?;
                self.delete(id)?;
            }
            Command::Remove => {
                // This only checks. `Machine::apply` removes the queue.
                let is_removable = self.jobs.is_empty() && self.workers.is_empty() && self.bytes() <= REMOVED_BYTES_MAX;
                if !is_removable {
                    return None;
                }
            }
        }
        Some(Reply::Done)
    }

    /// When `on_deadline` has work next.
    pub fn deadline(&self) -> Option<LogTime> {
        // The last step has left work over: jobs of a departed worker, or jobs for free slots. A deadline in the past
        // continues that at once.
        if self.workers.has_gone_worker() || self.can_start() && self.workers.has_free_slot() {
            return Some(LogTime(0));
        }
        let first = |timers: &Sorted<(LogTime, JobId)>| timers.first().map(|((at, _), ())| *at);
        // Convert the earliest date into log time. The timers of `lines` are those of rate limits, and the timers of
        // `duplicates` those of idempotency keys.
        let date = self.dated.first().map(|((at, _), ())| self.now + at.since(self.wall).min(DATES_CHECKED_EVERY));
        let all =
            [first(&self.delayed), first(&self.expiries), date, self.lines.deadline(), self.duplicates.deadline()];
        all.into_iter().flatten().min()
    }

    /// Does one batch of due work: makes delayed jobs ready, and lets claims, rate limits and idempotency keys expire.
    pub fn on_deadline(&mut self, cx: &ApplyContext) {
        self.step(cx, |backlog| backlog.do_due_work(cx));
    }

    fn do_due_work(&mut self, cx: &ApplyContext) {
        // Each round takes one item of each kind, so that a million due jobs do not delay the expiry of a claim.
        let mut steps = 0;
        while steps < BATCH_MAX {
            let delayed = first_due(&self.delayed, self.now);
            let dated = first_due(&self.dated, self.wall);
            let done = [
                delayed.and_then(|id| self.move_to(id, JobStage::Ready(self.wall))).is_some(),
                dated.and_then(|id| self.move_to(id, JobStage::Ready(self.wall))).is_some(),
                first_due(&self.expiries, self.now).and_then(|id| self.lose_claim(cx, id)).is_some(),
                self.lines.wake_one(self.now),
                self.duplicates.forget_one(self.now),
            ];
            match done.into_iter().filter(|is_done| *is_done).count() {
                0 => break,
                count => steps += count,
            }
        }
        // Continue to take back the jobs of workers that have left or died.
        self.free_orphans(cx);
    }

    /// Whether a claim would get a job now.
    pub fn can_start(&self) -> bool {
        !self.is_paused && self.lines.has_next()
    }

    /// The jobs that wait for a slot or for their key.
    #[cfg(feature = "http")]
    pub fn count_ready(&self) -> usize {
        self.ready.count() as usize
    }

    /// The size that counts towards the queue's limit. It includes an estimate for the lines without jobs, which stay
    /// in memory until their rate limit has no effect any more.
    pub fn bytes(&self) -> u64 {
        // Each job keeps at most one line busy, so at least this many lines have no job.
        let idle_lines = self.lines.len().saturating_sub(self.jobs.len()) as u64;
        self.bytes + self.error_bytes + self.duplicates.bytes() + idle_lines * ITEM_BYTES
    }

    pub(super) fn line_of(&self, job: &Record) -> LineId {
        self.lines.of(job.content.key_bytes())
    }

    /// Changes the stage of a job, and updates the indexes. The caller must update `claims` itself.
    pub(super) fn move_to(&mut self, id: JobId, stage: JobStage) -> Option<()> {
        let job = self.jobs.get_mut(&id)?;
        let before = job.clone();
        job.stage = stage;
        if stage == JobStage::Running {
            job.started = self.stamp;
        }
        self.leave_stage(id, &before);
        self.enter_stage(id, &Record { stage, ..before });
        Some(())
    }

    pub(super) fn enter_stage(&mut self, id: JobId, job: &Record) {
        let line = self.line_of(job);
        match job.stage {
            JobStage::Delayed(until) => self.delayed.insert((until, id), ()),
            JobStage::Dated(until) => self.dated.insert((until, id), ()),
            JobStage::Ready(since) => {
                self.ready.add(since);
                // A job that is `Behind` waits for an earlier ordered job of its key. `leave_order` gives it its seat
                // later.
                if job.order != Order::Behind {
                    self.lines.seat(line, job.priority, id);
                }
            }
            // The start counts against the concurrency limit and the rate limit of the job's key.
            JobStage::Running => self.lines.start(self.now, line, job.priority),
            JobStage::Dead => {
                self.dead.insert(id, ());
                self.leave_order(id, job);
            }
        }
    }

    fn leave_stage(&mut self, id: JobId, job: &Record) {
        let line = self.line_of(job);
        match job.stage {
            JobStage::Delayed(until) => drop(self.delayed.remove(&(until, id))),
            JobStage::Dated(until) => drop(self.dated.remove(&(until, id))),
            JobStage::Ready(since) => {
                self.ready.remove(since);
                if job.order != Order::Behind {
                    self.lines.unseat(line, job.priority, id);
                }
            }
            JobStage::Running => self.lines.stop(self.now, line),
            JobStage::Dead => drop(self.dead.remove(&id)),
        }
    }

    /// An ordered job is dead or deleted, so the next ordered job of its key may start.
    fn leave_order(&mut self, id: JobId, job: &Record) {
        let line = self.line_of(job);
        // There is a `next` only if this job was the first ordered job of its key, and another one waits behind it.
        let Some(next) = self.lines.leave_order(line, id, job.order) else { return };
        let Some(job) = self.jobs.get_mut(&next) else { return };
        job.order = Order::First;
        if let JobStage::Ready(_) = job.stage {
            self.lines.seat(line, job.priority, next);
        }
    }

    pub(super) fn delete(&mut self, id: JobId) -> Option<()> {
        let job = self.jobs.remove(&id)?;
        self.leave_stage(id, &job);
        // A dead job has left the order of its key when it died.
        if job.stage != JobStage::Dead {
            self.leave_order(id, &job);
        }
        // The line counts its jobs, and is deleted once it is no longer needed.
        self.lines.leave(self.now, self.line_of(&job));
        // A later push may use the unique name of this job again.
        self.duplicates.free_name(id);
        self.set_error(id, None);
        self.bytes -= job.content.bytes();
        Some(())
    }

    /// Makes a dead job ready, with all its attempts. Its counts of unreadable payloads and lost claims are reset, too.
    fn revive(&mut self, id: JobId) -> Option<()> {
        let job = self.jobs.get_mut(&id).filter(|job| job.stage == JobStage::Dead)?;
        job.attempt = 0;
        job.refusals = 0;
        job.was_lost = false;
        // `Any` means not ordered. An ordered job has left the order of its key when it died, so it enters it again.
        if job.order != Order::Any {
            job.order = self.lines.enter_order(self.lines.of(job.content.key_bytes()), id);
        }
        self.move_to(id, JobStage::Ready(self.wall))
    }

    /// Replaces or removes the last error of a job. Even a full queue must accept it, so errors are shortened once they
    /// take too much room.
    pub(super) fn set_error(&mut self, id: JobId, error: Option<&str>) {
        self.error_bytes -= self.errors.remove(&id).map_or(0, |before| before.len() as u64);
        if let Some(error) = error {
            let has_room = self.error_bytes < ERROR_BYTES_ALLOWANCE + self.bytes / 4;
            let error = if has_room { error } else { truncated(error, SHORT_ERROR_BYTES) };
            self.error_bytes += error.len() as u64;
            self.errors.insert(id, error.into());
        }
    }
}

fn first_due<T: Ord + Copy>(timers: &Sorted<(T, JobId)>, now: T) -> Option<JobId> {
    timers.first().filter(|((at, _), ())| *at <= now).map(|((_, id), ())| *id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_without_its_job_is_found() {
        let mut backlog = Backlog::default();
        assert!(backlog.has_each_job_in_one_stage());
        backlog.ready.add(WallTime(0));
        assert!(!backlog.has_each_job_in_one_stage());
    }
}
