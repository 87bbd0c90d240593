//! The restricted connection for SQL from outside the program: that of `slimcluster sql`, and of libSQL's clients.
//!
//! SQLite's authorizer keeps the statements from reaching other files or changing settings of the process. Its progress
//! handler cancels them.

use std::cell::{self, RefCell};
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::rc::Rc;
use std::time::Duration;
use std::{ptr, slice};

use libsqlite3_sys::*;
use slimcluster_script::is_among;

use super::handle::{Handle, SqliteError};
use super::hooks::Hooks;
use crate::session::{Purpose, without_comments};

/// The stack of a thread that runs such SQL. SQLite compiles nested SQL recursively. Only the used part takes memory.
pub(crate) const STACK_BYTES: usize = 256 << 20;
/// The names of the library's own tables and functions begin like this.
pub(crate) const OWN_NAMES: &str = "slimcluster_";
const STEPS_PER_CANCEL_CHECK: c_int = 1_000;
/// With an argument, these pragmas only read, or change the database or this connection.
const PRAGMAS: &str = "analysis_limit application_id auto_vacuum case_sensitive_like defer_foreign_keys \
                       foreign_key_check foreign_key_list foreign_keys ignore_check_constraints incremental_vacuum \
                       index_info index_list index_xinfo integrity_check legacy_alter_table optimize query_only \
                       quick_check recursive_triggers secure_delete table_info table_list table_xinfo user_version";

/// The restrictions hold until this value is dropped.
pub(crate) struct OperatorConnection<'a> {
    handle: &'a Handle,
    pub(super) callbacks: Rc<Callbacks<'a>>,
}

pub(super) struct Callbacks<'a> {
    should_cancel: Option<&'a dyn Fn() -> bool>,
    /// The client has one database's token, so it cannot change the library's tables, or create a trigger or a view.
    pub is_tenant: cell::Cell<bool>,
    /// A statement may have left state in the connection: a temporary table, an attached one, or a pragma.
    pub has_private_state: cell::Cell<bool>,
    skips_authorizer: cell::Cell<bool>,
    /// The authorizer notes the table of a `DROP TABLE` here, while SQLite compiles it.
    dropped_table: RefCell<Option<String>>,
}

/// An open connection of this thread, on which `slimcluster-sqlite` can register its SQL functions.
pub struct RawConnection<'a>(&'a Handle);

pub(crate) struct Prepared<'a> {
    pub(super) statement: *mut sqlite3_stmt,
    pub(super) connection: &'a Handle,
}

/// One value of a row, or one parameter.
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
    /// A statement ends as soon as `should_cancel` returns true. That takes the progress handler from the veto, so
    /// writes then wait for earlier commits.
    pub fn new(handle: &'a Handle, value_bytes_max: u64, should_cancel: Option<&'a dyn Fn() -> bool>) -> Self {
        let callbacks = Rc::new(Callbacks {
            should_cancel,
            is_tenant: false.into(),
            has_private_state: false.into(),
            skips_authorizer: false.into(),
            dropped_table: None.into(),
        });
        let state = Rc::as_ptr(&callbacks).cast_mut().cast();
        // SAFETY: the connection is open, and `drop` removes the callbacks.
        unsafe {
            sqlite3_limit(handle.0, SQLITE_LIMIT_LENGTH, value_bytes_max.try_into().unwrap_or(c_int::MAX));
            sqlite3_set_authorizer(handle.0, Some(authorize), state);
            if should_cancel.is_some() {
                sqlite3_progress_handler(handle.0, STEPS_PER_CANCEL_CHECK, Some(on_progress), state);
            }
        }
        OperatorConnection { handle, callbacks }
    }

    /// From now on, each write queues for the write lock before it reads. It may hold up other writers for `hold_max`,
    /// or for `Options::hold_max` if that is longer.
    pub fn queue_writes(&self, hold_max: Duration) {
        // SAFETY: the connection is open, and no other thread uses it.
        let hooks =
            unsafe { text_of(sqlite3_db_filename(self.handle.0, c"main".as_ptr())).and_then(|it| Hooks::of(it)) };
        hooks.and_then(|hooks| hooks.with_session(|session| session.purpose = Purpose::Operator { hold_max }));
    }

    /// Unlike the pragma, this also works within a transaction.
    pub fn enforce_foreign_keys(&self, is_on: bool) -> Result<(), SqliteError> {
        self.switch(SQLITE_DBCONFIG_ENABLE_FKEY, is_on)
    }

    pub fn fire_triggers(&self, is_on: bool) -> Result<(), SqliteError> {
        self.switch(SQLITE_DBCONFIG_ENABLE_TRIGGER, is_on)
    }

    pub(super) fn switch(&self, setting: c_int, is_on: bool) -> Result<(), SqliteError> {
        let no_answer = ptr::null_mut::<c_int>();
        // SAFETY: the connection is open, and the settings of all callers take these arguments.
        self.handle.check(unsafe { sqlite3_db_config(self.handle.0, setting, c_int::from(is_on), no_answer) })
    }

    /// Whether a deferred foreign key would fail a commit now.
    pub fn has_open_violations(&self) -> bool {
        let (mut now, mut most) = (0, 0);
        // SAFETY: the connection is open.
        unsafe { sqlite3_db_status(self.handle.0, SQLITE_DBSTATUS_DEFERRED_FKS, &mut now, &mut most, 0) };
        now != 0
    }

    /// Runs a statement of this crate, without the authorizer. Returns the first column of up to `rows_max` rows.
    pub fn own(&self, sql: &str, rows_max: usize) -> Result<Vec<String>, SqliteError> {
        self.callbacks.skips_authorizer.set(true);
        let texts = self.prepare(sql).and_then(|mut statement| {
            let mut texts = Vec::new();
            while texts.len() < rows_max && statement.step()? {
                // SAFETY: the statement has a row, and the result is null or a C string.
                texts.push(lossy(unsafe { text_of(sqlite3_column_text(statement.statement, 0).cast()) }));
            }
            Ok(texts)
        });
        self.callbacks.skips_authorizer.set(false);
        texts
    }

    /// The table of the database that the last compiled statement drops.
    pub fn take_dropped_table(&self) -> Option<String> {
        self.callbacks.dropped_table.take()
    }

    pub fn is_in_transaction(&self) -> bool {
        // SAFETY: the connection is open.
        unsafe { sqlite3_get_autocommit(self.handle.0) == 0 }
    }

    /// The changed rows of all statements with their triggers, and those of the last one that could change any.
    pub fn changes(&self) -> (c_int, c_int) {
        // SAFETY: the connection is open.
        unsafe { (sqlite3_total_changes(self.handle.0), sqlite3_changes(self.handle.0)) }
    }

    /// Compiles exactly one statement.
    pub fn prepare(&self, sql: &str) -> Result<Prepared<'_>, SqliteError> {
        let misuse = |message: &str| SqliteError { code: SQLITE_MISUSE, message: message.to_owned() };
        let sql = CString::new(sql).map_err(|_| misuse("the SQL has a NUL character: write char(0) instead"))?;
        // Forgets the table of an earlier statement.
        self.take_dropped_table();
        let mut prepared = Prepared { statement: ptr::null_mut(), connection: self.handle };
        let mut rest = sql.as_ptr();
        // SAFETY: the connection is open, and `rest` stays within the C string.
        let rest = unsafe {
            self.handle.check(sqlite3_prepare_v2(self.handle.0, rest, -1, &mut prepared.statement, &mut rest))?;
            CStr::from_ptr(rest)
        };
        let is_one = !prepared.statement.is_null() && without_comments(rest.to_bytes()).is_empty();
        if is_one {
            Ok(prepared)
        } else {
            Err(misuse("this is not exactly one statement: send each SQL statement by itself"))
        }
    }
}

impl Drop for OperatorConnection<'_> {
    fn drop(&mut self) {
        // SAFETY: the connection is open.
        unsafe {
            sqlite3_set_authorizer(self.handle.0, None, ptr::null_mut());
            sqlite3_progress_handler(self.handle.0, 0, None, ptr::null_mut());
        }
    }
}

impl Handle {
    pub fn raw(&self) -> RawConnection<'_> {
        RawConnection(self)
    }
}

impl Prepared<'_> {
    /// Makes the statement ready for a run.
    pub fn bind(&mut self, params: &[Cell<'_>]) -> Result<(), SqliteError> {
        // SAFETY: the statement lives, and SQLite copies each value.
        unsafe {
            sqlite3_reset(self.statement);
            if sqlite3_bind_parameter_count(self.statement) as usize != params.len() {
                let message = "a parameter has no value: write the value into the statement".to_owned();
                return Err(SqliteError { code: SQLITE_MISUSE, message });
            }
            let statement = self.statement;
            let length = |bytes: &[u8]| bytes.len().try_into().unwrap_or(c_int::MAX);
            let copy = SQLITE_TRANSIENT();
            (1..).zip(params).try_for_each(|(at, param)| {
                self.connection.check(match *param {
                    Cell::Null => sqlite3_bind_null(statement, at),
                    Cell::Integer(number) => sqlite3_bind_int64(statement, at, number),
                    Cell::Real(number) => sqlite3_bind_double(statement, at, number),
                    Cell::Text(text) => sqlite3_bind_text(statement, at, text.as_ptr().cast(), length(text), copy),
                    Cell::Blob(blob) => sqlite3_bind_blob(statement, at, blob.as_ptr().cast(), length(blob), copy),
                })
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

    /// The names, and the declared types.
    pub fn columns(&self) -> [Vec<String>; 2] {
        // SAFETY: the statement lives, and each result is null or a C string.
        [sqlite3_column_name, sqlite3_column_decltype].map(|ask| unsafe {
            (0..sqlite3_column_count(self.statement)).map(|at| lossy(text_of(ask(self.statement, at)))).collect()
        })
    }

    /// The cells of the current row. Reading one may need memory.
    pub fn cells(&mut self) -> Result<Vec<Cell<'_>>, SqliteError> {
        let statement = self.statement;
        // SAFETY: the statement lives. The bytes of a cell stay until its next use, which this borrow prevents.
        unsafe {
            let bytes = |start: *const u8, at| match start.is_null() {
                true if sqlite3_errcode(self.connection.0) == SQLITE_NOMEM => {
                    Err(SqliteError { code: SQLITE_NOMEM, message: String::new() })
                }
                true => Ok(&[][..]),
                false => Ok(slice::from_raw_parts(start, sqlite3_column_bytes(statement, at) as usize)),
            };
            let cell = |at| match sqlite3_column_type(statement, at) {
                SQLITE_INTEGER => Ok(Cell::Integer(sqlite3_column_int64(statement, at))),
                SQLITE_FLOAT => Ok(Cell::Real(sqlite3_column_double(statement, at))),
                SQLITE_TEXT => bytes(sqlite3_column_text(statement, at), at).map(Cell::Text),
                SQLITE_BLOB => bytes(sqlite3_column_blob(statement, at).cast(), at).map(Cell::Blob),
                _ => Ok(Cell::Null),
            };
            // `collect` into a `Result` would not know the length.
            let mut cells = Vec::with_capacity(sqlite3_data_count(statement) as usize);
            for at in 0..sqlite3_data_count(statement) {
                cells.push(cell(at)?);
            }
            Ok(cells)
        }
    }
}

impl Drop for Prepared<'_> {
    fn drop(&mut self) {
        // SAFETY: the statement is null or lives.
        unsafe { sqlite3_finalize(self.statement) };
    }
}

pub(crate) fn is_harmless_pragma(name: &str) -> bool {
    is_among(name, PRAGMAS)
}

unsafe extern "C" fn on_progress(callbacks: *mut c_void) -> c_int {
    // SAFETY: see `OperatorConnection::new`.
    unsafe { &*callbacks.cast::<Callbacks<'_>>() }.should_cancel.is_some_and(|should_cancel| should_cancel()).into()
}

unsafe extern "C" fn authorize(
    callbacks: *mut c_void,
    action: c_int,
    first: *const c_char,
    second: *const c_char,
    schema: *const c_char,
    _: *const c_char,
) -> c_int {
    // SAFETY: see `OperatorConnection::new`. SQLite passes null or C strings.
    let (callbacks, [first, second, schema]) =
        unsafe { (&*callbacks.cast::<Callbacks<'_>>(), [first, second, schema].map(|text| text_of(text))) };
    if action == SQLITE_DROP_TABLE {
        callbacks.dropped_table.replace(Some(lossy(first)));
    }
    let changes_rows = matches!(action, SQLITE_INSERT | SQLITE_UPDATE | SQLITE_DELETE);
    // A new temporary object counts too, because it is a row in the schema table of `temp`.
    let sets_pragma = action == SQLITE_PRAGMA && second.is_some();
    if action == SQLITE_ATTACH || sets_pragma || changes_rows && schema != Some(b"main") {
        callbacks.has_private_state.set(true);
    }
    let is_own = |name: Option<&[u8]>| lossy(name).to_ascii_lowercase().starts_with(OWN_NAMES);
    let is_allowed = match action {
        _ if callbacks.skips_authorizer.get() => true,
        _ if changes_rows && callbacks.is_tenant.get() && schema == Some(b"main") && is_own(first) => false,
        // The program's own connections would run this code without a time limit.
        SQLITE_CREATE_TRIGGER | SQLITE_CREATE_VIEW => !callbacks.is_tenant.get(),
        // `VACUUM` attaches a temporary file, which has no name.
        SQLITE_ATTACH => first == Some(b""),
        SQLITE_PRAGMA => {
            let (pragma, argument) = (first, second);
            argument.is_none() || is_harmless_pragma(&lossy(pragma))
        }
        // Both functions can make the process run foreign code, and `sqlite_dbpage` writes raw pages.
        SQLITE_FUNCTION => !is_among(&lossy(second), "fts3_tokenizer load_extension") && !is_own(second),
        SQLITE_CREATE_VTABLE => !is_among(&lossy(second), "sqlite_dbpage"),
        SQLITE_INSERT | SQLITE_UPDATE => !is_among(&lossy(first), "sqlite_dbpage"),
        _ => true,
    };
    if is_allowed { SQLITE_OK } else { SQLITE_DENY }
}

fn lossy(text: Option<&[u8]>) -> String {
    String::from_utf8_lossy(text.unwrap_or_default()).into_owned()
}

/// # Safety
/// `text` is null, or a C string that outlives the result.
pub(super) unsafe fn text_of<'a>(text: *const c_char) -> Option<&'a [u8]> {
    // SAFETY: see above.
    (!text.is_null()).then(|| unsafe { CStr::from_ptr(text) }.to_bytes())
}
