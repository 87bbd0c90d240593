//! The connection that a file belongs to. Its methods run within calls of that connection, so on the thread that has
//! it.

use std::ffi::CStr;
use std::ptr;

use libsqlite3_sys::*;

use super::vfs::is_ours;
use super::{rollback, trace};
use crate::session::Statement;

#[derive(Default)]
pub(super) struct Owner {
    /// Null for a journal.
    connection: *const *mut sqlite3,
}

impl Owner {
    /// # Safety
    /// During each later call on the file, `connection` points to the connection that makes the call.
    pub unsafe fn connect(&mut self, connection: *const *mut sqlite3) {
        self.connection = connection;
    }

    /// Returns `None` unless exactly one statement runs.
    pub fn running_statement(&self) -> Option<Statement> {
        let mut running = self.running();
        let (Some(statement), None) = (running.next(), running.next()) else { return None };
        // SAFETY: the statement lives during this call, and so does its text. These functions only read fields.
        unsafe {
            let sql = CStr::from_ptr(Some(sqlite3_sql(statement)).filter(|sql| !sql.is_null())?);
            let is_in_transaction = sqlite3_get_autocommit(sqlite3_db_handle(statement)) == 0;
            Some(Statement::new(sql.to_bytes(), sqlite3_stmt_readonly(statement) != 0, is_in_transaction))
        }
    }

    /// Whether the connection was opened on a local file. It has no hook, and its pragmas go to that file.
    pub fn is_local(&self) -> bool {
        // SAFETY: see `connect`. The name is null or a C string.
        unsafe { self.connection.as_ref().is_some_and(|it| !is_ours(sqlite3_db_filename(*it, c"main".as_ptr()))) }
    }

    /// Whether the driver has taken a row of a write as its success, and may ignore the error of its commit.
    pub fn ignores_commit_error(&self) -> bool {
        // SAFETY: the statement lives during this call. These functions only read fields.
        self.running().any(|statement| unsafe {
            sqlite3_data_count(statement) > 0
                && sqlite3_stmt_readonly(statement) == 0
                && sqlite3_get_autocommit(sqlite3_db_handle(statement)) != 0
                && !trace::is_followed(statement)
        })
    }

    /// The running statement fails, and SQLite may end its transaction.
    pub fn watch_rollback(&self) {
        if let Some(statement) = self.running().next() {
            // SAFETY: the statement lives during this call.
            rollback::watch(unsafe { sqlite3_db_handle(statement) });
        }
    }

    fn running(&self) -> impl Iterator<Item = *mut sqlite3_stmt> {
        let mut statement = ptr::null_mut();
        // SAFETY: see `connect`. No other thread can change the list of statements during a call of this connection.
        std::iter::from_fn(move || unsafe {
            loop {
                statement = sqlite3_next_stmt(*self.connection.as_ref()?, statement);
                if statement.is_null() || sqlite3_stmt_busy(statement) != 0 {
                    return (!statement.is_null()).then_some(statement);
                }
            }
        })
        .fuse()
    }
}
