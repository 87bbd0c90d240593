//! The only code that touches private memory of SQLite. It has no table of offsets: it learns the value of a field
//! through a public call, and looks where that value lies. If the place is not unique, the caller does without it.

use std::ffi::{CStr, c_int, c_uint, c_void};
use std::ptr;

use libsqlite3_sys::*;

/// The places of three callbacks in a connection, in words. SQLite can set each of them, but cannot tell which one is
/// set. A program may replace ours at any time, and we must neither rely on a lost one nor replace the program's.
#[derive(Clone, Copy)]
pub(super) struct Callbacks {
    pub trace: Slot,
    pub progress: Slot,
    pub commit: Slot,
}

#[derive(Clone, Copy)]
pub(super) struct Slot(usize);

impl Callbacks {
    /// # Safety
    /// The connection is open, has no callbacks, and no other thread knows it.
    pub unsafe fn find(connection: *mut sqlite3) -> Option<Self> {
        extern "C" fn plain(_: *mut c_void) -> c_int {
            0
        }
        extern "C" fn trace(_: c_uint, _: *mut c_void, _: *mut c_void, _: *mut c_void) -> c_int {
            0
        }
        let plain: unsafe extern "C" fn(_) -> _ = plain;
        let trace: unsafe extern "C" fn(_, _, _, _) -> _ = trace;
        let none = ptr::null_mut();
        // SAFETY: SQLite has allocated the connection, and has filled it with zeros.
        unsafe {
            let find = |address: usize, set: &dyn Fn(bool)| {
                set(true);
                let words = sqlite3_msize(connection.cast()) as usize / size_of::<usize>();
                let slot = only((0..words).map(Slot).filter(|slot| slot.read(connection) == address));
                set(false);
                slot.filter(|slot| slot.read(connection) == 0)
            };
            Some(Callbacks {
                trace: find(trace as usize, &|on| _ = sqlite3_trace_v2(connection, 1, on.then_some(trace), none))?,
                progress: find(plain as usize, &|on| {
                    sqlite3_progress_handler(connection, 1, on.then_some(plain), none)
                })?,
                commit: find(plain as usize, &|on| _ = sqlite3_commit_hook(connection, on.then_some(plain), none))?,
            })
        }
    }
}

impl Slot {
    /// The address of the callback, or 0.
    ///
    /// # Safety
    /// The connection is open, and this thread may use it.
    pub unsafe fn read(self, connection: *mut sqlite3) -> usize {
        // SAFETY: all connections have the same size.
        unsafe { connection.cast::<usize>().add(self.0).read() }
    }
}

/// Replaces the text in the first column of the present row.
///
/// # Safety
/// The statement has a row that nobody has read yet, and this thread may use it. The text is a constant of SQLite.
pub(super) unsafe fn replace_text(statement: *mut sqlite3_stmt, new: &'static CStr) {
    /// Searches the 16 bytes after the number with which a value begins.
    unsafe fn field<T: PartialEq>(value: *mut sqlite3_value, wanted: T) -> Option<*mut T> {
        let places = (8..24).step_by(size_of::<T>()).map(|offset| value.wrapping_byte_add(offset).cast::<T>());
        // SAFETY: a value has at least a number, a pointer, a length, flags and its connection.
        only(places.filter(|place| unsafe { place.read() } == wanted))
    }
    // SAFETY: see above. SQLite frees no constant, and copies it before a change.
    unsafe {
        let value = sqlite3_column_value(statement, 0);
        let text = field(value, sqlite3_value_text(value));
        if let (Some(text), Some(length)) = (text, field(value, sqlite3_value_bytes(value))) {
            *text = new.as_ptr().cast();
            *length = new.count_bytes() as c_int;
        }
    }
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}
