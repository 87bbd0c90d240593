//! The state machines on disk of one node.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use slimcluster_core::io::Status;
use slimcluster_core::{Durability, Index, NodeId};
use slimcluster_wal::MachineFiles;

use super::disk_thread::DiskThread;
use crate::status::{Problem, Receiving};

#[derive(Default)]
pub(crate) struct Disks {
    node: OnceLock<OfNode>,
    threads: Mutex<Threads>,
    /// Spares the event loop the lock.
    has_any: AtomicBool,
    /// Exports take turns. Otherwise each could get the image of one machine, and keep it from the other.
    pub exporting: AssertUnwindSafe<tokio::sync::Mutex<()>>,
}

struct OfNode {
    folder: Option<PathBuf>,
    durability: Durability,
    /// It only sends on a channel. The handles of a node must stay unwind safe.
    wake_host: AssertUnwindSafe<Box<dyn Fn() + Send + Sync>>,
}

#[derive(Default)]
struct Threads {
    by_name: BTreeMap<String, Arc<DiskThread>>,
    is_stopped: bool,
}

/// The part of the status that the tasks of one machine know.
#[derive(Default)]
pub(crate) struct DiskHealth {
    pub receiving: Option<Receiving>,
    /// Why the transfer of an image does not go on.
    pub hindrance: Option<String>,
    /// When the thread has begun its present step.
    pub busy_since: Option<Instant>,
    pub difference: Option<Problem>,
    /// The problems that the machine has reported through its handle, at most one of each kind.
    pub reported: Vec<Problem>,
}

impl Disks {
    /// `folder` is that of the storage.
    pub(super) fn start(
        &self,
        folder: Option<PathBuf>,
        durability: Durability,
        wake_host: Box<dyn Fn() + Send + Sync>,
    ) {
        self.node.get_or_init(|| OfNode { folder, durability, wake_host: AssertUnwindSafe(wake_host) });
    }

    /// The files of a machine. A node whose log is in memory keeps them in the system's temporary folder.
    pub fn files(&self, name: &str, own: NodeId) -> Result<MachineFiles, String> {
        match self.node.get() {
            Some(OfNode { folder: Some(folder), .. }) => MachineFiles::new(folder, name),
            Some(OfNode { durability: Durability::Ephemeral, .. }) => {
                MachineFiles::temporary(&std::env::temp_dir().join(format!("slimcluster-{:032x}-{name}", own.0)), name)
            }
            _ => {
                Err("the storage of this node names no folder: use Wal, or implement SnapshotStore::folder".to_owned())
            }
        }
    }

    pub fn add(&self, name: &str, thread: Arc<DiskThread>) {
        let mut threads = self.threads();
        if threads.is_stopped {
            thread.stop();
        }
        threads.by_name.insert(name.to_owned(), thread);
        self.has_any.store(true, Ordering::Relaxed);
    }

    pub fn all(&self) -> BTreeMap<String, Arc<DiskThread>> {
        self.threads().by_name.clone()
    }

    pub(super) fn wake_host(&self) {
        self.node.get().into_iter().for_each(|node| (node.wake_host.0)());
    }

    pub(super) fn on_durable(&self, index: Index) {
        self.threads().by_name.values().for_each(|thread| thread.backlog.on_durable(index));
    }

    pub(in crate::driver) fn add_news(&self, status: &mut Status, problems: &mut Vec<Problem>) {
        if !self.has_any.load(Ordering::Relaxed) {
            return;
        }
        for thread in self.threads().by_name.values() {
            let (of_machine, receiving) = thread.report();
            status.receiving = receiving.or(status.receiving);
            problems.extend(of_machine);
        }
    }

    /// Tells all threads to end.
    pub(in crate::driver) fn stop(&self) {
        let mut threads = self.threads();
        threads.is_stopped = true;
        threads.by_name.values().for_each(|thread| thread.stop());
    }

    pub(super) fn join(&self) {
        self.all().values().for_each(|thread| thread.join());
    }

    fn threads(&self) -> MutexGuard<'_, Threads> {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
