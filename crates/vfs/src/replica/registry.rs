//! The replicas of this process, by the ids in their addresses. SQLite passes only a path to a VFS, so they are global.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use slimcluster_pages::PageError;

use super::Replica;
use crate::base::{address, lock};
use crate::{Cause, Failure};

/// The databases by their ids. An id is never used again, so that the pool of a stopped node, or of a removed
/// database, cannot reach another one. A removed database has `None`.
static REPLICAS: Mutex<BTreeMap<String, Option<Weak<Replica>>>> = Mutex::new(BTreeMap::new());

/// Gives a replica, one database on one node, its id. That is its name, with a number if this process has had the
/// name before.
pub(crate) fn register(name: &str, replica: impl FnOnce(String) -> Replica) -> Arc<Replica> {
    let mut replicas = lock(&REPLICAS);
    // No entry is ever removed, so the size of the map is a new number each time.
    let id = if replicas.contains_key(name) { format!("{name}.{}", replicas.len()) } else { name.to_owned() };
    let replica = Arc::new(replica(id.clone()));
    replicas.insert(id, Some(Arc::downgrade(&replica)));
    replica
}

/// Frees the memory of a removed database. Its id stays taken.
pub(super) fn on_removed(id: &str) {
    lock(&REPLICAS).insert(id.to_owned(), None);
}

/// The database that a path or an id names.
pub(crate) fn find(path: &str) -> Result<Arc<Replica>, Failure> {
    let path = address::id_in(path).unwrap_or(path);
    let stopped = || Failure::new(Cause::Unavailable, format!("the node of {path:?} has stopped"));
    let remedy = "after slimcluster_vfs::attach, give url() to sqlx and sea-orm, and uri() to diesel and rusqlite";
    let unknown = || Failure::new(Cause::Refused, format!("{path:?} is no attached database: {remedy}"));
    let known = lock(&REPLICAS).get(path).ok_or_else(unknown)?.clone();
    known.ok_or_else(|| Failure::of(PageError::Removed))?.upgrade().ok_or_else(stopped)
}
