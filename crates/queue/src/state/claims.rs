//! Running jobs: who gets them, and what follows the end of an attempt.
//!
//! An attempt counts at the claim, so a job that kills its process ends as dead. But a process takes other jobs down
//! with it, and a dead worker is given jobs until its lock ends. So a job dies of a lost claim only if it was *alone*.
//! The last attempt of a job that was lost before is a *trial*, in which it runs alone. `suspects` adds earlier trials.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::{ApplyContext, LogTime};

use super::backlog::Backlog;
use super::command::{BackOff, Command, Ended, Ending};
use super::record::{JobId, Stage};
use super::workers::{Gone, WorkerId};
use crate::limits::{ANSWER_BYTES_MAX, AT_ONCE};

/// The pauses for a payload that a worker cannot read. After `u8::MAX` of them, more than a day has passed, and no
/// deployment explains it any more.
const UNREADABLE: BackOff = BackOff { first: Duration::from_secs(1), longest: Duration::from_secs(600) };

/// These texts are in the stored errors, so they must not change.
pub(super) const CLAIM_HAS_ENDED: &str = "the claim has ended, because ";
pub(super) const WORKER_HAS_DIED: &str = "has died or was cut off";

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Claim {
    pub token: u64,
    pub holder: Holder,
    /// A worker has begun this job, which was lost before, or a client has got it alone. So a loss counts against it.
    #[serde(rename = "is_alone")]
    pub is_witnessed: bool,
    /// The job is deleted when this claim ends. Until then, it may still run.
    pub is_cancelled: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Holder {
    Worker(WorkerId),
    Client { owner: Arc<str>, ttl: Duration, until: LogTime },
}

impl Backlog {
    /// Fills free slots of the workers.
    pub(super) fn hand_out(&mut self) {
        for _ in 0..AT_ONCE {
            if !self.can_start() || !self.workers.has_free_slot() {
                return;
            }
            let Some(id) = self.lines.next() else { return };
            let comes_again = self.jobs.get(&id).is_some_and(|job| job.attempt > 0 || job.refusals > 0 || job.was_lost);
            let Some(worker) = self.workers.next_free(comes_again) else { return };
            let token = self.start(id, Holder::Worker(worker));
            self.workers.give(worker, token, id);
        }
    }

    /// Gives jobs to an HTTP client. A job on trial is the only one of its answer.
    pub(super) fn claim(&mut self, owner: &str, ttl: Duration, max: usize) -> Vec<(JobId, u64)> {
        let owner = Arc::<str>::from(owner);
        let until = self.now + ttl;
        let mut claimed = Vec::new();
        let mut bytes = 0;
        let mut runs_alone = false;
        while claimed.len() < max.min(AT_ONCE) && bytes < ANSWER_BYTES_MAX && !runs_alone && !self.is_paused {
            let Some((id, job)) = self.lines.next().and_then(|id| Some((id, self.jobs.get(&id)?))) else { break };
            runs_alone = job.must_run_alone(job.attempt.saturating_add(1));
            bytes += job.content.payload().len();
            if !runs_alone || claimed.is_empty() {
                claimed.push((id, self.start(id, Holder::Client { owner: Arc::clone(&owner), ttl, until })));
                self.expiries.insert((until, id), ());
            }
        }
        if let [(id, token)] = claimed[..] {
            self.witness(id, token);
        }
        claimed
    }

    fn start(&mut self, id: JobId, holder: Holder) -> u64 {
        self.move_to(id, Stage::Running);
        self.count_attempt(id, 1);
        self.duplicates.free_name(id);
        self.last_token += 1;
        self.claims.insert(id, Claim { token: self.last_token, holder, is_witnessed: false, is_cancelled: false });
        self.last_token
    }

    pub(super) fn witness(&mut self, id: JobId, token: u64) -> Option<()> {
        self.claims.get_mut(&id).filter(|claim| claim.token == token)?.is_witnessed = true;
        Some(())
    }

    pub(super) fn extend(&mut self, id: JobId, token: u64, longer: Option<Duration>) -> Option<()> {
        let claim = self.claims.get_mut(&id).filter(|claim| claim.token == token && !claim.is_cancelled)?;
        let Holder::Client { ttl, until, .. } = &mut claim.holder else { return None };
        self.expiries.remove(&(*until, id));
        *ttl = longer.unwrap_or(*ttl);
        *until = self.now + *ttl;
        self.expiries.insert((*until, id), ());
        Some(())
    }

    pub(super) fn cancel_claim(&mut self, id: JobId) -> Option<()> {
        let claim = self.claims.get_mut(&id)?;
        claim.is_cancelled = true;
        if let Holder::Worker(worker) = claim.holder {
            self.workers.cancel(worker, claim.token);
        }
        Some(())
    }

    pub(super) fn recall(&mut self, id: JobId, token: u64) -> Option<()> {
        let Holder::Worker(worker) = *self.holder(id, token)? else { return None };
        self.workers.cancel(worker, token);
        Some(())
    }

    /// The command that ends the present claim of a job, without costing an attempt.
    pub fn release_of(&self, id: JobId) -> Option<Command> {
        self.claims.get(&id).map(|claim| match claim.holder {
            Holder::Worker(_) => Command::Recall(id, claim.token),
            Holder::Client { .. } => Command::End(Ended(id, claim.token, Ending::Returned)),
        })
    }

    pub(super) fn end_of_worker(&mut self, cx: &ApplyContext, Ended(id, token, ending): Ended) {
        if matches!(self.holder(id, token), Some(Holder::Worker(_))) {
            self.end(cx, id, ending);
        }
    }

    pub(super) fn end_of_client(&mut self, cx: &ApplyContext, Ended(id, token, ending): Ended) -> Option<()> {
        matches!(self.holder(id, token)?, Holder::Client { .. }).then(|| self.end(cx, id, ending))?
    }

    /// Takes some jobs from the workers that are gone.
    pub(super) fn free_orphans(&mut self, cx: &ApplyContext) {
        for _ in 0..AT_ONCE {
            match self.workers.next_orphan() {
                Some((id, Gone::Left)) => self.end(cx, id, Ending::Returned),
                Some((id, Gone::Died)) => self.lose(cx, id),
                None => return,
            };
        }
    }

    /// The holder of a job has died, or its claim has expired.
    pub(super) fn lose(&mut self, cx: &ApplyContext, id: JobId) -> Option<()> {
        let claim = self.claims.get(&id)?;
        let job = self.jobs.get(&id)?;
        let cause = if let Holder::Worker(_) = claim.holder { WORKER_HAS_DIED } else { "did not extend it" };
        let error = format!("{CLAIM_HAS_ENDED}{} {cause}", self.name_of(&claim.holder));
        // The first loss is seldom the fault of the job, so no pause follows it.
        let pause = (!job.was_lost).then_some(Duration::ZERO);
        let ending = if claim.is_witnessed || job.attempt < job.attempts {
            Ending::Failed(error, pause)
        } else {
            self.set_error(id, Some(&error));
            Ending::Returned
        };
        self.jobs.get_mut(&id)?.was_lost = true;
        self.end(cx, id, ending)
    }

    fn end(&mut self, cx: &ApplyContext, id: JobId, ending: Ending) -> Option<()> {
        let Claim { token, holder, is_cancelled, .. } = self.claims.remove(&id)?;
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
        // No pause means that the job is dead.
        let (pause, error) = match &ending {
            Ending::Failed(error, pause) => {
                let pause = || pause.unwrap_or_else(|| back_off.after(cx, job.attempt.into()));
                ((job.attempt < job.attempts).then(pause), Some(error))
            }
            Ending::GaveUp(error) => (None, Some(error)),
            Ending::Unreadable(error) => {
                job.refusals = job.refusals.saturating_add(1);
                ((job.refusals < u8::MAX).then(|| UNREADABLE.after(cx, job.refusals.into())), Some(error))
            }
            Ending::Snoozed(pause) => (Some(*pause), None),
            Ending::Returned | Ending::Finished => (Some(Duration::ZERO), None),
        };
        match ending {
            Ending::Failed(..) | Ending::GaveUp(_) => self.failed += 1,
            _ => self.count_attempt(id, -1),
        }
        if let Some(error) = error {
            self.set_error(id, Some(error));
        }
        let stage = match pause {
            Some(Duration::ZERO) => Stage::Ready(self.wall),
            Some(pause) => Stage::Delayed(self.now + pause),
            None => Stage::Dead,
        };
        self.move_to(id, stage)
    }

    fn count_attempt(&mut self, id: JobId, change: i16) {
        if let Some(job) = self.jobs.get_mut(&id) {
            job.attempt = job.attempt.saturating_add_signed(change);
        }
    }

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
