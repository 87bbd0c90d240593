//! The files of one on-disk state machine, beside the log. An *image* is a full copy of its state as one file.
//!
//! The files are in the folder `machines/S/`, where S is the store id in 32 hex digits. NAME is the name of the state
//! machine.
//!
//! * `NAME/` has the state machine's own files, which it writes itself.
//! * `NAME.incoming` is a partly received image from another node. It is written as the data arrives.
//! * `NAME.import` is a complete image, from another node or from a backup. It is created by a rename, and replaces the
//!   state when the state machine is next opened.
//! * `NAME.label` says how far the state has come, and whether it is damaged (see `label.rs`).
//! * `NAME.given-up-N/` has the files of a state that `slimcluster recover` has set aside by a rename. An operator may
//!   delete them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use slimcluster_core::LogId;
use slimcluster_core::machine::disk::{DiskError, Incoming};

use crate::directory::STEP_BYTES;
use crate::files::{self, PositionalIo as _, open_for_sync};
use crate::fsync::{sync_all, sync_data};
use crate::label::Label;
use crate::move_path::move_path;
use crate::os::std_file::create_directory;
use crate::os::{self, MachineLock};

/// The longest name of a machine. The limit is low because the name is also part of the topic (the address of a
/// handler) under which nodes exchange messages about the machine.
const NAME_BYTES_MAX: usize = 40;

#[derive(Clone, Debug)]
pub struct MachineFiles {
    parent: PathBuf,
    /// The folder `NAME/` within `parent`.
    own: PathBuf,
    pub(crate) is_temporary: bool,
}

impl MachineFiles {
    /// Touches no file. The error says which names are allowed.
    pub fn new(parent: &Path, name: &str) -> Result<Self, String> {
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
            return Err(format!("its name is also a folder, so use 1 to {NAME_BYTES_MAX} of a-z, 0-9, '-' and '_'"));
        }
        if os::is_reserved_name(name) {
            return Err(
                "its name is also a folder, and Windows reserves that name for a device: choose another".to_owned()
            );
        }
        Ok(MachineFiles { parent: parent.to_owned(), own: parent.join(name), is_temporary: false })
    }

    /// Like [`MachineFiles::new`], but `parent` is deleted when the machine ends.
    pub fn temporary(parent: &Path, name: &str) -> Result<Self, String> {
        Ok(MachineFiles { is_temporary: true, ..MachineFiles::new(parent, name)? })
    }

    pub fn folder(&self) -> &Path {
        &self.own
    }

    /// Creates the folder, and locks it. A thread of an earlier node in this process may still use it.
    pub fn lock(&self) -> Result<FolderLock, DiskError> {
        let lock = Some(self.create_and(MachineLock::take)?);
        Ok(FolderLock { lock, to_delete: self.is_temporary.then(|| self.parent.clone()) })
    }

    /// Like [`MachineFiles::lock`], without a descriptor for each machine, and without creating its folder. The
    /// machines of this process share one lock of their parent folder.
    pub fn lock_shared(&self) -> Result<SharedLock, DiskError> {
        let mut locked = LOCKED.lock().unwrap_or_else(PoisonError::into_inner);
        let in_use = || DiskError::Full(format!("{} is still in use", self.own.display()));
        if locked.folders.contains(&self.own) {
            return Err(in_use());
        }
        let mut parent = locked.parents.get(&self.parent).and_then(Weak::upgrade);
        // No other process knows the name of a temporary folder.
        if parent.is_none() && !self.is_temporary {
            let taken = create_directory(&self.parent).and_then(|()| MachineLock::take(&self.parent));
            let taken = Arc::new(taken.map_err(|error| match error.kind() {
                ErrorKind::WouldBlock => in_use(),
                _ => disk_error(&self.parent, &error),
            })?);
            locked.parents.retain(|_, lock| lock.strong_count() > 0);
            locked.parents.insert(self.parent.clone(), Arc::downgrade(&taken));
            parent = Some(taken);
        }
        locked.folders.insert(self.own.clone());
        Ok(SharedLock { folder: self.own.clone(), parent, is_temporary: self.is_temporary })
    }

    pub fn create_folder(&self) -> Result<(), DiskError> {
        self.create_and(|_| Ok(()))
    }

    /// Any command of the machine that the files belong to, as their label states it.
    pub fn known_command(&self) -> Result<Option<LogId>, DiskError> {
        let label = Label::read(self).map_err(|error| disk_error(&self.label(), &error))?;
        Ok(label.and_then(|label| label.known_command()))
    }

    /// Whether the files have had a command. A removal deletes the label, too.
    pub fn has_label(&self) -> bool {
        self.known_command().is_ok_and(|command| command.is_some())
    }

    /// The names of the machines in `parent` that have a label.
    pub fn labelled(parent: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in parent.read_dir()? {
            names.extend(entry?.file_name().to_str().and_then(|name| name.strip_suffix(".label")).map(str::to_owned));
        }
        Ok(names)
    }

    /// Deletes all files. The label goes last, so that it still says whose files a crash has left.
    pub fn remove(&self) -> Result<(), DiskError> {
        let remove = || {
            unless_missing(files::remove_file(&self.part()))?;
            unless_missing(files::remove_file(&self.image()))?;
            unless_missing(std::fs::remove_dir_all(&self.own))?;
            unless_missing(self.sync())?;
            unless_missing(files::remove_file(&self.label()))?;
            unless_missing(self.sync())
        };
        // A failure must not stop the other machines, so the caller tries again.
        remove().map_err(|error| DiskError::Full(format!("{} cannot be deleted: {error}", self.own.display())))
    }

    /// Creates and locks the folder again, if it has vanished since `lock` was taken.
    pub fn replace_vanished_folder(&self, lock: &mut FolderLock) -> Result<(), DiskError> {
        if !self.own.try_exists().map_err(|error| disk_error(&self.own, &error))? {
            self.create_and(|folder| lock.lock.iter_mut().try_for_each(|lock| lock.renew(folder)))?;
        }
        Ok(())
    }

    fn create_and<T>(&self, lock: impl FnOnce(&Path) -> io::Result<T>) -> Result<T, DiskError> {
        let locked = create_directory(&self.own).and_then(|()| lock(&self.own));
        // `Full` stands for every temporary failure, so the caller tries again.
        locked.map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => DiskError::Full(format!("{} is still in use", self.own.display())),
            _ => disk_error(&self.own, &error),
        })
    }

    pub fn incoming(&self) -> IncomingFile {
        IncomingFile { path: self.part(), file: None, unsynced: 0, similar: None }
    }

    /// Makes the finished incoming file the one to import. A second call does nothing.
    pub fn accept_incoming(&self) -> Result<(), DiskError> {
        let renamed = unless_missing(files::rename(&self.part(), &self.image()));
        renamed.and_then(|()| self.sync()).map_err(|error| disk_error(&self.parent, &error))
    }

    /// Gives `import` the file to import, if there is one. Then deletes the file, unless `import` has moved it.
    pub fn import(&self, import: impl FnOnce(&Path) -> Result<(), DiskError>) -> Result<(), DiskError> {
        let file = self.image();
        if !file.try_exists().map_err(|error| disk_error(&file, &error))? {
            return Ok(());
        }
        import(&file)?;
        unless_missing(files::remove_file(&file)).and_then(|()| self.sync()).map_err(|error| disk_error(&file, &error))
    }

    /// Moves all files into a new folder, so that the machine begins empty.
    pub(crate) fn give_up(&self) -> io::Result<()> {
        let mut folders = (1..u32::MAX).map(|number| self.own.with_extension(format!("given-up-{number}")));
        let folder = folders.find(|folder| !folder.exists()).ok_or(ErrorKind::AlreadyExists)?;
        create_directory(&folder)?;
        for path in [self.label(), self.part(), self.image(), self.own.clone()] {
            unless_missing(move_path(&path, &folder.join(path.file_name().unwrap_or_default())))?;
        }
        sync_all(&open_for_sync(&folder)?)?;
        self.sync()
    }

    /// The file `NAME.incoming`.
    pub(crate) fn part(&self) -> PathBuf {
        self.own.with_extension("incoming")
    }

    /// The file to import, which may not exist.
    pub fn image(&self) -> PathBuf {
        self.own.with_extension("import")
    }

    pub(crate) fn label(&self) -> PathBuf {
        self.own.with_extension("label")
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        sync_all(&open_for_sync(&self.parent)?)
    }
}

/// Dropping this value unlocks the folder of a machine.
pub struct FolderLock {
    /// `None` only during the drop.
    lock: Option<MachineLock>,
    to_delete: Option<PathBuf>,
}

impl Drop for FolderLock {
    fn drop(&mut self) {
        if let Some(folder) = &self.to_delete {
            // A drop cannot report a failure. The folder then stays behind.
            let _ = os::remove_locked(folder, self.lock.take());
        }
    }
}

/// The folders that [`SharedLock`]s of this process hold.
static LOCKED: Mutex<Locked> = Mutex::new(Locked { parents: BTreeMap::new(), folders: BTreeSet::new() });

struct Locked {
    parents: BTreeMap<PathBuf, Weak<MachineLock>>,
    folders: BTreeSet<PathBuf>,
}

/// Dropping this value unlocks the folder of a machine.
pub struct SharedLock {
    folder: PathBuf,
    parent: Option<Arc<MachineLock>>,
    is_temporary: bool,
}

impl Drop for SharedLock {
    fn drop(&mut self) {
        if let (true, Some(parent)) = (self.is_temporary, self.folder.parent()) {
            // A drop cannot report a failure. The folder then stays behind.
            let _ = os::remove_locked(parent, ());
        }
        let mut locked = LOCKED.lock().unwrap_or_else(PoisonError::into_inner);
        locked.folders.remove(&self.folder);
        // Under the mutex, so that the next machine finds the parent either shared or unlocked.
        self.parent = None;
    }
}

/// The file `NAME.incoming`, which receives the image of another node.
pub struct IncomingFile {
    path: PathBuf,
    file: Option<File>,
    unsynced: u64,
    similar: Option<File>,
}

impl IncomingFile {
    /// Opens the file from which equal pieces are copied. If that fails, a peer sends them.
    #[must_use]
    pub fn with_similar(self, path: Option<PathBuf>) -> Self {
        IncomingFile { similar: path.and_then(|path| File::open(path).ok()), ..self }
    }

    /// The next call opens the file again.
    pub(crate) fn close(&mut self) {
        self.file = None;
    }

    /// Deletes the part that has arrived.
    pub fn discard(&mut self) {
        self.file = None;
        // A file that stays is checked piece by piece in the next transfer.
        let _ = files::remove_file(&self.path);
    }

    /// After a failure, the file is deleted: a full disk needs the space, and a failed sync leaves unknown bytes.
    fn with<T>(&mut self, work: impl FnOnce(&File) -> io::Result<T>) -> Result<T, DiskError> {
        let file = self.file.take().map_or_else(|| self.open(), Ok).map_err(|error| disk_error(&self.path, &error))?;
        let result = work(self.file.insert(file)).map_err(|error| disk_error(&self.path, &error));
        result.inspect_err(|_| self.discard())
    }

    fn open(&self) -> io::Result<File> {
        // The parent folder may not exist yet.
        self.path.parent().map(create_directory).transpose()?;
        files::open(File::options().read(true).write(true).create(true).truncate(false), &self.path)
    }
}

impl Incoming for IncomingFile {
    fn read(&mut self, offset: u64, length: usize) -> Result<Vec<u8>, DiskError> {
        self.with(|file| read_up_to(file, offset, length))
    }

    fn read_similar(&mut self, offset: u64, length: usize) -> Option<Vec<u8>> {
        let Some(file) = &self.similar else { return Some(Vec::new()) };
        read_up_to(file, offset, length).ok()
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.unsynced += bytes.len() as u64;
        // Sync after each MiB, so that a sync of the log never waits behind much data.
        let is_due = self.unsynced >= STEP_BYTES / 4;
        if is_due {
            self.unsynced = 0;
        }
        self.with(|file| file.write_all_at(bytes, offset).and_then(|()| if is_due { sync_data(file) } else { Ok(()) }))
    }

    fn finish(&mut self, bytes: u64) -> Result<(), DiskError> {
        self.with(|file| file.set_len(bytes).and_then(|()| sync_all(file)))?;
        self.file = None;
        self.similar = None;
        Ok(())
    }
}

fn read_up_to(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; file.metadata()?.len().saturating_sub(offset).min(length as u64) as usize];
    file.read_exact_at(&mut bytes, offset).map(|()| bytes)
}

pub(crate) fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Turns the error of a call on `path` into the right [`DiskError`]: a lack of space or of file descriptors passes,
/// and so does a file that another program holds. A file that ends too early is damaged. Everything else is a failure.
pub fn disk_error(path: &Path, error: &io::Error) -> DiskError {
    let text = format!("{}: {error}", path.display());
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => DiskError::Full(text),
        _ if os::lacks_descriptors(error) || os::is_held(error) => DiskError::Full(text),
        ErrorKind::UnexpectedEof => DiskError::Damaged(text),
        _ => DiskError::Failed(text),
    }
}
