//! File access for one *store*: the set of files with a node's identity, log and snapshots.
//!
//! [`Directory`] and [`StoreFile`] wrap the [`Disk`] traits. They complete short reads and writes, and their errors
//! name the file and the operation. A data directory has several stores during a repair, so they also add the store's
//! prefix to each name (see `stores.rs`).

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use crate::disk::{Disk, DiskFile};
use crate::error::{Damage, WalError};
use crate::error_kinds::{is_missing, retryable_if_full};
use crate::mutants::{PlantedBug, mutant};
use crate::spare;
use crate::stores::{full_name, split};

/// Zeros are written in pieces of this size: large enough for few system calls, small enough for a static.
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
/// Large work on a file goes in steps of this size, because every sync on the same disk may wait for a whole step.
/// A step takes a few milliseconds.
pub(crate) const STEP_BYTES: u64 = 4 << 20;

/// The files of one store.
#[derive(Clone)]
pub(crate) struct Directory {
    /// The number of the store within the data directory, usually 1.
    pub store: u32,
    disk: Arc<dyn Disk>,
    path: Arc<str>,
    /// A deliberate bug for mutation tests, if any.
    pub planted: PlantedBug,
}

/// A reference to a [`Directory`] that does not keep it locked.
#[derive(Clone)]
pub(crate) struct WeakDirectory {
    store: u32,
    disk: Weak<dyn Disk>,
    path: Arc<str>,
    planted: PlantedBug,
}

impl WeakDirectory {
    /// Fails once the store is closed, because the directory may then belong to another process.
    pub fn upgrade(&self) -> Result<Directory, WalError> {
        let Some(disk) = self.disk.upgrade() else {
            return Err(WalError::Poisoned { reason: format!("the store in {} is closed", self.path) });
        };
        Ok(Directory { disk, path: self.path.clone(), planted: self.planted, store: self.store })
    }
}

impl Directory {
    pub fn downgrade(&self) -> WeakDirectory {
        WeakDirectory {
            disk: Arc::downgrade(&self.disk),
            path: self.path.clone(),
            planted: self.planted,
            store: self.store,
        }
    }

    pub fn new(disk: Arc<dyn Disk>, planted: PlantedBug) -> Self {
        let path = disk.describe().into();
        Directory { disk, path, planted, store: 1 }
    }

    /// Another store in the same directory.
    pub fn of_store(&self, store: u32) -> Self {
        Directory { store, ..self.clone() }
    }

    pub fn path(&self) -> String {
        self.path.to_string()
    }

    /// The path of a file or folder in the directory, if that is in the file system.
    pub fn path_of(&self, name: &str) -> Option<PathBuf> {
        Some(self.disk.path()?.join(name))
    }

    /// False only if the disk certainly lacks this many free bytes.
    pub fn may_have_room(&self, bytes: u64) -> bool {
        self.disk.free_bytes().is_none_or(|free| free >= bytes)
    }

    pub fn lock(&self) -> Result<(), WalError> {
        match self.disk.lock() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(WalError::InUse { directory: self.path() }),
            result => result.map_err(|error| self.failed("lock", "", error)),
        }
    }

    pub fn list(&self) -> Result<Vec<String>, WalError> {
        let all = self.list_all()?;
        // `split` takes the store's number off the name, and leaves out the files of other programs.
        let own = all.iter().filter_map(|name| split(name)).filter(|(store, _)| *store == self.store);
        Ok(own.map(|(_, name)| name.to_owned()).collect())
    }

    pub fn list_all(&self) -> Result<Vec<String>, WalError> {
        self.disk.list().map_err(|error| self.failed("list", "", error))
    }

    pub fn open(&self, name: &str) -> Result<StoreFile, WalError> {
        let file = self.disk.open(&self.full(name)).map_err(|error| self.failed("open", name, error))?;
        Ok(self.named(name, file))
    }

    pub fn create(&self, name: &str) -> Result<StoreFile, WalError> {
        let file = self.disk.create(&self.full(name)).map_err(|error| self.failed("create", name, error))?;
        Ok(self.named(name, file))
    }

    fn named(&self, name: &str, file: Arc<dyn DiskFile>) -> StoreFile {
        StoreFile { directory: self.path.clone(), name: name.into(), file, planted: self.planted, store: self.store }
    }

    pub fn remove(&self, name: &str) -> Result<(), WalError> {
        self.disk.remove(&self.full(name)).map_err(|error| self.failed("remove", name, error))
    }

    /// Removes a file for which there was no space, if the file exists. Checking first would take a file descriptor.
    pub fn remove_if_exists(&self, name: &str) -> Result<(), WalError> {
        self.remove(name).or_else(|error| if is_missing(&error) { Ok(()) } else { Err(error) })
    }

    pub fn sync(&self) -> Result<(), WalError> {
        self.disk.sync_directory().map_err(|error| self.failed("sync", "", error))
    }

    /// Replaces the whole file durably. A crash leaves the old or the new bytes. A full disk leaves the old bytes.
    pub fn replace(&self, name: &str, bytes: &[u8]) -> Result<(), WalError> {
        let new = format!("{name}.new");
        // On a full disk, also delete the recycled log files, so that the next attempt may succeed.
        let written =
            self.write_new(&new, bytes).inspect_err(|error| spare::make_room(self, error)).map_err(retryable_if_full);
        if matches!(written, Err(WalError::Full { .. })) {
            self.remove_if_exists(&new)?;
        }
        written?;
        self.rename(&new, name)?;
        self.sync()
    }

    pub fn rename(&self, from: &str, to: &str) -> Result<(), WalError> {
        self.disk.rename(&self.full(from), &self.full(to)).map_err(|error| self.failed("rename", from, error))
    }

    /// Like [`Directory::rename`], for an open file. Its errors then have the new name.
    pub fn rename_open(&self, file: StoreFile, to: &str) -> Result<StoreFile, WalError> {
        self.rename(&file.name, to)?;
        Ok(self.named(to, file.file))
    }

    pub fn move_into(&self, folder: &str, name: &str) -> Result<(), WalError> {
        self.disk.move_into(&self.full(name), folder, name).map_err(|error| self.failed("move", name, error))
    }

    /// The name of a file on the disk, with the prefix of this store.
    pub fn full(&self, name: &str) -> String {
        full_name(self.store, name)
    }

    /// Creates a file, in place of one that a crash before its rename has left.
    pub fn create_anew(&self, name: &str) -> Result<StoreFile, WalError> {
        match self.create(name) {
            Err(WalError::Io { source, .. }) if source.kind() == ErrorKind::AlreadyExists => {
                self.remove(name)?;
                self.create(name)
            }
            file => file,
        }
    }

    fn write_new(&self, new: &str, bytes: &[u8]) -> Result<(), WalError> {
        let file = self.create_anew(new)?;
        file.write_all(bytes, 0)?;
        // Sync the bytes before the rename: a durable name must not point to bytes that are not durable.
        if mutant!(self.planted, IdentityNotSynced) { Ok(()) } else { file.sync() }
    }

    /// The error for damage at `offset` of a file. `what` describes it.
    pub fn damaged(&self, file: &str, offset: u64, what: impl Into<String>) -> WalError {
        WalError::Damaged(Damage { directory: self.path(), file: self.full(file), offset, what: what.into() })
    }

    fn failed(&self, operation: &'static str, file: &str, source: io::Error) -> WalError {
        WalError::Io { directory: self.path(), file: self.full(file), operation, source }
    }
}

/// An open file of a store. It does not hold the directory's lock, because a reader may outlive the writer.
#[derive(Clone)]
pub(crate) struct StoreFile {
    store: u32,
    directory: Arc<str>,
    name: Arc<str>,
    file: Arc<dyn DiskFile>,
    pub planted: PlantedBug,
}

impl StoreFile {
    pub fn len(&self) -> Result<u64, WalError> {
        self.file.len().map_err(|error| self.failed("measure", error))
    }

    /// Fills `buffer` with the bytes at `offset`. Returns fewer only at the end of the file.
    pub fn read_full(&self, buffer: &mut [u8], offset: u64) -> Result<usize, WalError> {
        let mut done = 0;
        while let Some(rest) = buffer.get_mut(done..).filter(|rest| !rest.is_empty()) {
            match self.file.read_at(rest, offset + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count.min(rest.len()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(self.failed("read", error)),
            }
        }
        Ok(done)
    }

    /// Writes all `bytes`. After an error the contents of this range are unknown.
    pub fn write_all(&self, mut bytes: &[u8], mut offset: u64) -> Result<(), WalError> {
        while !bytes.is_empty() {
            match self.file.write_at(bytes, offset) {
                Ok(0) => return Err(self.failed("write", ErrorKind::WriteZero.into())),
                Ok(count) => {
                    let count = count.min(bytes.len());
                    bytes = bytes.get(count..).unwrap_or_default();
                    offset += count as u64;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(self.failed("write", error)),
            }
        }
        Ok(())
    }

    pub fn write_zeros(&self, start: u64, end: u64) -> Result<(), WalError> {
        let mut offset = start;
        while offset < end {
            let count = (end - offset).min(ZEROS.len() as u64);
            self.write_all(ZEROS.get(..count as usize).unwrap_or_default(), offset)?;
            offset += count;
        }
        Ok(())
    }

    /// Writes zeros and syncs them, in steps of [`STEP_BYTES`].
    pub fn clear(&self, start: u64, end: u64) -> Result<(), WalError> {
        for offset in (start..end).step_by(STEP_BYTES as usize) {
            self.write_zeros(offset, end.min(offset + STEP_BYTES))?;
            self.sync()?;
        }
        Ok(())
    }

    /// Like [`StoreFile::clear`] at the end of the file, but leaves the zeros unwritten if the disk allows that.
    pub fn allocate(&self, start: u64, end: u64) -> Result<(), WalError> {
        if start < end && self.file.allocate(start, end) { self.sync() } else { self.clear(start, end) }
    }

    pub fn sync(&self) -> Result<(), WalError> {
        let mut result = self.file.sync();
        if mutant!(self.planted, FailedSyncRetried) && result.is_err() {
            result = self.file.sync();
        }
        result.map_err(|error| self.failed("sync", error))
    }

    /// Drops the cached pages, so that later reads come from the disk. Pages that were never written back stay cached.
    pub fn drop_cache(&self) -> Result<(), WalError> {
        if mutant!(self.planted, CacheNotDropped) {
            return Ok(());
        }
        self.file.drop_cache().map_err(|error| self.failed("drop the cached pages of", error))
    }

    pub fn drop_cached(&self, bytes: Range<u64>) -> Result<(), WalError> {
        self.file.drop_cached(bytes).map_err(|error| self.failed("drop the cached pages of", error))
    }

    /// Whether a clone of this handle exists.
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.file) > 1
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn damaged(&self, offset: u64, what: impl Into<String>) -> WalError {
        let directory = self.directory.to_string();
        let file = full_name(self.store, &self.name);
        WalError::Damaged(Damage { directory, file, offset, what: what.into() })
    }

    pub fn check_version(&self, version: u32) -> Result<(), WalError> {
        slimcluster_core::log::format::check(version).map_err(|_| self.unknown_version(version))
    }

    pub fn unknown_version(&self, version: u32) -> WalError {
        WalError::Version { directory: self.directory.to_string(), file: full_name(self.store, &self.name), version }
    }

    fn failed(&self, operation: &'static str, source: io::Error) -> WalError {
        WalError::Io {
            directory: self.directory.to_string(),
            file: full_name(self.store, &self.name),
            operation,
            source,
        }
    }
}

/// A read buffer for scanning a file forward with few system calls.
pub(crate) struct ReadBuffer<'a> {
    file: &'a StoreFile,
    end: u64,
    read_ahead: usize,
    start: u64,
    bytes: Vec<u8>,
}

impl<'a> ReadBuffer<'a> {
    /// Covers the first `end` bytes of `file` and reads at least `read_ahead` bytes at a time, up to `end`.
    pub fn new(file: &'a StoreFile, end: u64, read_ahead: usize) -> Self {
        ReadBuffer { file, end, read_ahead, start: 0, bytes: Vec::new() }
    }

    pub fn end(&self) -> u64 {
        self.end
    }

    /// Returns `None` if the file does not hold `length` bytes at `offset`. Allocates at most the file's length.
    pub fn bytes(&mut self, offset: u64, length: usize) -> Result<Option<&[u8]>, WalError> {
        let Some(wanted) = offset.checked_add(length as u64).filter(|end| *end <= self.end) else {
            return Ok(None);
        };
        // The wanted bytes are not all in the buffer, so fill it anew from `offset`.
        if offset < self.start || wanted > self.start + self.bytes.len() as u64 {
            let read_ahead = (length.max(self.read_ahead) as u64).min(self.end - offset) as usize;
            if self.bytes.len() != read_ahead {
                self.bytes = vec![0; read_ahead];
            }
            let count = self.file.read_full(&mut self.bytes, offset)?;
            self.bytes.truncate(count);
            self.start = offset;
        }
        let at = (offset - self.start) as usize;
        Ok(self.bytes.get(at..at + length))
    }
}
