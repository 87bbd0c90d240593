//! The only code that touches private memory of SQLite. It learns the value of a field through a public call, and
//! checks where that value lies. If that fails, the caller does without the field.
//!
//! # Assumption: a connection stores its callbacks at fixed offsets
//!
//! The VFS must neither replace a hook that the program has set, nor rely on its own hook after the program has
//! replaced it. SQLite has no call that tells which callback is set, so the VFS reads (but never writes) the
//! connection's private memory.
//!
//! The self-test sets each callback, finds it in memory, and verifies that it disappears when unset. If the test fails,
//! the VFS logs a warning and uses the slow path (see `ffi/mod.rs`).
//!
//! # Assumption: a statement stores its result code at a fixed offset
//!
//! A statement that violates a constraint must wait before its program sees the error. Only the trace hook runs then,
//! and SQLite publishes the code after that hook. So the VFS reads `Vdbe::rc` from the statement's private memory.
//!
//! The self-test finds the codes of two different violations at the same offset. If it fails, the VFS logs a warning,
//! and no violation waits. Another connection may then miss the conflicting row until the transaction has ended.
//!
//! `ffi/wal_answers.rs` describes the other use of private memory, which changes a result value.

use std::ffi::{CStr, c_int, c_uint, c_void};
use std::ptr;
use std::sync::OnceLock;

use libsqlite3_sys::*;

/// `SQLITE_CONSTRAINT_UNIQUE` and `SQLITE_CONSTRAINT_ROWID`, with a statement that gives each in the self-test.
const VIOLATIONS: [(c_int, &CStr); 2] =
    [(2067, c"INSERT INTO t VALUES (1)"), (2579, c"INSERT INTO t (rowid) VALUES (1)")];
/// The search for the result code ends after this many integers. A statement is larger in each version of SQLite.
const RESULT_CODE_AT_MAX: usize = 40;

/// The offset of the result code within a statement, in integers.
static RESULT_CODE_AT: OnceLock<usize> = OnceLock::new();

/// The places of three callbacks in a connection, in words. SQLite can set each of them, but cannot tell which one is
/// set. A program may replace ours at any time, and we must neither rely on a lost one nor replace the program's.
#[derive(Clone, Copy)]
pub(super) struct Callbacks {
    pub trace: Slot,
    pub progress: Slot,
    pub commit: Slot,
}

/// The offset of one callback within the `sqlite3` struct, in words.
#[derive(Clone, Copy)]
pub(super) struct Slot(usize);

impl Callbacks {
    /// Sets a dummy as each callback, searches the connection for its address, and checks that removing it clears that
    /// word.
    ///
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
                // The search ends at the callback. The allocator may have added bytes that are not initialised.
                let slot = (0..words).map(Slot).find(|slot| slot.read(connection) == address);
                set(false);
                slot.filter(|slot| slot.read(connection) == 0)
            };
            // The 1s are a trace mask and an interval of instructions. With 0, SQLite would store no callback.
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

/// The self-test of [`has_violated_constraint`]. Returns whether it has passed.
///
/// # Safety
/// The connection is open, and no other thread knows it. It has a table `t (a UNIQUE)` whose first row is 1.
pub(super) unsafe fn find_result_code(connection: *mut sqlite3) -> bool {
    // SAFETY: see above. The statement lives until the end of the search, which ends at the code.
    let find = |(code, sql): (c_int, &CStr)| unsafe {
        let mut statement = ptr::null_mut();
        sqlite3_prepare_v2(connection, sql.as_ptr(), -1, &mut statement, ptr::null_mut());
        let has_failed = sqlite3_step(statement) & 0xff == SQLITE_CONSTRAINT;
        let found = (0..RESULT_CODE_AT_MAX).find(|at| has_failed && integer_of(statement, *at) == code);
        sqlite3_finalize(statement);
        found
    };
    match VIOLATIONS.map(find) {
        [Some(first), Some(second)] if first == second => *RESULT_CODE_AT.get_or_init(|| first) == first,
        _ => false,
    }
}

/// Whether the statement ends with `SQLITE_CONSTRAINT`. Always false if the self-test has failed.
///
/// # Safety
/// The caller runs within the trace event of the statement's end.
pub(super) unsafe fn has_violated_constraint(statement: *mut sqlite3_stmt) -> bool {
    // SAFETY: see above. All statements have the same layout.
    RESULT_CODE_AT.get().is_some_and(|at| unsafe { integer_of(statement, *at) } & 0xff == SQLITE_CONSTRAINT)
}

/// # Safety
/// The statement lives, and `at` is below `RESULT_CODE_AT_MAX`.
unsafe fn integer_of(statement: *mut sqlite3_stmt, at: usize) -> c_int {
    // SAFETY: see above.
    unsafe { statement.cast::<c_int>().add(at).read() }
}

/// Replaces the text in the first column of the present row. Returns whether SQLite now gives the new text.
///
/// # Safety
/// The statement has a row that nobody has read yet, and this thread may use it. In a database with UTF-8, the text is
/// a constant of SQLite.
pub(super) unsafe fn replace_text(statement: *mut sqlite3_stmt, new: &'static CStr) -> bool {
    // SAFETY: see above. A value has at least 24 bytes. SQLite frees no constant, and copies it before a change.
    unsafe {
        // The offsets of the text's pointer and length within `sqlite3_value`, whose layout depends on the version.
        let has_new_layout = sqlite3_libversion_number() >= 3_039_000;
        let (text_at, length_at) = if has_new_layout { (8, 8 + size_of::<usize>()) } else { (16, 12) };
        let value = sqlite3_column_value(statement, 0);
        let text = value.byte_add(text_at).cast::<*const u8>();
        let length = value.byte_add(length_at).cast::<c_int>();
        // With UTF-16, the calls convert the text, which changes both fields. SQLite owns such a text.
        let before = (*text, *length);
        if before != (sqlite3_value_text(value), sqlite3_value_bytes(value)) {
            return false;
        }
        *text = new.as_ptr().cast();
        *length = new.count_bytes() as c_int;
        sqlite3_column_text(statement, 0) == new.as_ptr().cast()
    }
}

/// Replaces an integer in the present row. Returns whether SQLite now gives the new one.
///
/// # Safety
/// The statement has a row with an integer in this column, and this thread may use it.
pub(super) unsafe fn replace_integer(statement: *mut sqlite3_stmt, column: c_int, new: i64) -> bool {
    // SAFETY: see above. A value begins with its number.
    unsafe {
        let number = sqlite3_column_value(statement, column).cast::<i64>();
        if *number == sqlite3_column_int64(statement, column) {
            *number = new;
        }
        sqlite3_column_int64(statement, column) == new
    }
}
