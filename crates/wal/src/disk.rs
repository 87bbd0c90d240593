//! The disk as the log sees it: one directory of flat files.
//!
//! The log uses files only through these traits, so that the simulator can put a faulty disk below the log.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// One directory. The log never reads from a folder in it.
pub trait Disk: Send + Sync + 'static {
    /// Locks the directory until this `Disk` is dropped. Fails with `WouldBlock` if the directory is already locked.
    fn lock(&self) -> io::Result<()>;

    /// The names of all files, sorted. A folder appears by its name, or as `FOLDER/NAME` for each of its files.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Creates a file; fails if it exists. Its name is durable only after [`Disk::sync_directory`].
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Renames a file and replaces the target. The change is durable only after [`Disk::sync_directory`].
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Moves a file into a folder, which is created if necessary. Durable only after [`Disk::sync_directory`].
    fn move_into(&self, from: &str, folder: &str, name: &str) -> io::Result<()> {
        self.rename(from, &format!("{folder}/{name}"))
    }
    /// Removes a file. The removal is durable only after [`Disk::sync_directory`].
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes creations, renames and removals durable.
    fn sync_directory(&self) -> io::Result<()>;

    /// An upper bound of the free space, if the system tells one.
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// The path of the directory, if it is in the file system.
    fn path(&self) -> Option<&Path> {
        None
    }

    /// The path of the directory, for messages.
    fn describe(&self) -> String;
}

/// One open file. Reads and writes take an offset, so that readers and the writer can share the file.
pub trait DiskFile: Send + Sync {
    fn len(&self) -> io::Result<u64>;

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Reads at most `buffer.len()` bytes and returns how many it read. Only 0 means the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes at most `bytes.len()` bytes and returns how many it wrote. Grows the file if necessary.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize>;

    /// Grows the file from `start` to `end` with zeros that have their space, but are not written. Returns false if the
    /// disk cannot do that.
    fn allocate(&self, _start: u64, _end: u64) -> bool {
        false
    }

    /// Makes the file's bytes and length durable (fdatasync). After an error the state of both is unknown.
    fn sync(&self) -> io::Result<()>;

    /// Drops the cached pages of the file, so that later reads come from the disk itself.
    fn drop_cache(&self) -> io::Result<()>;

    /// Like [`DiskFile::drop_cache`], but the pages outside of `bytes` may stay.
    fn drop_cached(&self, _bytes: Range<u64>) -> io::Result<()> {
        self.drop_cache()
    }
}
