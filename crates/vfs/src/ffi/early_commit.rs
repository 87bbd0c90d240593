//! Commits a write with `RETURNING` before its first row.
//!
//! Outside a transaction, SQLite commits such a statement after its last row, or at its reset. But `fetch_one`,
//! `query_row` and `get_result` take the first row, and ignore the error of the reset. SQLite has made all changes
//! before that row, so the trace hook, which SQLite calls for each row, does this:
//!
//! 1. A statement fails on purpose. Its savepoint makes full-text indexes write their buffers, and its rollback makes
//!    all cursors let go of their pages.
//! 2. `sqlite3_db_cacheflush` writes each changed page that no cursor holds.
//! 3. SQLite drops all pages that are neither changed nor held. Only the first one may remain. **This proves for each
//!    statement that the flush is whole.** A part of it would be a damaged database.
//! 4. `sqlite3_serialize` copies the first page, while the file claims to have no other.
//! 5. The session commits. After a failure, the `veto` turns the row into an error.
//!
//! If a step before the last is not possible, SQLite commits as usual. If that commit then fails, and the driver would
//! ignore the error, the connection hangs: see `File::after_failure`.
//!
//! The *veto* is a progress handler that interrupts the statement (`ffi/veto.rs`). The *session* is the safe state
//! behind the database file, and `Hooks` is the state of the connection.
//!
//! Step 3 empties the connection's page cache. If SQLite was compiled with `SQLITE_ENABLE_MEMORY_MANAGEMENT`, it
//! empties the page caches of all connections.
//!
//! # Assumption: a write with `RETURNING` makes all its changes before its first row
//!
//! For each statement, step 3 checks that the flush has emptied the page cache. Otherwise the VFS uses the slow path
//! (see `ffi/mod.rs`). The VFS also checks that SQLite's own commit later writes identical database pages, and
//! otherwise replicates the difference in a second commit.

use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int, c_uint, c_void};
use std::sync::{Arc, OnceLock};
use std::{ptr, slice};

use libsqlite3_sys::*;

use super::file::File;
use super::hooks::{Hooks, release};
use super::owner::{describe, running};
use super::veto;

const FAILING_TABLE: &CStr = c"slimcluster_flush";
/// SQLite gives only a statement with several rows a savepoint.
const FAILING_WRITE: &CStr = c"INSERT INTO main.slimcluster_flush SELECT 1 UNION ALL SELECT 2";
/// A page in the cache has a header. Two headers, or one with the smallest page, take more than this.
const PAGE_OVERHEAD_MAX: i64 = 512;

/// Functions that are looked up at run time. Linking them would keep programs with an older SQLite from building.
struct NewFunctions {
    set_last_insert_rowid: unsafe extern "C" fn(*mut sqlite3, i64),
    serialize: unsafe extern "C" fn(*mut sqlite3, *const c_char, *mut i64, c_uint) -> *mut u8,
}

static NEW_FUNCTIONS: OnceLock<Option<NewFunctions>> = OnceLock::new();

#[derive(Default)]
pub(super) struct EarlyCommit {
    /// The memory of the caches when they hold no page.
    empty_bytes: Cell<i64>,
    /// While this is set, `PRAGMA page_count` answers 1, so that `sqlite3_serialize` copies only the first page.
    pub wants_first_page: Cell<bool>,
}

/// Looks the `NewFunctions` up, once. 216 and 263 are their positions in `sqlite3_api_routines`.
///
/// # Safety
/// `routines` is null, or the table that SQLite gives to an extension.
pub(super) unsafe fn find_functions(routines: *const sqlite3_api_routines) {
    let table = routines.cast::<usize>();
    // SAFETY: `sqlite3ext.h` only ever appends to the table. It has these two places from SQLite 3.39 on.
    NEW_FUNCTIONS.get_or_init(|| unsafe {
        if table.is_null() || sqlite3_libversion_number() < 3_039_000 {
            return None;
        }
        Some(NewFunctions {
            set_last_insert_rowid: table.add(216).cast::<Option<_>>().read()?,
            serialize: table.add(263).cast::<Option<_>>().read()?,
        })
    });
}

impl Hooks {
    /// Registers the virtual table for the statement that fails on purpose (step 1).
    pub(super) fn add_failing_table(self: &Arc<Self>) {
        // SAFETY: see `Hooks`. The module is static, and a new connection has no page.
        unsafe {
            sqlite3_create_module_v2(self.connection, FAILING_TABLE.as_ptr(), &MODULE, self.share(), Some(release))
        };
        self.early.empty_bytes.set(self.status(SQLITE_DBSTATUS_CACHE_USED));
    }

    /// A write with rows begins outside a transaction. Measures the empty caches for step 3, unless another statement
    /// still holds pages.
    pub(super) fn prepare_early_commit(&self) {
        if self.with_session(|session| session.is_reading()) == Some(false) {
            self.early.empty_bytes.set(self.shrink_caches());
        }
    }

    /// The statement has its first row. Runs the five steps.
    pub(super) fn commit_early(&self, statement: *mut sqlite3_stmt) {
        let Some(Some(functions)) = NEW_FUNCTIONS.get() else { return };
        if !self.nothing_else_decides(statement) {
            return;
        }
        // The session remembers by this description whether writes have followed earlier runs of the statement.
        // SAFETY: the statement runs.
        let facts = unsafe { describe(statement) };
        let Some(Some(page_bytes)) = self.with_session(|session| session.may_commit_early(facts)) else { return };
        let first_page = self.untraced(|| self.flush(functions, page_bytes));
        // A failure or an interrupt within those steps may have undone the statement.
        let is_intact = !self.is_write_lost() && self.with_session(|session| session.is_writing()) == Some(true);
        let commit = |file: &mut File| {
            file.call_session(SQLITE_IOERR, |session, owner| {
                // Without a whole flush, there is no page. SQLite then commits as usual, after the last row.
                let Some(page) = first_page else { return Ok(()) };
                session.write(0, &page)?;
                // With an open query, the connection keeps the write lock, because it cannot move to a newer version.
                session.commit_early(facts, owner.has_open_query())
            })
        };
        // If the write is undone or its commit fails, the veto turns the first row into an error.
        if !is_intact || self.with_file(commit) != Some(SQLITE_OK) {
            self.veto.fail_row(statement);
        }
    }

    /// Whether an early commit is safe. It needs a veto that works in this very step (`can_veto`, `was_called`). It is
    /// not safe if a commit hook or a deferred foreign key may still refuse the commit, or if another running write
    /// would be a part of it.
    fn nothing_else_decides(&self, statement: *mut sqlite3_stmt) -> bool {
        // SAFETY: see `Hooks`.
        unsafe {
            !self.is_in_transaction()
                && self.can_veto()
                && self.veto.was_called()
                // The address 0 means that the program has no commit hook.
                && veto::callbacks().is_some_and(|callbacks| callbacks.commit.read(self.connection) == 0)
                && self.status(SQLITE_DBSTATUS_DEFERRED_FKS) == 0
                && running(self.connection).all(|other| other == statement || sqlite3_stmt_readonly(other) != 0)
        }
    }

    /// Steps 1 to 4. Returns the first page, if all other changes are written.
    fn flush(&self, functions: &NewFunctions, page_bytes: u64) -> Option<Vec<u8>> {
        let connection = self.connection;
        // SAFETY: see `Hooks`. SQLite allocates the copy, and tells its size.
        unsafe {
            // The failing statement must not change what `last_insert_rowid` returns.
            let last_rowid = sqlite3_last_insert_rowid(connection);
            let code = self.run(FAILING_WRITE);
            (functions.set_last_insert_rowid)(connection, last_rowid);
            // `sqlite3_db_cacheflush` needs `cache_spill`. This pragma acts when it is compiled. Running it would make
            // all statements expire.
            let mut pragma = ptr::null_mut();
            sqlite3_prepare_v2(connection, c"PRAGMA cache_spill = ON".as_ptr(), -1, &mut pragma, ptr::null_mut());
            sqlite3_finalize(pragma);
            // Only `refuse_write` gives `SQLITE_NOTICE`, so this code proves that step 1 has run to its planned
            // failure.
            if code != SQLITE_NOTICE || sqlite3_db_cacheflush(connection) != SQLITE_OK {
                return None;
            }
            // Step 3: beyond their empty size, the caches may hold only one page and its header.
            let overhead = self.shrink_caches() - self.early.empty_bytes.get() - page_bytes as i64;
            if !(0..PAGE_OVERHEAD_MAX).contains(&overhead) {
                return None;
            }
            let mut bytes = 0;
            // Step 4. SQLite holds the first page for the whole transaction, so the flush has not written it.
            self.early.wants_first_page.set(true);
            let copy = (functions.serialize)(connection, c"main".as_ptr(), &mut bytes, 0);
            self.early.wants_first_page.set(false);
            let is_page = !copy.is_null() && bytes == page_bytes as i64;
            let page = is_page.then(|| slice::from_raw_parts(copy, bytes as usize).to_vec());
            sqlite3_free(copy.cast());
            page
        }
    }

    /// Drops all pages that SQLite can spare. Returns the bytes that remain.
    fn shrink_caches(&self) -> i64 {
        // SAFETY: see `Hooks`.
        unsafe { sqlite3_db_release_memory(self.connection) };
        self.status(SQLITE_DBSTATUS_CACHE_USED)
    }

    fn status(&self, subject: c_int) -> i64 {
        let mut value = -1;
        // SAFETY: see `Hooks`.
        unsafe { sqlite3_db_status(self.connection, subject, &mut value, &mut 0, 0) };
        value.into()
    }
}

/// A table that is in no schema, and refuses everything.
static MODULE: sqlite3_module = sqlite3_module {
    xConnect: Some(connect),
    xDisconnect: Some(disconnect),
    xBestIndex: Some(refuse_query),
    xUpdate: Some(refuse_write),
    // SAFETY: the other fields are a number and optional functions.
    ..unsafe { std::mem::zeroed() }
};

unsafe extern "C" fn connect(
    connection: *mut sqlite3,
    _: *mut c_void,
    _: c_int,
    _: *const *const c_char,
    table: *mut *mut sqlite3_vtab,
    _: *mut *mut c_char,
) -> c_int {
    // SAFETY: SQLite passes a connection and a place for the table, whose fields it fills.
    unsafe {
        let code = sqlite3_declare_vtab(connection, c"CREATE TABLE t (a)".as_ptr());
        if code == SQLITE_OK {
            *table = Box::into_raw(Box::new(std::mem::zeroed()));
        }
        code
    }
}

unsafe extern "C" fn disconnect(table: *mut sqlite3_vtab) -> c_int {
    // SAFETY: `connect` has made this box.
    drop(unsafe { Box::from_raw(table) });
    SQLITE_OK
}

extern "C" fn refuse_query(_: *mut sqlite3_vtab, _: *mut sqlite3_index_info) -> c_int {
    SQLITE_ERROR
}

/// No earlier step of the statement gives this code. SQLite writes each failure into the program's error log, where
/// this code marks a harmless line.
extern "C" fn refuse_write(_: *mut sqlite3_vtab, _: c_int, _: *mut *mut sqlite3_value, _: *mut i64) -> c_int {
    SQLITE_NOTICE
}
