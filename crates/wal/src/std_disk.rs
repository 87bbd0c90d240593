//! The real disk: a directory of the file system.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, Dir, FlockOperation, Mode, OFlags};

use crate::disk::{Disk, DiskFile};
use crate::fsync::{sync_all, sync_data};
use crate::move_path::move_path;
use crate::removal::{self, Removals};

/// A directory that only its owner can read.
///
/// Files are opened relative to the directory's own handle, and symbolic links are refused. So the log cannot be
/// redirected while it is open.
pub struct StdDisk {
    directory: File,
    path: PathBuf,
    access: OFlags,
    /// Frees the space of removed files gradually, so that the log's syncs do not wait.
    removals: Removals,
}

impl StdDisk {
    /// Opens the directory at `path`. If it is missing, creates it and its parents with mode 0700 and durable names.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path.as_ref();
        create_directory(path)?;
        Self::open_directory(path, OFlags::RDWR)
    }

    /// Opens an existing directory for reading. Every change is refused.
    pub fn open_read_only(path: impl AsRef<Path>) -> io::Result<Self> {
        Self::open_directory(path.as_ref(), OFlags::RDONLY)
    }

    fn open_directory(path: &Path, access: OFlags) -> io::Result<Self> {
        if fs::symlink_metadata(path)?.is_symlink() {
            return Err(io::Error::other("it is a symbolic link: name the directory that it leads to"));
        }
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let directory = File::from(rustix::fs::open(path, flags, Mode::empty())?);
        Ok(StdDisk { directory, path: path.to_path_buf(), access, removals: Removals::default() })
    }

    fn refuse_changes(&self) -> io::Result<()> {
        if self.access == OFlags::RDONLY { Err(io::ErrorKind::ReadOnlyFilesystem.into()) } else { Ok(()) }
    }

    fn open_at(&self, name: &str, flags: OFlags) -> rustix::io::Result<File> {
        // `NONBLOCK` keeps the open from waiting if the name is a pipe.
        let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK;
        rustix::fs::openat(&self.directory, name, flags, Mode::RUSR | Mode::WUSR).map(File::from)
    }

    fn open_file(&self, name: &str, more: OFlags) -> io::Result<Arc<dyn DiskFile>> {
        let file = match self.open_at(name, self.access | more) {
            Err(rustix::io::Errno::LOOP) => {
                return Err(io::Error::other(
                    "it is a symbolic link, which a data directory must not hold: replace it by the file that it \
                     leads to",
                ));
            }
            file => file?,
        };
        // A removed file is shrunk in steps. This lock delays that for as long as the file is open here.
        removal::protect(&file);
        let metadata = file.metadata()?;
        // The file may have been removed before it was locked. Some file systems count no links, so look again.
        if metadata.nlink() == 0 {
            rustix::fs::statat(&self.directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
        }
        // A pipe or a device would block, or would not store anything.
        if !metadata.is_file() {
            return Err(io::Error::other("it is no regular file: move it out of the data directory"));
        }
        Ok(Arc::new(StdFile(file)))
    }
}

pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(_) => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let parent = match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    };
    create_directory(parent)?;
    match DirBuilder::new().mode(0o700).create(path) {
        // Another process may create the same directory at the same time. The lock decides which one may use it.
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    sync_all(&File::open(parent)?)
}

impl Drop for StdDisk {
    fn drop(&mut self) {
        // Closing may not unlock the directory: if a thread starts a process, the child keeps the lock until `exec`.
        let _ = rustix::fs::flock(&self.directory, FlockOperation::Unlock);
    }
}

impl Disk for StdDisk {
    fn lock(&self) -> io::Result<()> {
        // The lock is on the directory itself, so it needs no extra file. It ends with the process, even after a crash.
        Ok(rustix::fs::flock(&self.directory, FlockOperation::NonBlockingLockExclusive)?)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in Dir::read_from(&self.directory)? {
            // The log's own names are always UTF-8. Ignore all others.
            if let Ok(name) = entry?.file_name().to_str()
                && name != "."
                && name != ".."
            {
                names.push(name.to_owned());
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.open_file(name, OFlags::empty())
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.refuse_changes()?;
        self.open_file(name, OFlags::CREATE | OFlags::EXCL)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.refuse_changes()?;
        Ok(rustix::fs::renameat(&self.directory, from, &self.directory, to)?)
    }

    fn move_into(&self, from: &str, folder: &str, name: &str) -> io::Result<()> {
        self.refuse_changes()?;
        let target = StdDisk::open(self.path.join(folder))?;
        move_path(&self.path.join(from), &target.path.join(name))?;
        target.sync_directory()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.refuse_changes()?;
        // Keep the file open across its removal, so that its space can be freed gradually.
        let file = self.open_at(name, OFlags::RDWR);
        rustix::fs::unlinkat(&self.directory, name, AtFlags::empty())?;
        if let Ok(file) = file {
            self.removals.free(file, &self.directory);
        }
        Ok(())
    }

    fn sync_directory(&self) -> io::Result<()> {
        sync_all(&self.directory)
    }

    fn free_bytes(&self) -> Option<u64> {
        // Some file systems, such as many of FUSE, report no size at all.
        let counts = rustix::fs::fstatvfs(&self.directory).ok().filter(|counts| counts.f_blocks > 0)?;
        Some(counts.f_bfree.saturating_mul(counts.f_frsize))
    }

    fn path(&self) -> Option<&Path> {
        Some(&self.path)
    }

    fn describe(&self) -> String {
        self.path.display().to_string()
    }
}

struct StdFile(File);

impl DiskFile for StdFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        self.0.write_at(bytes, offset)
    }

    #[cfg(target_os = "linux")]
    fn allocate(&self, start: u64, end: u64) -> bool {
        rustix::fs::fallocate(&self.0, rustix::fs::FallocateFlags::empty(), start, end - start).is_ok()
    }

    fn sync(&self) -> io::Result<()> {
        sync_data(&self.0)
    }

    fn drop_cache(&self) -> io::Result<()> {
        #[cfg(any(target_os = "linux", target_os = "android", target_os = "freebsd"))]
        rustix::fs::fadvise(&self.0, 0, None, rustix::fs::Advice::DontNeed)?;
        Ok(())
    }

    fn drop_cached(&self, bytes: Range<u64>) -> io::Result<()> {
        drop_cached(&self.0, bytes)
    }
}

/// Asks the system to read these bytes from the disk next time. Not all systems can do that.
pub fn drop_cached(file: &File, bytes: Range<u64>) -> io::Result<()> {
    #[cfg(any(target_os = "linux", target_os = "android", target_os = "freebsd"))]
    if let Some(length) = std::num::NonZero::new(bytes.end.saturating_sub(bytes.start)) {
        rustix::fs::fadvise(file, bytes.start, Some(length), rustix::fs::Advice::DontNeed)?;
    }
    #[cfg(not(any(target_os = "linux", target_os = "android", target_os = "freebsd")))]
    let _ = (file, bytes);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_in_a_new_child_does_not_keep_the_lock() {
        let root = tempfile::tempdir().unwrap();
        let disk = StdDisk::open(root.path()).unwrap();
        disk.lock().unwrap();
        let in_the_child = disk.directory.try_clone().unwrap();
        drop(disk);
        StdDisk::open(root.path()).unwrap().lock().unwrap();
        drop(in_the_child);
    }
}
