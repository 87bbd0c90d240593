//! Binds the parameters of a statement, and collects its rows within a size limit.

use rusqlite::types::ValueRef;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::limits::VALUE_BYTES_MAX;
use super::{Failure, Fault, versions};
use crate::{Rows, SqlError, SqlErrorKind, Value};

pub(crate) const RESULT_BYTES_MAX: usize = 32 << 20;
/// The limit for a result of one row. It is above [`RESULT_BYTES_MAX`], so that each stored row can be read.
const ROW_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX as usize;
/// A stream sends its rows in parts of this size.
const PART_BYTES: usize = 64 << 10;

/// Where a result ends.
pub(crate) enum Limit<'a> {
    /// A larger result is an error.
    Bytes(usize),
    /// The same for [`RESULT_BYTES_MAX`], unless the result has only one row.
    Whole,
    FirstRow,
    /// The function gets the result in parts, until it returns false.
    Parts(&'a mut dyn FnMut(Rows) -> Result<bool, Fault>),
}

impl Limit<'_> {
    pub fn reborrow(&mut self) -> Limit<'_> {
        match self {
            Limit::Bytes(bytes) => Limit::Bytes(*bytes),
            Limit::Whole => Limit::Whole,
            Limit::FirstRow => Limit::FirstRow,
            Limit::Parts(send) => Limit::Parts(*send),
        }
    }

    pub(crate) fn too_large(bytes_max: usize) -> SqlError {
        let message = format!("the result has more than {} MiB: add a LIMIT, or stream a query", bytes_max >> 20);
        SqlError::new(SqlErrorKind::Limit, message)
    }
}

/// The number in a parameter such as `$2`. SQLite treats that as a name, and numbers it by its first use. Users mean
/// the second value, as in PostgreSQL.
pub(crate) fn dollar_number(statement: &rusqlite::Statement<'_>, place: usize) -> Option<usize> {
    statement.parameter_name(place)?.strip_prefix('$')?.parse().ok()
}

pub(crate) fn check_count(statement: &rusqlite::Statement<'_>, params: &[Value]) -> Result<(), SqlError> {
    let wanted = statement.parameter_count();
    let given = params.len();
    if wanted != given {
        return Err(SqlError::invalid(format!("the statement has {wanted} parameters, but got {given} values")));
    }
    Ok(())
}

/// Gives each parameter its own value. The numbers after `$` may begin with 0.
pub(crate) fn bind(statement: &mut rusqlite::Statement<'_>, params: &[Value]) -> Result<(), Failure> {
    check_count(statement, params)?;
    let places = 1..=params.len();
    // The number that means the first value: 0 if the statement has a `$0`, and otherwise 1.
    let first = usize::from(!places.clone().any(|place| dollar_number(statement, place) == Some(0)));
    let mut unused: Vec<_> = params.iter().map(Some).collect();
    for place in places {
        let meant = dollar_number(statement, place).map(|number| number - first).filter(|at| *at < params.len());
        let twice = || SqlError::invalid("two parameters would get the same value: number all of them, from $1 on");
        // A parameter without such a number takes the value at its own place, which counts from 1.
        versions::bind(statement, place, unused[meant.unwrap_or(place - 1)].take().ok_or_else(twice)?)?;
    }
    Ok(())
}

/// Runs a statement whose parameters are bound.
pub(crate) fn collect(statement: &mut rusqlite::Statement<'_>, mut limit: Limit<'_>) -> Result<Rows, Failure> {
    let mut found = statement.raw_query();
    let mut result = Rows::default();
    let mut bytes = 0;
    // The names are read after the first step, because a change of the schema may have changed them.
    let names = |statement: &rusqlite::Statement<'_>| versions::owned(statement.column_names());
    while let Some(row) = found.next()? {
        if result.columns.is_empty() {
            result.columns = names(row.as_ref());
        }
        let mut values = Vec::with_capacity(result.columns.len());
        for at in 0..result.columns.len() {
            let value = Value::read(row.get_ref(at)?)?;
            bytes += value.size();
            let bytes_max = match limit {
                Limit::Bytes(bytes_max) => bytes_max,
                // The first row may be larger, so that each stored row can be read.
                Limit::Whole if !result.rows.is_empty() => RESULT_BYTES_MAX,
                _ => ROW_BYTES_MAX,
            };
            if bytes > bytes_max {
                return Err(Limit::too_large(bytes_max).into());
            }
            values.push(value);
        }
        result.rows.push(values);
        match &mut limit {
            Limit::FirstRow => break,
            Limit::Parts(take) if bytes >= PART_BYTES => {
                if !take(std::mem::take(&mut result)).map_err(Failure::Other)? {
                    break;
                }
                bytes = 0;
            }
            _ => {}
        }
    }
    drop(found);
    // A result without rows still has the names of its columns.
    if result.columns.is_empty() {
        result.columns = names(statement);
    }
    Ok(result)
}

/// Adds a value to a running hash. Nodes compare and store these hashes, so the function must not change.
pub(crate) fn hash(before: u64, value: ValueRef<'_>) -> u64 {
    let with = |kind: u64, bytes: &[u8]| xxh3_64_with_seed(bytes, before.wrapping_add(kind));
    match value {
        ValueRef::Null => with(0, &[]),
        ValueRef::Integer(number) => with(1, &number.to_le_bytes()),
        ValueRef::Real(number) => with(2, &number.to_le_bytes()),
        ValueRef::Text(text) => with(3, text),
        ValueRef::Blob(bytes) => with(4, bytes),
    }
}
