//! The steps that change which files the folder of a database has. Each can be repeated after a crash.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use slimcluster::disk::{Bookmark, DiskError, disk_error};
use slimcluster_pages::MAIN_FILE;

/// Holds the bookmark of an orderly stop. `slimcluster recover` ignores files with this ending.
const STOPPED: &str = "stopped.note";

pub(crate) fn move_in(folder: &Path, file: &Path) -> Result<(), DiskError> {
    at(file, fs::rename(file, folder.join(MAIN_FILE)))?;
    sync(folder)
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

pub(crate) fn remove(folder: &Path, names: &[&str]) -> Result<(), DiskError> {
    names.iter().try_for_each(|name| remove_file(&folder.join(name)))?;
    sync(folder)
}

pub(crate) fn remove_file(path: &Path) -> Result<(), DiskError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => at(path, result),
    }
}

pub(crate) fn sync(path: &Path) -> Result<(), DiskError> {
    let file = fs::File::open(path).map_err(|error| disk_error(path, &error))?;
    // After a failed sync, a second one may succeed without the data.
    file.sync_all().map_err(|error| DiskError::Failed(format!("{} cannot be synced: {error}", path.display())))
}

pub(crate) fn at<T>(path: &Path, result: io::Result<T>) -> Result<T, DiskError> {
    result.map_err(|error| disk_error(path, &error))
}
