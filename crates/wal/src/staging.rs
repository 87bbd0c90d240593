//! Makes the restore of a backup atomic. The new *store* (a node's identity, log and snapshots) is built in a subfolder
//! of the data directory, and moved up when it is complete. So an interrupted restore leaves no partial store, and a
//! node without a cluster may use the directory meanwhile.
//!
//! The folder is named `restore.incoming` while it is written. Its rename to `restore.import` is the commit point:
//! after a crash, the next start finishes the move.
//!
//! An operator's restore also creates the file `restore.begun`, until the move is done. No node starts while that file
//! exists, because it would serve an empty state, or the one that the operator wanted to replace.
//!
//! A restored node creates the empty file `restore.refused` if its original cluster still works (rule 46). The next
//! restore removes it. Release 0.1.6 ignores the file, so it needs no format version.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use slimcluster_core::log::recovery::{REFUSAL_FILE, original_in};
use slimcluster_core::log::storage::{Phase, Recovered};

use crate::backup::BackupError;
use crate::directory::Directory;
use crate::files::{open_for_sync, patiently, remove_file, rename};
use crate::fsync::sync_all;
use crate::identity::{self, IdentityFile};
use crate::inspect::inspect_store;
use crate::machine_files::unless_missing;
use crate::mutants::PlantedBug;
use crate::recovery::check_unfinished;
use crate::stores::{self, Stores};
use crate::{Disk, StdDisk, snapshots};

const INCOMING: &str = "restore.incoming";
const BEGUN: &str = "restore.begun";
const COMMITTED: &str = "restore.import";
pub(crate) const NAMES: [&str; 4] = [INCOMING, BEGUN, COMMITTED, REFUSAL_FILE];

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
    clear(&directory.join(INCOMING))?;
    // List the stores again, because the move may have added one. `locked.next` only names the directory here.
    Ok(has_no_data(&Stores::of(&locked.next)?))
}

/// Creates or removes the file `restore.begun`. Returns whether it existed before.
pub fn mark(directory: &Path, is_begun: bool) -> Result<bool, BackupError> {
    let _locked = Stores::lock(open(directory)?)?;
    let path = directory.join(BEGUN);
    let was_begun = path.exists();
    let changed = if is_begun { File::create(&path).map(drop) } else { unless_missing(remove_file(&path)) };
    changed.and_then(|()| sync_all(&open_for_sync(directory)?)).map_err(at(&path))?;
    Ok(was_begun)
}

/// The file or folder of an unfinished restore that keeps a node from starting here, if there is one. This first
/// completes a restore that has passed its commit point.
pub fn unfinished(directory: &Path) -> Result<Option<PathBuf>, BackupError> {
    let [committed, begun, incoming] = [COMMITTED, BEGUN, INCOMING].map(|name| directory.join(name));
    let exists = |path: &Path| path.try_exists().map_err(at(path));
    if !(exists(&committed)? || exists(&begun)? || exists(&incoming)?) {
        return Ok(None);
    }
    let stores = Stores::lock(open(directory)?)?;
    // A node of an older release has ignored these folders, and may have got data since.
    let is_blank = has_no_data(&stores);
    if is_blank || exists(&begun)? {
        move_up(directory).map_err(at(directory))?;
    }
    // A restore that still runs holds the lock of its folder.
    let is_abandoned = is_blank && exists(&incoming)? && Stores::lock(open(&incoming)?).is_ok();
    Ok(if exists(&begun)? {
        Some(begun)
    } else if is_abandoned {
        Some(incoming)
    } else {
        None
    })
}

/// Keeps the restored store from starting again.
pub fn refuse(directory: &Path) -> Result<(), BackupError> {
    let path = directory.join(REFUSAL_FILE);
    File::create(&path).and_then(|_| sync_all(&open_for_sync(directory)?)).map_err(at(&path))
}

/// The file that keeps the `recovered` store from starting, if there is one. It counts only for a restored store that
/// has never begun consensus: an older release may have put the store into service since.
pub fn refusal(directory: &Path, recovered: &Recovered) -> Result<Option<PathBuf>, BackupError> {
    let Phase::Formed { uuid, .. } = recovered.identity.phase else { return Ok(None) };
    let path = directory.join(REFUSAL_FILE);
    let is_refused = original_in(recovered.hard_state, uuid).is_some() && path.try_exists().map_err(at(&path))?;
    Ok(if is_refused { Some(path) } else { None })
}

impl Staging {
    pub fn begin(directory: &Path) -> Result<Staging, BackupError> {
        let next = Stores::of(&Directory::new(open(directory)?, PlantedBug::default()))?.next;
        let incoming = directory.join(INCOMING);
        clear(&incoming)?;
        open(&incoming)?;
        // A directory numbers its stores, and keeps replaced ones in folders `given-up-N`. An empty folder of the
        // previous number makes the new store take the right one.
        if next.store > 1 {
            open(&incoming.join(stores::folder(&next.of_store(next.store - 1))))?;
        }
        Ok(Staging { directory: directory.to_owned(), store: next.store })
    }

    /// The place for the new store.
    pub fn disk(&self) -> Result<Arc<dyn Disk>, BackupError> {
        open(&self.directory.join(INCOMING))
    }

    /// Moves the new store into the data directory. Fails if that directory has got data meanwhile.
    pub fn commit(self) -> Result<(), BackupError> {
        self.commit_if(has_no_data)
    }

    /// Like [`Staging::commit`], but also replaces a store with data. Its files move into a folder `given-up-N`.
    pub fn replace(self) -> Result<(), BackupError> {
        self.commit_if(|_| true)
    }

    fn commit_if(self, may_go: fn(&Stores) -> bool) -> Result<(), BackupError> {
        let directory = &self.directory;
        let stores = Stores::lock(open(directory)?)?;
        // Another number for the next store means that a store was created since the restore began.
        if !may_go(&stores) || stores.next.store != self.store {
            return Err(BackupError::NotEmpty { directory: directory.display().to_string() });
        }
        stores.in_use.iter().try_for_each(stores::give_up)?;
        // This rename is the commit point.
        let renamed = rename(&directory.join(INCOMING), &directory.join(COMMITTED));
        renamed.and_then(|()| move_up(directory)).map_err(at(directory))
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // The next start deletes a folder that stays.
        let _ = clear(&self.directory.join(INCOMING));
    }
}

/// Whether no store has an entry of a cluster beyond its first one. A node that has promised to form a cluster counts
/// as having data.
fn has_no_data(stores: &Stores) -> bool {
    stores.in_use.iter().all(|store| match IdentityFile::read(store).map(|file| file.identity.phase) {
        Ok(Phase::Fresh | Phase::JoinOnly { .. }) => true,
        Ok(Phase::Formed { .. }) => has_only_founding(store),
        Ok(_) => false,
        Err(_) => was_never_created(store),
    })
}

/// Whether a crash or a full disk has ended the creation of the store. The next start creates it anew, without data.
fn was_never_created(store: &Directory) -> bool {
    let Ok(names) = store.list() else { return false };
    names.iter().all(|name| name != identity::NAME) && check_unfinished(store, &names).is_ok()
}

/// Whether the store has nothing but the first entry of its cluster. Snapshots are checked first, because without one,
/// the log is short enough to read.
fn has_only_founding(store: &Directory) -> bool {
    store.list().is_ok_and(|names| names.iter().all(|name| snapshots::index(name).is_none()))
        && inspect_store(store, &mut |_| {}).is_ok_and(|found| found.log.last().index.0 <= 1)
}

/// Deletes a folder, unless another restore works in it.
fn clear(folder: &Path) -> Result<(), BackupError> {
    if !folder.exists() {
        return Ok(());
    }
    let locked = Stores::lock(open(folder)?)?;
    unless_missing(crate::os::remove_locked(folder, locked)).map_err(at(folder))
}

/// Moves the files of a committed restore into the data directory.
fn move_up(directory: &Path) -> io::Result<()> {
    let committed = directory.join(COMMITTED);
    if !committed.try_exists()? {
        return Ok(());
    }
    let mut names = fs::read_dir(&committed)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    // Move only the files of the store.
    names.retain(|name| name.to_str().and_then(stores::split).is_some());
    // A program without backups may have begun a store of its own since a crash.
    if let Some(name) = names.iter().find(|name| directory.join(name).exists()) {
        let text =
            format!("{name:?} is also in the folder {COMMITTED} of an interrupted restore: move that folder away");
        return Err(io::Error::other(text));
    }
    // Each step is durable before the next one: the commit, the moved files, and the removal of `restore.begun`.
    sync_all(&open_for_sync(directory)?)?;
    names.iter().try_for_each(|name| rename(&committed.join(name), &directory.join(name)))?;
    sync_all(&open_for_sync(directory)?)?;
    unless_missing(remove_file(&directory.join(REFUSAL_FILE)))?;
    unless_missing(remove_file(&directory.join(BEGUN)))?;
    sync_all(&open_for_sync(directory)?)?;
    patiently(|| fs::remove_dir_all(&committed))
}

fn open(directory: &Path) -> Result<Arc<dyn Disk>, BackupError> {
    Ok(Arc::new(StdDisk::open(directory).map_err(at(directory))?))
}

/// Returns a function that adds `path` to an I/O error.
fn at(path: &Path) -> impl Fn(io::Error) -> BackupError {
    |source| BackupError::Open { path: path.display().to_string(), source }
}

#[cfg(test)]
mod tests {
    use slimcluster_core::NodeId;
    use slimcluster_core::base::types::StoreId;
    use slimcluster_core::log::storage::Identity;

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
                fs::rename(data.path().join(INCOMING), data.path().join(COMMITTED)).unwrap();
                for entry in fs::read_dir(data.path().join(COMMITTED)).unwrap().flatten().take(moved) {
                    fs::rename(entry.path(), data.path().join(entry.file_name())).unwrap();
                }
            }
            is_blank(data.path()).unwrap();
            assert!(!data.path().join(INCOMING).exists() && !data.path().join(COMMITTED).exists());
            assert_eq!(identity(open(data.path()), 8).node, NodeId(if moved.is_some() { 7 } else { 8 }));
        }
    }

    #[test]
    fn only_the_end_of_a_restore_removes_its_mark() {
        let data = tempfile::tempdir().unwrap();
        assert!(!mark(data.path(), true).unwrap());
        drop(Staging::begin(data.path()).unwrap());
        assert!(is_blank(data.path()).unwrap());
        assert_eq!(unfinished(data.path()).unwrap(), Some(data.path().join(BEGUN)));

        fs::write(data.path().join("identity"), "old data").unwrap();
        let staging = Staging::begin(data.path()).unwrap();
        identity(staging.disk(), 7);
        staging.replace().unwrap();
        assert_eq!(unfinished(data.path()).unwrap(), None);
        assert_eq!(identity(open(data.path()), 8).node, NodeId(7));
        assert_eq!(fs::read(data.path().join("given-up-1/identity")).unwrap(), b"old data");
    }

    #[test]
    fn a_store_without_an_identity_is_blank_unless_it_has_data() {
        for has_snapshot in [false, true] {
            let data = tempfile::tempdir().unwrap();
            identity(open(data.path()), 1);
            fs::remove_file(data.path().join(identity::NAME)).unwrap();
            if has_snapshot {
                fs::write(data.path().join(snapshots::name(slimcluster_core::Index(5))), "state").unwrap();
            }
            assert_eq!(is_blank(data.path()).unwrap(), !has_snapshot);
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
