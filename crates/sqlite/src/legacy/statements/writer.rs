//! The one writing connection of the statement engine (release 0.1.2), and the state that it shares with SQLite's
//! callbacks: the authorizer, the update hook and the progress handler.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rusqlite::config::DbConfig;
use rusqlite::hooks::AuthContext;
use rusqlite::{Connection, OpenFlags};
use slimcluster::disk::{Bookmark, Digest, DiskError};

use super::changes::Changes;
use super::connection::{bookmark, connect};
use super::execution::Broken;
use super::functions;
use super::leaks::{self, Leaks};
use super::rules::{Author, INTERNAL_MARK, Rules};
use super::vfs::{self, PAGE_BYTES};
use crate::sql::fault::{node_error, take_file_error};
use crate::sql::ffi;
use crate::sql::versions::Checked as _;
use crate::{Value, lock};

/// A checkpoint waits this long for queries. Commands wait meanwhile.
const QUERIES_END_WITHIN: Duration = Duration::from_millis(50);
/// SQLite asks after this many steps of its virtual machine whether to go on.
const STEPS_PER_CHECK: u16 = 1_000;

const SETTINGS: &str = "
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    PRAGMA journal_size_limit = 33554432;
    PRAGMA cache_size = -16384;
    PRAGMA foreign_keys = ON;";

const OWN_TABLES: &str = "
    BEGIN;
    CREATE TABLE _slimcluster_state (bookmark BLOB, import INTEGER);
    INSERT INTO _slimcluster_state VALUES (NULL, NULL);
    CREATE TABLE _slimcluster_migrations (number INTEGER PRIMARY KEY, hash TEXT NOT NULL, applied_at TEXT NOT NULL);
    COMMIT;";

pub(super) struct Writer {
    pub(super) connection: Connection,
    /// The log index at which an unfinished import began. Each of its commands renews the connection.
    pub(super) import: Option<u64>,
    /// The ways in which this SQLite version may carry state from one command into the next.
    pub(super) leaks: Leaks,
    path: PathBuf,
    shared: Arc<Mutex<Shared>>,
    /// The pages in the WAL after the last commit.
    wal_pages: Arc<AtomicU64>,
}

/// The state that the callbacks use.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) rules: Rules,
    /// The state of the deterministic `random()`.
    pub(super) random: u64,
    /// The result of `changes()`.
    pub(super) last_changes: u64,
    changes: Changes,
    /// The steps until the present command is interrupted.
    steps_left: u64,
    is_stopping: Arc<AtomicBool>,
}

impl Writer {
    pub(super) fn open(path: &Path) -> Result<Self, DiskError> {
        Writer::connect(path, Arc::default()).map_err(node_error)
    }

    fn connect(path: &Path, wal_pages: Arc<AtomicU64>) -> rusqlite::Result<Self> {
        #[allow(unused_mut, reason = "the hooks need it from rusqlite 0.41 on")]
        let mut connection = connect(path, OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_CREATE)?;
        // This counts only for a new file. It leaves room for a checksum at the end of each page.
        vfs::reserve_checksums(&connection)?;
        connection.pragma_update(None, "page_size", PAGE_BYTES as i64)?;
        connection.execute_batch(SETTINGS)?;
        if !connection.prepare("SELECT 1 FROM sqlite_schema WHERE name = '_slimcluster_state'")?.exists([])? {
            connection.execute_batch(OWN_TABLES)?;
        }
        let import =
            connection.query_row("SELECT import FROM _slimcluster_state", [], |row| row.get::<_, Option<i64>>(0))?;
        let leaks = Leaks::of(&connection)?;
        connection.busy_timeout(QUERIES_END_WITHIN)?;
        // Without this, a plan would depend on the parameters of an earlier run of the statement.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;

        let shared = Arc::<Mutex<Shared>>::default();
        leaks::limit_arguments(&connection)?;
        functions::replace(&connection, &shared)?;
        let of_rules = Arc::clone(&shared);
        let of_rows = Arc::clone(&shared);
        let of_steps = Arc::clone(&shared);
        connection
            .authorizer(Some(move |context: AuthContext<'_>| lock(&of_rules).rules.authorize(&context)))
            .checked()?;
        let on_row = move |action, _: &str, table: &str, rowid| lock(&of_rows).changes.on_row(action, table, rowid);
        connection.update_hook(Some(on_row)).checked()?;
        let on_steps = move || {
            let mut shared = lock(&of_steps);
            shared.steps_left = shared.steps_left.saturating_sub(STEPS_PER_CHECK.into());
            // Returning true interrupts the statement. Statements outside a command, such as the commit, are never
            // interrupted.
            shared.rules.is_in_statement && (shared.steps_left == 0 || shared.is_stopping.load(Ordering::Relaxed))
        };
        connection.progress_handler(STEPS_PER_CHECK.into(), Some(on_steps)).checked()?;
        // This hook also switches the automatic checkpoints off.
        vfs::count_wal_pages(&connection, Arc::clone(&wal_pages))?;
        Ok(Writer {
            connection,
            import: import.map(i64::cast_unsigned),
            leaks,
            path: path.to_owned(),
            shared,
            wal_pages,
        })
    }

    pub(super) fn bookmark(&self) -> Result<Bookmark, DiskError> {
        bookmark(&self.connection)
    }

    pub(super) fn wal_pages(&self) -> u64 {
        self.wal_pages.load(Ordering::Relaxed)
    }

    /// Whether the schema, the statistics or a setting may have changed. The connection may then plan differently from
    /// that of a node which has just started.
    pub(super) fn is_stale(&self) -> bool {
        lock(&self.shared).rules.is_stale
    }

    pub(super) fn mark_stale(&self) {
        lock(&self.shared).rules.is_stale = true;
    }

    /// Call this after a statement, a command or a batch was rolled back.
    pub(super) fn on_rollback(&self) {
        // Full-text search in SQLite before 3.55 remembers a setting that was rolled back. Only a new connection
        // forgets it.
        if self.leaks.undone_settings {
            self.mark_stale();
        }
    }

    pub(super) fn renew_if_stale(&mut self) -> Result<(), DiskError> {
        if self.is_stale() {
            *self = Writer::connect(&self.path, Arc::clone(&self.wal_pages)).map_err(node_error)?;
        }
        Ok(())
    }

    /// Runs a statement of this crate without parameters.
    pub(super) fn run(&self, sql: &str) -> rusqlite::Result<()> {
        self.connection.prepare_cached(sql)?.raw_execute().map(drop)
    }

    pub(super) fn query_number(&self, sql: &str) -> Result<u64, DiskError> {
        self.connection.query_row(sql, [], |row| row.get(0)).map(i64::unsigned_abs).map_err(node_error)
    }
}

/// The steps of a batch.
impl Writer {
    pub(super) fn begin(&self, is_stopping: &Arc<AtomicBool>) -> Result<(), DiskError> {
        vfs::set_database_path(&self.path);
        lock(&self.shared).is_stopping = Arc::clone(is_stopping);
        self.run("BEGIN IMMEDIATE").map_err(node_error)
    }

    /// Lets the file grow by at most `bytes` from now on.
    pub(super) fn limit_growth(&self, bytes: Option<u64>) -> Result<(), DiskError> {
        let pages = match bytes {
            Some(bytes) => self.query_number("PRAGMA page_count")? + bytes / PAGE_BYTES as u64,
            // No limit: SQLite lowers this to the largest page count that it supports.
            None => u32::MAX.into(),
        };
        self.query_number(&format!("PRAGMA max_page_count = {pages}")).map(drop)
    }

    /// Commits the batch together with its bookmark, the position of its last log entry.
    pub(super) fn commit(&self, bookmark: Bookmark) -> Result<(), Broken> {
        // `INTERNAL_MARK` is an SQL comment. It keeps users from reusing this cached statement, which would bypass the
        // authorizer.
        let store =
            self.connection.prepare_cached(&[INTERNAL_MARK, "UPDATE _slimcluster_state SET bookmark = ?"].concat());
        store
            .and_then(|mut store| store.execute([bookmark.to_bytes()]))
            .and_then(|_| self.run("COMMIT"))
            .map_err(Broken::of)
    }

    /// If this fails, the next connection begins without the transaction.
    pub(super) fn roll_back(&self) {
        self.on_rollback();
        if !self.connection.is_autocommit() && self.run("ROLLBACK").is_err() {
            self.mark_stale();
        }
        // Discard the file error of the failed batch, so that it is not blamed on the next one.
        take_file_error();
    }
}

/// The steps of a command.
impl Writer {
    /// Forgets everything of the previous command.
    pub(super) fn begin_command(&self, seed: u64, steps: u64) {
        ffi::forget_last_rowid(&self.connection);
        let mut shared = lock(&self.shared);
        shared.random = seed;
        shared.steps_left = steps;
        shared.last_changes = 0;
        shared.changes = Changes::default();
    }

    /// Runs `run` under the authorizer's rules for this author. SQLite may compile a statement again while it runs, so
    /// the rules hold for all of `run`.
    pub(super) fn as_author<T>(&self, author: Author, run: impl FnOnce() -> T) -> T {
        lock(&self.shared).rules.begin_statement(author);
        let result = run();
        if lock(&self.shared).rules.end_statement() {
            // A statement from before a change of the schema would first take some steps in vain.
            self.connection.flush_prepared_statement_cache();
        }
        result
    }

    /// The rows that the connection has changed, and those that SQLite's update hook has reported in this command.
    pub(super) fn count_changes(&self) -> (u64, u64) {
        (self.connection.total_changes(), lock(&self.shared).changes.count)
    }

    /// Returns how many rows the statement itself has changed. `before` is from [`Writer::count_changes`].
    pub(super) fn end_statement(&self, before: (u64, u64), params: &[Value]) -> u64 {
        let mut shared = lock(&self.shared);
        let all = self.connection.total_changes() - before.0;
        let reported = shared.changes.count - before.1;
        // After other statements than INSERT, UPDATE and DELETE, SQLite still names the changes of an earlier one.
        let own = if all > 0 && !shared.rules.has_changed_schema { self.connection.changes() } else { 0 };
        // The update hook misses some rows, such as those of a table without rowids. The digest, by which nodes compare
        // their changes, then takes their number and the parameters in place of their contents.
        if all > reported {
            shared.changes.on_unreported(own, params);
        }
        shared.last_changes = own;
        own
    }

    pub(super) fn add_changes_to(&self, digest: &mut Digest) -> Result<(), DiskError> {
        let changes = std::mem::take(&mut lock(&self.shared).changes);
        changes.add_to(digest, &self.connection);
        // `add_to` ignores the errors of its queries. A failure of a file must still be reported, or the digest would
        // be wrong.
        take_file_error().map_or(Ok(()), Err)
    }

    /// The reason why the authorizer, a function or the VFS has refused the last statement.
    pub(super) fn take_refusal(&self) -> Option<String> {
        lock(&self.shared).rules.refusal.take().or_else(vfs::take_refusal)
    }

    /// The value of a `PRAGMA foreign_keys` in the last statement of a migration.
    pub(super) fn take_foreign_keys(&self) -> Option<bool> {
        lock(&self.shared).rules.foreign_keys.take()
    }

    /// Whether the command has used the rowid `i64::MAX`, after which SQLite would choose rowids at random.
    pub(super) fn has_largest_rowid(&self) -> bool {
        lock(&self.shared).changes.has_largest_rowid
    }

    pub(super) fn is_stopping(&self) -> bool {
        lock(&self.shared).is_stopping.load(Ordering::Relaxed)
    }
}
