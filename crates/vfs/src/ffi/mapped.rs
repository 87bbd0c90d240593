//! Lends cached blocks to SQLite through its interface for [memory-mapped I/O](https://www.sqlite.org/mmap.html).
//!
//! After a commit of another connection, SQLite would otherwise allocate and copy each page again. No file is mapped.
//! Whenever a block is not at hand, SQLite gets a null pointer, and reads the page in the usual way.
//!
//! A *block* is 4 KiB of the database, in the cache that all connections of the process share.
//!
//! # Assumption: with `mmap_size` above 0, SQLite fetches database pages from the VFS by pointer
//!
//! The VFS also assumes that SQLite reads at most 256 bytes past the end of a corrupt database page, the same margin
//! that SQLite's own VFS keeps. Neither point is checked. If SQLite does not ask for pointers, as with
//! `PRAGMA mmap_size = 0`, it uses ordinary reads, which are slower.

use std::ffi::{c_int, c_void};
use std::ptr::null_mut;
use std::sync::Arc;

use libsqlite3_sys::*;
use slimcluster_pages::{BLOCK_BYTES, CachedBlock};

use super::file::File;

/// Makes SQLite call `fetch` before it reads a page.
///
/// # Safety
/// The connection is open.
pub(super) unsafe fn enable(connection: *mut sqlite3) {
    // Only the system's VFS looks at the size. Without `main`, the setting would also map attached local files.
    // SAFETY: see above.
    unsafe { sqlite3_exec(connection, c"PRAGMA main.mmap_size = 1".as_ptr(), None, null_mut(), null_mut()) };
}

pub(super) unsafe extern "C" fn fetch(
    file: *mut sqlite3_file,
    offset: i64,
    length: c_int,
    page: *mut *mut c_void,
) -> c_int {
    // SQLite itself never asks for the first page. That matters, because the session must see each read of the
    // database's header.
    let is_one_block = length as usize == BLOCK_BYTES && offset > 0 && offset % BLOCK_BYTES as i64 == 0;
    // SAFETY: SQLite passes an open file, and a place for the result. A `CachedBlock` begins with its bytes, and SQLite
    // does not write to a mapped page.
    unsafe {
        let block = match (File::if_ours(file).and_then(File::session), u32::try_from(offset / BLOCK_BYTES as i64)) {
            (Some(session), Ok(number)) if is_one_block => session.lend(number),
            _ => None,
        };
        *page = block.map_or(null_mut(), |block| Arc::into_raw(block).cast_mut().cast());
    }
    SQLITE_OK
}

pub(super) unsafe extern "C" fn unfetch(_: *mut sqlite3_file, _: i64, page: *mut c_void) -> c_int {
    // A null pointer only says that the file may have changed.
    if !page.is_null() {
        // SAFETY: SQLite returns each result of `fetch` once.
        drop(unsafe { Arc::from_raw(page.cast::<CachedBlock>()) });
    }
    SQLITE_OK
}
