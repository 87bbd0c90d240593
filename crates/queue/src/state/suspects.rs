//! Finds the job that kills its process, within three crashes.
//!
//! | Losses | The next run |
//! |---|---|
//! | 1 | is beside other jobs, because most crashes have another cause |
//! | 2, or 1 before the last attempt | is a *trial*, apart from other jobs |
//! | the trial | does not come: the job is dead |
//!
//! Release 0.1.2 applies the same log, and knows only the trial of the last attempt. So these functions change
//! nothing: they choose endings that their callers submit. `Unreadable` notes the second loss. It costs no attempt, and
//! its count in `refusals` stays until the job is dead.

use super::backlog::Backlog;
use super::claims::WORKER_HAS_DIED;
use super::command::{Command, Ended, Ending, Offer};
use super::record::{JobId, Record};
use super::workers::WorkerId;
use crate::limits::AT_ONCE;

#[cfg(feature = "http")]
const CRASHES_MAX: u16 = 3;

impl Record {
    /// Whether all further runs are trials.
    pub(super) fn is_suspect(&self) -> bool {
        self.was_lost && self.refusals > 0
    }
}

impl Backlog {
    /// The commands that must come before the `Retire` of a dead worker.
    pub fn verdicts_after_death(&self, id: WorkerId) -> Vec<Command> {
        let Some(worker) = self.workers.get(id) else { return Vec::new() };
        let verdict = |&(token, id): &(u64, JobId)| {
            let job = self.jobs.get(&id).filter(|job| job.attempt < job.attempts)?;
            let node = self.claims.get(&id)?.is_witnessed.then_some(&worker.offer.node)?;
            Some(Ended(id, token, ending_of(job, &format!("{node} {WORKER_HAS_DIED}"))))
        };
        let verdicts: Vec<Ended> = worker.holds.iter().filter_map(verdict).collect();
        // Otherwise the dead worker would get new jobs for the free slots.
        let no_slots = verdicts.first().map(|_| Command::Offer(id, Offer { slots: 0, ..worker.offer.clone() }));
        no_slots.into_iter().chain(verdicts.chunks(AT_ONCE).map(|some| Command::Report(some.to_vec()))).collect()
    }

    /// The claim of a client expires within `apply`. So the next claim that asks for trials gives the verdict.
    #[cfg(feature = "http")]
    pub fn verdict_after_expiry(&self, id: JobId) -> Option<Ending> {
        let job = self.jobs.get(&id)?;
        let is_due = match job.is_suspect() {
            true => job.attempt > CRASHES_MAX,
            false => job.was_lost && (CRASHES_MAX..job.attempts).contains(&job.attempt),
        };
        let cause = is_due.then(|| self.errors.get(&id))??.strip_prefix(super::claims::CLAIM_HAS_ENDED)?;
        (!cause.ends_with(WORKER_HAS_DIED)).then(|| ending_of(job, cause))
    }

    /// For each lost job that a client has claimed before this token, whether it is a suspect.
    #[cfg(feature = "http")]
    pub fn lost_at_clients(&self, token: u64) -> impl Iterator<Item = bool> {
        let earlier = self.expiries.iter().map(|((_, id), ())| id);
        let earlier = earlier.filter(move |id| self.claims.get(id).is_some_and(|claim| claim.token < token));
        earlier.filter_map(|id| self.jobs.get(id)).filter(|job| job.was_lost).map(Record::is_suspect)
    }
}

fn ending_of(job: &Record, cause: &str) -> Ending {
    match job.is_suspect() {
        true => Ending::GaveUp(format!("the job seems to kill its process: its trial has ended, because {cause}")),
        false => Ending::Unreadable(format!("the job goes on trial: its claim has ended, because {cause}")),
    }
}
