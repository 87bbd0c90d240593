//! The registry of a node's on-disk state machines, such as SQLite databases. Each runs on a `DiskThread`.
//!
//! The driver uses it to find their folders, to collect their health problems, and to stop them. The *host* is the part
//! of the core that passes committed commands to the machines; it runs on the apply thread. An *image* is a copy of the
//! whole state of one machine.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use slimcluster_core::{Durability, Index, NodeId};
use slimcluster_wal::MachineFiles;

use super::disk_thread::DiskThread;
use crate::status::{Problem, Receiving};

#[derive(Default)]
pub(crate) struct Disks {
    node: OnceLock<NodeContext>,
    threads: Mutex<Threads>,
    /// Allows one export at a time. A machine offers only one image at a time, so two exports could deadlock: each
    /// would hold the image of one machine, and wait for that of the other.
    pub exporting: AssertUnwindSafe<tokio::sync::Mutex<()>>,
}

/// The facts about the node that are known once its storage is open.
struct NodeContext {
    folder: Option<PathBuf>,
    durability: Durability,
    /// Wakes the apply thread. The public handles must stay `UnwindSafe`, and this function only sends on a channel.
    wake_host: AssertUnwindSafe<Box<dyn Fn() + Send + Sync>>,
}

#[derive(Default)]
struct Threads {
    by_name: BTreeMap<String, Arc<DiskThread>>,
    /// Set at the shutdown. A machine that is added later is stopped at once.
    is_stopped: bool,
}

/// The part of the status that the tasks of one machine know.
#[derive(Default)]
pub(crate) struct DiskHealth {
    /// The state is unusable, although its vanished folder is back.
    pub has_folder_returned: bool,
    /// The progress of fetching an image from a peer.
    pub receiving: Option<Receiving>,
    /// Why that transfer makes no progress.
    pub transfer_obstacle: Option<String>,
    /// When the thread has begun its present step.
    pub busy_since: Option<Instant>,
    /// Set while the digest (the hash of the applied changes) of this replica differs from that of a peer.
    pub replica_difference: Option<Problem>,
    /// The problems that the machine has reported through its handle, at most one of each kind.
    pub machine_problems: Vec<Problem>,
}

/// The problems of all machines, and the progress of a transfer.
#[derive(Default)]
pub(in crate::driver) struct DiskReport {
    pub problems: Vec<Problem>,
    pub receiving: Option<Receiving>,
}

impl Disks {
    /// Runs once, when the storage is open. `folder` is the data directory, if the storage has one.
    pub(super) fn start(
        &self,
        folder: Option<PathBuf>,
        durability: Durability,
        wake_host: Box<dyn Fn() + Send + Sync>,
    ) {
        self.node.get_or_init(|| NodeContext { folder, durability, wake_host: AssertUnwindSafe(wake_host) });
    }

    /// The files of a machine. A node whose log is in memory keeps them in the system's temporary folder.
    pub fn files(&self, name: &str, own: NodeId) -> Result<MachineFiles, String> {
        match self.node.get() {
            Some(NodeContext { folder: Some(folder), .. }) => MachineFiles::new(folder, name),
            Some(NodeContext { durability: Durability::Ephemeral, .. }) => {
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
    }

    pub fn all(&self) -> BTreeMap<String, Arc<DiskThread>> {
        self.threads().by_name.clone()
    }

    /// Wakes the apply thread, which may wait for the progress of a machine.
    pub(super) fn wake_host(&self) {
        self.node.get().into_iter().for_each(|node| (node.wake_host.0)());
    }

    /// The log is durable up to `index`. An on-disk machine applies no entry before that, so its files are never ahead
    /// of the log.
    pub(super) fn on_durable(&self, index: Index) {
        self.threads().by_name.values().for_each(|thread| thread.backlog.on_durable(index));
    }

    pub(in crate::driver) fn report(&self) -> DiskReport {
        let mut all = DiskReport::default();
        for thread in self.threads().by_name.values() {
            let (problems, receiving) = thread.report();
            all.problems.extend(problems);
            all.receiving = receiving.or(all.receiving);
        }
        all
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
