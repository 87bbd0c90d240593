//! The trace hook of each connection to a shared database. A program may replace it by its own.
//!
//! It tells whether a driver will see the result of a commit. Outside a transaction, `INSERT .. RETURNING` commits after
//! its last row. But `fetch_one`, `query_row` and `get_result` take the first row, reset the statement, and ignore the
//! error of that reset.

use std::cell::Cell;
use std::ffi::{c_int, c_uint, c_void};
use std::ptr;

use libsqlite3_sys::*;

use super::rollback;
use super::vfs::is_ours;

// `SQLITE_TRACE_STMT` and `SQLITE_TRACE_PROFILE`, whose type differs between the versions of `libsqlite3-sys`.
const BEGINS: c_uint = 1;
/// This event follows a commit in `sqlite3_step`, and precedes one in `sqlite3_reset`.
const ENDS: c_uint = 2;

thread_local! {
    /// The write whose rows the driver still reads.
    static FOLLOWED: Cell<*mut sqlite3_stmt> = const { Cell::new(ptr::null_mut()) };
}

pub(super) fn is_followed(statement: *mut sqlite3_stmt) -> bool {
    FOLLOWED.get() == statement
}

/// SQLite calls this for each new connection of the process. The type of the message differs between the versions.
pub(super) unsafe extern "C" fn on_open<M>(
    connection: *mut sqlite3,
    _: *mut M,
    _: *const sqlite3_api_routines,
) -> c_int {
    // SAFETY: the connection is open, and its name is null or a C string.
    unsafe {
        if is_ours(sqlite3_db_filename(connection, c"main".as_ptr())) {
            sqlite3_trace_v2(connection, BEGINS | ENDS, Some(hook), connection.cast());
        }
    }
    SQLITE_OK
}

unsafe extern "C" fn hook(event: c_uint, connection: *mut c_void, statement: *mut c_void, sql: *mut c_void) -> c_int {
    let (connection, statement) = (connection.cast(), statement.cast());
    if event == ENDS {
        FOLLOWED.with(|followed| followed.update(|it| if it == statement { ptr::null_mut() } else { it }));
        return 0;
    }
    // SAFETY: SQLite passes a statement that is about to run, and its text.
    unsafe {
        if sqlite3_stmt_readonly(statement) == 0 && sqlite3_column_count(statement) > 0 {
            FOLLOWED.set(statement);
        }
        rollback::prepare(connection, sql.cast());
    }
    0
}
