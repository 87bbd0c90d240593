//! The identity under which this process owns locks and `while_running` keys in the replicated state: its node id, and
//! its generation, which counts the starts of the node.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use slimcluster_core::coordination::{Holder, Owner};
use slimcluster_core::{Generation, NodeId};

use crate::settings::Settings;

/// The owner changes when the node takes a new id, for example after it has abandoned a bootstrap.
pub(super) struct ProcessOwner(Mutex<Owner>);

impl ProcessOwner {
    pub fn current(&self) -> Owner {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn change(&self, owner: Owner) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = owner;
    }
}

/// A node without consensus keeps this value, and never uses it.
impl Default for ProcessOwner {
    fn default() -> Self {
        ProcessOwner(Mutex::new(Owner { node: NodeId(0), generation: Generation(0) }))
    }
}

/// The lease time of this process's *presence*: the record in the log that it is alive. Without a renewal in this time,
/// the process loses its locks and its `while_running` keys.
pub(super) fn presence_lasts(settings: &Settings) -> Duration {
    let election_timeout = settings.consensus.as_ref().map(|raft| raft.options.election_timeout_max);
    // The lease must outlast an election, so the core derives it from the election timeout.
    Holder::lasts(election_timeout.unwrap_or_default())
}
