//! The replicated registry of a queue's Rust workers: their slots, and the jobs that are assigned to each. It also
//! chooses the worker for the next job. HTTP clients are not registered here.
//!
//! Snapshots store the field names in this file.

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

/// The event that a worker has come or gone, which wakes the task that watches for dead workers (`rescuer.rs`).
/// Events are identified by their type's name, so do not rename it.
#[derive(Serialize)]
pub(crate) struct WorkersChanged;

impl StateEvent for WorkersChanged {}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Workers(BTreeMap<WorkerId, Worker>);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Worker {
    /// The worker's registration: its node, its slots and its backoff.
    pub offer: Offer,
    /// The assigned jobs, by their claim tokens.
    pub holds: Sorted<u64, JobId>,
    /// The claim tokens of the jobs whose handlers the worker must cancel, because an operator has cancelled or
    /// released them.
    pub cancelled: Sorted<u64>,
    /// The claim token of the latest assignment. The worker with the lowest one has waited longest for a job.
    last_token: u64,
    /// Set once the worker has left or died. Its entry stays until all its jobs are taken back, in batches.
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

    /// The workers that have neither left nor died.
    pub fn present(&self) -> impl Iterator<Item = (WorkerId, &Worker)> {
        self.0.iter().filter(|(_, worker)| worker.gone.is_none()).map(|(id, worker)| (*id, worker))
    }

    /// Registers or updates a worker. Returns whether it is new, or `None` if the queue has too many workers.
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

    pub fn mark_gone(&mut self, id: WorkerId, how: Gone) {
        if let Some(worker) = self.0.get_mut(&id) {
            // The first cause counts. The rescuer also gets the lock of a worker that has left cleanly, and may report
            // it as dead.
            worker.gone.get_or_insert(how);
        }
    }

    pub fn has_gone_worker(&self) -> bool {
        self.0.values().any(|worker| worker.gone.is_some())
    }

    /// A job that is still assigned to a worker that is gone. Also removes such workers once they have no jobs.
    pub fn next_orphan(&mut self) -> Option<(JobId, Gone)> {
        self.0.retain(|_, worker| worker.gone.is_none() || !worker.holds.is_empty());
        self.0.values().find_map(|worker| worker.holds.first().map(|(_, job)| *job).zip(worker.gone))
    }

    pub fn has_free_slot(&self) -> bool {
        // `is_retry` only changes which worker is chosen, so its value does not matter here.
        self.next_free(false).is_some()
    }

    /// The worker for the next job: one with a free slot and the fewest jobs. Among equals, the one that has waited
    /// longest.
    ///
    /// A broken worker that fails every job at once always has the fewest jobs, and would get all retries. So for a
    /// retry, the number of jobs is ignored.
    pub fn next_free(&self, is_retry: bool) -> Option<WorkerId> {
        // A reserve is a worker on a node that should take no jobs, such as a drained one. It is the last resort.
        let wants_jobs = |worker: &Worker| worker.offer.slots > 0 && !worker.offer.is_reserve;
        let needs_reserves = !self.present().any(|(_, worker)| wants_jobs(worker));
        let is_free = |worker: &Worker| {
            worker.holds.len() < worker.offer.slots as usize && (needs_reserves || !worker.offer.is_reserve)
        };
        let free = self.present().filter(|(_, worker)| is_free(worker));
        free.min_by_key(|(_, worker)| (if is_retry { 0 } else { worker.holds.len() }, worker.last_token))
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
