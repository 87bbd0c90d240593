//! The interface for our other crates and our macros, which require the exact version of this crate. Any release may
//! change it.
//!
//! A driver's connection commits through the log whenever SQLite commits. The owner of a *direct* connection instead
//! begins and commits the replicated transaction itself. SQLite's own transactions only change private blocks, so many
//! of them can share one commit (group commit).

use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use slimcluster::Cluster;
use slimcluster::ReadError;
use slimcluster::disk::{DiskStateMachine, OnDisk};
use slimcluster::internal::machines_with;
use slimcluster_pages::VARIANT;
use slimcluster_pages::{Command, Pages};
use tokio::runtime::Handle;

pub use crate::ffi::{DIRECT_VFS as VFS, RawConnection, count_memory, memory_used, set_room};
pub use crate::handle::PoolHooks;
use crate::replica::{ChangeQueue, Node};
use crate::replica::{Replica, RewriteKind};
pub use crate::session::{DirectFile, Entered, schema_may_have_changed};
pub use crate::transfer::checked_source;
use crate::transfer::known_bytes;
use crate::{DatabaseFile, Error, Failure};

pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The `Database` of `slimcluster-sqlite` around a replica (one database on this node), as far as `slimcluster sql` and
/// the metrics must know it.
pub trait Wrapper: Send + Sync {
    /// Whether the replicated file is the whole database. It is not while a database still has the engine of release
    /// 0.1.2, or while a new one is still empty.
    fn has_pages(&self) -> bool;

    /// Fails unless `slimcluster sql` may read the replicated file now, or with `writes` change it.
    fn prepare(&self, writes: bool) -> Boxed<'_, slimcluster::Result<()>>;

    /// Adds the SQL functions that the wrapper's own connections have.
    fn equip(&self, connection: RawConnection<'_>);

    /// Imports a SQLite file. An error has its reason, and whether the import may have happened.
    fn import<'a>(&'a self, file: &'a Path) -> Boxed<'a, Result<(), (String, bool)>>;
}

/// The names of the node and of the database whose file this thread has entered, for log lines.
pub fn entered_names() -> Option<(String, String)> {
    DirectFile::entered(|file, _| (file.cluster().node_name().to_owned(), file.replica().name().to_owned()))
}

/// A database whose state machine belongs to the caller. It does not keep the node running.
#[derive(Clone)]
pub struct Attached(Arc<Replica>);

impl Attached {
    /// Attaches the state machine that `machine` builds. That must set the flag if it finds data in its files, which
    /// allows local reads without a majority.
    pub async fn new<M: DiskStateMachine<Command: From<Command>>>(
        cluster: &Cluster,
        name: &str,
        machine: impl FnOnce(Arc<Pages>, Arc<AtomicBool>) -> M,
    ) -> Result<(Self, OnDisk<M>), Error> {
        Replica::start_wrapped(cluster, name, machine).await.map(|(replica, machine)| (Attached(replica), machine))
    }

    pub fn pages(&self) -> &Pages {
        &self.0.pages
    }

    /// No code of the program blocks this runtime.
    pub fn runtime(&self) -> &Handle {
        &self.0.background.runtime
    }

    /// A handle through which drivers such as sqlx open the same database.
    pub fn for_drivers(&self, cluster: &Cluster) -> DatabaseFile {
        DatabaseFile::new(cluster, Arc::clone(&self.0))
    }

    pub fn open(&self) -> DirectFile {
        DirectFile::new(&self.0)
    }

    /// Shows in the health that a write was given up, because these nodes cannot read the database's commands.
    pub fn report_refusal(&self, nodes: &[String]) {
        self.0.report_refusal(nodes);
    }

    /// The name of the import or `VACUUM` that runs on this node.
    pub fn rewrite(&self) -> Option<&'static str> {
        let kinds = [("an import", RewriteKind::Import), ("VACUUM", RewriteKind::Vacuum)];
        kinds.into_iter().find_map(|(name, kind)| self.0.percent_of(kind).map(|_| name))
    }

    pub fn set_wrapper(&self, wrapper: Weak<dyn Wrapper>) {
        self.0.wrapper.get_or_init(|| wrapper);
    }
}

/// The names of a node's databases that have a new commit, or are removed. It begins with all that the node has.
pub struct Changes {
    node: Arc<Node>,
    queue: Arc<ChangeQueue>,
}

impl Changes {
    pub fn watch(cluster: &Cluster) -> Result<Self, Error> {
        let node = Node::of(cluster)?;
        let queue = node.changes.watch();
        node.names().iter().for_each(|name| queue.push(name));
        Ok(Changes { node, queue })
    }

    /// Returns `None` once the node has stopped. Dropping the future loses no name.
    pub async fn next(&self) -> Option<Arc<str>> {
        self.node.changes.next(&self.queue).await
    }

    /// Makes `next` return this name, too.
    pub fn add(&self, name: &Arc<str>) {
        self.queue.push(name);
    }

    /// Whether a database was removed since the last call.
    pub fn take_removal(&self) -> bool {
        self.queue.has_removal.swap(false, Ordering::SeqCst)
    }

    /// The database with this name, as far as this node has applied the log. It does not keep the node running.
    pub fn find(&self, name: &str) -> Option<DatabaseFile> {
        Some(DatabaseFile::new(&self.node.cluster, self.node.find(name)?))
    }

    /// Waits until this node has all removals. Returns false if the cluster has had none.
    pub async fn catch_up_with_removals(&self) -> Result<bool, ReadError> {
        match self.node.catalog.get() {
            Some(catalog) => catalog.catch_up().await.map(|()| catalog.is_in_force()),
            None => Ok(false),
        }
    }

    /// Whether the cluster has the database with this name and this [`creation`], as far as this node knows.
    pub fn exists(&self, name: &str, creation: Option<u64>) -> bool {
        let listed = self.node.catalog.get().and_then(|catalog| catalog.find(name));
        let is_ordinary = || machines_with(&self.node.cluster, VARIANT).iter().any(|known| known == name);
        listed.map_or_else(|| creation.is_none() && is_ordinary(), |slot| slot.creation() == creation)
    }
}

/// A handle that does not keep the node running.
pub fn unowned(db: &DatabaseFile) -> DatabaseFile {
    DatabaseFile::new(db.replica.cluster(), Arc::clone(&db.replica))
}

pub fn is_removed(db: &DatabaseFile) -> bool {
    db.replica.is_removed()
}

/// The id of this creation of the database. `None` for one that is older than the catalog, or that is not created yet.
pub fn creation(db: &DatabaseFile) -> Option<u64> {
    db.replica.slot.as_ref()?.creation()
}

/// Whether the database belongs to a `Database` of `slimcluster-sqlite`.
pub fn is_wrapped(db: &DatabaseFile) -> bool {
    db.replica.slot.is_none()
}

impl DirectFile {
    /// Fails if the SQLite file at `path` is too large for a transaction, or for the disk.
    pub fn check_import(&self, path: &Path) -> Result<(), Failure> {
        self.replica().check_import(known_bytes(path), false)
    }
}
