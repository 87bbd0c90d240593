//! `Wal`, the durable storage in a data directory. It checks the directory, and opens the write-ahead log of the crate
//! `slimcluster-wal` there.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use slimcluster_core::Durability;
use slimcluster_wal::file_system::{Caveat, caveat};
use slimcluster_wal::staging::{refusal, unfinished};
use slimcluster_wal::{Disk, FreshIds, Options, StdDisk};

use super::{OpenOptions, Opened, Storage, StorageError};
use crate::log;
use crate::os::descriptors;

/// Keeps everything that a restart needs in one directory. Every acknowledgement waits for a sync of the disk.
///
/// The directory belongs to one node of one cluster. If necessary, it is created, with access only for its owner.
///
/// A node that finds damage at its start gets the data again from the other nodes. It then moves the damaged files into
/// the folder `given-up-1` of the directory. [`Status::damage`](crate::Status::damage) has the reason.
#[derive(Clone, Debug)]
pub struct Wal {
    directory: PathBuf,
}

impl Wal {
    /// Uses this directory.
    pub fn at(directory: impl AsRef<Path>) -> Self {
        Wal { directory: directory.as_ref().to_owned() }
    }
}

impl Storage for Wal {
    fn open(&self, options: &OpenOptions) -> Result<Opened, StorageError> {
        let path = self.directory.display();
        if self.directory.as_os_str().is_empty() {
            return Err(StorageError::Failed("the data directory has no name: give Wal::at(..) a path".to_owned()));
        }
        if self.directory.exists() && !self.directory.is_dir() {
            return Err(StorageError::Failed(format!("the data directory {path} is a file: name a directory")));
        }
        let disk = StdDisk::open(&self.directory).map_err(|error| {
            StorageError::Failed(format!("the data directory {path} cannot be opened ({error}): {}", remedy(&error)))
        })?;
        // An interrupted restore leaves a file or folder behind. A start would otherwise form an empty cluster in its
        // place.
        if let Some(leftover) = unfinished(&self.directory).map_err(|error| StorageError::Failed(error.to_string()))? {
            return Err(StorageError::Failed(format!(
                "a restore into {path} has not finished: run it again. To start without it, delete {}",
                leftover.display()
            )));
        }
        // Mention a file system that needs care, such as one whose locks do not reach other hosts.
        match caveat(&self.directory) {
            Some(caveat @ (Caveat::LocalLock(_) | Caveat::NoDirectorySync)) => {
                log!(WARN, "the data directory {path}: {caveat}")
            }
            Some(caveat) => log!(INFO, "the data directory {path}: {caveat}"),
            None => {}
        }
        let opened = open_log_on(Arc::new(disk), Options::default(), options)?;
        match refusal(&self.directory, &opened.recovered).map_err(|error| StorageError::Failed(error.to_string()))? {
            None => Ok(opened),
            Some(file) => Err(StorageError::Failed(format!(
                "this node was restored from a backup, and an earlier start has found that the original cluster still \
                 works. To try a backup, restore it with --replace, --as and another cluster name. To replace that \
                 cluster, stop its nodes, delete {}, and start this node again",
                file.display()
            ))),
        }
    }

    fn durability(&self) -> Durability {
        Durability::Fsync
    }

    fn describe(&self) -> String {
        format!("the directory {}", self.directory.display())
    }

    fn wal_directory(&self) -> Option<&Path> {
        Some(&self.directory)
    }
}

fn remedy(error: &io::Error) -> &'static str {
    descriptors::remedy(error).unwrap_or(match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "free some space on its volume",
        ErrorKind::ReadOnlyFilesystem => "name one on a writable volume or, under systemd, add it to ReadWritePaths",
        _ => "name one that this user may write",
    })
}

/// Opens the log of [`Wal`] on any disk, such as one that fails in tests. Needs the feature `contract`.
///
/// # Errors
/// Like [`Storage::open`].
pub fn open_log_on(disk: Arc<dyn Disk>, sizes: Options, options: &OpenOptions) -> Result<Opened, StorageError> {
    let new_store_ids = FreshIds { node: options.node, store: options.store };
    // If the store is damaged, this creates a new one beside it, and `recovered` reports the damage.
    let (wal, recovered) = slimcluster_wal::Wal::open_or_repair(disk, sizes, &options.cluster_id, new_store_ids)?;
    let reader = Arc::new(wal.reader());
    let snapshots = Arc::new(wal.snapshots());
    Ok(Opened { recovered, writer: Box::new(wal), reader, snapshots })
}

#[cfg(test)]
mod tests {
    #[cfg(unix)] // The codes are those of Unix.
    #[test]
    fn the_remedy_fits_the_error() {
        use rustix::io::Errno;

        for (code, words) in [
            (Errno::MFILE, "ulimit -n"),
            (Errno::NFILE, "system"),
            (Errno::NOSPC, "space"),
            (Errno::ROFS, "ReadWritePaths"),
            (Errno::ACCESS, "write"),
        ] {
            assert!(super::remedy(&code.into()).contains(words), "{code}");
        }
    }
}
