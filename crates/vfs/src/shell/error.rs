//! The errors of a `slimcluster sql` request, as texts for the operator. Each also says whether the outcome is unknown.

use libsqlite3_sys::{SQLITE_AUTH, SQLITE_INTERRUPT, SQLITE_NOMEM, SQLITE_READONLY, SQLITE_TOOBIG};

use super::steps::Step;
use crate::ffi::SqliteError;
use crate::{Cause, Failure};

pub(super) const REFUSED: &str = "this is refused: the shell reaches no other file, and has only harmless pragmas";
pub(super) const LET_WRITERS_WAIT: &str = "split it, or give --hold-writers to let them wait and fail meanwhile";
const CANCELLED: &str = "the SQL has run for an hour, or takes too much memory: add an index, or do the work in parts";
const TOO_LARGE: &str = "the SQL needs more memory than this node can spare, or a value has more than 64 MiB: \
                         select length() or fewer columns, or work on a file from `slimcluster extract`";

#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(super) struct ShellError {
    pub reason: String,
    /// The last commit may have happened.
    pub is_unknown: bool,
}

impl ShellError {
    pub fn new(reason: impl ToString) -> ShellError {
        ShellError { reason: reason.to_string(), is_unknown: false }
    }

    /// The request has exceeded its time or its memory, or its client has left.
    pub fn cancelled() -> ShellError {
        ShellError::new(CANCELLED)
    }

    /// The transaction has lost the write lock, because other writers have waited for `Options::hold_max`.
    pub fn too_slow() -> ShellError {
        ShellError::new(format!("this has held up other writers for longer than their hold_max: {LET_WRITERS_WAIT}"))
    }

    /// Adds the file and the line of the statement.
    pub fn at(self, step: &Step) -> ShellError {
        let file = step.file.as_ref().map(|file| format!("{file}: ")).unwrap_or_default();
        let line = step.line.map(|line| format!("line {line}: ")).unwrap_or_default();
        ShellError { reason: format!("{file}{line}{self}"), ..self }
    }

    /// Adds a sentence such as "Nothing has changed", unless the outcome is unknown.
    pub fn with_effect(self, effect: &str) -> ShellError {
        if self.is_unknown { self } else { ShellError::new(format!("{self}. {effect}")) }
    }
}

impl From<SqliteError> for ShellError {
    fn from(error: SqliteError) -> ShellError {
        // SQLite's code hides a failure of the cluster. The VFS leaves its details in a thread-local value.
        match (Failure::take_from_thread(), error.code) {
            (Some(failure), _) if failure.cause() == Cause::TooSlow => ShellError::too_slow(),
            (Some(failure), _) => {
                ShellError { is_unknown: failure.cause() == Cause::Unknown, reason: failure.to_string() }
            }
            (_, SQLITE_READONLY) => {
                ShellError::new("this shell only reads: start it with --write, and leave query_only off")
            }
            (_, SQLITE_AUTH) => ShellError::new(REFUSED),
            (_, SQLITE_INTERRUPT) => ShellError::cancelled(),
            (_, SQLITE_NOMEM | SQLITE_TOOBIG) => ShellError::new(TOO_LARGE),
            _ => ShellError::new(error),
        }
    }
}
