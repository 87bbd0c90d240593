//! Workarounds for behaviour of SQLite before 3.55 that would make the nodes of the statement engine (release 0.1.2)
//! diverge or halt.

use rusqlite::functions::FunctionFlags;
use rusqlite::limits::Limit;
use rusqlite::{Connection, Error, Result};

use crate::sql::versions::Checked as _;

/// The ways in which state may leak from one command into the next on the same connection. The nodes cut the log into
/// different batches, so their results would differ.
#[derive(Default)]
pub(super) struct Leaks {
    /// The count of violated deferred foreign keys can become negative, and then hides a violation until the commit.
    pub(super) deferred_keys: bool,
    /// Full-text search keeps a setting that was rolled back, until the connection closes.
    pub(super) undone_settings: bool,
}

impl Leaks {
    /// Finds the leaks that the tables of this schema can cause. A change of the schema replaces the connection, so the
    /// result is valid as long as the connection.
    pub(super) fn of(connection: &Connection) -> Result<Self> {
        if !is_old() {
            return Ok(Leaks::default());
        }
        let mut tables = connection.prepare("SELECT 1 FROM sqlite_schema WHERE type = 'table' AND sql LIKE ?")?;
        Ok(Leaks {
            deferred_keys: tables.exists(["%INITIALLY%DEFERRED%"])?,
            undone_settings: tables.exists(["%USING%fts%"])?,
        })
    }
}

/// SQLite before 3.55 allocates the result of `concat` and `concat_ws` before it checks the length. At 2 GiB, it
/// reports a lack of memory, which would halt every node. 127 values or separators of 16 MiB stay below that.
pub(super) fn limit_arguments(connection: &Connection) -> Result<()> {
    if !is_old() {
        return Ok(());
    }
    connection.set_limit(Limit::SQLITE_LIMIT_FUNCTION_ARG, 127).checked()?;
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS | FunctionFlags::SQLITE_DETERMINISTIC;
    // `concat_ws` puts a separator between the values, so 64 arguments already give nearly 127 pieces.
    (65..=127).try_for_each(|arguments| {
        connection.create_scalar_function("concat_ws", arguments, flags, |_| -> Result<i64> {
            Err(Error::UserFunctionError("concat_ws() takes at most 64 arguments before SQLite 3.55".into()))
        })
    })
}

fn is_old() -> bool {
    rusqlite::version_number() < 3_055_000
}
