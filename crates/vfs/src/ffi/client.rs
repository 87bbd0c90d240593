//! A restricted connection that serves many requests of libSQL's clients, and keeps their compiled statements.
//!
//! It has no progress handler of its own, because the veto needs that. Another thread ends a slow statement instead.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ffi::c_int;
use std::sync::{Arc, Mutex};

use libsqlite3_sys::*;

use super::operator::text_of;
use super::{Handle, OperatorConnection, Prepared, SqliteError};
use crate::base::lock;

/// A client may build its SQL from values, so the cache is emptied at this size.
const CACHED_MAX: usize = 64;
const CACHED_SQL_BYTES_MAX: usize = 8 << 10;

/// `SQLITE_DBCONFIG_DQS_DML` and `_DDL`, which the oldest bindings lack.
const DOUBLE_QUOTED_STRINGS: [c_int; 2] = [1013, 1014];

// SQLite has this since 3.18, but the oldest bindings lack it.
unsafe extern "C" {
    fn sqlite3_set_last_insert_rowid(connection: *mut sqlite3, rowid: i64);
}

/// The `'static` fields borrow `handle`, which is dropped after them. No method lends them for longer than `self`.
pub(crate) struct ClientConnection {
    cached: RefCell<HashMap<Box<str>, Prepared<'static>>>,
    restricted: OperatorConnection<'static>,
    handle: Arc<Handle>,
    interrupter: Interrupter,
}

// SAFETY: as for `Handle`. All that refers to the connection moves with it, apart from the `Interrupter`.
unsafe impl Send for ClientConnection {}

/// Ends the running statement of a connection, from any thread. It has no pointer once the connection is closed.
#[derive(Clone)]
pub(crate) struct Interrupter(Arc<Mutex<Option<OpenConnection>>>);

struct OpenConnection(*mut sqlite3);

// SAFETY: any thread may call `sqlite3_interrupt`, and nothing else uses the pointer.
unsafe impl Send for OpenConnection {}

impl ClientConnection {
    pub fn new(handle: Handle, value_bytes_max: u64, is_tenant: bool) -> Result<Self, SqliteError> {
        #[expect(clippy::arc_with_non_send_sync, reason = "unlike a `Box`, it may move while its value is borrowed")]
        let handle = Arc::new(handle);
        // SAFETY: see `ClientConnection`.
        let restricted = OperatorConnection::new(unsafe { &*Arc::as_ptr(&handle) }, value_bytes_max, None);
        restricted.callbacks.is_tenant.set(is_tenant);
        restricted.enforce_foreign_keys(true)?;
        // Otherwise a missing column in quotes would read as its own name. SQLite has this switch since 3.29.
        for setting in DOUBLE_QUOTED_STRINGS {
            restricted.switch(setting, false)?;
        }
        let interrupter = Interrupter(Arc::new(Mutex::new(Some(OpenConnection(handle.0)))));
        Ok(ClientConnection { cached: RefCell::default(), restricted, handle, interrupter })
    }

    pub fn restricted(&self) -> &OperatorConnection<'_> {
        &self.restricted
    }

    pub fn interrupter(&self) -> Interrupter {
        self.interrupter.clone()
    }

    /// Whether a later client would notice that this connection was used.
    pub fn has_private_state(&self) -> bool {
        self.restricted.callbacks.has_private_state.get()
    }

    pub fn last_insert_rowid(&self) -> i64 {
        // SAFETY: the connection is open.
        unsafe { sqlite3_last_insert_rowid(self.handle.0) }
    }

    pub fn forget_last_insert(&self) {
        // SAFETY: the connection is open.
        unsafe { sqlite3_set_last_insert_rowid(self.handle.0, 0) };
    }

    /// Compiles `sql` unless it is cached, and resets it after `work`. A statement that has its effect when it is
    /// compiled, like a pragma, must not be cached.
    pub fn with_statement<T, E: From<SqliteError>>(
        &self,
        sql: &str,
        may_cache: bool,
        work: impl FnOnce(&mut Prepared<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        let known = if may_cache { self.cached.borrow_mut().remove_entry(sql) } else { None };
        let (key, mut statement) = match known {
            Some((key, statement)) => (Some(key), statement),
            None => {
                let key = (may_cache && sql.len() <= CACHED_SQL_BYTES_MAX).then(|| sql.into());
                // SAFETY: see `ClientConnection`.
                (key, unsafe { std::mem::transmute::<Prepared<'_>, Prepared<'static>>(self.restricted.prepare(sql)?) })
            }
        };
        let result = work(&mut statement);
        if let Some(key) = key {
            // SAFETY: the statement lives.
            unsafe {
                sqlite3_reset(statement.statement);
                sqlite3_clear_bindings(statement.statement);
            }
            let mut cached = self.cached.borrow_mut();
            if cached.len() >= CACHED_MAX {
                cached.clear();
            }
            cached.insert(key, statement);
        }
        result
    }
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        lock(&self.interrupter.0).take();
    }
}

impl Interrupter {
    /// This does nothing between two statements, or once a statement has begun to commit.
    pub fn interrupt(&self) {
        if let Some(OpenConnection(connection)) = *lock(&self.0) {
            // SAFETY: the lock keeps the connection open.
            unsafe { sqlite3_interrupt(connection) };
        }
    }
}

impl Prepared<'_> {
    pub fn is_read_only(&self) -> bool {
        // SAFETY: the statement lives.
        unsafe { sqlite3_stmt_readonly(self.statement) != 0 }
    }

    pub fn has_columns(&self) -> bool {
        // SAFETY: the statement lives.
        unsafe { sqlite3_column_count(self.statement) > 0 }
    }

    pub fn parameter_count(&self) -> usize {
        // SAFETY: the statement lives.
        unsafe { sqlite3_bind_parameter_count(self.statement) as usize }
    }

    /// The name with its sign, such as `:id`. `place` counts from 0.
    pub fn parameter_name(&self, place: usize) -> Option<&str> {
        // SAFETY: the result is null, or a C string that lives as long as the statement.
        str::from_utf8(unsafe { text_of(sqlite3_bind_parameter_name(self.statement, place as c_int + 1)) }?).ok()
    }
}
