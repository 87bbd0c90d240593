//! Lets sqlx roll back a transaction that SQLite has already ended after a failure.
//!
//! Before 0.9.1, sqlx counts a transaction as open until its `ROLLBACK` succeeds. The connection goes back to the pool,
//! and turns later transactions into savepoints. After one of these is rolled back, all "commits" stay uncommitted.
//! A local file hardly ever fails a commit, but a cluster does. So the trace hook gives the `ROLLBACK` a transaction to
//! end.

use std::cell::Cell;
use std::ffi::{CStr, CString, c_char};
use std::ptr;

use libsqlite3_sys::{sqlite3, sqlite3_exec, sqlite3_get_autocommit};

/// Marks a transaction that this code has opened. It lacks the earlier writes, so it must never commit.
const STAND_IN: &str = "slimcluster_stand_in";

thread_local! {
    /// The connection whose statement has failed last. sqlx has a thread for each connection.
    static FAILED: Cell<*mut sqlite3> = const { Cell::new(ptr::null_mut()) };
}

pub(super) fn watch(connection: *mut sqlite3) {
    FAILED.set(connection);
}

/// Runs before each statement.
///
/// # Safety
/// The connection is open, this thread may use it, and `sql` is a C string.
pub(super) unsafe fn prepare(connection: *mut sqlite3, sql: *const c_char) {
    if FAILED.get() != connection {
        return;
    }
    // SAFETY: see above.
    let (sql, has_ended) = unsafe { (CStr::from_ptr(sql).to_string_lossy(), sqlite3_get_autocommit(connection) != 0) };
    if let Some(Ok(first)) = needed_before(&sql, has_ended).map(CString::new) {
        // SAFETY: see above. These statements come here too, but as comments.
        unsafe { sqlite3_exec(connection, first.as_ptr(), None, ptr::null_mut(), ptr::null_mut()) };
    }
    if sql == "ROLLBACK" || has_ended && sql.starts_with("BEGIN") {
        FAILED.set(ptr::null_mut());
    }
}

fn needed_before(sql: &str, has_ended: bool) -> Option<String> {
    match (sql, has_ended) {
        ("ROLLBACK", true) => Some("BEGIN".to_owned()),
        // The first of these statements fails in any other transaction.
        ("COMMIT", false) => Some(format!("RELEASE {STAND_IN}; ROLLBACK")),
        (_, true) => {
            let depth: u16 = sql.strip_prefix("ROLLBACK TO SAVEPOINT _sqlx_savepoint_")?.parse().ok()?;
            let savepoints: String = (1..=depth).map(|it| format!("SAVEPOINT _sqlx_savepoint_{it};")).collect();
            Some(format!("BEGIN; SAVEPOINT {STAND_IN}; {savepoints}"))
        }
        (_, false) => None,
    }
}
