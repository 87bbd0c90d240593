//! The errors of this crate, and their HTTP status codes. [`SqlError`] means that the SQL was refused. The other
//! variants of [`Error`] are mostly failures of this node or of the cluster.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use slimcluster::{ExtensionError, ReadError, ReplicateError, SubmitError};

/// The result of a call of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call has failed.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The database has refused the SQL or the command. Nothing changed.
    #[error(transparent)]
    Sql(#[from] SqlError),
    /// A write has no reply. The inner error says whether it was applied.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    /// Nothing was read. It is safe to try again.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The database was not attached.
    #[error(transparent)]
    Attach(#[from] ReplicateError),
    /// A migration has failed, or differs from the one that the database has applied. It changed nothing.
    #[error("{}", refusal_of_migration(*number, error))]
    Migration {
        /// The number of the migration. It is `u32::MAX` for a larger one, which the reason then names.
        number: u32,
        /// The reason.
        error: SqlError,
    },
    /// This node cannot use its database now. Nothing changed, and it is safe to try again.
    #[error("the database is not available on this node: {0}")]
    Unavailable(String),
    /// The file of a backup or an import cannot be used.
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
                ExtensionError::unknown(504, error).with_text(text).into()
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SqlErrorKind {
    /// The SQL is wrong, names something that does not exist, or has other parameters.
    Invalid,
    /// A row with this primary key or unique value exists.
    Duplicate,
    /// Another constraint is violated, or a trigger has raised an error.
    Constraint,
    /// The SQL would take control of the connection, or the database is not ready for the call.
    NotAllowed,
    /// The SQL has taken too much time or memory, or its result or its changes are too large.
    Limit,
    /// The rows do not fit the Rust type, or their number is wrong.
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
