//! Opens connections of the statement engine (release 0.1.2), for its writer and for queries. Also reads the
//! *bookmark*: the position of the last applied log entry, which is stored in the database itself.

use std::path::Path;

use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags};
use slimcluster::disk::{Bookmark, DiskError};

use super::rules::INTERNAL_MARK;
use super::vfs;
use crate::sql::connection;
use crate::sql::fault::{node_error, take_file_error};

/// The size of one value, and of one stored row.
pub(super) const VALUE_BYTES_MAX: i32 = 16 << 20;

pub(crate) fn connect(path: &Path, access: OpenFlags) -> rusqlite::Result<Connection> {
    // Discard a file error that earlier work has left on this thread.
    take_file_error();
    // The VFS puts temporary files beside the database.
    vfs::set_database_path(path);
    let connection = connection::open(path, access, vfs::name(), VALUE_BYTES_MAX)?;
    // A checkpoint on close would change the main file while it may be being copied to another node.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    Ok(connection)
}

pub(crate) fn bookmark(connection: &Connection) -> Result<Bookmark, DiskError> {
    // `INTERNAL_MARK` is an SQL comment that gives this statement its own entry in the statement cache. A user's
    // statement with the same text would otherwise reuse it, and bypass the authorizer.
    let query = connection.prepare_cached(&[INTERNAL_MARK, "SELECT bookmark FROM _slimcluster_state"].concat());
    let bytes: Option<Vec<u8>> =
        query.and_then(|mut query| query.query_row([], |row| row.get(0))).map_err(node_error)?;
    // The column is NULL until the first command is applied.
    bytes.map_or(Ok(Bookmark::default()), |bytes| Bookmark::from_bytes(&bytes))
}
