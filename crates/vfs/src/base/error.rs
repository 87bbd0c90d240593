//! The errors of this crate's own calls, and the HTTP status of each error. Those of statements come from the driver;
//! see `failure`.

use std::path::PathBuf;

use axum::http::StatusCode;
#[cfg(feature = "http")]
use slimcluster::BoxError;
use slimcluster::{ExtensionError, ReplicateError};

use crate::{Cause, Failure};

/// Why `attach`, or a method of `DatabaseFile`, `Databases` or `Tenants`, has failed. It is safe to retry each of these
/// calls, except a `replace` or a `remove` whose outcome is [unknown](Cause::Unknown).
///
/// The HTTP status is 400 for `InvalidName`, 404 for `NotFound`, 409 for `NotEmpty` and `Exists`, that of the [`Cause`]
/// for `Failed`, and 500 for the other variants.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The node cannot attach this database, for example because its name is invalid. Nothing changed.
    #[error(transparent)]
    Attach(#[from] ReplicateError),
    /// A setting is out of its range. Nothing changed.
    #[error("{0}")]
    Setting(String),
    /// The operating system could not start a thread, or SQLite could not register the VFS. Nothing changed.
    #[error("the database cannot be set up: {0}")]
    System(String),
    /// The file to import is missing or is not a valid database, or the export file already exists or cannot be
    /// written. Nothing changed.
    #[error("{}: {reason}", path.display())]
    #[non_exhaustive]
    File {
        /// The file.
        path: PathBuf,
        /// The reason, in plain words.
        reason: String,
    },
    /// The import was rejected, because the database already contains data that did not come from an import. Nothing
    /// changed. Move the file away to keep the present rows, or attach a database with a new name.
    #[error(
        "the database is not empty, and an import must come before any node connects or migrates: move the file away \
         to keep the present rows, or attach under a new name. Under `cargo run`, deleting .slimcluster empties it"
    )]
    NotEmpty,
    /// The cluster has no database with this name. Nothing changed.
    #[error("no database is named {name:?}")]
    #[non_exhaustive]
    NotFound {
        /// The name.
        name: String,
    },
    /// No database or tenant can have this name. Nothing changed.
    #[error("{name:?} is no valid name: {reason}")]
    #[non_exhaustive]
    InvalidName {
        /// The name.
        name: String,
        /// The rule that it breaks.
        reason: String,
    },
    /// The cluster has a database with this name already. Nothing changed.
    #[error("the database {name:?} exists already")]
    #[non_exhaustive]
    Exists {
        /// The name.
        name: String,
    },
    /// The program's function has failed to connect to a tenant's database, or to migrate it. The next call runs it
    /// again.
    #[error("the database {name:?} cannot be opened: {source}")]
    #[non_exhaustive]
    Tenant {
        /// The name of the database.
        name: String,
        /// The error of the function.
        source: BoxError,
    },
    /// The transaction of the call has failed. It is safe to repeat the call.
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// [`slimcluster::Error::downcast_ref`] returns the errors that only this crate has.
impl From<Error> for slimcluster::Error {
    fn from(error: Error) -> Self {
        let status = match error {
            Error::Attach(error) => return error.into(),
            Error::Setting(_) | Error::System(_) | Error::File { .. } | Error::Tenant { .. } => 500,
            Error::InvalidName { .. } => 400,
            Error::NotFound { .. } => 404,
            Error::NotEmpty | Error::Exists { .. } => 409,
            Error::Failed(ref failure) if failure.cause() == Cause::Unknown => {
                return ExtensionError::unknown(status_of(Cause::Unknown), error).into();
            }
            Error::Failed(ref failure) => status_of(failure.cause()),
        };
        ExtensionError::not_applied(status, error).into()
    }
}

/// Like [`Error::Failed`].
impl From<Failure> for slimcluster::Error {
    fn from(failure: Failure) -> Self {
        Error::Failed(failure).into()
    }
}

/// Like [`Error::Failed`], for a handler that has only the code of its driver.
impl From<Cause> for slimcluster::Error {
    fn from(cause: Cause) -> Self {
        Failure::new(cause, cause).into()
    }
}

/// Shows the message, so that a `main` that returns the error names the remedy.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

/// The status with which a handler should answer an error of sqlx, sea-orm or rusqlite, or an error that has one as its
/// source.
///
/// | Status | The transaction |
/// |---|---|
/// | 503 | has not committed, and may work later or on another node |
/// | 504 | may have committed |
/// | 413 | is too large |
/// | 400, 404, 409 | has not begun: [`Error::InvalidName`], [`Error::NotFound`], [`Error::Exists`] |
/// | 500 | has any other error, such as a duplicate key |
///
/// A [`slimcluster::Error`] gives 504 if its [outcome is unknown](slimcluster::Error::is_unknown). Convert the error of
/// a queue or of the key-value store with `slimcluster::Error::from`. A refused push gives 500, and not 503: the
/// handler may have committed before it, so a retry could write twice.
///
/// diesel hides SQLite's codes, so pass the result of [`Failure::take_from_thread`] instead.
#[cfg(feature = "http")]
pub fn http_status(error: &(dyn std::error::Error + 'static)) -> StatusCode {
    match error.downcast_ref().or_else(|| error.downcast_ref::<slimcluster::Error>()?.downcast_ref()) {
        Some(Error::InvalidName { .. }) => return StatusCode::BAD_REQUEST,
        Some(Error::NotFound { .. }) => return StatusCode::NOT_FOUND,
        Some(Error::Exists { .. }) => return StatusCode::CONFLICT,
        _ => {}
    }
    let cause = std::iter::successors(Some(error), |error| error.source()).find_map(cause_of);
    cause.and_then(|cause| status_of(cause).try_into().ok()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

#[cfg(feature = "http")]
fn cause_of(error: &(dyn std::error::Error + 'static)) -> Option<Cause> {
    let general = error.downcast_ref::<slimcluster::Error>();
    if general.is_some_and(slimcluster::Error::is_unknown) {
        return Some(Cause::Unknown);
    }
    // A `Failure` may be the error itself, or lie within this crate's `Error`, which a `slimcluster::Error` may wrap.
    let own = error.downcast_ref().or_else(|| general?.downcast_ref());
    let failure = if let Some(Error::Failed(failure)) = own { Some(failure) } else { error.downcast_ref() };
    if let Some(failure) = failure {
        return Some(failure.cause());
    }
    if let Some(of_rusqlite) = error.downcast_ref::<libsqlite3_sys::Error>() {
        return Cause::of_code(of_rusqlite.extended_code.into());
    }
    // This crate cannot name the types of sqlx and sea-orm, and the latter hides its sources. So it parses their
    // messages. No text of a user comes before the code, so a value in a row cannot fake one.
    let prefixes = [
        "Connection Error: ",
        "Execution Error: ",
        "Query Error: ",
        "Failed to acquire connection from pool: ",
        "error returned from database: ",
    ];
    let text = error.to_string();
    match prefixes.iter().fold(text.as_str(), |text, prefix| text.strip_prefix(prefix).unwrap_or(text)) {
        "pool timed out while waiting for an open connection" | "Connection pool timed out" => Some(Cause::Busy),
        text => Cause::of_code(text.strip_prefix("(code: ")?.split_once(')')?.0.parse().ok()?),
    }
}

fn status_of(cause: Cause) -> u16 {
    match cause {
        Cause::Unknown => 504,
        Cause::Busy | Cause::Unavailable | Cause::Interrupted | Cause::TooSlow | Cause::DiskFull => 503,
        Cause::TooLarge => 413,
        Cause::Refused => 500,
    }
}
