//! The paths by which SQLite finds the databases of this process.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use slimcluster::Cluster;

use crate::replica::{Replica, lock};
use crate::{Cause, Failure};

/// No such directory exists. So an address that has lost its `vfs` fails, and creates no local file.
pub(crate) const FOLDER: &str = "/slimcluster-vfs/";

/// A path is never used again, so that the pool of a stopped node cannot reach the database of another one.
static REPLICAS: Mutex<BTreeMap<String, Weak<Replica>>> = Mutex::new(BTreeMap::new());

/// How new the version of a reader must be. Each kind is a VFS, because sqlx passes on no other parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reads {
    Linearizable,
    Leased,
    Local,
    /// Like `Linearizable`, but statements share the round of a running request.
    PerRequest,
}

impl Reads {
    pub const ALL: [Reads; 4] = [Reads::Linearizable, Reads::Leased, Reads::Local, Reads::PerRequest];

    pub fn vfs(self) -> &'static CStr {
        match self {
            Reads::Linearizable => c"slimcluster",
            Reads::Leased => c"slimcluster-leased",
            Reads::Local => c"slimcluster-local",
            Reads::PerRequest => c"slimcluster-per-request",
        }
    }
}

/// Gives a replica its path. That is its name, with a number if another node of this process had the name before.
pub(crate) fn register(name: &str, replica: impl FnOnce(String) -> Replica) -> Arc<Replica> {
    let mut replicas = lock(&REPLICAS);
    let mut path = format!("{FOLDER}{name}");
    if replicas.contains_key(&path) {
        path = format!("{path}.{}", replicas.len());
    }
    let replica = Arc::new(replica(path.clone()));
    replicas.insert(path, Arc::downgrade(&replica));
    replica
}

/// The databases of a running node.
pub(crate) fn of_node(node: &Cluster) -> Vec<Arc<Replica>> {
    running().into_iter().filter(|replica| replica.cluster().node_id() == node.node_id()).collect()
}

pub(crate) fn running() -> Vec<Arc<Replica>> {
    let mut all: Vec<_> = lock(&REPLICAS).values().filter_map(Weak::upgrade).collect();
    all.retain(|replica| !replica.cluster().is_stopped());
    all
}

/// With `cache=shared`, connections to an equal path would share their locks, and so read outdated versions.
pub(crate) fn with_unique_end(path: &str) -> String {
    static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
    format!("{path}~{}", CONNECTIONS.fetch_add(1, Ordering::Relaxed))
}

pub(crate) fn find(path: &str) -> Result<Arc<Replica>, Failure> {
    let path = path.split_once('~').map_or(path, |(path, _)| path);
    let stopped = || Failure::new(Cause::Unavailable, format!("the node of {path:?} has stopped"));
    let remedy = "after slimcluster_vfs::attach, give url() to sqlx and sea-orm, and uri() to diesel and rusqlite";
    let unknown = || Failure::new(Cause::Refused, format!("{path:?} is no attached database: {remedy}"));
    lock(&REPLICAS).get(path).ok_or_else(unknown)?.upgrade().ok_or_else(stopped)
}
