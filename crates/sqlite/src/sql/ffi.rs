//! Calls of SQLite's C interface.

use rusqlite::{Connection, ffi};
use slimcluster_vfs::direct::RawConnection;

pub(crate) fn forget_last_rowid(connection: &Connection) {
    // SAFETY: The handle is that of an open connection of this thread.
    unsafe { ffi::sqlite3_set_last_insert_rowid(connection.handle(), 0) }
}

pub(crate) fn add_functions(connection: &RawConnection<'_>) -> rusqlite::Result<()> {
    // SAFETY: The connection is open during this call, and rusqlite does not close a borrowed one.
    super::functions::add(&unsafe { Connection::from_handle(connection.as_ptr()) }?)
}
