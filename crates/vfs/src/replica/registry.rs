//! The replicas of this process, by the ids in their addresses. SQLite passes only a path to a VFS, so they are global.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use slimcluster::Cluster;

use super::Replica;
use crate::base::{address, lock};
use crate::{Cause, Failure};

/// The databases by their ids. An id is never used again, so that the pool of a stopped node cannot reach the database
/// of another one.
static REPLICAS: Mutex<BTreeMap<String, Weak<Replica>>> = Mutex::new(BTreeMap::new());

/// Gives a replica, one database on one node, its id. That is its name, with a number if another node of this process
/// had the name before.
pub(crate) fn register(name: &str, replica: impl FnOnce(String) -> Replica) -> Arc<Replica> {
    let mut replicas = lock(&REPLICAS);
    // No entry is ever removed, so the size of the map is a new number each time.
    let id = if replicas.contains_key(name) { format!("{name}.{}", replicas.len()) } else { name.to_owned() };
    let replica = Arc::new(replica(id.clone()));
    replicas.insert(id, Arc::downgrade(&replica));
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

/// The database that a path or an id names.
pub(crate) fn find(path: &str) -> Result<Arc<Replica>, Failure> {
    let path = address::id_in(path).unwrap_or(path);
    let stopped = || Failure::new(Cause::Unavailable, format!("the node of {path:?} has stopped"));
    let remedy = "after slimcluster_vfs::attach, give url() to sqlx and sea-orm, and uri() to diesel and rusqlite";
    let unknown = || Failure::new(Cause::Refused, format!("{path:?} is no attached database: {remedy}"));
    lock(&REPLICAS).get(path).ok_or_else(unknown)?.upgrade().ok_or_else(stopped)
}
