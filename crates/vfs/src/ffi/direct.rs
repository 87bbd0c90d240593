//! The VFS of *direct* connections: those of `slimcluster-sqlite`, which commits by itself (see `vfs/src/direct.rs`).
//!
//! It ignores all paths, and takes its files and its clock from the [`DirectFile`] that the thread has *entered*:
//! stored in a thread-local value before it runs SQL.

use std::ffi::{CStr, c_char, c_int};
use std::ptr;

use libsqlite3_sys::*;

use super::file::{Content, File};
use super::vfs::put_path;
use crate::session::DirectFile;

/// The VFS of direct connections.
pub const DIRECT_VFS: &CStr = c"slimcluster-direct";
/// 1970 in SQLite's time: milliseconds of the Julian day. A `WallTime` counts microseconds from then.
const EPOCH: i64 = 210_866_760_000_000;

pub(super) fn vfs(base: sqlite3_vfs) -> sqlite3_vfs {
    sqlite3_vfs {
        zName: DIRECT_VFS.as_ptr(),
        xOpen: Some(open),
        xDelete: Some(delete),
        xAccess: Some(access),
        xFullPathname: Some(full_pathname),
        xCurrentTimeInt64: Some(current_time),
        ..base
    }
}

unsafe extern "C" fn open(
    _: *mut sqlite3_vfs,
    _: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    granted: *mut c_int,
) -> c_int {
    // Each file but the database is a private `Journal`: the rollback journal, or a temporary file.
    let content = DirectFile::entered(|direct, _| match flags & (SQLITE_OPEN_MAIN_DB | SQLITE_OPEN_MAIN_JOURNAL) {
        SQLITE_OPEN_MAIN_DB => Content::Direct(direct.clone()),
        kind => Content::Journal(direct.temporary_file(kind == SQLITE_OPEN_MAIN_JOURNAL)),
    });
    // SAFETY: SQLite passes `szOsFile` bytes for the file, and null or a place for the flags.
    unsafe {
        (*file).pMethods = ptr::null();
        let Some(content) = content else { return SQLITE_CANTOPEN };
        File::place(file, content);
        granted.as_mut().into_iter().for_each(|granted| *granted = flags);
    }
    SQLITE_OK
}

/// Journals are private, and vanish when they are closed. So there is nothing to delete, and `access` finds nothing.
extern "C" fn delete(_: *mut sqlite3_vfs, _: *const c_char, _: c_int) -> c_int {
    SQLITE_OK
}

unsafe extern "C" fn access(_: *mut sqlite3_vfs, _: *const c_char, _: c_int, exists: *mut c_int) -> c_int {
    // SAFETY: SQLite passes a place for the result.
    unsafe { *exists = 0 };
    SQLITE_OK
}

/// Returns the path unchanged. The system's VFS would look at each folder of the path, and so fail while the data
/// directory has a wrong owner.
unsafe extern "C" fn full_pathname(_: *mut sqlite3_vfs, name: *const c_char, room: c_int, full: *mut c_char) -> c_int {
    // SAFETY: SQLite passes a C string, and `room` bytes for the result.
    unsafe { put_path(CStr::from_ptr(name).to_bytes(), room, full) }
}

unsafe extern "C" fn current_time(_: *mut sqlite3_vfs, time: *mut i64) -> c_int {
    let Some(now) = DirectFile::entered(|_, now| now) else { return SQLITE_ERROR };
    // SAFETY: SQLite passes a place for the result.
    unsafe { *time = EPOCH + (now.0 / 1_000).cast_signed() };
    SQLITE_OK
}
