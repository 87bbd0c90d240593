//! The interface for `slimcluster-sqlite`, which requires the exact version of this crate. Any release may change it.
//!
//! A driver's connection commits through the log whenever SQLite commits. The owner of a *direct* connection instead
//! begins and commits the replicated transaction itself. SQLite's own transactions only change private blocks, so many
//! of them can share one commit (group commit).
//!
//! SQLite's calls find their file through a thread-local value. So the owner *enters* a [`DirectFile`] on its thread
//! before it runs SQL.

use std::cell::RefCell;
use std::ffi::CStr;
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use slimcluster::disk::{DiskStateMachine, OnDisk};
use slimcluster::metrics::ActionAnswer;
use slimcluster::{Cluster, WallTime};
use slimcluster_pages::{Command, Connection, Intent, Kind, LockTimes, Mark, PageError, Pages};
use tokio::runtime::Handle;

pub use crate::ffi::{RawConnection, count_memory, memory_used, set_room};
use crate::replica::{Replica, RewriteKind, block_on, lock};
use crate::session::{Journal, PageFile};
pub use crate::transfer::checked_source;
use crate::{Cause, DatabaseFile, Error, Failure, Options};

/// The VFS of direct connections.
pub const VFS: &CStr = c"slimcluster-direct";
/// The growth of the file that `limit_space` allows. An endless statement must not fill the disk before its timeout.
const GROWTH_BYTES_MAX: u64 = 1 << 30;
/// The same limit for each temporary file.
const TEMPORARY_BYTES_MAX: u64 = 4 << 30;

thread_local! {
    /// The file that this thread has entered, and the time that SQL's date and time functions return.
    static ENTERED: RefCell<Option<(DirectFile, WallTime)>> = const { RefCell::new(None) };
}

pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The `Database` of `slimcluster-sqlite` around a replica (one database on this node), as far as `slimcluster sql` and
/// the metrics must know it.
pub trait Wrapper: Send + Sync {
    /// Whether the replicated file is the whole database. It is not while a database still has the engine of release
    /// 0.1.2, until `slimcluster convert` has run, or while a new one is still empty.
    fn has_pages(&self) -> bool;

    /// Fails unless `slimcluster sql` may read the replicated file now, or with `writes` change it.
    fn prepare(&self, writes: bool) -> Boxed<'_, slimcluster::Result<()>>;

    /// Adds the SQL functions that the wrapper's own connections have.
    fn equip(&self, connection: RawConnection<'_>);

    /// Imports a SQLite file. An error has its reason, and whether the import may have happened.
    fn import<'a>(&'a self, file: &'a Path) -> Boxed<'a, Result<(), (String, bool)>>;

    /// Answers `slimcluster convert`.
    fn convert(&self) -> Boxed<'_, slimcluster::Result<ActionAnswer>>;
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
        Replica::start(cluster, name, Options::default(), machine)
            .await
            .map(|(replica, machine)| (Attached(replica), machine))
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

/// The file of one direct connection. After a [`Failure`] on the thread, its transaction must not commit.
#[derive(Clone)]
pub struct DirectFile(Arc<Shared>);

struct Shared {
    replica: Arc<Replica>,
    file: Mutex<PageFile>,
    /// A write at or beyond this offset fails.
    bytes_max: AtomicU64,
    writes: AtomicU64,
}

/// SQLite may use the file on this thread until this value is dropped.
pub struct Entered(Option<(DirectFile, WallTime)>);

impl Drop for Entered {
    fn drop(&mut self) {
        ENTERED.set(self.0.take());
    }
}

impl DirectFile {
    pub(crate) fn new(replica: &Arc<Replica>) -> Self {
        let file = Mutex::new(PageFile::new(replica));
        DirectFile(Arc::new(Shared { replica: Arc::clone(replica), file, bytes_max: 0.into(), writes: 0.into() }))
    }

    /// `now` becomes the time of SQL.
    pub fn enter(&self, now: WallTime) -> Entered {
        Entered(ENTERED.replace(Some((self.clone(), now))))
    }

    /// Begins a replicated transaction. Returns whether the file is as this connection has left it. A writer blocks for
    /// at most `wait`, and keeps the write lock without a limit. A slow node may refuse a writer unless it
    /// `is_essential`, like a migration. The caller must already have waited until this node is new enough.
    pub fn begin(&self, intent: Intent, wait: Duration, is_essential: bool) -> Result<bool, PageError> {
        let since = self.0.replica.now();
        let times = LockTimes { since, deadline: since + wait, hold_max: Duration::MAX, is_essential };
        let mut file = self.lock();
        // The last argument would wait until the node has caught up, which the caller has already done.
        let is_unchanged = block_on(file.connection.begin(intent, times, async { Ok(()) }))?;
        file.is_cache_outdated |= !is_unchanged;
        // Allows writes at once, because SQLite's own locks do nothing on a direct file.
        if intent != Intent::Read {
            block_on(file.connection.reserve(times))?;
        }
        // For the metric of the oldest open transaction.
        file.start.set(Some(since));
        Ok(is_unchanged)
    }

    /// Shows the transaction as an import of about this size.
    pub fn show_import(&self, bytes: u64) {
        self.lock().rewrite = Some(self.0.replica.begin_import(bytes));
    }

    /// Fails if the SQLite file at `path` is too large for a transaction, or for the disk.
    pub fn check_import(&self, path: &Path) -> Result<(), Failure> {
        self.0.replica.check_import(crate::transfer::known_bytes(path), false)
    }

    /// Shows the transaction as a `VACUUM`, and warns if that may not fit.
    pub fn show_vacuum(&self) {
        self.lock().rewrite = Some(self.0.replica.begin_vacuum());
    }

    /// Sets or lifts the limits for the growth of the file from now on, and for temporary files.
    pub fn limit_space(&self, is_limited: bool) {
        let bytes_max = if is_limited { self.with(|it| it.bytes()) + GROWTH_BYTES_MAX } else { u64::MAX };
        self.0.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    pub fn with<T>(&self, work: impl FnOnce(&mut Connection) -> T) -> T {
        work(&mut self.lock().connection)
    }

    pub fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), Failure> {
        if offset >= self.0.bytes_max.load(Ordering::Relaxed) {
            return Err(Failure::new(Cause::TooLarge, "the write adds more than 1 GiB: split it"));
        }
        self.0.writes.fetch_add(1, Ordering::Relaxed);
        self.lock().write(offset, bytes)
    }

    pub fn cluster(&self) -> &Cluster {
        self.0.replica.cluster()
    }

    /// How often the file was written.
    pub fn writes(&self) -> u64 {
        self.0.writes.load(Ordering::Relaxed)
    }

    pub fn resize(&self, bytes: u64) -> Result<(), Failure> {
        self.with(|it| it.resize(bytes)).map_err(Failure::of)
    }

    /// Commits a transaction that combines the writes of `callers` callers, and blocks until the log has decided.
    /// `note` is extra data, such as events, that commits atomically in the same command. `submit` brings the command
    /// to the log; see [`Pages::on_failure`] for its errors.
    pub fn commit<F: Future<Output = Result<(), PageError>> + Send + 'static>(
        &self,
        kind: Kind,
        callers: usize,
        note: Vec<u8>,
        submit: impl FnOnce(Command) -> F + Send + 'static,
    ) -> Result<(), PageError> {
        let note_bytes = note.len();
        // The mark gives the commit a command of its own. By its number, the sender finds `submit` for that command.
        let number = self.0.replica.marked.add(Box::new(move |mut command: Command| {
            command.note = note.into();
            Box::pin(submit(command))
        }));
        let mark = Mark { number, note_bytes, callers };
        let result = self.with(|it| it.mark(mark).and_then(|()| block_on(it.commit(kind))));
        // The function is still there if the commit has failed before its command was sent.
        self.0.replica.marked.take(number);
        result
    }

    /// Drops the writes that are not committed.
    pub fn end(&self) {
        let mut file = self.lock();
        file.start.set(None);
        file.rewrite = None;
        block_on(file.connection.end());
    }

    pub(crate) fn entered<T>(work: impl FnOnce(&DirectFile, WallTime) -> T) -> Option<T> {
        ENTERED.try_with(|entered| entered.borrow().as_ref().map(|(file, now)| work(file, *now))).ok()?
    }

    /// The rollback journal needs no limit, because it is never much larger than the database.
    pub(crate) fn temporary_file(&self, is_rollback_journal: bool) -> Journal {
        let mut file = Journal::new(Arc::clone(&self.0.replica));
        // `bytes_max` is below `u64::MAX` exactly while `limit_space` is on.
        if !is_rollback_journal && self.0.bytes_max.load(Ordering::Relaxed) < u64::MAX {
            file.bytes_max = TEMPORARY_BYTES_MAX;
        }
        file
    }

    pub(crate) fn replica(&self) -> &Arc<Replica> {
        &self.0.replica
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, PageFile> {
        lock(&self.0.file)
    }
}
