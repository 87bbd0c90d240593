//! Leads from an open file to the SQLite connection that owns it, and to the statements that this connection runs.
//!
//! SQLite does not tell a VFS which statement asks for a lock or commits, so this file inspects the running statements.
//! Its methods run within calls of that connection, so no other thread uses the connection meanwhile.
//!
//! `Hooks` is this crate's state of a connection. Its *veto* can still turn the result of one watched statement into an
//! error, after SQLite has computed it (`ffi/veto.rs`).

use std::cell::OnceCell;
use std::ffi::CStr;
use std::ptr;
use std::sync::Arc;

use libsqlite3_sys::*;

use super::hooks::Hooks;
use super::vfs::is_ours;
use crate::session::{Statement, StatementKind};

#[derive(Default)]
pub(super) struct Owner {
    /// Points to SQLite's own pointer to the connection. Null for a journal.
    connection: *const *mut sqlite3,
    hooks: OnceCell<Arc<Hooks>>,
}

/// The statement that asks for a lock.
pub(super) struct LockRequester {
    pub statement: Statement,
    /// Whether it may read commits that the log has not decided yet. That is safe if it is a part of a transaction, or
    /// if the veto can still fail it.
    pub may_read_pending: bool,
}

impl Owner {
    /// # Safety
    /// During each later call on the file, `connection` points to the connection that makes the call.
    pub unsafe fn connect(&mut self, connection: *const *mut sqlite3) {
        self.connection = connection;
    }

    /// # Safety
    /// The file is a journal of the connection with this main file.
    pub unsafe fn belong_to(&mut self, main: &str) {
        // SAFETY: see above.
        self.hooks = unsafe { Hooks::of(main.as_bytes()) }.map(OnceCell::from).unwrap_or_default();
    }

    pub fn hooks(&self) -> Option<&Hooks> {
        if self.hooks.get().is_none() {
            // SAFETY: see `connect`.
            let hooks = unsafe { Hooks::of(self.shared_main_path()?.to_bytes()) }?;
            self.hooks.get_or_init(|| hooks);
        }
        self.hooks.get().map(Arc::as_ref)
    }

    /// Finds the statement that asks for a lock. A statement with a row only waits for the program, so it is skipped. A
    /// write is preferred, because it may run queries of its own, as with a full-text index.
    pub fn requester(&self) -> LockRequester {
        // SAFETY: the statements live during this call. These functions only read fields.
        unsafe {
            let working = self.running().filter(|statement| sqlite3_data_count(*statement) == 0);
            // `sqlite3_stmt_readonly` is 0 for a write, so the minimum prefers one.
            let Some(requester) = working.min_by_key(|statement| sqlite3_stmt_readonly(*statement)) else {
                return LockRequester { statement: Statement::default(), may_read_pending: false };
            };
            let statement = describe(requester);
            let is_autocommit_write = sqlite3_stmt_readonly(requester) == 0 && !statement.is_of_transaction;
            // The veto watches a write outside a transaction, to fail it if it reads a commit that is then lost.
            let watcher = self.hooks().filter(|hooks| is_autocommit_write && statement.has_sql() && hooks.can_veto());
            watcher.inspect(|hooks| hooks.veto.watch(requester));
            let may_read_pending = statement.is_of_transaction || watcher.is_some();
            // A query could begin a guarded transaction, whose guard must see each start of work on the whole file.
            let escapes_guard = statement.kind == StatementKind::Query
                && (statement.is_about_whole_file || self.hooks().is_some_and(Hooks::may_miss_whole_file_work));
            LockRequester { statement, may_read_pending: may_read_pending && !escapes_guard }
        }
    }

    /// Whether the connection was opened on a local file. It has no hook, and its pragmas go to that file.
    pub fn is_local(&self) -> bool {
        !self.connection.is_null() && self.shared_main_path().is_none()
    }

    /// Whether the program is between two rows of a query.
    pub fn has_open_query(&self) -> bool {
        // SAFETY: the statement lives during this call. These functions only read fields.
        self.running().any(|it| unsafe { sqlite3_data_count(it) > 0 && sqlite3_stmt_readonly(it) != 0 })
    }

    /// Whether a query is on its way to a first row, and no write runs. Later steps look like a cursor that only waits.
    pub fn begins_query(&self) -> bool {
        // SAFETY: the statements live during this call. These functions only read fields.
        unsafe {
            self.running().all(|statement| sqlite3_stmt_readonly(statement) != 0)
                && self.running().any(|statement| sqlite3_data_count(statement) == 0)
        }
    }

    /// Whether the driver has taken a row of a write as its success, and may ignore the error of its commit. That is so
    /// if it resets the write outside a transaction, instead of stepping it to its end.
    pub fn ignores_commit_error(&self) -> bool {
        // SAFETY: the statement lives during this call. These functions only read fields.
        self.running().any(|statement| unsafe {
            sqlite3_data_count(statement) > 0
                && sqlite3_stmt_readonly(statement) == 0
                && sqlite3_get_autocommit(sqlite3_db_handle(statement)) != 0
                && !self.hooks().is_some_and(|hooks| hooks.is_still_stepped(statement))
        })
    }

    /// The path of the connection's main database, if that is a replicated one.
    fn shared_main_path(&self) -> Option<&CStr> {
        // SAFETY: see `connect`. The name is null or a C string.
        unsafe {
            let path = sqlite3_db_filename(*self.connection.as_ref()?, c"main".as_ptr());
            is_ours(path).then(|| CStr::from_ptr(path))
        }
    }

    fn running(&self) -> impl Iterator<Item = *mut sqlite3_stmt> {
        // SAFETY: see `connect`.
        unsafe { self.connection.as_ref().into_iter().flat_map(|connection| running(*connection)) }
    }
}

/// # Safety
/// The caller runs within a call of the connection, so no other thread can change its list of statements.
pub(super) unsafe fn statements(connection: *mut sqlite3) -> impl Iterator<Item = *mut sqlite3_stmt> {
    // SAFETY: see above.
    let after = move |last: &_| Some(unsafe { sqlite3_next_stmt(connection, *last) }).filter(|next| !next.is_null());
    std::iter::successors(after(&ptr::null_mut()), after)
}

/// The statements that have begun, and have neither ended nor been reset.
///
/// # Safety
/// Like [`statements`].
pub(super) unsafe fn running(connection: *mut sqlite3) -> impl Iterator<Item = *mut sqlite3_stmt> {
    // SAFETY: see above.
    unsafe { statements(connection).filter(|statement| sqlite3_stmt_busy(*statement) != 0) }
}

/// Classifies a statement by its SQL.
///
/// # Safety
/// The statement lives during this call.
pub(super) unsafe fn describe(statement: *mut sqlite3_stmt) -> Statement {
    // SAFETY: see above. Its text is null or a C string.
    unsafe {
        let sql = sqlite3_sql(statement);
        if sql.is_null() {
            return Statement::default();
        }
        let is_in_transaction = sqlite3_get_autocommit(sqlite3_db_handle(statement)) == 0;
        Statement::new(CStr::from_ptr(sql).to_bytes(), sqlite3_stmt_readonly(statement) != 0, is_in_transaction)
    }
}
