//! The steps that change which files the folder of a database has. Each can be repeated after a crash.

use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;

use slimcluster::disk::{Bookmark, DiskError, disk_error};
use slimcluster_pages::{CONVERTED_FILE, MAIN_FILE};

use crate::statements::{SHARED_MEMORY, WAL, sync};

/// Holds the bookmark of an orderly stop. `slimcluster recover` ignores files with this ending.
const STOPPED: &str = "stopped.note";
/// Exists during the conversion. Holds a bookmark that the old file has synced, and one that the pages have.
const CONVERTING: &str = "converting.note";

pub(super) fn has(folder: &Path, name: &str) -> Result<bool, DiskError> {
    at(folder, folder.join(name).try_exists())
}

/// The WAL goes first, or SQLite could apply it to the next file.
pub(super) fn clear(folder: &Path) -> Result<(), DiskError> {
    remove(folder, &[WAL, SHARED_MEMORY, MAIN_FILE])?;
    for entry in at(folder, fs::read_dir(folder))? {
        let path = at(folder, entry)?.path();
        if path.is_file() {
            remove_file(&path)?;
        }
    }
    sync(folder)
}

/// The store must be synced.
pub(super) fn replace_by_converted(folder: &Path) -> Result<(), DiskError> {
    remove(folder, &[WAL, SHARED_MEMORY, CONVERTING])?;
    move_in(folder, &folder.join(CONVERTED_FILE))
}

pub(super) fn move_in(folder: &Path, file: &Path) -> Result<(), DiskError> {
    at(file, fs::rename(file, folder.join(MAIN_FILE)))?;
    sync(folder)
}

/// The note itself needs no sync, because an earlier one is still true.
pub(super) fn note_synced(folder: &Path, bookmarks: [Bookmark; 2]) -> Result<(), DiskError> {
    let path = folder.join(CONVERTING);
    let file = fs::File::options().write(true).create(true).truncate(false).open(&path);
    at(&path, file.and_then(|mut file| file.write_all(&bookmarks.map(Bookmark::to_bytes).concat())))
}

/// Returns `None` outside a conversion.
pub(super) fn synced(folder: &Path) -> Result<Option<[Bookmark; 2]>, DiskError> {
    let path = folder.join(CONVERTING);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        bytes => at(&path, bytes)?,
    };
    let (old, pages) = bytes.split_at(bytes.len() / 2);
    // A crash may have left the file empty.
    Ok(Some([old, pages].map(|bytes| Bookmark::from_bytes(bytes).unwrap_or_default())))
}

/// The state must be synced. If the note gets lost, the next start only waits for the log.
pub(super) fn note_stop(folder: &Path, bookmark: Bookmark) {
    let _ = fs::write(folder.join(STOPPED), bookmark.to_bytes());
}

/// Returns whether the last process has stopped in order with this state.
pub(super) fn take_stop(folder: &Path, bookmark: Bookmark) -> Result<bool, DiskError> {
    let Ok(noted) = fs::read(folder.join(STOPPED)) else { return Ok(false) };
    remove(folder, &[STOPPED]).map(|()| noted == bookmark.to_bytes())
}

fn remove(folder: &Path, names: &[&str]) -> Result<(), DiskError> {
    names.iter().try_for_each(|name| remove_file(&folder.join(name)))?;
    sync(folder)
}

fn remove_file(path: &Path) -> Result<(), DiskError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => at(path, result),
    }
}

pub(super) fn at<T>(path: &Path, result: io::Result<T>) -> Result<T, DiskError> {
    result.map_err(|error| disk_error(path, &error))
}
