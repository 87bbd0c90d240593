//! Builds a store in a folder of the data directory, and moves it up when it is whole. So an interrupted restore leaves
//! no half store, and a node without a cluster may use the directory meanwhile.
//!
//! The folder is named `restore.incoming` while it grows, and `restore.import` from the moment at which it counts.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use slimcluster_core::storage::Phase;

use crate::backup::BackupError;
use crate::device::Directory;
use crate::identity::IdentityFile;
use crate::inspect::inspect_store;
use crate::machine_files::unless_missing;
use crate::mutants::Planted;
use crate::stores::{self, Stores};
use crate::{Disk, StdDisk, snapshots};

const GROWING: &str = "restore.incoming";
const WHOLE: &str = "restore.import";

/// Dropping this value deletes the unfinished store.
#[derive(Debug)]
pub struct Staging {
    directory: PathBuf,
    /// The number that the new store has in both places.
    store: u32,
}

/// Whether no store of the directory has data of a cluster. One that cannot be read counts as data. This first
/// completes or deletes an interrupted restore.
pub fn is_blank(directory: &Path) -> Result<bool, BackupError> {
    let locked = Stores::lock(open(directory)?)?;
    move_up(directory).map_err(at(directory))?;
    clear(&directory.join(GROWING))?;
    Ok(has_no_data(&Stores::of(&locked.next)?))
}

impl Staging {
    pub fn begin(directory: &Path) -> Result<Staging, BackupError> {
        let next = Stores::of(&Directory::new(open(directory)?, Planted::default()))?.next;
        let growing = directory.join(GROWING);
        clear(&growing)?;
        open(&growing)?;
        // A new store takes the number after those that were given up.
        if next.store > 1 {
            open(&growing.join(stores::folder(&next.of_store(next.store - 1))))?;
        }
        Ok(Staging { directory: directory.to_owned(), store: next.store })
    }

    /// The place for the new store.
    pub fn disk(&self) -> Result<Arc<dyn Disk>, BackupError> {
        open(&self.directory.join(GROWING))
    }

    /// Makes the new store that of the directory, unless that has got data meanwhile.
    pub fn commit(self) -> Result<(), BackupError> {
        let directory = &self.directory;
        let stores = Stores::lock(open(directory)?)?;
        if !has_no_data(&stores) || stores.next.store != self.store {
            return Err(BackupError::NotEmpty { directory: directory.display().to_string() });
        }
        stores.in_use.iter().try_for_each(stores::give_up)?;
        let renamed = fs::rename(directory.join(GROWING), directory.join(WHOLE));
        renamed.and_then(|()| move_up(directory)).map_err(at(directory))
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // The next start deletes a folder that stays.
        let _ = clear(&self.directory.join(GROWING));
    }
}

fn has_no_data(stores: &Stores) -> bool {
    stores.in_use.iter().all(|store| match IdentityFile::read(store).map(|file| file.identity.phase) {
        Ok(Phase::Fresh | Phase::JoinOnly { .. }) => true,
        Ok(Phase::Formed { .. }) => has_only_founding(store),
        _ => false,
    })
}

/// Without a snapshot, the log is short enough to read.
fn has_only_founding(store: &Directory) -> bool {
    store.list().is_ok_and(|names| names.iter().all(|name| snapshots::index(name).is_none()))
        && inspect_store(store, &mut |_| {}).is_ok_and(|found| found.log.last().index.0 <= 1)
}

/// Deletes a folder, unless another restore works in it.
fn clear(folder: &Path) -> Result<(), BackupError> {
    if !folder.exists() {
        return Ok(());
    }
    let _locked = Stores::lock(open(folder)?)?;
    unless_missing(fs::remove_dir_all(folder)).map_err(at(folder))
}

fn move_up(directory: &Path) -> io::Result<()> {
    let whole = directory.join(WHOLE);
    if !whole.try_exists()? {
        return Ok(());
    }
    let mut names = fs::read_dir(&whole)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| name.to_str().and_then(stores::split).is_some());
    // A program without backups may have begun a store of its own since a crash.
    if let Some(name) = names.iter().find(|name| directory.join(name).exists()) {
        let text = format!("{name:?} is also in the folder {WHOLE} of an interrupted restore: move that folder away");
        return Err(io::Error::other(text));
    }
    File::open(directory)?.sync_all()?;
    names.iter().try_for_each(|name| fs::rename(whole.join(name), directory.join(name)))?;
    File::open(directory)?.sync_all()?;
    fs::remove_dir_all(whole)
}

fn open(directory: &Path) -> Result<Arc<dyn Disk>, BackupError> {
    Ok(Arc::new(StdDisk::open(directory).map_err(at(directory))?))
}

fn at(path: &Path) -> impl Fn(io::Error) -> BackupError {
    |source| BackupError::Open { path: path.display().to_string(), source }
}

#[cfg(test)]
mod tests {
    use slimcluster_core::NodeId;
    use slimcluster_core::storage::Identity;
    use slimcluster_core::types::StoreId;

    use super::*;
    use crate::{FreshIds, Options, Wal};

    /// Opens or creates a store.
    fn identity(disk: Result<Arc<dyn Disk>, BackupError>, id: u128) -> Identity {
        let ids = FreshIds { node: NodeId(id), store: StoreId(id) };
        Wal::open(disk.unwrap(), Options::default(), "shop", ids).unwrap().1.identity
    }

    #[test]
    fn a_crash_before_the_rename_leaves_nothing_and_one_after_it_the_whole_store() {
        for moved in [None, Some(0), Some(1), Some(2)] {
            let data = tempfile::tempdir().unwrap();
            let staging = Staging::begin(data.path()).unwrap();
            identity(staging.disk(), 7);
            std::mem::forget(staging);
            if let Some(moved) = moved {
                fs::rename(data.path().join(GROWING), data.path().join(WHOLE)).unwrap();
                for entry in fs::read_dir(data.path().join(WHOLE)).unwrap().flatten().take(moved) {
                    fs::rename(entry.path(), data.path().join(entry.file_name())).unwrap();
                }
            }
            is_blank(data.path()).unwrap();
            assert!(!data.path().join(GROWING).exists() && !data.path().join(WHOLE).exists());
            assert_eq!(identity(open(data.path()), 8).node, NodeId(if moved.is_some() { 7 } else { 8 }));
        }
    }

    #[test]
    fn a_store_without_a_cluster_gives_way_but_a_damaged_one_does_not() {
        for is_damaged in [false, true] {
            let data = tempfile::tempdir().unwrap();
            identity(open(data.path()), 1);
            let staging = Staging::begin(data.path()).unwrap();
            identity(staging.disk(), 7);
            if is_damaged {
                fs::write(data.path().join("identity"), "?").unwrap();
            }
            assert_eq!(staging.commit().is_err(), is_damaged);
            assert!(is_damaged || identity(open(data.path()), 8).node == NodeId(7));
        }
    }
}
