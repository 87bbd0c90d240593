//! The calls on files that need more than the standard library on Windows.
//!
//! * A file cannot be renamed or deleted while a program has it open without `FILE_SHARE_DELETE`. Rust sets that flag,
//!   but virus scanners and indexers may not. They hold a file only briefly, so each call is repeated.
//! * `DeleteFileW` only promises to free the name when the last handle is closed. The log and the databases delete
//!   files that readers still have open, and use the names again. So a file is renamed before it is deleted.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, OpenOptions};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind};
use std::os::windows::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::{Duration, Instant};

use windows_sys::Win32::Foundation::{ERROR_ACCESS_DENIED, ERROR_SHARING_VIOLATION, WIN32_ERROR};
use windows_sys::Win32::Storage::FileSystem::FILE_FLAG_BACKUP_SEMANTICS;

use super::lock::LOCK_NAME;

const REMOVED_PREFIX: &str = "slimcluster-removed-";
const REPLACED_PREFIX: &str = "slimcluster-replaced-";
/// The files of `tempfile::tempfile_in` keep such a name until they are closed.
const TEMPORARY_PREFIX: &str = ".tmp";
/// SQLite waits about as long for a virus scanner.
const HELD_TIME_MAX: Duration = Duration::from_secs(2);
const RETRY_EVERY: Duration = Duration::from_millis(10);
const HELD_REMEDY: &str = "if another program holds the file, close it, or exclude the folder from the virus scanner";

/// Opens a file or a directory for [`sync_all`](crate::fsync::sync_all). On Windows, `File::open` is not enough.
///
/// # Errors
/// Like [`File::open`].
pub fn open_for_sync(path: &Path) -> io::Result<File> {
    if fs::metadata(path)?.is_dir() {
        // Without any access, the handle conflicts with no other one.
        return File::options().access_mode(0).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path);
    }
    // `FlushFileBuffers` requires write access.
    open(File::options().write(true), path)
}

/// Like [`fs::rename`]. On Windows, it waits up to 2 s for another program that holds a file, such as a virus scanner.
///
/// # Errors
/// Like [`fs::rename`]. Some file systems of Windows also refuse to replace an open file.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    // Either of the two files may be the held one.
    patiently(|| fs::rename(from, to))
        .map_err(|error| io::Error::new(error.kind(), format!("in a rename to {}: {error}", to.display())))
}

/// Like [`fs::remove_file`]. On Windows, it waits like [`rename`], and frees the name even if the file is still open.
///
/// # Errors
/// Like [`fs::remove_file`].
pub fn remove_file(path: &Path) -> io::Result<()> {
    if path.file_name().is_some_and(is_removed) {
        // A caller that clears a folder may see a deleted file, as long as a reader has it open.
        let _ = fs::remove_file(path);
        return Ok(());
    }
    if path.is_dir() && !path.is_symlink() {
        return Err(ErrorKind::IsADirectory.into());
    }
    let removed = path.with_file_name(format!("{REMOVED_PREFIX}{:016x}", RandomState::new().hash_one(0)));
    rename(path, &removed)?;
    // The name is free now. After a failure or a crash, `clear_leftovers` frees the space.
    let _ = patiently(|| fs::remove_file(&removed));
    Ok(())
}

/// Like [`rename`], but `to` may be open, also on Windows.
///
/// Only newer versions of NTFS replace an open file. Elsewhere, the old file steps aside first. If the process ends
/// just then, the next start puts that file back.
pub fn replace_open_file(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if may_be_held(&error) && to.is_file() => {}
        Err(error) if may_be_held(&error) => return rename(from, to),
        result => return result,
    }
    let mut name = OsString::from(REPLACED_PREFIX);
    name.push(to.file_name().unwrap_or_default());
    let aside = to.with_file_name(name);
    rename(to, &aside)?;
    if let Err(error) = rename(from, to) {
        return rename(&aside, to).and(Err(error));
    }
    // After a failure, `clear_leftovers` frees the space.
    let _ = remove_file(&aside);
    Ok(())
}

/// Opens a file that the node has written. On Windows, it waits like [`rename`].
pub fn open(options: &OpenOptions, path: &Path) -> io::Result<File> {
    patiently(|| options.open(path))
}

/// Whether a listing must leave this name out, because only Windows needs the file.
pub fn is_hidden(name: &str) -> bool {
    name == LOCK_NAME || [REMOVED_PREFIX, REPLACED_PREFIX, TEMPORARY_PREFIX].iter().any(|it| name.starts_with(it))
}

fn is_removed(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(REMOVED_PREFIX.as_bytes())
}

/// Ends the interrupted calls of [`remove_file`], and undoes those of [`replace_open_file`].
pub(super) fn clear_leftovers(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let original = name.to_str().and_then(|name| name.strip_prefix(REPLACED_PREFIX)).map(|name| folder.join(name));
        // After a failure, the next start tries again.
        let _ = match original {
            Some(original) => match original.try_exists() {
                Ok(false) => rename(&entry.path(), &original),
                is_replaced => is_replaced.and_then(|_| fs::remove_file(entry.path())),
            },
            None if is_removed(&name) => fs::remove_file(entry.path()),
            None => Ok(()),
        };
    }
}

/// Repeats a call while another program may hold its file.
pub(crate) fn patiently<T>(call: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let began = Instant::now();
    loop {
        match call() {
            Err(error) if may_be_held(&error) && began.elapsed() < HELD_TIME_MAX => std::thread::sleep(RETRY_EVERY),
            // The callers treat this kind as one that an operator can correct.
            Err(error) if may_be_held(&error) => {
                return Err(io::Error::new(ErrorKind::PermissionDenied, format!("{error}; {HELD_REMEDY}")));
            }
            result => return result,
        }
    }
}

/// Windows also denies access to an open target of a rename, and to a file whose deletion waits for a handle.
pub(super) fn may_be_held(error: &io::Error) -> bool {
    has_code(error, ERROR_SHARING_VIOLATION) || has_code(error, ERROR_ACCESS_DENIED)
}

pub(super) fn has_code(error: &io::Error, code: WIN32_ERROR) -> bool {
    error.raw_os_error() == Some(code.cast_signed())
}

/// The methods of Unix. Unlike there, they move the cursor of the file.
pub trait PositionalIo {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize>;

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let mut done = 0;
        while done < buffer.len() {
            match self.read_at(&mut buffer[done..], offset + done as u64)? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                count => done += count,
            }
        }
        Ok(())
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut done = 0;
        while done < bytes.len() {
            match self.write_at(&bytes[done..], offset + done as u64)? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => done += count,
            }
        }
        Ok(())
    }
}

impl PositionalIo for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.seek_read(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        self.seek_write(bytes, offset)
    }
}

#[cfg(test)]
mod tests {
    use slimcluster_core::machine::disk::DiskError;

    use super::*;
    use crate::disk_error;

    fn hold_like_a_scanner(path: &Path) -> File {
        File::options().read(true).share_mode(0).open(path).unwrap()
    }

    #[test]
    fn a_call_is_repeated_until_a_scanner_lets_go() {
        let root = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| root.path().join(name));
        fs::write(&from, "new").unwrap();
        let held = std::cell::Cell::new(Some(hold_like_a_scanner(&from)));
        patiently(|| fs::rename(&from, &to).inspect_err(|_| held.set(None))).unwrap();
        assert!(held.take().is_none(), "the first attempt has failed");
        assert_eq!(fs::read(to).unwrap(), b"new");
    }

    #[test]
    fn a_file_that_stays_held_is_kept_and_the_error_has_a_remedy() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("file");
        fs::write(&path, "rows").unwrap();
        let held = hold_like_a_scanner(&path);
        let error = disk_error(&path, &remove_file(&path).unwrap_err());
        assert!(matches!(&error, DiskError::Full(text) if text.contains("virus scanner")), "{error:?}");
        drop(held);
        assert_eq!(fs::read(path).unwrap(), b"rows");
    }

    #[test]
    fn an_interrupted_replacement_leaves_the_old_file_or_the_new_one() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        fs::write(path("late"), "new").unwrap();
        for name in ["early", "late"] {
            fs::write(path(&format!("{REPLACED_PREFIX}{name}")), "old").unwrap();
        }
        clear_leftovers(root.path());
        assert_eq!(["early", "late"].map(|name| fs::read_to_string(path(name)).unwrap()), ["old", "new"]);
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_reader_keeps_a_replaced_file_and_nothing_stays_behind() {
        let root = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| root.path().join(name));
        fs::write(&from, "new").and_then(|()| fs::write(&to, "old")).unwrap();
        let reader = File::open(&to).unwrap();
        replace_open_file(&from, &to).unwrap();
        assert_eq!([fs::read_to_string(&to).unwrap(), io::read_to_string(reader).unwrap()], ["new", "old"]);
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
    }
}
