//! The state that all handles of the key-value store on one node share.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::watchers::Watchers;

#[derive(Default)]
pub(in crate::services) struct KeyState {
    /// Broadcasts the changes of keys to the watches of this node.
    pub watchers: Watchers,
    /// A write was refused because the store is full, since the event loop last checked.
    pub(super) has_refused_a_key: AtomicBool,
    revision_base: AtomicU64,
}

impl KeyState {
    /// The offset for revisions that a recovery has encoded in the cluster's new uuid. It is
    /// 0 unless the cluster was recovered.
    pub fn revision_base(&self) -> u64 {
        self.revision_base.load(Ordering::SeqCst)
    }

    pub fn set_revision_base(&self, base: u64) {
        self.revision_base.store(base, Ordering::SeqCst);
    }
}
