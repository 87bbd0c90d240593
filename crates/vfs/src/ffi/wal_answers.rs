//! Answers `journal_mode` and `wal_checkpoint` as a file in WAL mode does.
//!
//! A program asks for WAL so that readers and writers do not block each other. That holds here, although SQLite runs
//! with a rollback journal. Many programs check the answer, and end if it is not `wal`.
//!
//! The documented way is `SQLITE_FCNTL_PRAGMA`. But it gives one column, named by its value, and programs read
//! `journal_mode` by name. So this module changes the row of SQLite's own pragma, after a probe at the start.
//!
//! `docs/reference/sqlite-differences.md` lists everything that a program sees of this emulation.
//!
//! # Assumption: a result value stores its text and its number at known offsets
//!
//! **The VFS writes to the private memory of a result value,** so that `PRAGMA journal_mode` returns `wal` and
//! `PRAGMA wal_checkpoint` returns 0.
//!
//! The self-test checks the offsets. Before each write, the VFS also compares the memory with the value that SQLite's
//! public functions return. UTF-16 text fails this comparison. If a check fails, the VFS logs a warning, and the two
//! pragmas return `delete` and -1.

use std::ffi::{CStr, c_char};
use std::ptr;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};

use libsqlite3_sys::*;
use slimcluster::log;

use super::Handle;
use super::hooks::Hooks;
use super::private_fields::{replace_integer, replace_text};
use crate::session::without_comments;

static HAS_PASSED_PROBE: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Copy, PartialEq)]
enum WalPragma {
    JournalMode,
    Checkpoint,
}

/// Tests on a database in memory that the rows of the linked SQLite can be changed.
pub(super) fn probe_linked_sqlite() {
    let Ok(handle) = Handle::open(":memory:".as_ref(), SQLITE_OPEN_READWRITE) else { return };
    // SAFETY: the connection is this function's own.
    let passes = |sql: &CStr| unsafe {
        let mut statement = ptr::null_mut();
        sqlite3_prepare_v2(handle.0, sql.as_ptr(), -1, &mut statement, ptr::null_mut());
        let has_row = sqlite3_step(statement) == SQLITE_ROW;
        let is_answered = has_row && WalPragma::of(statement).is_some_and(|wal_pragma| wal_pragma.answer(statement));
        sqlite3_finalize(statement) == SQLITE_OK && is_answered
    };
    HAS_PASSED_PROBE.store(passes(c"PRAGMA journal_mode") && passes(c"PRAGMA wal_checkpoint"), Ordering::Relaxed);
}

impl Hooks {
    /// Changes the row if the statement is one of the two pragmas.
    ///
    /// # Safety
    /// The statement has its first row.
    pub(super) unsafe fn answer_like_wal(&self, statement: *mut sqlite3_stmt) {
        static WARNING: Once = Once::new();
        // SAFETY: see above.
        let Some(wal_pragma) = (unsafe { WalPragma::of(statement) }) else { return };
        let Some(wants_wal) = self.with_session(|session| session.replica.wants_wal.load(Ordering::Relaxed)) else {
            return;
        };
        // A program may have chosen WAL only at its first start, so a checkpoint always gets the answer.
        if wal_pragma == WalPragma::JournalMode && !wants_wal {
            return;
        }
        // SAFETY: see above.
        if !(HAS_PASSED_PROBE.load(Ordering::Relaxed) && unsafe { wal_pragma.answer(statement) }) {
            let text = "pragmas show no WAL mode, because the database uses UTF-16, or this SQLite is unknown";
            WARNING.call_once(|| log!(WARN, "{text}. Readers and writers still do not block each other"));
        }
    }
}

/// Both functions need a statement with its first row.
impl WalPragma {
    /// Recognizes the two pragmas on the main database, by their first column and their SQL.
    unsafe fn of(statement: *mut sqlite3_stmt) -> Option<Self> {
        // SAFETY: see above. Both texts are null or C strings.
        unsafe {
            let text = |text: *const c_char| text.as_ref().map(|_| CStr::from_ptr(text).to_bytes());
            let (wal_pragma, name) = match text(sqlite3_column_name(statement, 0))? {
                b"journal_mode" => (WalPragma::JournalMode, "journalmode"),
                // This is the first column of `wal_checkpoint`.
                b"busy" => (WalPragma::Checkpoint, "walcheckpoint"),
                _ => return None,
            };
            let sql = without_comments(text(sqlite3_sql(statement))?).to_ascii_lowercase();
            // Spaces, quotes and underscores are dropped, so that all spellings of the pragma compare equal.
            let letters: String =
                sql.into_iter().map(char::from).filter(|it| it.is_alphanumeric() || *it == '.').collect();
            let pragma = letters.strip_prefix("pragma")?;
            if pragma.strip_prefix("main.").unwrap_or(pragma).starts_with(name) { Some(wal_pragma) } else { None }
        }
    }

    /// Overwrites the row. Returns whether that has worked.
    unsafe fn answer(self, statement: *mut sqlite3_stmt) -> bool {
        // SAFETY: see above.
        unsafe {
            match self {
                WalPragma::JournalMode => replace_text(statement, c"wal"),
                // The WAL has no frames, and none was moved. SQLite says -1 for a file without a WAL.
                WalPragma::Checkpoint => replace_integer(statement, 1, 0) && replace_integer(statement, 2, 0),
            }
        }
    }
}
