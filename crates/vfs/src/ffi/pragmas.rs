//! The pragmas that a shared database refuses or answers in its own way.

use std::ffi::{CStr, CString, c_char, c_int};

use libsqlite3_sys::*;

use super::file::File;
use super::hooks::Hooks;
use super::private_fields::replace_text;
use crate::session::without_comments;

const EXCLUSIVE: &CStr =
    c"locking_mode=EXCLUSIVE cannot work, because other copies use this database too: remove the pragma";

/// SQLite compiles a pragma.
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
    if is(*name, c"page_count") && file.owner.hooks().is_some_and(|hooks| hooks.early.wants_first_page.get()) {
        return give(SQLITE_OK, c"1");
    }
    if is(*name, c"slimcluster_same_schema")
        && let Some(Err(failure)) = file.session().map(|session| session.keep_schema())
    {
        return give(failure.code(SQLITE_CANTOPEN), &CString::new(failure.to_string()).unwrap_or_default());
    }
    if is(*name, c"journal_mode") && !value.is_null() {
        file.owner.hooks().inspect(|hooks| hooks.wants_wal.set(is(*value, c"wal")));
    }
    SQLITE_NOTFOUND
}

impl Hooks {
    /// Readers and writers do not block each other, which is why a program asks for WAL. It may check the answer.
    ///
    /// A file could answer the pragma itself. But the column would lose its name, and attached files their mode.
    ///
    /// # Safety
    /// The statement has its first row.
    pub(super) unsafe fn answer_journal_mode(&self, statement: *mut sqlite3_stmt) {
        // SAFETY: see above. Both texts are null or C strings.
        unsafe {
            let text = |text: *const c_char| text.as_ref().map(|_| CStr::from_ptr(text).to_string_lossy());
            if !self.wants_wal.get() || text(sqlite3_column_name(statement, 0)).is_none_or(|it| it != "journal_mode") {
                return;
            }
            let sql = text(sqlite3_sql(statement)).unwrap_or_default().to_ascii_lowercase();
            let sql = String::from_utf8_lossy(without_comments(sql.as_bytes()));
            let letters: String = sql.chars().filter(|it| it.is_alphanumeric() || *it == '.').collect();
            if ["pragmajournalmode", "pragmamain.journalmode"].iter().any(|form| letters.starts_with(form)) {
                replace_text(statement, c"wal");
            }
        }
    }
}
