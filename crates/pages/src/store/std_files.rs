//! Implements the store's [`Folder`] and [`File`] on the files of the operating system.
//!
//! It also sorts IO errors by the node's reaction: it waits and retries after `DiskError::Full`, which stands for any
//! error that can pass, fetches the database from another node after `Damaged`, and stops applying commands after
//! `Failed`.

use std::fs;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use slimcluster_core::machine::disk::DiskError;
use slimcluster_wal::file_system::available_bytes;
use slimcluster_wal::files::{self, PositionalIo as _};
use slimcluster_wal::fsync::{sync_all, sync_data};
use slimcluster_wal::{disk_error, drop_cached};

use super::{File, Folder, MAIN_FILE};
use crate::scratch::{self, GrowthLimit};

pub struct StdFolder {
    path: PathBuf,
    /// The real name of the main file. The store always calls it [`MAIN_FILE`], but while the conversion moves a
    /// database of release 0.1.2 to this store, the old engine's file still has that name.
    main: &'static str,
    /// The conversion has ended, so `main` no longer applies.
    is_main_renamed: AtomicBool,
    /// Stays open, so that a sync needs no free descriptor.
    directory: fs::File,
}

pub struct StdFile {
    path: PathBuf,
    file: fs::File,
    /// Keeps a temporary file from filling the disk. Other files have none.
    scratch_limit: Option<GrowthLimit>,
}

impl StdFolder {
    pub fn open(path: &Path) -> Result<Arc<Self>, DiskError> {
        StdFolder::with_main(path, MAIN_FILE)
    }

    /// A folder whose main file has another name.
    pub fn with_main(path: &Path, main: &'static str) -> Result<Arc<Self>, DiskError> {
        Ok(Arc::new(StdFolder {
            path: path.to_owned(),
            main,
            is_main_renamed: false.into(),
            directory: with_path(path, files::open_for_sync(path))?,
        }))
    }

    /// Makes `file` the main file in `folder`, although readers may have the old one open. The caller syncs the folder.
    pub fn replace_main_file(folder: &Path, file: &Path) -> Result<(), DiskError> {
        files::replace_open_file(file, &folder.join(MAIN_FILE)).map_err(|error| disk_error(file, &error))
    }

    /// The main file has got its usual name while the store is open. Otherwise the store would think that it is
    /// deleted.
    pub fn note_main_renamed(&self) {
        self.is_main_renamed.store(true, Ordering::Relaxed);
    }

    fn main(&self) -> &'static str {
        if self.is_main_renamed.load(Ordering::Relaxed) { MAIN_FILE } else { self.main }
    }

    fn path_of(&self, name: &str) -> PathBuf {
        self.path.join(if name == MAIN_FILE { self.main() } else { name })
    }

    fn file(&self, name: &str, is_new: bool) -> Result<Arc<dyn File>, DiskError> {
        let path = self.path_of(name);
        let opened = files::open(fs::File::options().read(true).write(true).create(is_new).truncate(is_new), &path);
        let file = if is_new { in_folder(&path, opened) } else { with_path(&path, opened) }?;
        Ok(Arc::new(StdFile { path, file, scratch_limit: None }))
    }
}

impl Folder for StdFolder {
    fn list(&self) -> Result<Vec<String>, DiskError> {
        let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
        let names: Vec<String> =
            in_folder(&self.path, fs::read_dir(&self.path).and_then(|all| all.map(name).collect()))?;
        // Hides the old file of a conversion, and lists the main file under its usual name.
        let own =
            names.into_iter().filter(|name| !files::is_hidden(name) && (name == self.main() || name != MAIN_FILE));
        Ok(own.map(|name| if name == self.main() { MAIN_FILE.to_owned() } else { name }).collect())
    }

    fn open(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        self.file(name, false)
    }

    fn create(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        self.file(name, true)
    }

    fn scratch(&self) -> Result<Arc<dyn File>, DiskError> {
        let (file, folder) =
            in_folder(&self.path, scratch::create(&self.path, |folder| tempfile::tempfile_in(folder)))?;
        let scratch_limit = Some(GrowthLimit::new(&folder, &self.path));
        Ok(Arc::new(StdFile { path: folder.join("(temporary file)"), file, scratch_limit }))
    }

    fn available_bytes(&self) -> Option<u64> {
        available_bytes(&self.directory, &self.path)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let from = self.path.join(from);
        in_folder(&from, files::replace_open_file(&from, &self.path.join(to)))
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        let path = self.path_of(name);
        in_folder(&path, files::remove_file(&path))
    }

    fn sync(&self) -> Result<(), DiskError> {
        synced(&self.path, sync_all(&self.directory))
    }
}

impl StdFile {
    /// Opens a file for reading.
    pub fn open(path: &Path) -> Result<Self, DiskError> {
        let file = with_path(path, files::open(fs::File::options().read(true), path))?;
        Ok(StdFile { path: path.to_owned(), file, scratch_limit: None })
    }
}

impl File for StdFile {
    fn name(&self) -> String {
        self.path.display().to_string()
    }

    fn bytes(&self) -> Result<u64, DiskError> {
        Ok(with_path(&self.path, self.file.metadata())?.len())
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        let mut done = 0;
        while done < buffer.len() {
            match self.file.read_at(&mut buffer[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(DiskError::Damaged(format!("{} cannot be read: {error}", self.name()))),
            }
        }
        buffer[done..].fill(0);
        Ok(())
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        if let Some(limit) = &self.scratch_limit {
            with_path(&self.path, limit.check(&self.file, offset + bytes.len() as u64))?;
        }
        with_path(&self.path, self.file.write_all_at(bytes, offset))
    }

    fn drop_cached(&self, bytes: Range<u64>) {
        // After a failure, the background check for damage reads the kernel's page cache instead of the disk.
        let _ = drop_cached(&self.file, bytes);
    }

    fn borrows_space(&self) -> bool {
        self.scratch_limit.as_ref().is_some_and(|limit| limit.space_shared_by(&self.file).is_some())
    }

    fn resize(&self, bytes: u64) -> Result<(), DiskError> {
        with_path(&self.path, self.file.set_len(bytes))
    }

    fn sync(&self) -> Result<(), DiskError> {
        synced(&self.path, sync_data(&self.file))
    }
}

/// Adds the path to an error. A missing file counts as damage.
fn with_path<T>(path: &Path, result: io::Result<T>) -> Result<T, DiskError> {
    result.map_err(|error| match error.kind() {
        ErrorKind::NotFound => DiskError::Damaged(format!("{} is missing", path.display())),
        _ => disk_error(path, &error),
    })
}

/// Like [`with_path`], for a call on the names of a folder. Wrong permissions change nothing, and an operator can
/// correct them while the node runs. So the store waits, as it does for space.
fn in_folder<T>(path: &Path, result: io::Result<T>) -> Result<T, DiskError> {
    match result {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(DiskError::Full(format!(
            "{}: {error}; the user of this process needs write access to the data directory",
            path.display()
        ))),
        result => with_path(path, result),
    }
}

fn synced(path: &Path, result: io::Result<()>) -> Result<(), DiskError> {
    result.map_err(|error| DiskError::Failed(format!("{} cannot be synced: {error}", path.display())))
}
