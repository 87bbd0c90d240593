//! The errors that clients get. `docs/sql/other-languages.md` lists their codes.

use std::fmt::Display;

use axum::body::Bytes;
use axum::http::StatusCode;
use libsqlite3_sys::*;
use serde::Serialize;

use super::limits::{TIME_MAX, VALUE_BYTES_MAX};
use crate::ffi::SqliteError;
use crate::{Cause, Failure};

/// SQLite's messages may repeat their input, and one stored statement may fail many times.
const MESSAGE_CHARS_MAX: usize = 400;
const OUTCOME_UNKNOWN: &str = "OUTCOME_UNKNOWN";
const REFUSED: &str = "this is refused: a client reaches no other file, has only harmless pragmas, and with the token \
                       of one database cannot change the tables slimcluster_*, or create a trigger or a view";

#[derive(Debug, Serialize, thiserror::Error)]
#[error("{message}")]
pub(super) struct SqlError {
    message: String,
    code: &'static str,
    /// For an error of the whole pipeline.
    #[serde(skip)]
    pub status: StatusCode,
    /// The statement has passed a limit, so it must leave no change.
    #[serde(skip)]
    pub ends_transaction: bool,
    /// Replaces the message for a limited token, because that of a failure may name nodes and other databases.
    #[serde(skip)]
    cause: Option<Cause>,
}

impl SqlError {
    pub fn new(code: &'static str, message: impl Display) -> Self {
        let message = format!("{:.MESSAGE_CHARS_MAX$}", message.to_string());
        SqlError { message, code, status: StatusCode::BAD_REQUEST, ends_transaction: false, cause: None }
    }

    pub fn with_status(self, status: StatusCode) -> Self {
        SqlError { status, ..self }
    }

    pub fn ending_transaction(self) -> Self {
        SqlError { ends_transaction: true, ..self }
    }

    pub fn protocol(message: impl Display) -> Self {
        SqlError::new("PROTOCOL_ERROR", message)
    }

    pub fn refused() -> Self {
        SqlError::new("SQLITE_AUTH", REFUSED)
    }

    /// Nothing was committed, and a retry may work.
    pub fn busy(message: impl Display) -> Self {
        SqlError::new("SQLITE_BUSY", message).with_status(StatusCode::SERVICE_UNAVAILABLE)
    }

    pub fn unknown(reason: impl Display) -> Self {
        let message = format!("the request may have taken effect, so check before you repeat it: {reason}");
        SqlError::new(OUTCOME_UNKNOWN, message).with_status(StatusCode::GATEWAY_TIMEOUT)
    }

    pub fn expired() -> Self {
        let message = "nothing has run: the stream was idle for too long, its node has stopped, or its baton is used \
                       or belongs to another token. Begin the transaction again";
        SqlError::new("STREAM_EXPIRED", message)
    }

    pub fn too_big(message: impl Display) -> Self {
        SqlError::new("SQLITE_TOOBIG", message).with_status(StatusCode::PAYLOAD_TOO_LARGE).ending_transaction()
    }

    pub fn out_of_memory() -> Self {
        let message = "the request needs more memory than this node can spare for the database: ask for less at a time";
        SqlError::new("SQLITE_NOMEM", message).with_status(StatusCode::SERVICE_UNAVAILABLE).ending_transaction()
    }

    pub fn out_of_time() -> Self {
        let message = format!("the request has run for {TIME_MAX:?}: add an index, or do the work in parts");
        SqlError::new("SQLITE_INTERRUPT", message).ending_transaction()
    }

    pub fn into_reply(self) -> (StatusCode, Bytes) {
        (self.status, serde_json::to_vec(&self).unwrap_or_default().into())
    }

    pub fn for_tenant(self, is_tenant: bool) -> Self {
        match self.cause {
            Some(cause) if is_tenant => SqlError { message: cause.to_string(), ..self },
            _ => self,
        }
    }
}

impl From<Failure> for SqlError {
    fn from(failure: Failure) -> Self {
        let error = match failure.cause() {
            Cause::Unknown => SqlError::unknown(&failure),
            Cause::Busy | Cause::Unavailable | Cause::Interrupted | Cause::TooSlow => SqlError::busy(&failure),
            Cause::TooLarge | Cause::DiskFull => SqlError::new("SQLITE_FULL", &failure),
            Cause::Refused => SqlError::new("SQLITE_ERROR", &failure),
        };
        SqlError { cause: Some(failure.cause()), ..error }
    }
}

impl From<SqliteError> for SqlError {
    fn from(error: SqliteError) -> Self {
        // SQLite's code hides a failure of the cluster. The VFS leaves its details in a thread-local value.
        let may_be_failure =
            matches!(error.code, SQLITE_BUSY | SQLITE_CANTOPEN | SQLITE_FULL | SQLITE_INTERRUPT | SQLITE_IOERR);
        let code = match (Failure::take_from_thread(), error.code) {
            (Some(failure), _) if may_be_failure || failure.cause() == Cause::Unknown => return failure.into(),
            (_, SQLITE_INTERRUPT) => return SqlError::out_of_time(),
            (_, SQLITE_NOMEM) => return SqlError::out_of_memory(),
            (_, SQLITE_TOOBIG) => {
                return SqlError::too_big(format!(
                    "a value or a row has more than {} MiB: split it",
                    VALUE_BYTES_MAX >> 20
                ));
            }
            (_, SQLITE_AUTH) => return SqlError::refused(),
            (_, SQLITE_ABORT) => "SQLITE_ABORT",
            (_, SQLITE_BUSY) => "SQLITE_BUSY",
            (_, SQLITE_CANTOPEN) => "SQLITE_CANTOPEN",
            (_, SQLITE_CONSTRAINT) => "SQLITE_CONSTRAINT",
            (_, SQLITE_CORRUPT) => "SQLITE_CORRUPT",
            (_, SQLITE_FULL) => "SQLITE_FULL",
            (_, SQLITE_IOERR) => "SQLITE_IOERR",
            (_, SQLITE_LOCKED) => "SQLITE_LOCKED",
            (_, SQLITE_MISMATCH) => "SQLITE_MISMATCH",
            (_, SQLITE_MISUSE) => "SQLITE_MISUSE",
            (_, SQLITE_READONLY) => "SQLITE_READONLY",
            (_, SQLITE_SCHEMA) => "SQLITE_SCHEMA",
            _ => "SQLITE_ERROR",
        };
        SqlError::new(code, error)
    }
}
