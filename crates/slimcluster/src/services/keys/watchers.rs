//! Tells those who watch keys what has changed. One task for each node does this, so a change wakes only the watchers
//! that it concerns.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use slimcluster_core::Index;
use slimcluster_core::coordination::{Batch, Coordination, Keys, Notifier, Position};
use slimcluster_core::machine::Typed;
use tokio::sync::{Notify, broadcast};

use crate::driver::Shared;

/// A watcher that is further behind reads the latest changes from the replicated state.
const BATCHES_KEPT: usize = 16;
/// Prefixes without watchers are removed after this many subscriptions.
const CLEANED_EVERY: usize = 1_000;

#[derive(Default)]
pub(in crate::services) struct Watchers {
    hub: Mutex<Hub>,
    changed: Notify,
}

#[derive(Default)]
struct Hub {
    by_prefix: BTreeMap<String, broadcast::Sender<Batch>>,
    notifier: Notifier,
    subscriptions: usize,
}

impl Watchers {
    pub fn subscribe(&self, prefix: &str) -> broadcast::Receiver<Batch> {
        let mut hub = self.hub.lock().unwrap_or_else(PoisonError::into_inner);
        hub.subscriptions += 1;
        if hub.subscriptions.is_multiple_of(CLEANED_EVERY) {
            hub.by_prefix.retain(|_, watchers| watchers.receiver_count() > 0);
        }
        hub.by_prefix.entry(prefix.to_owned()).or_insert_with(|| broadcast::Sender::new(BATCHES_KEPT)).subscribe()
    }

    pub fn told(&self) -> Position {
        self.hub.lock().unwrap_or_else(PoisonError::into_inner).notifier.told()
    }

    /// The keys have changed, and the index of the change is published.
    pub fn wake(&self) {
        self.changed.notify_one();
    }

    /// Ends all watches.
    pub fn close(&self) {
        self.hub.lock().unwrap_or_else(PoisonError::into_inner).by_prefix.clear();
    }

    pub async fn run(&self, shared: &Shared, machine: Typed<Coordination>) {
        loop {
            self.changed.notified().await;
            // Later changes may belong to an entry that is not applied as a whole yet.
            let through = shared.applied.borrow().index;
            let Ok(keys) = machine.read(|state| state.keys().clone()) else { continue };
            while self.tell(&keys, through) {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns whether there is more to tell.
    fn tell(&self, keys: &Keys, through: Index) -> bool {
        let mut hub = self.hub.lock().unwrap_or_else(PoisonError::into_inner);
        let Hub { by_prefix, notifier, .. } = &mut *hub;
        if by_prefix.is_empty() {
            notifier.skip(keys, through);
            return false;
        }
        let (batch, has_more) = notifier.next(keys, through);
        by_prefix.retain(|prefix, watchers| {
            if let Some(batch) = batch.about(prefix) {
                // The send fails if nobody watches any more.
                let _ = watchers.send(batch);
            }
            watchers.receiver_count() > 0
        });
        has_more
    }
}
