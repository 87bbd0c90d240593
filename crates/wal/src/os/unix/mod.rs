//! Linux and macOS.

pub mod files;
pub mod fsync;
mod removal;
pub mod std_disk;

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

/// The lock on the folder of a state machine.
pub(crate) struct MachineLock(File);

impl MachineLock {
    /// Fails with `WouldBlock` if another handle has the lock.
    pub fn take(folder: &Path) -> io::Result<Self> {
        let directory = File::open(folder)?;
        lock_directory(&directory)?;
        Ok(MachineLock(directory))
    }

    /// Locks a new folder at the place of the locked one.
    pub fn renew(&mut self, folder: &Path) -> io::Result<()> {
        *self = MachineLock::take(folder)?;
        Ok(())
    }
}

impl Drop for MachineLock {
    fn drop(&mut self) {
        unlock_directory(&self.0);
    }
}

/// Fails with `WouldBlock` if another handle has the lock. The lock ends with the process, even after a crash.
fn lock_directory(directory: &File) -> io::Result<()> {
    Ok(flock(directory, FlockOperation::NonBlockingLockExclusive)?)
}

/// Closing may not unlock the directory: if a thread starts a process, the child keeps the lock until `exec`.
fn unlock_directory(directory: &File) {
    let _ = flock(directory, FlockOperation::Unlock);
}

/// Deletes a folder, and then ends a lock within it.
pub(crate) fn remove_locked<L>(folder: &Path, _lock: L) -> io::Result<()> {
    fs::remove_dir_all(folder)
}

pub(super) fn private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

pub(crate) fn is_reserved_name(_: &str) -> bool {
    false
}

/// No other program can keep a file from being opened, renamed or deleted.
pub(crate) fn is_held(_: &io::Error) -> bool {
    false
}

/// Whether the process or the system has no file descriptor left.
pub(crate) fn lacks_descriptors(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}
