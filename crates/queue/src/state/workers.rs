//! The workers of one queue, and the jobs that each of them holds.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use slimcluster::StateEvent;

use super::command::Offer;
use super::record::JobId;
use super::sorted::Sorted;
use crate::limits::WORKERS_MAX;

/// A random number. A worker that has lost its lock continues with a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct WorkerId(pub u64);

impl WorkerId {
    /// The lock that the worker holds as long as it runs jobs.
    pub fn lock(self) -> String {
        format!("slimcluster/worker/{:016x}", self.0)
    }
}

/// A worker has come or gone.
#[derive(Serialize)]
pub(crate) struct WorkersChanged;

impl StateEvent for WorkersChanged {}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Workers(BTreeMap<WorkerId, Worker>);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Worker {
    pub offer: Offer,
    /// The jobs, by their tokens.
    pub holds: Sorted<u64, JobId>,
    /// The tokens of those that the worker must end, because they were cancelled or released.
    pub cancelled: Sorted<u64>,
    last_token: u64,
    /// The worker stays until all its jobs are taken from it.
    pub gone: Option<Gone>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Gone {
    Left,
    Died,
}

impl Workers {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, id: WorkerId) -> Option<&Worker> {
        self.0.get(&id)
    }

    pub fn present(&self) -> impl Iterator<Item = (WorkerId, &Worker)> {
        self.0.iter().filter(|(_, worker)| worker.gone.is_none()).map(|(id, worker)| (*id, worker))
    }

    /// Returns whether the worker is new, or `None` if there are too many.
    pub fn offer(&mut self, id: WorkerId, offer: Offer) -> Option<bool> {
        if let Some(known) = self.0.get_mut(&id) {
            known.offer = offer;
            return Some(false);
        }
        if self.0.len() >= WORKERS_MAX {
            return None;
        }
        self.0.insert(
            id,
            Worker { offer, holds: Default::default(), cancelled: Default::default(), last_token: 0, gone: None },
        );
        Some(true)
    }

    pub fn dismiss(&mut self, id: WorkerId, how: Gone) {
        if let Some(worker) = self.0.get_mut(&id) {
            worker.gone.get_or_insert(how);
        }
    }

    pub fn has_gone(&self) -> bool {
        self.0.values().any(|worker| worker.gone.is_some())
    }

    /// A job of a worker that is gone. Forgets those that have none any more.
    pub fn next_orphan(&mut self) -> Option<(JobId, Gone)> {
        self.0.retain(|_, worker| worker.gone.is_none() || !worker.holds.is_empty());
        self.0.values().find_map(|worker| worker.holds.first().map(|(_, job)| *job).zip(worker.gone))
    }

    pub fn has_free_slot(&self) -> bool {
        self.next_free(false).is_some()
    }

    /// The worker for the next job: one with a free slot and the fewest jobs. Equal ones take turns.
    ///
    /// A worker that fails at once always has the fewest jobs. So for a job that comes again, all workers are equal.
    pub fn next_free(&self, comes_again: bool) -> Option<WorkerId> {
        let wants_jobs = |worker: &Worker| worker.offer.slots > 0 && !worker.offer.is_reserve;
        let needs_reserves = !self.present().any(|(_, worker)| wants_jobs(worker));
        let is_free = |worker: &Worker| {
            worker.holds.len() < worker.offer.slots as usize && (needs_reserves || !worker.offer.is_reserve)
        };
        let free = self.present().filter(|(_, worker)| is_free(worker));
        free.min_by_key(|(_, worker)| (if comes_again { 0 } else { worker.holds.len() }, worker.last_token))
            .map(|(id, _)| id)
    }

    pub fn give(&mut self, id: WorkerId, token: u64, job: JobId) {
        if let Some(worker) = self.0.get_mut(&id) {
            worker.holds.insert(token, job);
            worker.last_token = token;
        }
    }

    pub fn cancel(&mut self, id: WorkerId, token: u64) {
        if let Some(worker) = self.0.get_mut(&id) {
            worker.cancelled.insert(token, ());
        }
    }

    pub fn take_back(&mut self, id: WorkerId, token: u64) {
        if let Some(worker) = self.0.get_mut(&id) {
            worker.holds.remove(&token);
            worker.cancelled.remove(&token);
        }
    }
}
