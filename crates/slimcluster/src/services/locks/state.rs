//! The state that all lock handles of one node share: a counter for lock requests, and the signals that wake tasks
//! after the replicated locks have changed.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use slimcluster_core::coordination::{Owner, Woken};
use tokio::sync::watch;

#[derive(Default)]
pub(in crate::services) struct LockState {
    last_waiter: AtomicU64,
    /// The HTTP clients that wait for a lock on this node, by their ids.
    waiting_clients: Mutex<HashMap<Owner, watch::Sender<()>>>,
    /// Counts the changes of the locks of shards. Each shard is a lock, and its holder is the shard's owner.
    shard_changes: watch::Sender<u64>,
}

impl LockState {
    /// A number for a new lock request (a *waiter*). The core requires one that this process has never used.
    pub fn next_waiter(&self) -> u64 {
        self.last_waiter.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub fn wake_clients(&self, woken: &Woken) {
        let waiting = self.waiting_clients.lock().unwrap_or_else(PoisonError::into_inner);
        match woken {
            Woken::These(clients) => clients.iter().filter_map(|id| waiting.get(id)).for_each(|it| it.send_replace(())),
            Woken::All => waiting.values().for_each(|it| it.send_replace(())),
        }
    }

    pub fn record_shard_changes(&self, count: u64) {
        self.shard_changes.send_if_modified(|last| std::mem::replace(last, count) != count);
    }

    pub fn shard_changes(&self) -> watch::Receiver<u64> {
        self.shard_changes.subscribe()
    }

    #[cfg(feature = "http")]
    pub fn wake_ups_of(&self, client: Owner) -> watch::Receiver<()> {
        let mut waiting = self.waiting_clients.lock().unwrap_or_else(PoisonError::into_inner);
        // The clients that have left are removed before the map would grow.
        if waiting.len() == waiting.capacity() {
            waiting.retain(|_, sender| !sender.is_closed());
            let room = waiting.len();
            waiting.reserve(room);
        }
        waiting.entry(client).or_default().subscribe()
    }
}
