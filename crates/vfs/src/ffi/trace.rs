//! The trace hook of each connection to a shared database. A program may replace it by its own.
//!
//! It tells whether a driver will see the result of a commit. Outside a transaction, `INSERT .. RETURNING` commits
//! after its last row. But `fetch_one`, `query_row` and `get_result` take the first row, reset the statement, and
//! ignore the error of that reset.

use std::cell::Cell;
use std::ffi::{c_int, c_uint, c_void};
use std::ptr;

use libsqlite3_sys::*;

use super::rollback;
use super::vfs::is_ours;

// `SQLITE_TRACE_STMT`, `_PROFILE` and `_ROW`, whose type differs between the versions of `libsqlite3-sys`.
const BEGINS: c_uint = 1;
/// This event follows a commit in `sqlite3_step`, and precedes one in `sqlite3_reset`.
const ENDS: c_uint = 2;
/// After a change of the schema, a statement ends and runs again without `BEGINS`. Only this event shows that.
const HAS_ROW: c_uint = 4;
/// A thread may use other connections between two rows. A write beyond this depth counts as not followed.
const FOLLOWED_MAX: usize = 4;

thread_local! {
    /// The writes whose rows the driver still reads. Free places are null.
    static FOLLOWED: [Cell<*mut sqlite3_stmt>; FOLLOWED_MAX] =
        const { [const { Cell::new(ptr::null_mut()) }; FOLLOWED_MAX] };
}

pub(super) fn is_followed(statement: *mut sqlite3_stmt) -> bool {
    FOLLOWED.with(|places| places.iter().any(|place| place.get() == statement))
}

fn replace_followed(old: *mut sqlite3_stmt, new: *mut sqlite3_stmt) {
    FOLLOWED.with(|places| places.iter().find(|place| place.get() == old).map(|place| place.set(new)));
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
            sqlite3_trace_v2(connection, BEGINS | ENDS | HAS_ROW, Some(hook), connection.cast());
        }
    }
    SQLITE_OK
}

unsafe extern "C" fn hook(event: c_uint, connection: *mut c_void, statement: *mut c_void, sql: *mut c_void) -> c_int {
    let connection = connection.cast();
    let statement = statement.cast();
    // SAFETY: SQLite passes a statement of this connection, and with `BEGINS` its text.
    unsafe {
        let is_write_with_rows = || sqlite3_stmt_readonly(statement) == 0 && sqlite3_column_count(statement) > 0;
        match event {
            BEGINS => rollback::prepare(connection, sql.cast()),
            HAS_ROW if is_write_with_rows() && !is_followed(statement) => replace_followed(ptr::null_mut(), statement),
            ENDS => replace_followed(statement, ptr::null_mut()),
            _ => {}
        }
    }
    0
}
