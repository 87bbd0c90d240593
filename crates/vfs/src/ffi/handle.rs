//! A small safe wrapper around a SQLite connection, for this crate's own SQL: imports, shells, metrics and probes.
//!
//! The crate cannot use a driver for that, because the program chooses the driver.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::path::Path;
use std::{ptr, slice};

use libsqlite3_sys::*;

pub(crate) struct Handle(pub(super) *mut sqlite3);

// SAFETY: `ffi::register` refuses a SQLite without threads, and only one thread at a time has a handle.
unsafe impl Send for Handle {}

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct SqliteError {
    /// The primary code.
    pub code: c_int,
    pub message: String,
}

impl SqliteError {
    /// The error for a corrupt file. `verdict` describes the damage.
    pub fn damage(verdict: &str) -> Self {
        let message = format!("the database is damaged, so repair it with `sqlite3 FILE .recover` first: {verdict}");
        SqliteError { code: SQLITE_CORRUPT, message }
    }
}

impl Handle {
    pub fn open(path: &Path, flags: c_int) -> Result<Self, SqliteError> {
        let unnamed = |_| SqliteError { code: SQLITE_MISUSE, message: "the path has a zero byte".to_owned() };
        let path = CString::new(path.as_os_str().as_encoded_bytes()).map_err(unnamed)?;
        let mut handle = Handle(ptr::null_mut());
        // SAFETY: the path is a C string. The handle must be closed also after an error.
        let code = unsafe { sqlite3_open_v2(path.as_ptr(), &mut handle.0, flags, ptr::null()) };
        handle.check(code).map(|()| handle)
    }

    /// Runs statements, and returns the first column of their last row.
    pub fn run(&self, sql: &CStr) -> Result<String, SqliteError> {
        let mut last = String::new();
        // SAFETY: the connection is open, and `last` outlives the call.
        let code = unsafe {
            sqlite3_exec(self.0, sql.as_ptr(), Some(keep_first_column), (&raw mut last).cast(), ptr::null_mut())
        };
        self.check(code).map(|()| last)
    }

    /// Runs a query. `visit` gets the type and the bytes of each value. Those of a number are the same in each version
    /// of SQLite.
    pub fn for_each_row(&self, query: &CStr, mut visit: impl FnMut(&[(u8, &[u8])])) -> Result<(), SqliteError> {
        let mut statement = ptr::null_mut();
        // SAFETY: the connection is open, and the statement ends here. The bytes of a value last until the next step.
        unsafe {
            self.check(sqlite3_prepare_v2(self.0, query.as_ptr(), -1, &mut statement, ptr::null_mut()))?;
            // One buffer for each column, which holds the bytes of a number while `visit` runs.
            let mut numbers = vec![[0; 8]; sqlite3_column_count(statement) as usize];
            while sqlite3_step(statement) == SQLITE_ROW {
                let values = (0..).zip(&mut numbers).map(|(column, number)| {
                    let kind = sqlite3_column_type(statement, column);
                    let start = match kind {
                        SQLITE_INTEGER | SQLITE_FLOAT => {
                            *number = match kind {
                                SQLITE_INTEGER => sqlite3_column_int64(statement, column).to_le_bytes(),
                                _ => sqlite3_column_double(statement, column).to_le_bytes(),
                            };
                            return (kind as u8, &number[..]);
                        }
                        SQLITE_TEXT => sqlite3_column_text(statement, column),
                        _ => sqlite3_column_blob(statement, column).cast(),
                    };
                    let length = sqlite3_column_bytes(statement, column) as usize;
                    (kind as u8, if start.is_null() { &[][..] } else { slice::from_raw_parts(start, length) })
                });
                visit(&values.collect::<Vec<_>>());
            }
            self.check(sqlite3_finalize(statement))
        }
    }

    /// Lets a check of the structure run without the program's collations. All their values count as equal.
    pub fn accept_any_collation(&self) {
        // SAFETY: the connection is open.
        unsafe { sqlite3_collation_needed(self.0, ptr::null_mut(), Some(add_collation)) };
    }

    /// Replaces the database of `target` by this one, in one transaction.
    pub fn copy_to(&self, target: &Handle) -> Result<(), SqliteError> {
        self.copy_after(target, || Ok(()))
    }

    /// Like `copy_to`. `prepare` runs when `target` has its write lock, and may still change this database.
    pub fn copy_after(
        &self,
        target: &Handle,
        prepare: impl FnOnce() -> Result<(), SqliteError>,
    ) -> Result<(), SqliteError> {
        let mut prepared = Ok(());
        // SAFETY: both connections are open, and the backup ends here.
        let code = unsafe {
            let backup = sqlite3_backup_init(target.0, c"main".as_ptr(), self.0, c"main".as_ptr());
            // A step of 0 pages only takes the lock, and one of -1 copies all pages.
            let mut code = if backup.is_null() { SQLITE_ERROR } else { sqlite3_backup_step(backup, 0) };
            if code == SQLITE_OK {
                prepared = prepare();
                code = if prepared.is_ok() { sqlite3_backup_step(backup, -1) } else { SQLITE_OK };
            }
            sqlite3_backup_finish(backup);
            if code == SQLITE_DONE { SQLITE_OK } else { code }
        };
        prepared.and_then(|()| target.check(code))
    }

    pub(super) fn check(&self, code: c_int) -> Result<(), SqliteError> {
        // SAFETY: the function takes null too, and always returns a C string.
        let message = || unsafe { CStr::from_ptr(sqlite3_errmsg(self.0)) }.to_string_lossy().into_owned();
        match code & 0xff {
            SQLITE_OK => Ok(()),
            SQLITE_CORRUPT => Err(SqliteError::damage(&message())),
            code => Err(SqliteError { code, message: message() }),
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: the connection is null or open, and has no statements.
        unsafe { sqlite3_close(self.0) };
    }
}

unsafe extern "C" fn add_collation(_: *mut c_void, connection: *mut sqlite3, encoding: c_int, name: *const c_char) {
    extern "C" fn is_equal(_: *mut c_void, _: c_int, _: *const c_void, _: c_int, _: *const c_void) -> c_int {
        0
    }
    // SAFETY: SQLite passes an open connection, and a C string.
    unsafe { sqlite3_create_collation_v2(connection, name, encoding, ptr::null_mut(), Some(is_equal), None) };
}

unsafe extern "C" fn keep_first_column(
    last: *mut c_void,
    _: c_int,
    values: *mut *mut c_char,
    _: *mut *mut c_char,
) -> c_int {
    // SAFETY: `run` passes a string. A row has at least one value, which is null or a C string.
    unsafe {
        if !(*values).is_null() {
            *last.cast::<String>() = CStr::from_ptr(*values).to_string_lossy().into_owned();
        }
    }
    0
}
