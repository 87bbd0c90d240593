//! The folder in the address of a database. Programs check that it exists, and keep files of their own in it.

use std::io;
use std::path::PathBuf;

use slimcluster::{Cluster, log};
use tempfile::TempDir;

use crate::address::{self, NO_FOLDER};

/// The store has its own folder, which a repair or a restore replaces. This one stays.
const NAME: &str = "files";
/// SQLite allows 512 bytes for the whole path.
const PATH_BYTES_MAX: usize = 320;

pub(super) struct Folder {
    pub path: PathBuf,
    /// For a node without a data directory.
    _temporary: Option<TempDir>,
}

impl Folder {
    /// The database works without its folder, so a failure is only a warning.
    pub fn create(cluster: &Cluster, id: &str) -> Self {
        Folder::try_create(cluster, id).unwrap_or_else(|error| {
            log!(WARN, node = cluster.node_name(), "the folder in the address of {id:?} does not exist: {error}");
            Folder { path: NO_FOLDER.into(), _temporary: None }
        })
    }

    fn try_create(cluster: &Cluster, id: &str) -> io::Result<Self> {
        let folder = match cluster.wal_directory() {
            Some(data) => Folder { path: data.join(NAME), _temporary: None },
            None => tempfile::tempdir().map(|it| Folder { path: it.path().to_owned(), _temporary: Some(it) })?,
        };
        if folder.path.to_str().is_none_or(|path| path.len() > PATH_BYTES_MAX) {
            return Err(io::Error::other(format!(
                "give the data directory a path of less than {PATH_BYTES_MAX} bytes of UTF-8"
            )));
        }
        // A directory stands at the place of the file. So an address that has lost its `vfs` fails, and so does a
        // second process. Both would otherwise create a local database.
        std::fs::create_dir_all(folder.path.join(address::file_name(id)))?;
        Ok(folder)
    }
}
