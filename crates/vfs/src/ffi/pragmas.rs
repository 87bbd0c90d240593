//! The pragmas that a replicated database refuses or answers itself. SQLite offers each pragma to the VFS first.

use std::ffi::{CStr, CString, c_char, c_int};
use std::sync::atomic::Ordering;

use libsqlite3_sys::*;

use super::file::File;
use crate::Failure;
use crate::session::{Session, is_whole_file_pragma};

const EXCLUSIVE: &CStr =
    c"locking_mode=EXCLUSIVE cannot work, because other nodes use this database too: remove the pragma";

/// Handles `SQLITE_FCNTL_PRAGMA`. With `SQLITE_NOTFOUND`, SQLite goes on to run the pragma itself.
///
/// # Safety
/// `name` is a C string, and `value` is null or one.
pub(super) unsafe fn on_pragma(file: &mut File, [answer, name, value]: &mut [*mut c_char; 3]) -> c_int {
    // SAFETY: see above.
    let is = |text: *mut c_char, word: &CStr| !text.is_null() && unsafe { sqlite3_stricmp(text, word.as_ptr()) } == 0;
    let mut give = |code, text: &CStr| {
        // SAFETY: SQLite frees the text.
        *answer = unsafe { sqlite3_mprintf(c"%s".as_ptr(), text.as_ptr()) };
        code
    };
    if is(*name, c"locking_mode") && is(*value, c"exclusive") {
        return give(SQLITE_ERROR, EXCLUSIVE);
    }
    // The commit before the first row of `RETURNING` makes `sqlite3_serialize` copy only the first page; see
    // `ffi/early_commit.rs`.
    if is(*name, c"page_count") && file.owner.hooks().is_some_and(|hooks| hooks.early.wants_first_page.get()) {
        return give(SQLITE_OK, c"1");
    }
    // SAFETY: see above.
    if !name.is_null() && is_whole_file_pragma(unsafe { CStr::from_ptr(*name) }.to_bytes()) {
        file.owner.hooks().inspect(|hooks| hooks.has_whole_file_work.set(true));
        if let Some(Err(failure)) = file.session().map(Session::before_whole_file_work) {
            return give(failure.code(SQLITE_CANTOPEN), &text_of(&failure));
        }
    }
    // A pool asks whether it must replace this connection, because the schema has changed since it was opened.
    if is(*name, c"slimcluster_same_schema")
        && let Some(Err(failure)) = file.session().map(|session| session.check_same_schema())
    {
        return give(failure.code(SQLITE_CANTOPEN), &text_of(&failure));
    }
    // The mode stays the same, but `ffi/wal_answers.rs` will report the one that the program has asked for.
    if is(*name, c"journal_mode") && !value.is_null() {
        file.session().inspect(|session| session.replica.wants_wal.store(is(*value, c"wal"), Ordering::Relaxed));
        // SAFETY: see above.
        let mode = unsafe { CStr::from_ptr(*value) }.to_bytes().to_ascii_lowercase();
        // SQLite accepts the beginning of a mode.
        if b"memory".starts_with(&mode) || b"off".starts_with(&mode) {
            file.owner.hooks().inspect(|hooks| hooks.may_lack_journal.set(true));
        }
    }
    SQLITE_NOTFOUND
}

fn text_of(failure: &Failure) -> CString {
    CString::new(failure.to_string()).unwrap_or_default()
}
