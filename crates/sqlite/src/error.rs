//! The errors of this crate, and their HTTP status codes. [`SqlError`] means that the SQL was refused. The other
//! variants of [`Error`] are mostly failures of this node or of the cluster.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use slimcluster::{ExtensionError, ReadError, ReplicateError, SubmitError};

/// The result of a call of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call has failed. The database is unchanged, except possibly after `Submit` and [`SqlErrorKind::Mismatch`].
///
/// The HTTP status is 503 for `Unavailable`, and 500 for `Migration`, `File` and `Attach`. `Sql` has the status of its
/// [`SqlErrorKind`]. `Submit` and `Read` have that of their inner error, unless the variant says otherwise.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The database has refused the SQL or the command, and nothing changed. Or the result does not fit your type: see
    /// [`SqlErrorKind::Mismatch`].
    #[error(transparent)]
    Sql(#[from] SqlError),
    /// A write has no reply. The inner error says whether it was applied.
    ///
    /// Three inner errors have a different meaning here:
    ///
    /// * `Refused::Overloaded` can also mean that the write timed out while it waited for other writes.
    /// * The command id in `SubmitError::Unknown` identifies a commit that several writes share. That commit can be
    ///   applied even though your SQL failed, so query the affected rows instead.
    /// * After `SubmitError::Reply`, the outcome is unknown, because the missing reply may have been an SQL error. The
    ///   HTTP status is therefore 504 instead of 500.
    ///
    /// A node that lags so far that it must fetch the database from another node does not learn the outcomes of its own
    /// in-flight writes. Their callers get `SubmitError::Forgotten`: the write may have been applied.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    /// Nothing was read. It is safe to try again. `ReadError::Behind` can also mean that this node is still copying the
    /// database from another node.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The database was not attached.
    #[error(transparent)]
    Attach(#[from] ReplicateError),
    /// A migration has failed, or was edited after the database had applied it. It changed nothing.
    #[error("{}", refusal_of_migration(*number, error))]
    Migration {
        /// The number of the migration. It is `u32::MAX` for a larger one, which the reason then names.
        number: u32,
        /// The reason.
        error: SqlError,
    },
    /// This node cannot use its database now. Nothing changed, and it is safe to try again.
    ///
    /// Migrations are still running, the database file is corrupt or being replaced, the disk has no room for a large
    /// write, the node has cancelled a long query, or a database of release 0.1.2 waits for its conversion.
    #[error("the database is not available on this node: {0}")]
    Unavailable(String),
    /// The file passed to `Database::backup` or `Database::import` cannot be used.
    #[error("{}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The reason, in plain words.
        reason: String,
    },
}

impl Error {
    pub(crate) fn of_migration(number: u64, error: SqlError) -> Self {
        match u32::try_from(number) {
            Ok(number) if number < u32::MAX => Error::Migration { number, error },
            _ => Error::Migration {
                number: u32::MAX,
                error: error.with_context(format_args!("migration {number} is refused")),
            },
        }
    }
}

/// The text of [`Error::Migration`]. For `u32::MAX`, `error` already names the real number.
fn refusal_of_migration(number: u32, error: &SqlError) -> String {
    if number == u32::MAX { error.to_string() } else { format!("migration {number} is refused: {error}") }
}

/// Shows the message, so that a `main` that returns the error is readable.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The result has the same HTTP response. [`slimcluster::Error::downcast_ref`] returns the errors that only SQL has.
impl From<Error> for slimcluster::Error {
    fn from(error: Error) -> Self {
        match error {
            // The lost reply may have been an error of SQL, so "applied" would promise too much.
            Error::Submit(SubmitError::Reply(ref reason)) => {
                let text = format!("the outcome is unknown, because the reply is missing: {reason}");
                slimcluster::internal::with_text(ExtensionError::unknown(504, error), text).into()
            }
            Error::Submit(error) => error.into(),
            Error::Read(error) => error.into(),
            Error::Attach(error) => error.into(),
            // The rows that do not fit may be those that a committed write has returned.
            Error::Sql(SqlError { kind: SqlErrorKind::Mismatch, .. }) | Error::File { .. } => {
                ExtensionError::internal(error).into()
            }
            Error::Sql(SqlError { kind: SqlErrorKind::Panic, .. }) | Error::Migration { .. } => {
                ExtensionError::not_applied(500, error).into()
            }
            Error::Sql(_) => ExtensionError::not_applied(400, error).into(),
            Error::Unavailable(_) => ExtensionError::not_applied(503, error).into(),
        }
    }
}

/// Like [`Error::Sql`].
impl From<SqlError> for slimcluster::Error {
    fn from(error: SqlError) -> Self {
        Error::Sql(error).into()
    }
}

/// The database has refused SQL or a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct SqlError {
    /// The kind of the refusal.
    pub kind: SqlErrorKind,
    /// The reason, in the words of SQLite or of this crate.
    pub message: String,
}

/// The kind of a [`SqlError`].
///
/// The HTTP status is 500 for `Mismatch` and `Panic`, and 400 for the other kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SqlErrorKind {
    /// The SQL is invalid, names something that does not exist, or does not match the supplied parameters.
    Invalid,
    /// A row with this primary key or unique value exists.
    Duplicate,
    /// Another constraint is violated, or a trigger has raised an error.
    Constraint,
    /// The statement is not supported, because it would take control of the connection, or a query tries to write.
    NotAllowed,
    /// The SQL has taken too much time or memory, or its result or its changes are too large.
    Limit,
    /// The rows do not fit the Rust type, or their number is wrong. If a write has returned these rows, that write may
    /// have committed.
    Mismatch,
    /// A [`Command`](crate::Command) has refused with [`SqlError::refusal`].
    Refusal,
    /// A [`Command`](crate::Command) has panicked. Nothing changed.
    Panic,
}

impl SqlError {
    /// A refusal of your own. A [`Command`](crate::Command) that returns it changes nothing.
    pub fn refusal(message: impl Into<String>) -> Self {
        SqlError::new(SqlErrorKind::Refusal, message)
    }

    pub(crate) fn new(kind: SqlErrorKind, message: impl Into<String>) -> Self {
        SqlError { kind, message: message.into() }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        SqlError::new(SqlErrorKind::Invalid, message)
    }

    /// Puts the place of the error, such as "statement 2", before the message.
    pub(crate) fn with_context(self, place: impl fmt::Display) -> Self {
        SqlError { message: format!("{place}: {}", self.message), ..self }
    }
}

impl serde::de::Error for SqlError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        SqlError::new(SqlErrorKind::Mismatch, message.to_string())
    }
}

/// 400: the database has refused the SQL. 503: nothing was done, try again. 504: the outcome is unknown. 500: the
/// service itself is wrong.
#[cfg(feature = "http")]
impl axum::response::IntoResponse for Error {
    fn into_response(self) -> axum::response::Response {
        slimcluster::Error::from(self).into_response()
    }
}
