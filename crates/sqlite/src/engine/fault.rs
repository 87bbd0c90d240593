//! Tells an error of the SQL, which every node has, from an error of this node, which must never become a reply.

use rusqlite::{Error, ErrorCode, ffi};
use slimcluster::disk::DiskError;

use super::{versions, vfs};
use crate::{SqlError, SqlErrorKind};

#[derive(Debug)]
pub(crate) enum Fault {
    Sql(SqlError),
    Node(DiskError),
}

impl Fault {
    /// The failure of a file since the last look. SQLite may report it as another error, or not at all.
    pub fn of_files() -> Option<Self> {
        vfs::take_trouble().map(Fault::Node)
    }
}

/// For a statement of this crate that no SQL of a user can spoil.
pub(super) fn node_error(error: Error) -> DiskError {
    let is_malformed = error.sqlite_error_code() == Some(ErrorCode::DatabaseCorrupt);
    match Fault::from(error) {
        Fault::Node(error) => error,
        Fault::Sql(_) if is_malformed => DiskError::Damaged("the file of the database is malformed".to_owned()),
        Fault::Sql(error) => DiskError::Failed(format!("the database cannot be used: {error}")),
    }
}

impl From<SqlError> for Fault {
    fn from(error: SqlError) -> Self {
        Fault::Sql(error)
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        if let Some(fault) = Fault::of_files() {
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
            // A full disk is a failure of a file, so this is a limit.
            (ErrorCode::TooBig | ErrorCode::DiskFull, _) => SqlErrorKind::Limit,
            (ErrorCode::AuthorizationForStatementDenied, _) => SqlErrorKind::NotAllowed,
            // The pages have passed their checksums, so SQL has done this, on every node. It can make an index differ
            // from its table, for example by a new column with the name of a word in the index's condition.
            (ErrorCode::DatabaseCorrupt, _) => {
                return SqlError::invalid(format!("{message}: an index does not fit its table; rebuild it")).into();
            }
            (ErrorCode::NotADatabase, _) => return Fault::Node(DiskError::Damaged(of_sqlite)),
            (ErrorCode::DatabaseBusy | ErrorCode::CannotOpen, _) | (_, ffi::SQLITE_IOERR_SHMSIZE) => {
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
