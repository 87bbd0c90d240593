//! The host of the pages: their clock, their cache, and the ways to wake the tasks of the replica.

use std::sync::{Arc, Mutex, OnceLock, Weak};

use slimcluster::{Cluster, log};
use slimcluster_pages::{BlockCache, CommitId, Host, Instant};
use tokio::sync::{Notify, watch};

use super::lock;
use super::sender::Sender;

/// The kernel caches the files, too. So a larger cache would only save system calls for rarely used blocks.
const CACHE_BYTES_MAX: u64 = 64 << 20;
const CACHE_SHARE_OF_LIMIT: u64 = 16;

pub(super) struct Signals {
    began: std::time::Instant,
    cache: Arc<BlockCache>,
    pub sender: OnceLock<Weak<Sender>>,
    pub commands: Notify,
    pub checkpoint: Notify,
    pub head: watch::Sender<CommitId>,
}

impl Signals {
    pub fn new(cluster: &Cluster) -> Arc<Self> {
        Arc::new(Signals {
            began: std::time::Instant::now(),
            cache: cache_of_process(cluster),
            sender: OnceLock::new(),
            commands: Notify::new(),
            checkpoint: Notify::new(),
            head: Default::default(),
        })
    }
}

impl Host for Signals {
    fn now(&self) -> Instant {
        Instant::ZERO + self.began.elapsed()
    }

    fn wake_sender(&self) {
        self.commands.notify_one();
    }

    fn lend_thread_to_sender(&self) {
        if !self.sender.get().and_then(Weak::upgrade).is_some_and(|sender| sender.try_send()) {
            self.wake_sender();
        }
    }

    fn cache(&self) -> Option<Arc<BlockCache>> {
        Some(Arc::clone(&self.cache))
    }

    fn wake_checkpoint(&self) {
        self.checkpoint.notify_one();
    }

    fn on_repair(&self, damage: &str) {
        log!(ERROR, "{damage}. This node replaces the file from its memory, but check its disk");
    }

    fn on_version(&self, head: CommitId) {
        self.head.send_if_modified(|last| std::mem::replace(last, head) != head);
    }
}

/// All databases share one cache, because the memory limit is that of the process.
fn cache_of_process(cluster: &Cluster) -> Arc<BlockCache> {
    static CACHE: Mutex<Weak<BlockCache>> = Mutex::new(Weak::new());
    let mut known = lock(&CACHE);
    let bytes = CACHE_BYTES_MAX.min(cluster.memory_limit().unwrap_or(u64::MAX) / CACHE_SHARE_OF_LIMIT);
    let cache = known.upgrade().unwrap_or_else(|| BlockCache::new(bytes as usize));
    *known = Arc::downgrade(&cache);
    cache
}
