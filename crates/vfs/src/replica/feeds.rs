//! The rate limit of the live feeds, which `handle/feed.rs` explains.

use std::sync::{Arc, Mutex};

use slimcluster_pages::Instant;

/// The state that the feeds of one database share. Each has a clone.
#[derive(Clone, Default)]
pub(crate) struct Feeds(pub Arc<Mutex<SharedTimes>>);

#[derive(Default)]
pub(crate) struct SharedTimes {
    /// The latest slot that a feed has reserved.
    pub last_slot: Instant,
    /// When a feed has last confirmed that this node follows the cluster.
    pub caught_up: Instant,
}
