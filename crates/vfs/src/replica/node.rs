//! [`Node`]: the replicas of one node, and all that they share, so that an idle one needs no thread.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};

use slimcluster::internal::{Catalog, Slot, descriptor_limit};
use slimcluster::{Cluster, ReplicateError};
use slimcluster_pages::{ScratchFolder, limit_open_files};
use tokio::sync::{Semaphore, watch};

use super::background::Background;
use super::changes::ChangeQueues;
use super::standing::Standing;
use super::{Replica, metrics};
use crate::base::lock;
use crate::{Error, Options};

/// The databases keep at most this part of the process's descriptors open. Clients and peers need the others.
const DESCRIPTORS_DIVISOR: u64 = 4;

/// Each running checkpoint takes a thread. A store that must wait for too long takes the steps itself.
const CHECKPOINTS_MAX: usize = 4;

/// The metrics and the status have a row for this many databases.
const SHOWN_MAX: usize = 100;

/// The running nodes that have a database.
static NODES: Mutex<Vec<Arc<Node>>> = Mutex::new(Vec::new());

pub(crate) struct Node {
    /// It does not keep the node running.
    pub cluster: Cluster,
    pub background: Arc<Background>,
    /// Set by `attach_stored`.
    pub catalog: OnceLock<Catalog>,
    pub changes: Arc<ChangeQueues>,
    pub(super) standing: watch::Receiver<Standing>,
    pub(super) checkpoints: Semaphore,
    /// Each read of a last migration takes a thread, so the databases take turns.
    pub(super) migration_read: Semaphore,
    replicas: Mutex<Replicas>,
    /// The program and `attach_stored` may want the same name at the same time.
    attaching: Mutex<()>,
}

#[derive(Default)]
struct Replicas {
    by_name: BTreeMap<Arc<str>, Arc<Replica>>,
    shown: Vec<Arc<Replica>>,
}

impl Node {
    pub fn of(cluster: &Cluster) -> Result<Arc<Node>, Error> {
        if cluster.is_stopped() {
            return Err(ReplicateError::ShuttingDown.into());
        }
        let mut nodes = lock(&NODES);
        // A restarted node has the id of its predecessor.
        let is_meant = |node: &&Arc<Node>| node.cluster.node_id() == cluster.node_id() && !node.cluster.is_stopped();
        if let Some(node) = nodes.iter().find(is_meant) {
            return Ok(Arc::clone(node));
        }
        let background = Background::start()?;
        limit_open_files(usize::try_from(descriptor_limit() / DESCRIPTORS_DIVISOR).unwrap_or(usize::MAX));
        if let Some(data) = cluster.wal_directory().map(PathBuf::from) {
            background.runtime.spawn_blocking(move || ScratchFolder::remove_leftovers(&data));
        }
        let node = Arc::new(Node {
            cluster: cluster.unowned(),
            standing: Standing::watch(cluster, &background.runtime),
            background,
            catalog: OnceLock::new(),
            changes: Arc::default(),
            checkpoints: Semaphore::new(CHECKPOINTS_MAX),
            migration_read: Semaphore::new(1),
            replicas: Mutex::default(),
            attaching: Mutex::default(),
        });
        let (running, shown) = (Arc::clone(&node), metrics::show(&node));
        node.background.runtime.spawn(async move {
            running.cluster.stopped().await;
            drop(shown);
            lock(&NODES).retain(|node| !Arc::ptr_eq(node, &running));
            running.changes.close();
        });
        Ok(Arc::clone(nodes.push_mut(node)))
    }

    /// Any replica of a running node of this process.
    pub fn any_replica() -> Option<Arc<Replica>> {
        let nodes = lock(&NODES).clone();
        let mut running = nodes.iter().filter(|node| !node.cluster.is_stopped());
        running.find_map(|node| lock(&node.replicas).by_name.values().find(|it| !it.is_removed()).cloned())
    }

    /// The replica of the slot, which this starts unless it runs. Also returns whether it has.
    pub fn attach(self: &Arc<Self>, slot: Slot, options: Options) -> Result<(Arc<Replica>, bool), Error> {
        let _attaching = lock(&self.attaching);
        if !slot.is_attached() {
            return Ok((Replica::start(self, slot, options)?, true));
        }
        let known = lock(&self.replicas).by_name.get(slot.name()).cloned();
        let removed = || Error::NotFound { name: slot.name().to_string() };
        Ok((known.filter(|replica| replica.slot.as_ref() == Some(&slot)).ok_or_else(removed)?, false))
    }

    /// The database with this name, as far as this node has applied the log.
    pub fn find(self: &Arc<Self>, name: &str) -> Option<Arc<Replica>> {
        let known = lock(&self.replicas).by_name.get(name).filter(|replica| !replica.is_removed()).cloned();
        // The task of `attach_stored` may not have reached a new one yet.
        known.or_else(|| Some(self.attach(self.catalog.get()?.find(name)?, Options::default()).ok()?.0))
    }

    pub fn names(&self) -> Vec<Arc<str>> {
        lock(&self.replicas).by_name.keys().cloned().collect()
    }

    pub fn count(&self) -> usize {
        lock(&self.replicas).by_name.len()
    }

    pub(super) fn shown(&self) -> Vec<Arc<Replica>> {
        lock(&self.replicas).shown.clone()
    }

    /// Returns whether the replica gets a row in the metrics.
    pub(super) fn add(&self, replica: &Arc<Replica>) -> bool {
        if replica.is_removed() {
            return false;
        }
        let mut replicas = lock(&self.replicas);
        replicas.by_name.insert(replica.name().into(), Arc::clone(replica));
        replicas.shown.retain(|shown| shown.name() != replica.name());
        let is_shown = replicas.shown.len() < SHOWN_MAX;
        replicas.shown.extend(is_shown.then(|| Arc::clone(replica)));
        drop(replicas);
        // Its files may have opened before it could be found.
        self.changes.on_change(&replica.signals.name);
        is_shown
    }

    /// The replica is removed, or its node has stopped.
    pub(super) fn forget(&self, replica: &Arc<Replica>) {
        let mut replicas = lock(&self.replicas);
        if replicas.by_name.get(replica.name()).is_some_and(|known| Arc::ptr_eq(known, replica)) {
            replicas.by_name.remove(replica.name());
        }
        replicas.shown.retain(|shown| !Arc::ptr_eq(shown, replica));
    }
}
