//! The two operations that need SQLite's C interface or a raw connection handle, and therefore unsafe code.

use rusqlite::{Connection, ffi};
use slimcluster_vfs::direct::RawConnection;

/// Resets `last_insert_rowid()`, so that a call does not see the rowid of an earlier call on the same connection.
pub(crate) fn forget_last_rowid(connection: &Connection) {
    // SAFETY: The handle is that of an open connection of this thread.
    unsafe { ffi::sqlite3_set_last_insert_rowid(connection.handle(), 0) }
}

/// Adds this crate's SQL functions to a connection of the SQL shell.
pub(crate) fn add_functions(connection: &RawConnection<'_>) -> rusqlite::Result<()> {
    // SAFETY: The connection is open during this call, and rusqlite does not close a borrowed one.
    super::functions::add(&unsafe { Connection::from_handle(connection.as_ptr()) }?)
}
