//! One queue: its jobs, the moves between their stages, and its deadlines.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::{ApplyContext, LogTime, WallTime};

use super::census::Census;
use super::claims::Claim;
use super::command::{Command, Ended, Ending, Reply, beginning};
use super::duplicates::Duplicates;
use super::filter::JobFilter;
use super::lines::{LineId, Lines};
use super::record::{JobId, Order, Record, Stage, Stamp};
use super::sorted::Sorted;
use super::workers::{Gone, Workers, WorkersChanged};
use crate::limits::{AT_ONCE, ITEM_BYTES};

/// The log's time stands still without a leader, and the wall clock may be set. So the queue looks at the clock this
/// often while a job waits for a date.
const DATES_CHECKED_EVERY: Duration = Duration::from_secs(10);
const ERRORS_ALWAYS_FIT: u64 = 16 << 10;
const SHORT_ERROR_BYTES: usize = 100;
/// A removal frees all idempotency keys in one step. This many bytes of them take less than 1 ms.
const REMOVED_BYTES_MAX: u64 = 1 << 20;

// Invariant: each job is in the index of its stage, and in no other: `delayed`, `dated`, `ready` with a seat in
// `lines`, `claims`, or `dead`. A ready job that is behind another one has no seat.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Backlog {
    pub(super) jobs: Sorted<JobId, Record>,
    pub(super) delayed: Sorted<(LogTime, JobId)>,
    pub(super) dated: Sorted<(WallTime, JobId)>,
    pub(super) ready: Census,
    pub(super) claims: Sorted<JobId, Claim>,
    pub(super) dead: Sorted<JobId>,

    pub(super) lines: Lines,
    pub(super) workers: Workers,
    /// When the claims of HTTP clients end.
    pub(super) expiries: Sorted<(LogTime, JobId)>,
    pub(super) duplicates: Duplicates,
    /// The last error of each job that has one.
    pub(super) errors: Sorted<JobId, Arc<str>>,

    pub(super) last_id: u64,
    pub(super) last_token: u64,
    pub(super) finished: u64,
    pub(super) failed: u64,
    /// The sizes of `jobs` and of `errors`.
    pub(super) bytes: u64,
    error_bytes: u64,
    pub(super) is_paused: bool,
    /// The times of the last change.
    pub(super) now: LogTime,
    pub(super) wall: WallTime,
    /// Each change sets it first.
    #[serde(skip)]
    pub(super) stamp: Stamp,
}

impl Backlog {
    /// An empty queue whose ids and tokens are above `last_number`.
    pub(super) fn after(last_number: u64) -> Self {
        Backlog { last_id: last_number, last_token: last_number, ..Backlog::default() }
    }

    /// `room` is how many more bytes all queues together may have.
    pub fn apply(&mut self, cx: &ApplyContext, command: Command, room: u64) -> Reply {
        self.follow_log(cx);
        let reply = self.change(cx, command, room).unwrap_or(Reply::Conflict);
        self.hand_out();
        reply
    }

    fn follow_log(&mut self, cx: &ApplyContext) {
        self.now = cx.log_time();
        self.wall = cx.wall_time();
        self.stamp = Stamp::of(cx);
        // Clients may know ids and tokens that a recovery has lost.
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
                if self.workers.offer(worker, offer)? {
                    cx.emit(WorkersChanged);
                }
            }
            Command::Begin(id, token) => self.witness(id, token)?,
            Command::Report(all) => all.into_iter().for_each(|ended| self.end_of_worker(cx, ended)),
            Command::Leave(worker) | Command::Retire(worker) => {
                self.workers
                    .dismiss(worker, if matches!(command, Command::Leave(_)) { Gone::Left } else { Gone::Died });
                cx.emit(WorkersChanged);
                self.free_orphans(cx);
            }
            Command::Claim { owner, ttl, max } => return Some(Reply::Claimed(self.claim(&owner, ttl, max))),
            Command::Extend { id, token, ttl } => self.extend(id, token, ttl)?,
            Command::End(ended) => self.end_of_client(cx, ended)?,
            Command::Finish(claims) => {
                let mut finish = |(id, token)| self.end_of_client(cx, Ended(id, token, Ending::Finished));
                let failed = claims.into_iter().filter(|claim| finish(*claim).is_none());
                return Some(Reply::NotClaimed(failed.map(|(id, _)| id).collect()));
            }
            Command::Pause => self.is_paused = true,
            Command::Resume => self.is_paused = false,
            Command::Cancel(id) => match self.jobs.get(&id)?.stage {
                Stage::Dead => return None,
                Stage::Running => self.cancel_claim(id)?,
                _ => self.delete(id)?,
            },
            Command::Retry(id) => self.revive(id)?,
            Command::Hasten(id) => match self.jobs.get(&id)?.stage {
                Stage::Delayed(_) | Stage::Dated(_) => self.move_to(id, Stage::Ready(self.wall))?,
                _ => return None,
            },
            Command::Recall(id, token) => self.recall(id, token)?,
            Command::Clear { state, key, before } => return Some(self.clear(&JobFilter { state, key }, before)),
            Command::Delete(id) => self.dead.get(&id).copied().and_then(|()| self.delete(id))?,
            Command::Remove => {
                (self.jobs.is_empty() && self.workers.is_empty() && self.bytes() <= REMOVED_BYTES_MAX).then_some(())?;
            }
        }
        Some(Reply::Done)
    }

    pub fn deadline(&self) -> Option<LogTime> {
        if self.workers.has_gone() || self.can_start() && self.workers.has_free_slot() {
            return Some(LogTime(0));
        }
        let first = |timers: &Sorted<(LogTime, JobId)>| timers.first().map(|((at, _), ())| *at);
        let date = self.dated.first().map(|((at, _), ())| self.now + at.since(self.wall).min(DATES_CHECKED_EVERY));
        let all =
            [first(&self.delayed), first(&self.expiries), date, self.lines.deadline(), self.duplicates.deadline()];
        all.into_iter().flatten().min()
    }

    pub fn on_deadline(&mut self, cx: &ApplyContext) {
        self.follow_log(cx);
        // Each kind has a share of the steps, so that a million due jobs do not delay the end of a claim.
        let mut steps = 0;
        while steps < AT_ONCE {
            let delayed = first_due(&self.delayed, self.now);
            let dated = first_due(&self.dated, self.wall);
            let done = [
                delayed.and_then(|id| self.move_to(id, Stage::Ready(self.wall))).is_some(),
                dated.and_then(|id| self.move_to(id, Stage::Ready(self.wall))).is_some(),
                first_due(&self.expiries, self.now).and_then(|id| self.lose(cx, id)).is_some(),
                self.lines.wake_one(self.now),
                self.duplicates.forget_one(self.now),
            ];
            match done.into_iter().filter(|is_done| *is_done).count() {
                0 => break,
                count => steps += count,
            }
        }
        self.free_orphans(cx);
        self.hand_out();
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

    /// The size with which this queue counts. A line without a job waits for the end of its rate's period.
    pub fn bytes(&self) -> u64 {
        let resting = self.lines.len().saturating_sub(self.jobs.len()) as u64;
        self.bytes + self.error_bytes + self.duplicates.bytes() + resting * ITEM_BYTES
    }

    pub(super) fn line_of(&self, job: &Record) -> LineId {
        self.lines.of(job.content.key_bytes())
    }

    /// Changes the stage of a job, and keeps the indexes true. Claims are the business of the caller.
    pub(super) fn move_to(&mut self, id: JobId, stage: Stage) -> Option<()> {
        let job = self.jobs.get_mut(&id)?;
        let before = job.clone();
        job.stage = stage;
        if stage == Stage::Running {
            job.started = self.stamp;
        }
        self.leave_stage(id, &before);
        self.enter_stage(id, &Record { stage, ..before });
        Some(())
    }

    pub(super) fn enter_stage(&mut self, id: JobId, job: &Record) {
        let line = self.line_of(job);
        match job.stage {
            Stage::Delayed(until) => self.delayed.insert((until, id), ()),
            Stage::Dated(until) => self.dated.insert((until, id), ()),
            Stage::Ready(since) => {
                self.ready.add(since);
                if job.order != Order::Behind {
                    self.lines.seat(line, job.priority, id);
                }
            }
            Stage::Running => self.lines.start(self.now, line, job.priority),
            Stage::Dead => {
                self.dead.insert(id, ());
                self.leave_order(id, job);
            }
        }
    }

    fn leave_stage(&mut self, id: JobId, job: &Record) {
        let line = self.line_of(job);
        match job.stage {
            Stage::Delayed(until) => drop(self.delayed.remove(&(until, id))),
            Stage::Dated(until) => drop(self.dated.remove(&(until, id))),
            Stage::Ready(since) => {
                self.ready.remove(since);
                if job.order != Order::Behind {
                    self.lines.unseat(line, job.priority, id);
                }
            }
            Stage::Running => self.lines.stop(self.now, line),
            Stage::Dead => drop(self.dead.remove(&id)),
        }
    }

    /// Lets the next ordered job of the key follow a job that is dead or deleted.
    fn leave_order(&mut self, id: JobId, job: &Record) {
        let line = self.line_of(job);
        let Some(next) = self.lines.leave_order(line, id, job.order) else { return };
        let Some(job) = self.jobs.get_mut(&next) else { return };
        job.order = Order::First;
        if let Stage::Ready(_) = job.stage {
            self.lines.seat(line, job.priority, next);
        }
    }

    pub(super) fn delete(&mut self, id: JobId) -> Option<()> {
        let job = self.jobs.remove(&id)?;
        self.leave_stage(id, &job);
        if job.stage != Stage::Dead {
            self.leave_order(id, &job);
        }
        self.lines.leave(self.now, self.line_of(&job));
        self.duplicates.free_name(id);
        self.set_error(id, None);
        self.bytes -= job.content.bytes();
        Some(())
    }

    /// Gives a dead job all its attempts again.
    fn revive(&mut self, id: JobId) -> Option<()> {
        let job = self.jobs.get_mut(&id).filter(|job| job.stage == Stage::Dead)?;
        job.attempt = 0;
        job.refusals = 0;
        job.was_lost = false;
        if job.order != Order::Any {
            job.order = self.lines.enter_order(self.lines.of(job.content.key_bytes()), id);
        }
        self.move_to(id, Stage::Ready(self.wall))
    }

    /// A full queue cannot refuse an error. So errors are cut when they take much room beside the jobs.
    pub(super) fn set_error(&mut self, id: JobId, error: Option<&str>) {
        self.error_bytes -= self.errors.remove(&id).map_or(0, |before| before.len() as u64);
        if let Some(error) = error {
            let has_room = self.error_bytes < ERRORS_ALWAYS_FIT + self.bytes / 4;
            let error = if has_room { error } else { beginning(error, SHORT_ERROR_BYTES) };
            self.error_bytes += error.len() as u64;
            self.errors.insert(id, error.into());
        }
    }
}

fn first_due<T: Ord + Copy>(timers: &Sorted<(T, JobId)>, now: T) -> Option<JobId> {
    timers.first().filter(|((at, _), ())| *at <= now).map(|((_, id), ())| *id)
}
