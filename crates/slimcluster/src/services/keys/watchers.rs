//! Broadcasts the changes of keys to the watches of this node, with one channel for each watched prefix.
//!
//! One task does this for the whole node, so a change wakes only the watches that it concerns. The matching runs on a
//! side thread, because its cost grows with the number of prefixes, and it must not delay the event loop.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use slimcluster_core::Index;
use slimcluster_core::coordination::{Batch, Coordination, Keys, Notifier, Position};
use slimcluster_core::machine::Typed;
use tokio::sync::{Notify, broadcast};

use crate::driver::{Shared, SideThread};

/// The capacity of each channel. A watch that is further behind reads the missed changes from the replicated state.
const BATCHES_KEPT: usize = 16;
/// Prefixes without watchers are removed after this many subscriptions.
const CLEANED_EVERY: usize = 1_000;

#[derive(Default)]
pub(in crate::services) struct Watchers {
    subscribed: Arc<Mutex<Subscriptions>>,
    changed: Notify,
}

#[derive(Default)]
struct Subscriptions {
    by_prefix: BTreeMap<String, broadcast::Sender<Batch>>,
    /// Remembers the last change that was broadcast, and cuts the later ones into batches. Its method `told` returns
    /// that last change.
    notifier: Notifier,
    /// Counts the calls of `subscribe`.
    subscriptions: usize,
}

impl Watchers {
    pub fn subscribe(&self, prefix: &str) -> broadcast::Receiver<Batch> {
        let mut subscribed = self.subscribed.lock().unwrap_or_else(PoisonError::into_inner);
        subscribed.subscriptions += 1;
        if subscribed.subscriptions.is_multiple_of(CLEANED_EVERY) {
            subscribed.by_prefix.retain(|_, watchers| watchers.receiver_count() > 0);
        }
        subscribed
            .by_prefix
            .entry(prefix.to_owned())
            .or_insert_with(|| broadcast::Sender::new(BATCHES_KEPT))
            .subscribe()
    }

    /// The position of the last change that was broadcast.
    pub fn last_broadcast(&self) -> Position {
        self.subscribed.lock().unwrap_or_else(PoisonError::into_inner).notifier.told()
    }

    /// Call this after keys have changed, and the new applied index is published.
    pub fn wake(&self) {
        self.changed.notify_one();
    }

    /// Ends all watches.
    pub fn close(&self) {
        self.subscribed.lock().unwrap_or_else(PoisonError::into_inner).by_prefix.clear();
    }

    pub async fn run(&self, shared: &Shared, machine: Typed<Coordination>) {
        let side_thread = SideThread::new("key watchers");
        loop {
            self.changed.notified().await;
            // Read the index before the keys, and broadcast only up to it. Later changes may belong to an entry that is
            // not completely applied yet.
            let fully_applied = shared.applied().index;
            // The clone is cheap, and frees the state machine for further commands during the broadcast.
            let Ok(keys) = machine.read(|state| state.keys().clone()) else { continue };
            if self.subscribed.lock().unwrap_or_else(PoisonError::into_inner).skip_if_unwatched(&keys, fully_applied) {
                continue;
            }
            let subscribed = Arc::clone(&self.subscribed);
            let broadcast_next = Arc::new(move || {
                subscribed.lock().unwrap_or_else(PoisonError::into_inner).broadcast_batch(&keys, fully_applied)
            });
            let on_side_thread = Arc::clone(&broadcast_next);
            if side_thread.run(move || while on_side_thread() {}).await.is_err() {
                // No thread could be started. Broadcast from this one, because the watches must not miss the change.
                while broadcast_next() {
                    tokio::task::yield_now().await;
                }
            }
        }
    }
}

impl Subscriptions {
    /// Skips the new changes if there is no watch. Returns whether it did so.
    fn skip_if_unwatched(&mut self, keys: &Keys, through: Index) -> bool {
        if self.by_prefix.is_empty() {
            self.notifier.skip(keys, through);
        }
        self.by_prefix.is_empty()
    }

    /// Broadcasts one batch. Returns whether more changes are left.
    fn broadcast_batch(&mut self, keys: &Keys, through: Index) -> bool {
        if self.skip_if_unwatched(keys, through) {
            return false;
        }
        let Subscriptions { by_prefix, notifier, .. } = self;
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
