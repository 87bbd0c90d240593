//! The state that all lock handles of one node share: a counter for lock requests, and the signals that wake tasks
//! after the replicated locks have changed.

use std::sync::atomic::{AtomicU64, Ordering};

use slimcluster_core::Index;
use tokio::sync::watch;

#[derive(Default)]
pub(in crate::services) struct LockState {
    last_waiter: AtomicU64,
    /// The last log entry that granted a lock to an HTTP client.
    client_granted: watch::Sender<Index>,
    /// Counts the changes of the locks of shards. Each shard is a lock, and its holder is the shard's owner.
    shard_changes: watch::Sender<u64>,
}

impl LockState {
    /// A number for a new lock request (a *waiter*). The core requires one that this process has never used.
    pub fn next_waiter(&self) -> u64 {
        self.last_waiter.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Wakes the waiting clients if `entry` is new.
    pub fn record_client_grant(&self, entry: Index) {
        self.client_granted.send_if_modified(|last| std::mem::replace(last, entry) != entry);
    }

    pub fn record_shard_changes(&self, count: u64) {
        self.shard_changes.send_if_modified(|last| std::mem::replace(last, count) != count);
    }

    pub fn shard_changes(&self) -> watch::Receiver<u64> {
        self.shard_changes.subscribe()
    }

    #[cfg(feature = "http")]
    pub fn client_grants(&self) -> watch::Receiver<Index> {
        self.client_granted.subscribe()
    }
}
