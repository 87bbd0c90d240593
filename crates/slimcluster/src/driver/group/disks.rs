//! The registry of a node's on-disk state machines, such as SQLite databases. Each has a `DiskRunner`.
//!
//! The driver uses it to find their folders, to collect their health problems, and to stop them. The *host* is the part
//! of the core that passes committed commands to the machines; it runs on the apply thread. An *image* is a copy of the
//! whole state of one machine.
//!
//! The *listable* machines, which are the databases of `slimcluster-vfs`, share one pool of threads. Each other machine
//! has a thread of its own.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, Once, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use slimcluster_core::machine::disk::{Backlogs, Comparison};
use slimcluster_wal::MachineFiles;
use tokio::sync::{Notify, Semaphore};

use super::disk_runner::DiskRunner;
use super::pool::Pool;
use crate::{Durability, NodeId, Problem, Receiving, log};

/// The threads of the listable machines. One machine fewer may hang without stopping the others.
const SHARED_THREADS: usize = 8;
const SHARED_STACK_BYTES: usize = 8 << 20;

/// A database may compile a large command recursively, and a stack overflow would crash every node. Only the used part
/// of a stack takes memory.
const OWN_STACK_BYTES: usize = 256 << 20;

/// The listable machines that fetch an image at the same time. Each takes two descriptors, and at times a thread.
const FETCHES_MAX: usize = 16;

/// The status lists this many problems of each kind. A full disk troubles every database.
const PROBLEMS_OF_KIND_MAX: usize = 10;

const END_WAIT_MAX: Duration = Duration::from_secs(1);
/// At a shutdown, machines that have finished their commands get this additional time to close their files.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(4);

pub(crate) struct Disks {
    node: OnceLock<NodeContext>,
    runners: Mutex<Runners>,
    backlogs: AssertUnwindSafe<Arc<Backlogs>>,
    /// Signals that the catalog has come into force, or has changed.
    pub catalog_changed: AssertUnwindSafe<Arc<Notify>>,
    /// Allows one export at a time. A machine offers only one image at a time, so two exports could deadlock: each
    /// would hold the image of one machine, and wait for that of the other.
    pub exporting: AssertUnwindSafe<tokio::sync::Mutex<()>>,
    pub fetching: AssertUnwindSafe<Semaphore>,
    /// The node answers its peers about machines on disk from the first one on.
    pub answering: Once,
}

/// The facts about the node that are known once its storage is open.
struct NodeContext {
    folder: Option<PathBuf>,
    durability: Durability,
    /// Wakes the apply thread. The public handles must stay `UnwindSafe`, and this function only sends on a channel.
    wake_host: AssertUnwindSafe<Box<dyn Fn() + Send + Sync>>,
}

#[derive(Default)]
struct Runners {
    by_name: BTreeMap<Arc<str>, Arc<DiskRunner>>,
    /// The removed machines that have not ended, although a later one has their name.
    superseded: Vec<Arc<DiskRunner>>,
    /// The machines that may have something to report, apart from a slow step.
    to_report: BTreeMap<Arc<str>, Arc<DiskRunner>>,
    shared_pool: Option<Arc<Pool<DiskRunner>>>,
    pools: Vec<Arc<Pool<DiskRunner>>>,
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
    /// When the present step has begun.
    pub busy_since: Option<Instant>,
    pub comparison: Comparison,
    /// Set while the digest (the hash of the applied changes) of this replica differs from that of a peer.
    pub replica_difference: Option<Problem>,
    /// The problems that the machine has reported through its handle, at most one of each kind.
    pub machine_problems: Vec<Problem>,
}

impl DiskHealth {
    pub(super) fn has_news(&self) -> bool {
        let is_transferring = self.receiving.is_some() || self.transfer_obstacle.is_some();
        is_transferring || self.replica_difference.is_some() || !self.machine_problems.is_empty()
    }
}

/// The problems of all machines, and the progress of a transfer.
#[derive(Default)]
pub(in crate::driver) struct DiskReport {
    pub problems: Vec<Problem>,
    pub receiving: Option<Receiving>,
}

impl Default for Disks {
    fn default() -> Self {
        let (backlogs, catalog_changed) = (Arc::<Backlogs>::default(), Arc::<Notify>::default());
        let notified = Arc::clone(&catalog_changed);
        backlogs.watch(Box::new(move || notified.notify_waiters()));
        Disks {
            node: OnceLock::new(),
            runners: Mutex::default(),
            backlogs: AssertUnwindSafe(backlogs),
            catalog_changed: AssertUnwindSafe(catalog_changed),
            exporting: AssertUnwindSafe::default(),
            fetching: AssertUnwindSafe(Semaphore::new(FETCHES_MAX)),
            answering: Once::new(),
        }
    }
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

    /// The folder that has the files of all machines, if the storage has one.
    pub fn folder(&self) -> Option<&Path> {
        self.node.get()?.folder.as_deref()
    }

    pub fn backlogs(&self) -> &Arc<Backlogs> {
        &self.backlogs
    }

    pub fn get(&self, name: &str) -> Option<Arc<DiskRunner>> {
        self.runners().by_name.get(name).cloned()
    }

    pub fn is_empty(&self) -> bool {
        self.runners().by_name.is_empty()
    }

    pub(super) fn pool_for(&self, name: &str, is_listable: bool) -> Arc<Pool<DiskRunner>> {
        let Runners { shared_pool, pools, .. } = &mut *self.runners();
        let mut add = |name, threads, stack_bytes| Arc::clone(pools.push_mut(Pool::new(name, threads, stack_bytes)));
        if is_listable {
            Arc::clone(shared_pool.get_or_insert_with(|| add("disk".to_owned(), SHARED_THREADS, SHARED_STACK_BYTES)))
        } else {
            add(format!("disk-{name}"), 1, OWN_STACK_BYTES)
        }
    }

    pub(super) fn add(&self, runner: Arc<DiskRunner>) {
        let mut runners = self.runners();
        if runners.is_stopped {
            runner.stop();
        }
        if runner.is_removed() {
            // Its successor may have come first.
            runners.superseded.push(runner);
        } else if let Some(earlier) = runners.by_name.insert(Arc::clone(&runner.name), runner) {
            runners.superseded.push(earlier);
        }
        runners.superseded.retain(|runner| !runner.availability.borrow().has_ended);
    }

    /// A removed machine has deleted its files.
    pub(in crate::driver) fn forget(&self, runner: &Arc<DiskRunner>) {
        let Runners { by_name, superseded, to_report, .. } = &mut *self.runners();
        for runners in [by_name, to_report] {
            if runners.get(&runner.name).is_some_and(|known| Arc::ptr_eq(known, runner)) {
                runners.remove(&runner.name);
            }
        }
        superseded.retain(|known| !Arc::ptr_eq(known, runner));
    }

    /// The status looks at this machine until it has nothing to report.
    pub(super) fn look_at(&self, runner: &Arc<DiskRunner>) {
        self.runners().to_report.insert(Arc::clone(&runner.name), Arc::clone(runner));
    }

    /// Wakes the apply thread, which may wait for the progress of a machine.
    pub(super) fn wake_host(&self) {
        self.node.get().into_iter().for_each(|node| (node.wake_host.0)());
    }

    pub(in crate::driver) fn report(&self) -> DiskReport {
        let mut all = DiskReport::default();
        let mut counts = BTreeMap::new();
        let Runners { to_report, pools, .. } = &mut *self.runners();
        for running in pools.iter().flat_map(|pool| pool.running()) {
            to_report.entry(Arc::clone(&running.name)).or_insert(running);
        }
        to_report.retain(|_, runner| {
            if runner.is_removed() && runner.availability.borrow().has_ended {
                return false;
            }
            let (problems, receiving) = runner.report();
            let has_news = !problems.is_empty() || receiving.is_some();
            for problem in problems {
                let count = counts.entry(problem.kind).or_insert(0);
                *count += 1;
                all.problems.extend((*count <= PROBLEMS_OF_KIND_MAX).then_some(problem));
            }
            all.receiving = receiving.or(all.receiving);
            has_news
        });
        all
    }

    /// Tells all machines to end.
    pub(in crate::driver) fn stop(&self) {
        let mut runners = self.runners();
        runners.is_stopped = true;
        for runner in runners.by_name.values().chain(&runners.superseded) {
            runner.stop();
        }
        self.backlogs.set_log(None);
    }

    /// A machine that does not return in time is left running. It keeps its folder locked until it ends.
    pub(super) fn join(&self) {
        let pools = self.runners().pools.clone();
        for pool in pools {
            // A machine that takes no more steps only closes its files, so it gets more time.
            let is_closing = || pool.has_queue() || pool.running().iter().any(|it| it.availability.borrow().has_ended);
            if !(pool.ends_within(END_WAIT_MAX) || is_closing() && pool.ends_within(CLOSE_WAIT_MAX)) {
                log!(
                    WARN,
                    "a state machine on disk still works; its thread is left to itself. Its folder stays locked until it \
                     finishes or the process ends. The node has stopped without it: look for a call that blocks there"
                );
            }
        }
    }

    fn runners(&self) -> MutexGuard<'_, Runners> {
        self.runners.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
