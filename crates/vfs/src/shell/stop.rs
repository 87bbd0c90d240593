//! Explains why a request has ended early.

use libsqlite3_sys::{SQLITE_AUTH, SQLITE_INTERRUPT, SQLITE_NOMEM, SQLITE_READONLY, SQLITE_TOOBIG};

use super::steps::Step;
use crate::ffi::SqliteError;
use crate::{Cause, Failure};

pub(super) const REFUSED: &str = "this is refused: the shell reaches no other file, and has only harmless pragmas";
pub(super) const LET_WRITERS_WAIT: &str = "split it, or give --hold-writers to let them wait and fail meanwhile";
const TOO_MUCH: &str = "the SQL has run for an hour, or takes too much memory: add an index, or do the work in parts";
const TOO_LARGE: &str = "the SQL needs more memory than this node can spare, or a value has more than 64 MiB: \
                         select length() or fewer columns, or work on a file from `slimcluster extract`";

#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(super) struct Stop {
    pub reason: String,
    /// The last commit may have happened.
    pub is_unknown: bool,
}

impl Stop {
    pub fn new(reason: impl ToString) -> Stop {
        Stop { reason: reason.to_string(), is_unknown: false }
    }

    pub fn unwanted() -> Stop {
        Stop::new(TOO_MUCH)
    }

    pub fn too_slow() -> Stop {
        Stop::new(format!("this has held up other writers for longer than their hold_max: {LET_WRITERS_WAIT}"))
    }

    pub fn at(self, step: &Step) -> Stop {
        let file = step.file.as_ref().map(|file| format!("{file}: ")).unwrap_or_default();
        let line = step.line.map(|line| format!("line {line}: ")).unwrap_or_default();
        Stop { reason: format!("{file}{line}{self}"), ..self }
    }

    pub fn with_effect(self, effect: &str) -> Stop {
        if self.is_unknown { self } else { Stop::new(format!("{self}. {effect}")) }
    }
}

impl From<SqliteError> for Stop {
    fn from(error: SqliteError) -> Stop {
        match (Failure::take_from_thread(), error.code) {
            (Some(failure), _) if failure.cause() == Cause::TooSlow => Stop::too_slow(),
            (Some(failure), _) => Stop { is_unknown: failure.cause() == Cause::Unknown, reason: failure.to_string() },
            (_, SQLITE_READONLY) => Stop::new("this shell only reads: start it with --write, and leave query_only off"),
            (_, SQLITE_AUTH) => Stop::new(REFUSED),
            (_, SQLITE_INTERRUPT) => Stop::unwanted(),
            (_, SQLITE_NOMEM | SQLITE_TOOBIG) => Stop::new(TOO_LARGE),
            _ => Stop::new(error),
        }
    }
}
