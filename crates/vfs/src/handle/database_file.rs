//! [`DatabaseFile`]: the program's handle of a replicated database, with its addresses, migrations, import and export.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use slimcluster::Cluster;
use slimcluster::discovery::BoxFuture;

use super::stored;
use crate::base::address::{Access, Reads, Scheme};
use crate::base::boxed::SyncBoxFuture;
use crate::replica::Replica;
use crate::session::{ExplicitLockGuard, Migrations};
use crate::transfer::{self, source};
use crate::{Error, Failure, Options};

const HOLD_MIN: Duration = Duration::from_millis(100);

tokio::task_local! {
    /// The databases whose calls of [`DatabaseFile::migrate`] are around the present code.
    static MIGRATING: Vec<Arc<Replica>>;
}

/// Attaches a SQLite database. All nodes that use the same name share it. Its files are in the data directory.
///
/// Returns immediately. The first statements wait until the cluster has formed, for up to five minutes. Attach all
/// databases and state machines of the program before the first statement, or call
/// [`attach_stored`](crate::attach_stored).
///
/// # Errors
/// The node has no consensus or is stopping, or the name is in use. A name has 1 to 40 of the characters `a-z`, `0-9`,
/// `-` and `_`.
pub async fn attach(cluster: &Cluster, name: &str) -> Result<DatabaseFile, Error> {
    Options::default().attach(cluster, name).await
}

impl Options {
    /// Like [`attach`], with these settings.
    ///
    /// # Errors
    /// Like [`attach`], or a setting is out of its range.
    pub async fn attach(self, cluster: &Cluster, name: &str) -> Result<DatabaseFile, Error> {
        let hold_max = self.hold_max;
        if hold_max < HOLD_MIN {
            return Err(Error::Setting(format!("hold_max is {hold_max:?}: give it at least {HOLD_MIN:?}")));
        }
        Ok(DatabaseFile::new(cluster, stored::attach_or_find(cluster, name, self)?))
    }
}

/// A SQLite file that all nodes share. Clones are cheap, and keep the node running, like a [`Cluster`].
///
/// Connections work as long as the node runs. They do not keep it running.
#[derive(Clone)]
#[non_exhaustive]
pub struct DatabaseFile {
    cluster: Cluster,
    /// The state of the database on this node, which all handles and connections share.
    pub(crate) replica: Arc<Replica>,
    /// How new the data of queries through this handle's addresses must be.
    pub(crate) reads: Reads,
    /// Set by [`DatabaseFile::without_failure_check`].
    pub(crate) skips_failure_check: bool,
}

impl DatabaseFile {
    pub(crate) fn new(cluster: &Cluster, replica: Arc<Replica>) -> Self {
        DatabaseFile { cluster: cluster.clone(), replica, reads: Reads::Linearizable, skips_failure_check: false }
    }

    /// The name that was passed to [`attach`].
    pub fn name(&self) -> &str {
        self.replica.name()
    }

    /// The address for sqlx and sea-orm. It works only in this process.
    ///
    /// Give it to a pool from [`sqlx_pool_options!`](crate::sqlx_pool_options). Other pools keep their connections
    /// after a change of the schema, and those refuse each statement whose columns have changed, such as `SELECT *`.
    pub fn url(&self) -> String {
        format!("sqlite://{}", self.replica.address_for_drivers(Access { reads: self.reads, scheme: Scheme::Sqlx }))
    }

    /// The address for diesel and rusqlite. It works only in this process.
    pub fn uri(&self) -> String {
        format!("file:{}", self.replica.address_for_drivers(Access { reads: self.reads, scheme: Scheme::File }))
    }

    /// The folder in these addresses, for files that the program keeps beside its database. Each node has its own, in
    /// its data directory. These files are neither replicated nor a part of backups.
    pub fn folder(&self) -> &Path {
        self.replica.folder()
    }

    /// Returns a handle whose addresses read without asking other nodes. Such reads work without a majority, also after
    /// a restart. They may lack the latest commits of other nodes. Writes are as safe as always.
    ///
    /// After a power loss, they can also miss earlier commits until the node has caught up.
    #[must_use]
    pub fn local(&self) -> Self {
        DatabaseFile { reads: Reads::Local, ..self.clone() }
    }

    /// Returns a handle whose addresses read like [`read_leased`](slimcluster::Replicated::read_leased): the leader
    /// trusts its clock instead of asking a majority. The nodes need [`Raft::leases`](slimcluster::Raft::leases).
    #[must_use]
    pub fn leased(&self) -> Self {
        DatabaseFile { reads: Reads::Leased, ..self.clone() }
    }

    /// Returns a handle that needs one round trip between the nodes for each request, instead of one for each query.
    /// Take both the address and [`confirm`](DatabaseFile::confirm), or its layer, from this handle.
    ///
    /// A query within a request sees every commit that had returned before the request. A job or the holder of a lock
    /// also sees the commits before it. A query outside a request makes a round trip of its own.
    #[must_use]
    pub fn per_request(&self) -> Self {
        DatabaseFile { reads: Reads::PerRequest, ..self.clone() }
    }

    /// Returns a handle whose addresses see every commit that has returned, like those from [`attach`].
    #[must_use]
    pub fn linearizable(&self) -> Self {
        DatabaseFile { reads: Reads::Linearizable, ..self.clone() }
    }

    /// Runs `migrations` while no other node runs its own, and returns their result. They may use any driver, and take
    /// any time. Put blocking ones into an async block.
    ///
    /// The call waits for the cluster and for the migration lock without a limit. A node that waits for the lock
    /// shows the health problem `migration_waits`. While this node holds that lock, [`Options::hold_max`] does not
    /// limit the transactions of this node, so migrate before you serve. If the node loses the lock in a network
    /// partition, its commits fail until the call has ended.
    ///
    /// `migrations` may call this method again. But it must not wait for another task that does, because that task
    /// waits for the lock.
    ///
    /// # Migrations without this call
    /// If a program runs migrations without this call, the node detects them and takes the migration lock itself:
    ///
    /// * The node takes the lock when a connection reads `PRAGMA user_version`, or creates a history table, even with
    ///   `IF NOT EXISTS`. A history table is one whose name ends in `_migrations` or `_schema_history`.
    /// * The node releases the lock one second after the last change to the schema or to the migration history.
    /// * A write of half a second or more on the migrating connection may be a data migration, so the node keeps the
    ///   lock until one second after that write. Only the first such write after each migration counts, so ordinary
    ///   traffic cannot keep the lock.
    /// * A detected migration may block other writers for 10 minutes, instead of the usual [`Options::hold_max`]. But
    ///   `hold_max` still applies while its transaction is idle between two statements.
    ///
    /// # Errors
    /// The node has stopped, or lacks a state machine of the cluster. No migration has run.
    ///
    /// # Cancel safety
    /// Dropping the future drops `migrations` where they wait, and frees the migration lock.
    pub async fn migrate<T>(&self, migrations: impl Future<Output = T>) -> Result<T, Error> {
        let mut migrating = MIGRATING.try_with(Vec::clone).unwrap_or_default();
        // A nested call runs under the lock of the outer one. Waiting for that lock would deadlock.
        let is_nested = migrating.iter().any(|outer| Arc::ptr_eq(outer, &self.replica));
        let _lock = if is_nested { None } else { Some(self.take_migration_lock().await?) };
        migrating.push(Arc::clone(&self.replica));
        Ok(MIGRATING.scope(migrating, migrations).await)
    }

    fn take_migration_lock(&self) -> BoxFuture<'_, Result<ExplicitLockGuard, Error>> {
        Box::pin(async move {
            // The wait runs on the database's own runtime, because a driver may block that of the program.
            Ok(self.replica.background.run(Migrations::lock_explicitly(Arc::clone(&self.replica))).await??)
        })
    }

    /// Makes an existing SQLite file the content of the empty database, in one transaction. This includes the commits
    /// in its `-wal`. The file stays as it is.
    ///
    /// Returns false if any node has already imported a file. So all nodes may make this call, at every start. A node
    /// that lacks the file waits for the import of another one, if that begins within 30 s.
    ///
    /// While the file exists, the node compares it with the imported one, in the background. It reports the health
    /// problem `import_differs` if the tables or the rows differ. For that comparison, the cluster keeps a digest of
    /// the import in the key `slimcluster/imported/NAME`.
    ///
    /// # Errors
    /// The file is no sound database, the database has other data, or the transaction has failed.
    pub async fn import(&self, file: impl AsRef<Path>) -> Result<bool, Error> {
        self.import_boxed(file.as_ref().to_owned()).await
    }

    fn import_boxed(&self, file: PathBuf) -> SyncBoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let replica = Arc::clone(&self.replica);
            let import = move || {
                // The stamp (size and modification time) is taken first, so that a change during the import is noticed.
                let before = source::FileStamp::of(&file);
                let is_imported = transfer::import(&replica, &file)?;
                // Warns if the file differs from the imported one. After this node's own import, it is known to be
                // equal until its size or its time changes.
                let known_equal = if is_imported { before } else { None };
                source::watch(&replica, file, known_equal);
                Ok(is_imported)
            };
            self.replica.background.run_blocking(import).await?
        })
    }

    /// Replaces the content of the database by that of a SQLite file, in one transaction. The file stays as it is.
    ///
    /// The database keeps its present outbox, and that of the file is ignored. So no job is lost, and none runs again.
    /// Open transactions fail, [feeds](DatabaseFile::feed) end, and [`Tenants`](crate::Tenants) migrates the database
    /// again before its next use. Other databases go on meanwhile, and the writers of this one wait.
    ///
    /// # Errors
    /// The file is no sound database, a node still runs release 0.1.8, or the transaction has failed.
    pub async fn replace(&self, file: impl AsRef<Path>) -> Result<(), Error> {
        self.replace_boxed(file.as_ref().to_owned()).await
    }

    fn replace_boxed(&self, file: PathBuf) -> SyncBoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let replica = Arc::clone(&self.replica);
            self.replica.background.run_blocking(move || transfer::replace(&replica, &file)).await?
        })
    }

    /// Writes the database of one moment into a new, ordinary SQLite file. Writers go on meanwhile.
    ///
    /// # Errors
    /// The file exists or cannot be written, or the database cannot be read. No part of the file stays.
    pub async fn export(&self, file: impl AsRef<Path>) -> Result<(), Error> {
        self.export_boxed(file.as_ref().to_owned()).await
    }

    fn export_boxed(&self, file: PathBuf) -> SyncBoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let replica = Arc::clone(&self.replica);
            let reads = self.reads;
            self.replica.background.run_blocking(move || transfer::export(&replica, reads, &file)).await?
        })
    }

    /// The last failure of any connection to this database in this process, for a message to people. A decision needs
    /// [`Cause::of_code`](crate::Cause::of_code), because another connection may have failed since.
    pub fn last_failure(&self) -> Option<Failure> {
        self.replica.last_failure()
    }
}

impl fmt::Debug for DatabaseFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DatabaseFile").field("uri", &self.uri()).field("cluster", &self.cluster).finish()
    }
}
