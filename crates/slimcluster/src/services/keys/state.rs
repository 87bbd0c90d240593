//! The state that all handles of keys share.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::time::Instant;

use super::watchers::Watchers;

#[derive(Default)]
pub(in crate::services) struct KeyState {
    pub watchers: Watchers,
    /// A key was refused for lack of room, since the event loop has last looked.
    pub(super) has_refused_a_key: AtomicBool,
    /// When a node of an older release has last prevented a new base of the revisions.
    pub(super) rebase_refused: Mutex<Option<Instant>>,
    revision_base: AtomicU64,
}

impl KeyState {
    /// The base that follows from the uuid. It is 0 unless the cluster was recovered.
    pub fn revision_base(&self) -> u64 {
        self.revision_base.load(Ordering::SeqCst)
    }

    pub fn set_revision_base(&self, base: u64) {
        self.revision_base.store(base, Ordering::SeqCst);
    }
}
