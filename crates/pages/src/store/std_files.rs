//! Implements the store's [`Folder`] and [`File`] on the files of the operating system.
//!
//! It also sorts IO errors by the node's reaction: it waits and retries after `DiskError::Full`, which stands for any
//! error that can pass, fetches the database from another node after `Damaged`, and stops applying commands after
//! `Failed`.

use std::fs;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use slimcluster_core::machine::disk::DiskError;
use slimcluster_wal::file_system::available_bytes;
use slimcluster_wal::files::{self, PositionalIo as _};
use slimcluster_wal::fsync::{sync_all, sync_data};
use slimcluster_wal::{disk_error, drop_cached};

use super::open_files::{Descriptor, with_room};
use super::{File, Folder, MAIN_FILE};
use crate::answer::lock;
use crate::scratch::{self, GrowthLimit};

pub struct StdFolder {
    path: PathBuf,
    /// The real name of the main file. The store always calls it [`MAIN_FILE`], but while the conversion moves a
    /// database of release 0.1.2 to this store, the old engine's file still has that name.
    main: &'static str,
    /// The conversion has ended, so `main` no longer applies.
    is_main_renamed: AtomicBool,
    directory: Arc<Descriptor>,
    /// The files that the store uses. They must learn of each change of their names.
    files: Mutex<Vec<Weak<Descriptor>>>,
}

pub struct StdFile {
    file: Arc<Descriptor>,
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
            directory: Descriptor::new(
                path.to_owned(),
                with_path(path, with_room(|| files::open_for_sync(path)))?,
                true,
            ),
            files: Mutex::default(),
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

    /// Lets the open files outlive the deletion of the folder, for a backup that still reads them.
    pub fn keep_files_open(&self) {
        if Descriptor::may_detach() {
            let files: Vec<_> = lock(&self.files).iter().filter_map(Weak::upgrade).collect();
            files.iter().for_each(Descriptor::detach);
        }
    }

    fn files_at(&self, path: &Path) -> Vec<Arc<Descriptor>> {
        lock(&self.files).iter().filter_map(Weak::upgrade).filter(|file| file.is_at(path)).collect()
    }

    /// The file at `path` will be deleted or replaced. Its users must go on with the old one.
    fn detach(&self, path: &Path) {
        self.files_at(path).iter().for_each(Descriptor::detach);
    }

    fn main(&self) -> &'static str {
        if self.is_main_renamed.load(Ordering::Relaxed) { MAIN_FILE } else { self.main }
    }

    fn path_of(&self, name: &str) -> PathBuf {
        self.path.join(if name == MAIN_FILE { self.main() } else { name })
    }

    fn file(&self, name: &str, is_new: bool) -> Result<Arc<dyn File>, DiskError> {
        let path = self.path_of(name);
        if is_new {
            self.detach(&path);
        }
        let opened = with_room(|| {
            files::open(fs::File::options().read(true).write(true).create(is_new).truncate(is_new), &path)
        });
        let file = if is_new { in_folder(&path, opened) } else { with_path(&path, opened) }?;
        // The main file of a conversion gets another name without a call of this folder.
        let file = if name == MAIN_FILE && self.main() != MAIN_FILE {
            Descriptor::permanent(path, file)
        } else {
            Descriptor::new(path, file, false)
        };
        let mut files = lock(&self.files);
        files.retain(|file| file.strong_count() > 0);
        files.push(Arc::downgrade(&file));
        Ok(Arc::new(StdFile { file, scratch_limit: None }))
    }
}

impl Folder for StdFolder {
    fn list(&self) -> Result<Vec<String>, DiskError> {
        let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
        let names: Vec<String> =
            in_folder(&self.path, with_room(|| fs::read_dir(&self.path)).and_then(|all| all.map(name).collect()))?;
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
        Ok(Arc::new(StdFile { file: Descriptor::permanent(folder.join("(temporary file)"), file), scratch_limit }))
    }

    fn available_bytes(&self) -> Option<u64> {
        available_bytes(&*self.directory.file().ok()?, &self.path)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let (from, to) = (self.path.join(from), self.path.join(to));
        self.detach(&to);
        let rename = || files::replace_open_file(&from, &to);
        // The store has one handle of the file that it renames.
        in_folder(&from, self.files_at(&from).pop().map_or_else(rename, |file| file.move_to(to.clone(), rename)))
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        let path = self.path_of(name);
        self.detach(&path);
        in_folder(&path, files::remove_file(&path))
    }

    fn sync(&self) -> Result<(), DiskError> {
        synced(&self.path, sync_all(&*with_path(&self.path, self.directory.file())?))
    }
}

impl StdFile {
    /// Opens a file for reading.
    pub fn open(path: &Path) -> Result<Self, DiskError> {
        let file = with_path(path, files::open(fs::File::options().read(true), path))?;
        Ok(StdFile { file: Descriptor::permanent(path.to_owned(), file), scratch_limit: None })
    }

    fn with<T>(&self, call: impl FnOnce(&fs::File) -> io::Result<T>) -> Result<T, DiskError> {
        self.file.file().and_then(|file| call(&file)).or_else(|error| with_path(&self.file.path(), Err(error)))
    }

    fn opened(&self) -> Result<Arc<fs::File>, DiskError> {
        self.file.file().or_else(|error| with_path(&self.file.path(), Err(error)))
    }
}

impl File for StdFile {
    fn name(&self) -> String {
        self.file.path().display().to_string()
    }

    fn bytes(&self) -> Result<u64, DiskError> {
        Ok(self.with(fs::File::metadata)?.len())
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        let file = self.opened()?;
        let mut done = 0;
        while done < buffer.len() {
            match file.read_at(&mut buffer[done..], offset + done as u64) {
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
            self.with(|file| limit.check(file, offset + bytes.len() as u64))?;
        }
        self.with(|file| file.write_all_at(bytes, offset))
    }

    fn drop_cached(&self, bytes: Range<u64>) {
        // After a failure, the background check for damage reads the kernel's page cache instead of the disk.
        let _ = self.opened().map(|file| drop_cached(&file, bytes));
    }

    fn borrows_space(&self) -> bool {
        self.scratch_limit
            .as_ref()
            .is_some_and(|limit| self.opened().is_ok_and(|file| limit.space_shared_by(&file).is_some()))
    }

    fn resize(&self, bytes: u64) -> Result<(), DiskError> {
        self.with(|file| file.set_len(bytes))
    }

    fn sync(&self) -> Result<(), DiskError> {
        sync_data(&*self.opened()?).or_else(|error| synced(&self.file.path(), Err(error)))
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
