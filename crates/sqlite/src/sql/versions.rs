//! Hides the differences between the versions of rusqlite. Cargo allows one SQLite in a program, so the user's other
//! drivers decide which version this crate gets.

use std::sync::LazyLock;

#[allow(unused_imports, reason = "`Batch::next` is no method of this trait in rusqlite 0.32")]
use fallible_iterator::FallibleIterator as _;
use rusqlite::{Batch, CachedStatement, Connection, Error, Result, Statement};

use super::{Failure, text};
use crate::{SqlError, Value};

/// Whether this version rejects a text with several statements. Old versions compile the first one, and silently ignore
/// the others.
static REFUSES_SEVERAL: LazyLock<bool> = LazyLock::new(|| {
    let prepared = Connection::open_in_memory().and_then(|memory| memory.prepare("SELECT 1; SELECT 2").map(drop));
    matches!(prepared, Err(Error::MultipleStatement))
});

/// Compiles a text that must have exactly one statement, or takes it from the cache.
pub(crate) fn prepare_one<'a>(connection: &'a Connection, sql: &str) -> Result<CachedStatement<'a>, Failure> {
    let sql = sql.trim();
    let may_be_empty = text::first_word(sql).is_empty();
    // Count the statements by compiling them, but only if the text may have none or an unnoticed second one.
    if may_be_empty || (!*REFUSES_SEVERAL && sql.trim_end_matches(';').contains(';')) {
        match statements(connection, sql).try_fold(0_usize, |count, statement| statement.map(|_| count + 1))? {
            0 => return Err(SqlError::invalid("the SQL has no statement").into()),
            1 => {}
            _ => return Err(Error::MultipleStatement.into()),
        }
    }
    Ok(connection.prepare_cached(sql)?)
}

/// Compiles one statement after the other. The caller must stop at the first error.
pub(crate) fn statements<'a>(connection: &'a Connection, sql: &str) -> impl Iterator<Item = Result<Statement<'a>>> {
    let mut batch = Batch::new(connection, sql);
    std::iter::from_fn(move || batch.next().transpose())
}

/// The versions share no type for a borrowed parameter.
pub(crate) fn bind(statement: &mut Statement<'_>, at: usize, value: &Value) -> Result<()> {
    match value {
        Value::Null => statement.raw_bind_parameter(at, rusqlite::types::Null),
        Value::Integer(number) => statement.raw_bind_parameter(at, *number),
        Value::Real(number) => statement.raw_bind_parameter(at, *number),
        Value::Text(text) => statement.raw_bind_parameter(at, text.as_str()),
        Value::Blob(bytes) => statement.raw_bind_parameter(at, bytes.as_slice()),
    }
}

/// The names of columns come as a vector or as an iterator.
pub(crate) fn owned<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    names.into_iter().map(str::to_owned).collect()
}

/// An extended error code is an `i32` or a `NonZeroI32`.
pub(crate) fn number(code: impl Into<i32>) -> i32 {
    code.into()
}

/// The result of setting a hook or a limit, which can fail only in later versions.
pub(crate) trait Checked: Sized {
    fn checked(self) -> Result<()> {
        Ok(())
    }
}

impl Checked for () {}

impl Checked for i32 {}

impl<T> Checked for Result<T> {
    fn checked(self) -> Result<()> {
        self.map(drop)
    }
}
