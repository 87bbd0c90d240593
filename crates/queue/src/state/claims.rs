//! Running jobs: their assignment to workers and HTTP clients, and the result of each attempt.
//!
//! A running job has a [`Claim`], which names its *holder* and has a claim token. A claim ends in one of two ways. The
//! holder reports an [`Ending`], or the claim is *lost*: the worker has died, or the client's time to live has expired.
//!
//! An attempt is counted when the job is claimed, so even a poison job, which crashes its process, runs out of
//! attempts. But a lost claim does not prove that the job is at fault: a crash also interrupts the other jobs of the
//! process, and a dead worker is assigned jobs until its lock expires.
//!
//! So a lost claim makes a job dead only if the claim is *witnessed*: the log shows that a worker has really
//! begun the job, or that a client has got only this job. Otherwise the last attempt is given back, and is repeated as
//! a *trial*, in which the job runs alone. `suspects.rs` adds trials before the last attempt.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::{ApplyContext, LogTime};

use super::backlog::Backlog;
use super::command::{BackOff, Command, Ended, Ending};
use super::record::{JobId, JobStage};
use super::workers::{Gone, WorkerId};
use crate::limits::{ANSWER_BYTES_MAX, BATCH_MAX};

/// The backoff for a payload that a worker cannot deserialize, as in a rolling upgrade. After `u8::MAX` tries, more
/// than a day has passed, so no deployment explains it any more, and the job is dead.
const UNREADABLE_BACKOFF: BackOff = BackOff { first: Duration::from_secs(1), longest: Duration::from_secs(600) };

/// Do not change these two texts: they are part of stored errors, which `suspects.rs` parses.
pub(super) const CLAIM_HAS_ENDED: &str = "the claim has ended, because ";
pub(super) const WORKER_HAS_DIED: &str = "has died or was cut off";

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Claim {
    pub token: u64,
    pub holder: Holder,
    /// A loss of this claim counts against the job, even in its last attempt. It is set when a worker begins a job that
    /// was lost before (`Command::Begin`), and when a client gets a job as the only one of its response.
    #[serde(rename = "is_alone")]
    pub is_witnessed: bool,
    /// The job is deleted when this claim ends. Until then, it may still run.
    pub is_cancelled: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Holder {
    Worker(WorkerId),
    /// An HTTP worker. Its claim expires at `until`, and an extension adds `ttl` to the current time.
    Client {
        owner: Arc<str>,
        ttl: Duration,
        until: LogTime,
    },
}

impl Backlog {
    /// Assigns ready jobs to the free slots of workers, up to one batch.
    pub(super) fn assign_jobs(&mut self) {
        for _ in 0..BATCH_MAX {
            if !self.can_start() || !self.workers.has_free_slot() {
                return;
            }
            let scheduler = &self.lines;
            // This only looks. `start` then takes the job out of the scheduler.
            let Some(id) = scheduler.next() else { return };
            // A run in which a worker could not read the payload uses no attempt, and counts in `refusals` instead.
            let is_retry = self.jobs.get(&id).is_some_and(|job| job.attempt > 0 || job.refusals > 0 || job.was_lost);
            // A retry goes to the worker that has waited longest, so that a broken worker does not get all retries.
            let Some(worker) = self.workers.next_free(is_retry) else { return };
            let token = self.start(id, Holder::Worker(worker));
            self.workers.give(worker, token, id);
        }
    }

    /// Gives jobs to an HTTP client, and returns their ids and claim tokens. A job that needs a trial is the only one
    /// of its response: it ends the batch, and waits for the next claim unless it comes first.
    pub(super) fn claim(&mut self, owner: &str, ttl: Duration, max: usize) -> Vec<(JobId, u64)> {
        let owner = Arc::<str>::from(owner);
        let until = self.now + ttl;
        let mut claimed = Vec::new();
        let mut bytes = 0;
        let mut runs_alone = false;
        while claimed.len() < max.min(BATCH_MAX) && bytes < ANSWER_BYTES_MAX && !runs_alone && !self.is_paused {
            let Some((id, job)) = self.lines.next().and_then(|id| Some((id, self.jobs.get(&id)?))) else { break };
            // The argument is the number of the attempt that would begin now.
            runs_alone = job.must_run_alone(job.attempt.saturating_add(1));
            bytes += job.content.marked_payload().len();
            if !runs_alone || claimed.is_empty() {
                claimed.push((id, self.start(id, Holder::Client { owner: Arc::clone(&owner), ttl, until })));
                self.expiries.insert((until, id), ());
            }
        }
        // The client has got only this job, so a loss of the claim can be blamed on it.
        if let [(id, token)] = claimed[..] {
            self.mark_witnessed(id, token);
        }
        claimed
    }

    /// Makes a job running, counts its attempt, and returns the new claim token.
    fn start(&mut self, id: JobId, holder: Holder) -> u64 {
        self.move_to(id, JobStage::Running);
        self.count_attempt(id, 1);
        // A unique name blocks other pushes only until its job starts.
        self.duplicates.free_name(id);
        self.last_token += 1;
        self.claims.insert(id, Claim { token: self.last_token, holder, is_witnessed: false, is_cancelled: false });
        self.last_token
    }

    pub(super) fn mark_witnessed(&mut self, id: JobId, token: u64) -> Option<()> {
        self.claims.get_mut(&id).filter(|claim| claim.token == token)?.is_witnessed = true;
        Some(())
    }

    /// Restarts the time to live of a client's claim. `new_ttl` replaces its length.
    pub(super) fn extend(&mut self, id: JobId, token: u64, new_ttl: Option<Duration>) -> Option<()> {
        let claim = self.claims.get_mut(&id).filter(|claim| claim.token == token && !claim.is_cancelled)?;
        // The claim of a Rust worker has no time to live: it lasts as long as that worker's lock.
        let Holder::Client { ttl, until, .. } = &mut claim.holder else { return None };
        self.expiries.remove(&(*until, id));
        *ttl = new_ttl.unwrap_or(*ttl);
        *until = self.now + *ttl;
        self.expiries.insert((*until, id), ());
        Some(())
    }

    /// Marks a running job for deletion. It stays until its claim ends, so that the limits of its key hold while the
    /// handler may still run.
    pub(super) fn cancel_claim(&mut self, id: JobId) -> Option<()> {
        let claim = self.claims.get_mut(&id)?;
        claim.is_cancelled = true;
        if let Holder::Worker(worker) = claim.holder {
            self.workers.cancel(worker, claim.token);
        }
        Some(())
    }

    /// Tells a worker to cancel the handler of a job. Unlike after `cancel_claim`, the job stays in the queue.
    pub(super) fn recall(&mut self, id: JobId, token: u64) -> Option<()> {
        let Holder::Worker(worker) = *self.holder(id, token)? else { return None };
        self.workers.cancel(worker, token);
        Some(())
    }

    /// The command that ends the present claim of a job, without costing an attempt.
    pub fn release_of(&self, id: JobId) -> Option<Command> {
        self.claims.get(&id).map(|claim| match claim.holder {
            // A Rust worker must first cancel its handler. Its report then ends the claim.
            Holder::Worker(_) => Command::Recall(id, claim.token),
            Holder::Client { .. } => Command::End(Ended(id, claim.token, Ending::Returned)),
        })
    }

    /// Applies a worker's report. A report with an outdated token is ignored, so a worker can repeat it safely.
    pub(super) fn end_worker_claim(&mut self, cx: &ApplyContext, Ended(id, token, ending): Ended) {
        if matches!(self.holder(id, token), Some(Holder::Worker(_))) {
            self.end(cx, id, ending);
        }
    }

    pub(super) fn end_client_claim(&mut self, cx: &ApplyContext, Ended(id, token, ending): Ended) -> Option<()> {
        let Holder::Client { .. } = self.holder(id, token)? else { return None };
        self.end(cx, id, ending)
    }

    /// Takes back one batch of jobs from workers that have left or died.
    pub(super) fn free_orphans(&mut self, cx: &ApplyContext) {
        for _ in 0..BATCH_MAX {
            match self.workers.next_orphan() {
                Some((id, Gone::Left)) => self.end(cx, id, Ending::Returned),
                Some((id, Gone::Died)) => self.lose_claim(cx, id),
                None => return,
            };
        }
    }

    /// Ends a claim whose worker has died, or whose time to live has expired.
    pub(super) fn lose_claim(&mut self, cx: &ApplyContext, id: JobId) -> Option<()> {
        let claim = self.claims.get(&id)?;
        let job = self.jobs.get(&id)?;
        let cause = if let Holder::Worker(_) = claim.holder { WORKER_HAS_DIED } else { "did not extend it" };
        let error = format!("{CLAIM_HAS_ENDED}{} {cause}", self.name_of(&claim.holder));
        // The first loss is seldom the fault of the job, so it is retried at once. Later ones get the backoff, for
        // which `None` stands.
        let pause = if job.was_lost { None } else { Some(Duration::ZERO) };
        // Only an unwitnessed last attempt is given back. `Returned` carries no error, so that is stored separately.
        let uses_attempt = claim.is_witnessed || job.attempt < job.attempts;
        let ending = if uses_attempt {
            Ending::Failed(error, pause)
        } else {
            self.set_error(id, Some(&error));
            Ending::Returned
        };
        self.jobs.get_mut(&id)?.was_lost = true;
        self.end(cx, id, ending)
    }

    /// Removes the claim. Then deletes the job, makes it ready or delayed for another attempt, or makes it dead.
    fn end(&mut self, cx: &ApplyContext, id: JobId, ending: Ending) -> Option<()> {
        let Claim { token, holder, is_cancelled, .. } = self.claims.remove(&id)?;
        // A Rust worker has registered its own backoff. HTTP clients get the default one.
        let mut back_off = BackOff::DEFAULT;
        match holder {
            Holder::Worker(worker) => {
                back_off = self.workers.get(worker).map_or(back_off, |worker| worker.offer.back_off);
                self.workers.take_back(worker, token);
            }
            Holder::Client { until, .. } => drop(self.expiries.remove(&(until, id))),
        }
        if is_cancelled || ending == Ending::Finished {
            self.finished += u64::from(ending == Ending::Finished);
            return self.delete(id);
        }
        let job = self.jobs.get_mut(&id)?;
        // A job without a next attempt is dead.
        let (next_attempt_in, error) = match &ending {
            Ending::Failed(error, pause) => {
                let pause = || pause.unwrap_or_else(|| back_off.after(cx, job.attempt.into()));
                ((job.attempt < job.attempts).then(pause), Some(error))
            }
            Ending::GaveUp(error) => (None, Some(error)),
            // The worker could not deserialize the payload, or `suspects.rs` marks the job as a suspect.
            Ending::Unreadable(error) => {
                job.refusals = job.refusals.saturating_add(1);
                ((job.refusals < u8::MAX).then(|| UNREADABLE_BACKOFF.after(cx, job.refusals.into())), Some(error))
            }
            Ending::Snoozed(pause) => (Some(*pause), None),
            Ending::Returned | Ending::Finished => (Some(Duration::ZERO), None),
        };
        match ending {
            Ending::Failed(..) | Ending::GaveUp(_) => self.failed += 1,
            // The other endings give back the attempt that `start` has counted.
            _ => self.count_attempt(id, -1),
        }
        if let Some(error) = error {
            self.set_error(id, Some(error));
        }
        let stage = match next_attempt_in {
            Some(Duration::ZERO) => JobStage::Ready(self.wall),
            Some(pause) => JobStage::Delayed(self.now + pause),
            None => JobStage::Dead,
        };
        self.move_to(id, stage)
    }

    fn count_attempt(&mut self, id: JobId, change: i16) {
        if let Some(job) = self.jobs.get_mut(&id) {
            job.attempt = job.attempt.saturating_add_signed(change);
        }
    }

    /// The holder of a job, if `token` is that of its current claim.
    fn holder(&self, id: JobId, token: u64) -> Option<&Holder> {
        self.claims.get(&id).filter(|claim| claim.token == token).map(|claim| &claim.holder)
    }

    pub(super) fn name_of<'a>(&'a self, holder: &'a Holder) -> &'a str {
        match holder {
            Holder::Worker(id) => self.workers.get(*id).map_or("", |worker| &worker.offer.node),
            Holder::Client { owner, .. } => owner,
        }
    }
}
