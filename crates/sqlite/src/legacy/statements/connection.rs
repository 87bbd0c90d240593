//! The parts that the writer and the queries of this engine share.

use std::path::Path;

use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags};
use slimcluster::disk::{Bookmark, DiskError};

use super::rules::OWN_MARK;
use super::vfs;
use crate::sql::connection;
use crate::sql::fault::{node_error, take_trouble};

/// The size of one value, and of one stored row.
pub(super) const VALUE_BYTES_MAX: i32 = 16 << 20;

pub(crate) fn connect(path: &Path, access: OpenFlags) -> rusqlite::Result<Connection> {
    take_trouble();
    vfs::work_on(path);
    let connection = connection::open(path, access, vfs::name(), VALUE_BYTES_MAX)?;
    // A checkpoint would change the main file under an image.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    Ok(connection)
}

pub(crate) fn bookmark(connection: &Connection) -> Result<Bookmark, DiskError> {
    let query = connection.prepare_cached(&[OWN_MARK, "SELECT bookmark FROM _slimcluster_state"].concat());
    let bytes: Option<Vec<u8>> =
        query.and_then(|mut query| query.query_row([], |row| row.get(0))).map_err(node_error)?;
    bytes.map_or(Ok(Bookmark::default()), |bytes| Bookmark::from_bytes(&bytes))
}
