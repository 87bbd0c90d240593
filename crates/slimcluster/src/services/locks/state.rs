//! The state that all handles of locks share.

use std::sync::atomic::{AtomicU64, Ordering};

use slimcluster_core::Index;
use tokio::sync::watch;

#[derive(Default)]
pub(in crate::services) struct LockState {
    last_waiter: AtomicU64,
    /// The last entry that granted a client lock.
    client_granted: watch::Sender<Index>,
}

impl LockState {
    /// The core requires a number that this process has never used.
    pub fn next_waiter(&self) -> u64 {
        self.last_waiter.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Wakes the waiting clients if `entry` is new.
    pub fn note_client_grant(&self, entry: Index) {
        self.client_granted.send_if_modified(|last| std::mem::replace(last, entry) != entry);
    }

    #[cfg(feature = "http")]
    pub fn client_grants(&self) -> watch::Receiver<Index> {
        self.client_granted.subscribe()
    }
}
