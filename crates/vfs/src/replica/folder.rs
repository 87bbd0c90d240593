//! The folder that appears in the address of a database: `files` in the data directory.
//!
//! The database itself is not stored there. But programs treat the address as a path: they check that its folder
//! exists, and keep files of their own in it.

use std::io;
use std::path::{Path, PathBuf};

use slimcluster::{Cluster, log};
use tempfile::TempDir;

use crate::base::address::{self, NO_FOLDER};

/// The database's real files have their own folder, which a repair or a restore replaces. This one stays.
const NAME: &str = "files";
/// SQLite allows 512 bytes for the whole path.
const PATH_BYTES_MAX: usize = 320;

pub(super) struct Folder {
    path: PathBuf,
    /// For a node without a data directory.
    _temporary: Option<TempDir>,
}

impl Folder {
    /// Picks the folder for the database `id`. After a failure, it is `NO_FOLDER`: a path that does not exist, but that
    /// the VFS accepts in addresses.
    pub fn choose(cluster: &Cluster, id: &str) -> Self {
        let folder = Folder::try_choose(cluster).unwrap_or_else(|error| {
            warn(cluster, id, &error);
            Folder { path: NO_FOLDER.into(), _temporary: None }
        });
        address::register_folder(&folder.path);
        folder
    }

    /// Creates the folder, and returns it. The next call tries again after a failure, such as a full disk.
    pub fn create(&self, cluster: &Cluster, id: &str) -> &Path {
        // A directory is created under the name of the database file. So an address that has lost its `vfs` parameter
        // fails, and so does a second process. Both would otherwise create a local database.
        if self.path != Path::new(NO_FOLDER)
            && let Err(error) = std::fs::create_dir_all(self.path.join(address::file_name(id)))
        {
            warn(cluster, id, &error);
        }
        &self.path
    }

    /// Deletes the directory of a removed database, which an earlier process may have created. The program's own files
    /// stay.
    pub fn remove(cluster: &Cluster, id: &str) {
        if let Some(data) = cluster.wal_directory() {
            let _ = std::fs::remove_dir(data.join(NAME).join(address::file_name(id)));
        }
    }

    fn try_choose(cluster: &Cluster) -> io::Result<Self> {
        let (path, _temporary) = match cluster.wal_directory() {
            Some(data) => (data.join(NAME), None),
            None => tempfile::tempdir().map(|it| (it.path().to_owned(), Some(it)))?,
        };
        if path.to_str().is_none_or(|path| path.len() > PATH_BYTES_MAX) {
            return Err(io::Error::other(format!(
                "give the data directory a path of less than {PATH_BYTES_MAX} bytes of UTF-8"
            )));
        }
        // In a URI, a leading `//` would begin the name of a host.
        Ok(Folder { path: path.components().collect(), _temporary })
    }
}

/// The database works without its folder, so a failure is only a warning.
fn warn(cluster: &Cluster, id: &str, error: &io::Error) {
    log!(
        WARN,
        node = cluster.node_name(),
        "the database {id:?} works, but the folder for the program's own files beside it cannot be created: {error}"
    );
}
