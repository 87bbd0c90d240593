//! Classifies errors: is the SQL wrong, or has this node failed?
//!
//! An error of the SQL is the reply to the caller. A failure of this node, such as a full disk, must never become such
//! a reply: the same SQL would succeed on another node.
//!
//! SQLite may hide an I/O error, or report it as something else. So the VFS stores each failure of a file in a
//! thread-local, and that takes precedence over SQLite's error code.

use std::cell::RefCell;

use rusqlite::{Error, ErrorCode, ffi};
use slimcluster::disk::DiskError;
use slimcluster_vfs::Cause;

use super::versions;
use crate::{SqlError, SqlErrorKind};

thread_local! {
    static FILE_ERROR: RefCell<Option<DiskError>> = const { RefCell::new(None) };
}

/// The first failure of a file on this thread since the last call.
pub(crate) fn take_file_error() -> Option<DiskError> {
    FILE_ERROR.take()
}

/// Stores a failure of a file, unless an earlier one is still stored.
pub(crate) fn record_file_error(error: DiskError) {
    // The access fails only while the thread ends, when no statement runs any more.
    let _ = FILE_ERROR.try_with(|stored| stored.replace_with(|first| first.take().or(Some(error))));
}

/// A classified error: of the SQL, or of this node.
#[derive(Debug)]
pub(crate) enum Fault {
    Sql(SqlError),
    Node(DiskError),
}

impl Fault {
    /// Like [`take_file_error`], which serves the VFS for databases of release 0.1.2, and also asks `slimcluster-vfs`.
    /// Takes the failure of a file that has happened on this thread since the last call.
    pub fn take_file_failure() -> Option<Self> {
        let of_pages = slimcluster_vfs::Failure::take_from_thread();
        take_file_error().map(Fault::Node).or(of_pages.as_ref().map(Fault::of_pages))
    }

    pub fn of_pages(failure: &slimcluster_vfs::Failure) -> Self {
        match failure.cause() {
            Cause::TooLarge => SqlError::new(SqlErrorKind::Limit, failure.to_string()).into(),
            _ => Fault::transient(failure),
        }
    }

    /// A temporary failure of this node, which needs no repair. `DiskError::Full` stands for all such failures.
    pub fn transient(reason: impl ToString) -> Self {
        Fault::Node(DiskError::Full(reason.to_string()))
    }
}

/// Converts the error of an internal statement. A user's SQL cannot cause it, so it is always a failure of this node.
pub(crate) fn node_error(error: Error) -> DiskError {
    let is_malformed = error.sqlite_error_code() == Some(ErrorCode::DatabaseCorrupt);
    match Fault::from(error) {
        Fault::Node(error) => error,
        Fault::Sql(_) if is_malformed => DiskError::Damaged("the file of the database is malformed".to_owned()),
        Fault::Sql(error) => DiskError::Failed(format!("the database cannot be used: {error}")),
    }
}

impl From<Fault> for crate::Error {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Sql(error) => crate::Error::Sql(error),
            Fault::Node(error) => crate::Error::Unavailable(error.to_string()),
        }
    }
}

impl From<SqlError> for Fault {
    fn from(error: SqlError) -> Self {
        Fault::Sql(error)
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        if let Some(fault) = Fault::take_file_failure() {
            return fault;
        }
        let (code, message) = match error {
            Error::SqliteFailure(code, message) => (code, message.unwrap_or_else(|| code.to_string())),
            // This error would repeat the whole SQL.
            Error::SqlInputError { error, msg, offset, .. } => (error, format!("{msg}, at byte {offset}")),
            Error::MultipleStatement => {
                return SqlError::invalid("the SQL has several statements: send each by itself").into();
            }
            other => return SqlError::invalid(other.to_string()).into(),
        };
        let of_sqlite = format!("SQLite says: {message}");
        let kind = match (code.code, versions::number(code.extended_code)) {
            (_, ffi::SQLITE_CONSTRAINT_UNIQUE | ffi::SQLITE_CONSTRAINT_PRIMARYKEY | ffi::SQLITE_CONSTRAINT_ROWID) => {
                SqlErrorKind::Duplicate
            }
            (ErrorCode::ConstraintViolation | ErrorCode::TypeMismatch, _) => SqlErrorKind::Constraint,
            // A really full disk was caught above as a failure of a file. So this code means a size limit.
            (ErrorCode::TooBig | ErrorCode::DiskFull, _) => SqlErrorKind::Limit,
            (ErrorCode::AuthorizationForStatementDenied, _) => SqlErrorKind::NotAllowed,
            // The pages have passed their checksums, so SQL has done this, on every node. It can make an index differ
            // from its table, for example by a new column with the name of a word in the index's condition.
            (ErrorCode::DatabaseCorrupt, _) => {
                return SqlError::invalid(format!("{message}: an index does not fit its table; rebuild it")).into();
            }
            (ErrorCode::NotADatabase, _) => return Fault::Node(DiskError::Damaged(of_sqlite)),
            (ErrorCode::DatabaseBusy | ErrorCode::CannotOpen, _) | (_, ffi::SQLITE_IOERR_SHMSIZE) => {
                // These may pass; see `Fault::transient`.
                return Fault::Node(DiskError::Full(of_sqlite));
            }
            (
                ErrorCode::SystemIoFailure
                | ErrorCode::OutOfMemory
                | ErrorCode::ReadOnly
                | ErrorCode::PermissionDenied
                | ErrorCode::FileLockingProtocolFailed
                | ErrorCode::NoLargeFileSupport,
                _,
            ) => return Fault::Node(DiskError::Failed(of_sqlite)),
            _ => SqlErrorKind::Invalid,
        };
        Fault::Sql(SqlError::new(kind, message))
    }
}

/// Why a statement has no result. Unlike a [`Fault`], it may still be SQLite's raw error, whose code the caller can
/// inspect first.
pub(crate) enum Failure {
    Sqlite(Error),
    Other(Fault),
}

impl Failure {
    pub(crate) fn code(&self) -> Option<ErrorCode> {
        if let Failure::Sqlite(error) = self { error.sqlite_error_code() } else { None }
    }

    /// `refusal` is the reason that the authorizer or a function has noted.
    pub(crate) fn into_fault(self, refusal: Option<String>) -> Fault {
        match (self, refusal) {
            (Failure::Other(fault), _) => fault,
            (Failure::Sqlite(error), refusal) => match (Fault::from(error), refusal) {
                (Fault::Sql(_), Some(reason)) => Fault::Sql(SqlError::new(SqlErrorKind::NotAllowed, reason)),
                (fault, _) => fault,
            },
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::Sqlite(error)
    }
}

impl From<SqlError> for Failure {
    fn from(error: SqlError) -> Self {
        Failure::Other(Fault::Sql(error))
    }
}
