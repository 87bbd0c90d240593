//! Implements the `Host` of `slimcluster-pages`: its clock, its block cache, and the wake-ups of the replica's tasks.
//!
//! That crate reads no clock and starts no thread, so it asks for both through that trait.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock, Weak};

use slimcluster::internal::ElasticCache;
use slimcluster::{Cluster, log};
use slimcluster_pages::{BlockCache, CommitId, Host, Instant};
use tokio::sync::{Notify, watch};

use super::Node;
use super::changes::ChangeQueues;
use super::sender::Sender;
use crate::base::lock;

pub(crate) struct Signals {
    began: std::time::Instant,
    cache: Arc<SharedCache>,
    /// Submits commands to the Raft log. It is set when its task starts.
    pub(super) sender: OnceLock<Weak<Sender>>,
    /// Wakes the sender task.
    pub commands: Notify,
    /// Wakes the task that runs the checkpoints.
    pub checkpoint: Notify,
    /// Wakes the task that ends the health problem of a refused write.
    pub refusal: Notify,
    /// The last commit that readers see, for live feeds.
    pub head: watch::Sender<CommitId>,
    /// Rises when the content of the database may have been replaced. Feeds end, and tenants are migrated again.
    pub epoch: AtomicU64,
    pub is_removed: AtomicBool,
    pub name: Arc<str>,
    changes: Arc<ChangeQueues>,
    #[cfg(test)]
    pub(super) manual_clock: super::seams::ManualClock,
}

impl Signals {
    pub fn new(node: &Node, name: Arc<str>) -> Arc<Self> {
        Arc::new(Signals {
            began: std::time::Instant::now(),
            cache: cache_of_process(&node.cluster),
            sender: OnceLock::new(),
            commands: Notify::new(),
            checkpoint: Notify::new(),
            refusal: Notify::new(),
            head: Default::default(),
            epoch: AtomicU64::new(0),
            is_removed: false.into(),
            name,
            changes: Arc::clone(&node.changes),
            #[cfg(test)]
            manual_clock: Default::default(),
        })
    }
}

impl Host for Signals {
    fn now(&self) -> Instant {
        #[cfg(test)]
        if let Some(now) = self.manual_clock.now() {
            return now;
        }
        Instant::ZERO + self.began.elapsed()
    }

    fn wake_sender(&self) {
        self.commands.notify_one();
    }

    /// A connection is about to wait for its commit. Sending on its thread saves a wake-up of the sender task.
    fn lend_thread_to_sender(&self) {
        if !self.sender.get().and_then(Weak::upgrade).is_some_and(|sender| sender.try_send()) {
            self.wake_sender();
        }
    }

    fn cache(&self) -> Option<Arc<BlockCache>> {
        Some(Arc::clone(&self.cache.0))
    }

    fn wake_checkpoint(&self) {
        self.checkpoint.notify_one();
    }

    fn on_repair(&self, damage: &str) {
        log!(ERROR, "{damage}. This node replaces the file from its memory, but check its disk");
    }

    fn on_version(&self, head: CommitId) {
        if self.head.send_if_modified(|last| std::mem::replace(last, head) != head) {
            self.changes.on_change(&self.name);
        }
    }
}

/// All databases share one cache, because the memory limit is that of the process. As an `ElasticCache`, it lets the
/// node shrink it when memory is short.
struct SharedCache(Arc<BlockCache>);

impl ElasticCache for SharedCache {
    fn bytes(&self) -> u64 {
        self.0.bytes()
    }

    fn set_bytes_max(&self, bytes: u64) {
        self.0.set_bytes_max(bytes);
    }
}

fn cache_of_process(cluster: &Cluster) -> Arc<SharedCache> {
    static CACHE: Mutex<Weak<SharedCache>> = Mutex::new(Weak::new());
    let mut known = lock(&CACHE);
    let bytes = || usize::try_from(slimcluster::internal::sql_cache_bytes(cluster)).unwrap_or(usize::MAX);
    let cache = known.upgrade().unwrap_or_else(|| Arc::new(SharedCache(BlockCache::new(bytes()))));
    *known = Arc::downgrade(&cache);
    // Each node of the process may shrink the cache. The first one has set its size.
    slimcluster::internal::add_cache(cluster, &(Arc::clone(&cache) as _));
    cache
}
