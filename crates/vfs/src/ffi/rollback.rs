//! Lets sqlx roll back a transaction that SQLite has already ended after a failure.
//!
//! Before 0.9.1, sqlx counts a transaction as open until its `ROLLBACK` succeeds. The connection goes back to the pool,
//! and turns later transactions into savepoints. After one of these is rolled back, all "commits" stay uncommitted.
//! A local file hardly ever fails a commit, but a cluster does. So a trace hook gives the `ROLLBACK` a transaction to end.

use std::ffi::{CStr, CString, c_int, c_uint, c_void};
use std::ptr;

use libsqlite3_sys::{
    sqlite3, sqlite3_db_handle, sqlite3_exec, sqlite3_get_autocommit, sqlite3_stmt, sqlite3_trace_v2,
};

/// `SQLITE_TRACE_STMT`, whose type differs between the versions of `libsqlite3-sys`.
const BEFORE_EACH_STATEMENT: c_uint = 1;
/// Marks a transaction that this hook has opened. It lacks the earlier writes, so it must never commit.
const STAND_IN: &str = "slimcluster_stand_in";

/// # Safety
/// The connection is open, and this thread may use it.
pub(super) unsafe fn watch(connection: *mut sqlite3) {
    // SAFETY: see above. This only sets fields.
    unsafe { sqlite3_trace_v2(connection, BEFORE_EACH_STATEMENT, Some(before_statement), ptr::null_mut()) };
}

unsafe extern "C" fn before_statement(_: c_uint, _: *mut c_void, statement: *mut c_void, sql: *mut c_void) -> c_int {
    // SAFETY: SQLite passes a statement that is about to run, and its text. The statements of this hook come here too,
    // but as comments.
    unsafe {
        let connection = sqlite3_db_handle(statement.cast::<sqlite3_stmt>());
        let run = |sql: String| {
            let sql = CString::new(sql).unwrap_or_default();
            sqlite3_exec(connection, sql.as_ptr(), None, ptr::null_mut(), ptr::null_mut()) == 0
        };
        let (sql, has_ended) = (CStr::from_ptr(sql.cast()).to_string_lossy(), sqlite3_get_autocommit(connection) != 0);
        let depth = sql.strip_prefix("ROLLBACK TO SAVEPOINT _sqlx_savepoint_").and_then(|it| it.parse::<u16>().ok());
        match (&*sql, depth) {
            ("ROLLBACK", _) if has_ended => drop(run("BEGIN".to_owned())),
            (_, Some(depth)) if has_ended => {
                let savepoints: String = (1..=depth).map(|it| format!("SAVEPOINT _sqlx_savepoint_{it};")).collect();
                run(format!("BEGIN; SAVEPOINT {STAND_IN}; {savepoints}"));
            }
            // The first of these statements fails in any other transaction.
            ("COMMIT", _) if !has_ended => drop(run(format!("RELEASE {STAND_IN}; ROLLBACK"))),
            _ if has_ended && sql.starts_with("BEGIN") => drop(sqlite3_trace_v2(connection, 0, None, ptr::null_mut())),
            _ => {}
        }
    }
    0
}
