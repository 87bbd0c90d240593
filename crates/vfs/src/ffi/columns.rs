//! Refuses a statement of sqlx whose columns have changed.
//!
//! sqlx reads the columns of a statement once, and keeps the statement. After a change of the schema, SQLite compiles
//! it again, and a `*` may then stand for other columns. The program would get no rows, or another column's values.
//!
//! So each statement with a `*` leaves the names of its columns here at its first run. They are compared whenever
//! SQLite has compiled the statement again: when it begins, asks for a lock, or has its first row.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::ffi::{CStr, c_int};

use libsqlite3_sys::*;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::owner::statements;
use crate::{Cause, Failure};

// `SQLITE_STMTSTATUS_REPREPARE` and `_RUN` of SQLite 3.20, which sqlx requires.
const COMPILATIONS: c_int = 5;
const RUNS: c_int = 6;
const CHANGED: &str = "a change of the schema has changed the columns of this statement, and sqlx keeps the old ones: \
                       make the pool with `slimcluster_vfs::sqlx_pool_options!()`, or name the columns instead of `*`";

/// The statements of one connection that have a `*`.
#[derive(Default)]
pub(super) struct CachedColumns(RefCell<HashMap<*mut sqlite3_stmt, Columns>>);

struct Columns {
    names: u64,
    /// The last compilation that had these names.
    compilation: c_int,
}

/// Each method must run within a call of the statement.
impl CachedColumns {
    pub unsafe fn on_begin(&self, statement: *mut sqlite3_stmt, sql: &CStr) {
        // SAFETY: see above.
        unsafe {
            if sqlite3_stmt_status(statement, RUNS, 0) > 0 {
                return;
            }
            // A new statement may have the address of one that was finalized.
            let mut known = self.0.borrow_mut();
            known.remove(&statement);
            if !sql.to_bytes().contains(&b'*') {
                return;
            }
            // SQLite does not report the end of a statement, so the map drops those before it grows.
            if known.len() == known.capacity() {
                let living: HashSet<_> = statements(sqlite3_db_handle(statement)).collect();
                known.retain(|statement, _| living.contains(statement));
            }
            let compilation = sqlite3_stmt_status(statement, COMPILATIONS, 0);
            known.insert(statement, Columns { names: names_of(statement), compilation });
        }
    }

    pub unsafe fn check(&self, statement: *mut sqlite3_stmt) -> Result<(), Failure> {
        // SAFETY: see above.
        let compilation = unsafe { sqlite3_stmt_status(statement, COMPILATIONS, 0) };
        if compilation == 0 {
            return Ok(());
        }
        let mut known = self.0.borrow_mut();
        let Some(columns) = known.get_mut(&statement) else { return Ok(()) };
        // SAFETY: see above.
        if columns.compilation != compilation && columns.names != unsafe { names_of(statement) } {
            return Err(Failure::new(Cause::Refused, CHANGED));
        }
        columns.compilation = compilation;
        Ok(())
    }
}

/// A hash of the names, in their order.
unsafe fn names_of(statement: *mut sqlite3_stmt) -> u64 {
    // SAFETY: the statement lives. A name is null or a C string.
    unsafe {
        let names = (0..sqlite3_column_count(statement)).map(|column| sqlite3_column_name(statement, column));
        names
            .filter(|name| !name.is_null())
            .fold(0, |hash, name| xxh3_64_with_seed(CStr::from_ptr(name).to_bytes(), hash))
    }
}
