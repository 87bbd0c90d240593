//! The steps of a program, through SQLite's C interface. They run on a replicated and on a plain database alike.

use std::ffi::{CStr, CString, c_int, c_uint, c_void};
use std::ptr::null_mut;
use std::slice;

use libsqlite3_sys::*;

/// Describes a whole database. A copy is compared by this query.
pub(super) const DUMP: &str = "
    SELECT * FROM pragma_integrity_check, checking, savings, (SELECT hex(body) FROM file),
        (SELECT group_concat(name) FROM name), (SELECT group_concat(name) FROM note),
        (SELECT group_concat(id || ':' || length(body)) FROM item), (SELECT count(*) FROM sqlite_master)";
/// After an I/O error while it loads the schema, SQLite says this until the open cursor ends. A plain file does so too.
const HALF_LOADED_SCHEMA: &CStr = c"malformed database schema (sqlite_master) - table x already exists";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Run(String),
    /// Takes one row, and ignores the result of the reset, as `fetch_one` does.
    FirstRow(String),
    /// Prepares a statement, which runs in a later step.
    Prepare(String),
    RunPrepared,
    /// Takes the first row of a query, and keeps its cursor.
    Open(String),
    Fetch,
    Close,
    ReadBlob,
    WriteBlob(u8),
    Serialize,
    /// Copies this many pages with the backup API. The result is empty until the copy is whole.
    Backup(c_int),
}

impl Step {
    pub fn is_read(&self) -> bool {
        match self {
            Step::Run(sql) => {
                sql.trim_start().starts_with("SELECT") || sql.ends_with("_check") || sql.ends_with("_count")
            }
            Step::FirstRow(_) | Step::WriteBlob(_) | Step::Close => false,
            _ => true,
        }
    }
}

/// The rows as text, or an extended error code.
pub(super) type Outcome = Result<String, c_int>;

/// A callback of the program. The first two replace those of the library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OwnHook {
    Trace,
    Progress,
    Commit,
}

/// The state of a connection between two steps.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct State {
    pub is_in_transaction: bool,
    pub has_version: bool,
    pub is_writing: bool,
    pub has_cursor: bool,
}

pub(super) struct Sqlite {
    connection: *mut sqlite3,
    prepared: *mut sqlite3_stmt,
    cursor: *mut sqlite3_stmt,
    backup: Option<(*mut sqlite3_backup, Box<Sqlite>)>,
}

impl Sqlite {
    pub fn open(uri: &str) -> Self {
        let mut connection = null_mut();
        let flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE | SQLITE_OPEN_URI;
        // SAFETY: the name is a C string. The connection is then open until `drop`.
        unsafe {
            assert_eq!(sqlite3_open_v2(text(uri).as_ptr(), &mut connection, flags, null_mut()), SQLITE_OK);
            sqlite3_extended_result_codes(connection, 1);
            // With the default, SQLite would repeat each refused write dozens of times.
            sqlite3_busy_timeout(connection, 1);
        }
        let db = Sqlite { connection, prepared: null_mut(), cursor: null_mut(), backup: None };
        db.script("PRAGMA foreign_keys = ON").unwrap();
        db
    }

    /// A plain database with this content.
    pub fn of_image(image: &[u8]) -> Self {
        let db = Sqlite::open(":memory:");
        let flags = SQLITE_DESERIALIZE_FREEONCLOSE | SQLITE_DESERIALIZE_RESIZEABLE;
        let bytes = image.len() as i64;
        // SAFETY: SQLite owns the copy.
        unsafe {
            let copy = sqlite3_malloc64(bytes as u64 + 1).cast::<u8>();
            copy.copy_from(image.as_ptr(), image.len());
            assert_eq!(sqlite3_deserialize(db.connection, c"main".as_ptr(), copy, bytes, bytes, flags as _), SQLITE_OK);
        }
        db
    }

    pub fn set_hook(&self, hook: OwnHook) {
        extern "C" fn plain(_: *mut c_void) -> c_int {
            0
        }
        extern "C" fn trace(_: c_uint, _: *mut c_void, _: *mut c_void, _: *mut c_void) -> c_int {
            0
        }
        // SAFETY: the callbacks use no argument.
        unsafe {
            match hook {
                OwnHook::Trace => drop(sqlite3_trace_v2(self.connection, 1, Some(trace), null_mut())),
                OwnHook::Progress => sqlite3_progress_handler(self.connection, 1_000, Some(plain), null_mut()),
                OwnHook::Commit => drop(sqlite3_commit_hook(self.connection, Some(plain), null_mut())),
            }
        }
    }

    pub fn state(&self) -> State {
        // SAFETY: the connection is open.
        let (is_autocommit, lock) =
            unsafe { (sqlite3_get_autocommit(self.connection), sqlite3_txn_state(self.connection, c"main".as_ptr())) };
        State {
            is_in_transaction: is_autocommit == 0,
            has_version: lock != SQLITE_TXN_NONE,
            is_writing: lock == SQLITE_TXN_WRITE,
            has_cursor: !self.cursor.is_null(),
        }
    }

    pub fn perform(&mut self, step: &Step) -> Outcome {
        match step {
            Step::Run(sql) => rows_and_finalize(self.prepare(sql)?, usize::MAX),
            Step::FirstRow(sql) => rows_and_finalize(self.prepare(sql)?, 1),
            Step::Prepare(sql) => {
                let prepared = self.prepare(sql)?;
                finalize(std::mem::replace(&mut self.prepared, prepared));
                Ok(String::new())
            }
            Step::RunPrepared => rows_and_finalize(std::mem::take(&mut self.prepared), usize::MAX),
            Step::Open(sql) => {
                self.cursor = self.prepare(sql)?;
                self.fetch(1)
            }
            Step::Fetch => self.fetch(4),
            Step::Close => self.fetch(0),
            Step::ReadBlob => self.blob(None),
            Step::WriteBlob(byte) => self.blob(Some(*byte)),
            Step::Serialize => Ok(Sqlite::of_image(&self.image().ok_or(SQLITE_IOERR)?).dump()),
            Step::Backup(pages) => self.back_up(*pages),
        }
    }

    pub fn script(&self, sql: &str) -> Outcome {
        // SAFETY: the SQL is a C string.
        check(unsafe { sqlite3_exec(self.connection, text(sql).as_ptr(), None, null_mut(), null_mut()) })?;
        Ok(String::new())
    }

    pub fn dump(&self) -> String {
        let rows = self.prepare(DUMP).and_then(|statement| rows_and_finalize(statement, usize::MAX));
        rows.unwrap_or_else(|code| format!("a copy that fails with {code}"))
    }

    pub fn image(&self) -> Option<Vec<u8>> {
        let mut bytes = 0;
        // SAFETY: SQLite allocates the copy, and tells its size.
        unsafe {
            let copy = sqlite3_serialize(self.connection, c"main".as_ptr(), &mut bytes, 0);
            let image = if copy.is_null() { None } else { Some(slice::from_raw_parts(copy, bytes as usize).to_vec()) };
            sqlite3_free(copy.cast());
            image
        }
    }

    fn prepare(&self, sql: &str) -> Result<*mut sqlite3_stmt, c_int> {
        let mut statement = null_mut();
        // SAFETY: the SQL is a C string, and so is the message until the next call.
        let (code, message) = unsafe {
            let code = sqlite3_prepare_v2(self.connection, text(sql).as_ptr(), -1, &mut statement, null_mut());
            (code, CStr::from_ptr(sqlite3_errmsg(self.connection)))
        };
        let is_earlier_error = !self.cursor.is_null() && message == HALF_LOADED_SCHEMA;
        check(if is_earlier_error { SQLITE_IOERR } else { code }).map(|()| statement)
    }

    /// Closes the cursor after its last row, after an error, and for a `count` of 0.
    fn fetch(&mut self, count: usize) -> Outcome {
        let found = rows(self.cursor, count);
        // SAFETY: the statement is null or alive.
        if count == 0 || found.is_err() || unsafe { sqlite3_stmt_busy(self.cursor) } == 0 {
            finalize(std::mem::take(&mut self.cursor));
        }
        found
    }

    /// Writes the first byte of a blob, or reads it.
    fn blob(&self, new: Option<u8>) -> Outcome {
        let mut byte = new.unwrap_or(0);
        let mut blob = null_mut();
        let [schema, table, column] = [c"main", c"file", c"body"].map(CStr::as_ptr);
        // SAFETY: the blob is open between these calls, and `byte` has the given size.
        unsafe {
            check(sqlite3_blob_open(self.connection, schema, table, column, 1, new.is_some().into(), &mut blob))?;
            let code = match new {
                Some(_) => sqlite3_blob_write(blob, (&raw const byte).cast(), 1, 0),
                None => sqlite3_blob_read(blob, (&raw mut byte).cast(), 1, 0),
            };
            check(code).and(check(sqlite3_blob_close(blob)))?;
        }
        Ok(byte.to_string())
    }

    fn back_up(&mut self, pages: c_int) -> Outcome {
        let source = self.connection;
        // SAFETY: both connections outlive the backup.
        unsafe {
            let (backup, copy) = self.backup.take().unwrap_or_else(|| {
                let copy = Box::new(Sqlite::open(":memory:"));
                (sqlite3_backup_init(copy.connection, c"main".as_ptr(), source, c"main".as_ptr()), copy)
            });
            let code = sqlite3_backup_step(backup, pages);
            if matches!(code, SQLITE_OK | SQLITE_BUSY) {
                self.backup = Some((backup, copy));
                return check(code).map(|()| String::new());
            }
            check(sqlite3_backup_finish(backup)).map(|()| copy.dump())
        }
    }
}

impl Drop for Sqlite {
    fn drop(&mut self) {
        finalize(self.prepared);
        finalize(self.cursor);
        // SAFETY: nothing else uses the backup or the connection.
        unsafe {
            if let Some((backup, _copy)) = self.backup.take() {
                sqlite3_backup_finish(backup);
            }
            sqlite3_close(self.connection);
        }
    }
}

pub(super) fn is_violation(outcome: &Outcome) -> bool {
    outcome.as_ref().is_err_and(|code| code & 0xff == SQLITE_CONSTRAINT)
}

fn rows(statement: *mut sqlite3_stmt, count: usize) -> Outcome {
    let mut found = String::new();
    for _ in 0..count {
        // SAFETY: the statement is null or alive. A value is null or a C string until the next step.
        unsafe {
            match sqlite3_step(statement) {
                SQLITE_ROW => {}
                SQLITE_DONE => break,
                code => return Err(code),
            }
            for column in 0..sqlite3_column_count(statement) {
                let value = sqlite3_column_text(statement, column);
                found += &if value.is_null() { "null".into() } else { CStr::from_ptr(value.cast()).to_string_lossy() };
                found.push(' ');
            }
        }
    }
    Ok(found)
}

fn rows_and_finalize(statement: *mut sqlite3_stmt, count: usize) -> Outcome {
    let found = rows(statement, count);
    finalize(statement);
    found
}

fn finalize(statement: *mut sqlite3_stmt) {
    // SAFETY: the statement is null or alive, and the caller forgets it.
    unsafe { sqlite3_finalize(statement) };
}

fn check(code: c_int) -> Result<(), c_int> {
    if code == SQLITE_OK { Ok(()) } else { Err(code) }
}

fn text(text: &str) -> CString {
    CString::new(text).unwrap()
}
