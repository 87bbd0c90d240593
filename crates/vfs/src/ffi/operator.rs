//! The connection of a shell. It can reach no other file, and change no setting of the process.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::marker::PhantomData;
use std::{ptr, slice};

use libsqlite3_sys::*;

use super::handle::{Handle, SqliteError};

const VALUE_BYTES_MAX: c_int = 64 << 20;
const STEPS_PER_LOOK: c_int = 1_000;
/// With an argument, these pragmas only read, or change the database or this connection.
const PRAGMAS: &str = "analysis_limit application_id defer_foreign_keys foreign_key_check foreign_key_list foreign_keys \
                       incremental_vacuum index_info index_list index_xinfo integrity_check legacy_alter_table \
                       optimize quick_check recursive_triggers table_info table_list table_xinfo user_version";

type IsUnwanted<'a> = &'a dyn Fn() -> bool;

pub(crate) struct OperatorConnection<'a>(Handle, PhantomData<IsUnwanted<'a>>);

/// An open connection of this thread.
pub struct RawConnection<'a>(&'a Handle);

pub(crate) struct Prepared<'a> {
    statement: *mut sqlite3_stmt,
    connection: &'a Handle,
}

pub(crate) enum Cell<'a> {
    Null,
    Integer(i64),
    Real(f64),
    Text(&'a [u8]),
    Blob(&'a [u8]),
}

impl RawConnection<'_> {
    /// The caller must not close it.
    pub fn as_ptr(&self) -> *mut sqlite3 {
        self.0.0
    }
}

impl<'a> OperatorConnection<'a> {
    /// A statement ends as soon as `is_unwanted` returns true.
    pub fn new(handle: Handle, is_unwanted: &'a IsUnwanted<'a>) -> Self {
        // SAFETY: the connection is open, and is closed before `is_unwanted` ends.
        unsafe {
            sqlite3_limit(handle.0, SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX);
            sqlite3_set_authorizer(handle.0, Some(authorize), ptr::null_mut());
            sqlite3_progress_handler(
                handle.0,
                STEPS_PER_LOOK,
                Some(look),
                ptr::from_ref(is_unwanted).cast_mut().cast(),
            );
        }
        OperatorConnection(handle, PhantomData)
    }

    pub fn is_in_transaction(&self) -> bool {
        // SAFETY: the connection is open.
        unsafe { sqlite3_get_autocommit(self.0.0) == 0 }
    }

    /// The changed rows of all statements with their triggers, and those of the last one that could change any.
    pub fn changes(&self) -> (c_int, c_int) {
        // SAFETY: the connection is open.
        unsafe { (sqlite3_total_changes(self.0.0), sqlite3_changes(self.0.0)) }
    }

    /// Compiles exactly one statement.
    pub fn prepare(&self, sql: &str) -> Result<Prepared<'_>, SqliteError> {
        let misuse = |message: &str| SqliteError { code: SQLITE_MISUSE, message: message.to_owned() };
        let sql = CString::new(sql).map_err(|_| misuse("the SQL has a NUL character: write char(0) instead"))?;
        let mut prepared = Prepared { statement: ptr::null_mut(), connection: &self.0 };
        let mut rest = sql.as_ptr();
        // SAFETY: the connection is open, and `rest` stays within the C string.
        let rest = unsafe {
            self.0.check(sqlite3_prepare_v2(self.0.0, rest, -1, &mut prepared.statement, &mut rest))?;
            CStr::from_ptr(rest)
        };
        let is_one = !prepared.statement.is_null() && rest.to_bytes().trim_ascii().is_empty();
        if is_one { Ok(prepared) } else { Err(misuse("this is not exactly one statement")) }
    }
}

impl Handle {
    pub fn raw(&self) -> RawConnection<'_> {
        RawConnection(self)
    }
}

impl Prepared<'_> {
    /// Makes the statement ready for a run.
    pub fn bind(&mut self, params: &[Option<String>]) -> Result<(), SqliteError> {
        // SAFETY: the statement lives, and SQLite copies each text.
        unsafe {
            sqlite3_reset(self.statement);
            if sqlite3_bind_parameter_count(self.statement) as usize != params.len() {
                let message = "a parameter has no value: write the value into the statement".to_owned();
                return Err(SqliteError { code: SQLITE_MISUSE, message });
            }
            (1..).zip(params).try_for_each(|(place, param)| {
                let (text, length) = param.as_ref().map_or((ptr::null(), 0), |text| (text.as_ptr(), text.len()));
                let length = length.try_into().unwrap_or(c_int::MAX);
                self.connection.check(sqlite3_bind_text(self.statement, place, text.cast(), length, SQLITE_TRANSIENT()))
            })
        }
    }

    /// Returns whether there is a row.
    pub fn step(&mut self) -> Result<bool, SqliteError> {
        // SAFETY: the statement lives.
        match unsafe { sqlite3_step(self.statement) } {
            SQLITE_ROW => Ok(true),
            SQLITE_DONE => Ok(false),
            code => self.connection.check(code).map(|()| false),
        }
    }

    pub fn columns(&self) -> Vec<String> {
        // SAFETY: the statement lives, and each name is null or a C string.
        unsafe {
            let name = |at| text_of(sqlite3_column_name(self.statement, at)).unwrap_or_default();
            (0..sqlite3_column_count(self.statement)).map(|at| String::from_utf8_lossy(name(at)).into_owned()).collect()
        }
    }

    /// The cells of the current row.
    pub fn cells(&mut self) -> Vec<Cell<'_>> {
        let statement = self.statement;
        // SAFETY: the statement lives. The bytes of a cell stay until its next use, which this borrow prevents.
        unsafe {
            let bytes = |start: *const u8, at| match start.is_null() {
                true => &[][..],
                false => slice::from_raw_parts(start, sqlite3_column_bytes(statement, at) as usize),
            };
            let cell = |at| match sqlite3_column_type(statement, at) {
                SQLITE_INTEGER => Cell::Integer(sqlite3_column_int64(statement, at)),
                SQLITE_FLOAT => Cell::Real(sqlite3_column_double(statement, at)),
                SQLITE_TEXT => Cell::Text(bytes(sqlite3_column_text(statement, at), at)),
                SQLITE_BLOB => Cell::Blob(bytes(sqlite3_column_blob(statement, at).cast(), at)),
                _ => Cell::Null,
            };
            (0..sqlite3_data_count(statement)).map(cell).collect()
        }
    }
}

impl Drop for Prepared<'_> {
    fn drop(&mut self) {
        // SAFETY: the statement is null or lives.
        unsafe { sqlite3_finalize(self.statement) };
    }
}

unsafe extern "C" fn look(is_unwanted: *mut c_void) -> c_int {
    // SAFETY: see `OperatorConnection::new`.
    unsafe { (*is_unwanted.cast::<IsUnwanted<'_>>())().into() }
}

unsafe extern "C" fn authorize(
    _: *mut c_void,
    action: c_int,
    first: *const c_char,
    second: *const c_char,
    _: *const c_char,
    _: *const c_char,
) -> c_int {
    // SAFETY: SQLite passes null or C strings.
    let (first, second) = unsafe { (text_of(first), text_of(second)) };
    let is_among = |name: Option<&[u8]>, list: &str| {
        name.is_some_and(|name| list.split(' ').any(|known| name.eq_ignore_ascii_case(known.as_bytes())))
    };
    let is_allowed = match action {
        // `VACUUM` attaches a temporary file, which has no name.
        SQLITE_ATTACH => first == Some(b""),
        SQLITE_PRAGMA => second.is_none() || is_among(first, PRAGMAS),
        SQLITE_FUNCTION => !is_among(second, "fts3_tokenizer load_extension"),
        SQLITE_INSERT | SQLITE_UPDATE => !is_among(first, "sqlite_dbpage"),
        _ => true,
    };
    if is_allowed { SQLITE_OK } else { SQLITE_DENY }
}

/// # Safety
/// `text` is null, or a C string that outlives the result.
unsafe fn text_of<'a>(text: *const c_char) -> Option<&'a [u8]> {
    // SAFETY: see above.
    (!text.is_null()).then(|| unsafe { CStr::from_ptr(text) }.to_bytes())
}
