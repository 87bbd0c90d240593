//! [`DirectFile`]: the file of a connection whose owner, `slimcluster-sqlite`, begins and commits each transaction.
//!
//! SQLite's calls find their file through a thread-local value. So the owner *enters* the file on its thread before it
//! runs SQL.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use slimcluster::{Cluster, WallTime};
use slimcluster_pages::{Command, Connection, Intent, Kind, LockTimes, Mark, PageError};

use super::journal::Journal;
use super::page_file::PageFile;
use crate::base::lock;
use crate::replica::{Replica, block_on};
use crate::{Cause, Failure};

/// The growth of the file that `limit_space` allows. An endless statement must not fill the disk before its timeout.
const GROWTH_BYTES_MAX: u64 = 1 << 30;
/// The same limit for each temporary file.
const TEMPORARY_BYTES_MAX: u64 = 4 << 30;

thread_local! {
    /// The file that this thread has entered, and the time that SQL's date and time functions return.
    static ENTERED: RefCell<Option<(DirectFile, WallTime)>> = const { RefCell::new(None) };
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

    /// Shows the transaction as a `VACUUM`, and warns if that may not fit.
    pub fn show_vacuum(&self) {
        self.lock().rewrite = Some(self.0.replica.begin_vacuum());
    }

    /// Sets or lifts the limits for the growth of the file from now on, and for temporary files.
    pub fn limit_space(&self, is_limited: bool) {
        let bytes_max = if is_limited { self.with(|it| it.bytes()) + GROWTH_BYTES_MAX } else { u64::MAX };
        self.0.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    /// Runs `work` on the connection to the replicated file.
    pub fn with<T>(&self, work: impl FnOnce(&mut Connection) -> T) -> T {
        work(&mut self.lock().connection)
    }

    /// Changes the private blocks of the transaction, within the limit of `limit_space`.
    pub fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), Failure> {
        if offset >= self.0.bytes_max.load(Ordering::Relaxed) {
            return Err(Failure::new(Cause::TooLarge, "the write adds more than 1 GiB: split it"));
        }
        self.0.writes.fetch_add(1, Ordering::Relaxed);
        self.lock().write(offset, bytes)
    }

    /// The node that has this file.
    pub fn cluster(&self) -> &Cluster {
        self.0.replica.cluster()
    }

    /// How often the file was written.
    pub fn writes(&self) -> u64 {
        self.0.writes.load(Ordering::Relaxed)
    }

    /// Truncates or extends the file, within the transaction.
    pub fn resize(&self, bytes: u64) -> Result<(), Failure> {
        self.with(|it| it.resize(bytes)).map_err(Failure::of)
    }

    /// Commits a transaction that combines the writes of `callers` callers, and blocks until the log has decided.
    /// `note` is extra data, such as events, that commits atomically in the same command. `submit` brings the command
    /// to the log; see [`Pages::on_failure`](slimcluster_pages::Pages::on_failure) for its errors.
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
