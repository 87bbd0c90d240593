//! The file operations that switch a database from the statement engine of release 0.1.2 to the page engine. Each is
//! safe to repeat after a crash. A *bookmark* is the position of the last log entry that a file has applied.
//!
//! During the conversion, the old database is the *main file*, and the page store (the files of the page engine) builds
//! the *converted file* beside it.

use std::fs;
use std::io::{ErrorKind, Write as _};
use std::path::Path;

use slimcluster::disk::{Bookmark, DiskError};
use slimcluster_pages::{CONVERTED_FILE, MAIN_FILE};

use super::statements::{SHARED_MEMORY, WAL};
use crate::machine::PageStore;
use crate::machine::folder::{remove, remove_file, rename_to_main_file, sync, with_path};

/// This file exists during the conversion. It holds two synced bookmarks: that of the old file, and that of the page
/// store.
const CONVERTING: &str = "converting.note";

pub(super) fn exists(folder: &Path, name: &str) -> Result<bool, DiskError> {
    with_path(folder, folder.join(name).try_exists())
}

/// Deletes all files. The WAL goes first, or after a crash SQLite could apply it to the next database file.
pub(super) fn clear(folder: &Path) -> Result<(), DiskError> {
    remove(folder, &[WAL, SHARED_MEMORY, MAIN_FILE])?;
    for entry in with_path(folder, fs::read_dir(folder))? {
        let path = with_path(folder, entry)?.path();
        if path.is_file() {
            remove_file(&path)?;
        }
    }
    sync(folder)
}

/// Makes the converted file the main file. The page store must be synced.
pub(super) fn replace_by_converted(store: &PageStore, folder: &Path) -> Result<(), DiskError> {
    remove(folder, &[WAL, SHARED_MEMORY, CONVERTING])?;
    rename_to_main_file(folder, &folder.join(CONVERTED_FILE))?;
    // Tell the open page store about the new name, or it would report its file as deleted.
    store.folder.iter().for_each(|folder| folder.note_main_renamed());
    Ok(())
}

/// Records the synced bookmarks. This file needs no sync itself, because older bookmarks are still valid lower bounds.
pub(super) fn write_synced_bookmarks(folder: &Path, bookmarks: [Bookmark; 2]) -> Result<(), DiskError> {
    let path = folder.join(CONVERTING);
    let file = fs::File::options().write(true).create(true).truncate(false).open(&path);
    with_path(&path, file.and_then(|mut file| file.write_all(&bookmarks.map(Bookmark::to_bytes).concat())))
}

/// The bookmarks of the old file and of the page store at their last common sync. Returns `None` outside a conversion.
pub(super) fn read_synced_bookmarks(folder: &Path) -> Result<Option<[Bookmark; 2]>, DiskError> {
    let path = folder.join(CONVERTING);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        bytes => with_path(&path, bytes)?,
    };
    let (old, pages) = bytes.split_at(bytes.len() / 2);
    // A crash may have left the file empty.
    Ok(Some([old, pages].map(|bytes| Bookmark::from_bytes(bytes).unwrap_or_default())))
}
