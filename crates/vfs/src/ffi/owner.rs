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
use crate::Failure;
use crate::session::{LockRequester, Statement, StatementKind};

#[derive(Default)]
pub(super) struct Owner {
    /// Points to SQLite's own pointer to the connection. Null for a journal.
    connection: *const *mut sqlite3,
    hooks: OnceCell<Arc<Hooks>>,
    /// The file is the connection's main database, and not one from `ATTACH`.
    pub is_main: bool,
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
    ///
    /// Fails if that statement must not run. `needs_lock` says that it asks for the write lock.
    pub fn requester(&self, needs_lock: bool) -> Result<LockRequester, Failure> {
        let request = self.hooks().and_then(Hooks::request);
        // SAFETY: the statements live during this call. These functions only read fields.
        unsafe {
            let working = self.running().filter(|statement| sqlite3_data_count(*statement) == 0);
            // `sqlite3_stmt_readonly` is 0 for a write, so the minimum prefers one.
            let requester = working.min_by_key(|statement| sqlite3_stmt_readonly(*statement));
            let statement = requester.map_or_else(Statement::default, |it| describe(it));
            let (Some(requester), Some(hooks)) = (requester, self.hooks()) else {
                return Ok(LockRequester { statement, request, has_veto: false });
            };
            hooks.check_columns(requester)?;
            let columns = sqlite3_column_count(requester);
            if needs_lock && statement.kind == StatementKind::Change {
                hooks.admit_write(columns)?;
            }
            // The hooks ask only the main database whether a transaction or a row must wait.
            let is_seen = self.is_main || !statement.is_of_transaction && columns == 0;
            let has_veto = is_seen && statement.has_sql() && hooks.can_veto();
            // The veto watches a write outside a transaction, to fail it if its reads turn out false.
            if has_veto && sqlite3_stmt_readonly(requester) == 0 && !statement.is_of_transaction {
                hooks.veto.watch(requester);
            }
            Ok(LockRequester { statement, request, has_veto })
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
