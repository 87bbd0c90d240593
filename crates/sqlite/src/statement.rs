//! [`Statement`], an SQL text with its parameters, and [`Executed`], its result.

use serde::{Deserialize, Serialize};

use crate::{Params, Rows, SqlError, Value};

/// One statement of a [transaction](crate::Database::transaction). In JSON it is `{"sql": "..", "params": [..]}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Statement {
    /// The text.
    pub sql: String,
    /// The parameters, in order.
    #[serde(default)]
    pub params: Vec<Value>,
}

impl Statement {
    /// Joins the text of one statement and its parameters.
    ///
    /// # Errors
    /// SQLite has no value for a parameter.
    pub fn new(sql: impl Into<String>, params: impl Params) -> Result<Self, SqlError> {
        Ok(Statement { sql: sql.into(), params: params.to_values()? })
    }
}

/// The result of a statement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Executed {
    /// How many rows the statement has inserted, updated or deleted. Triggers and foreign keys do not count.
    pub changes: u64,
    /// The rowid of the last row that this transaction has inserted, or 0.
    pub last_insert_rowid: i64,
    /// The rows of `RETURNING`, or of a `SELECT`.
    pub returned: Rows,
}

impl Executed {
    /// The size that counts for the limits of results.
    pub(crate) fn size(&self) -> usize {
        self.returned.rows.iter().flatten().map(Value::size).sum()
    }
}
