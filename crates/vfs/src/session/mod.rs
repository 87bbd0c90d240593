//! The files of one SQLite connection, in safe code.
//!
//! SQLite runs with a rollback journal, and its locks mark the steps of a transaction:
//!
//! | SQLite | Here |
//! |---|---|
//! | lock `SHARED` | pins a version; a probable writer takes the write lock first |
//! | lock `RESERVED` | takes the write lock, or answers `BUSY` if the version is outdated |
//! | write, truncate | changes private blocks |
//! | `SQLITE_FCNTL_COMMIT_PHASETWO` | commits them through the log |
//! | unlock | drops them, and then the version |
//!
//! Reading order: `session`, `writing`, `statement`, `forecast` (which transactions will write), `retry` (SQLite's busy
//! handler), `nesting` (savepoints after a failure), `migrations`, `same_schema`, `page_file`, `loans`, `journal`,
//! `temporary`.

mod forecast;
mod journal;
mod loans;
mod migrations;
mod nesting;
mod page_file;
mod retry;
mod same_schema;
#[allow(clippy::module_inception)]
mod session;
mod statement;
pub(crate) mod temporary;
mod writing;

pub(crate) use forecast::Forecast;
pub(crate) use journal::Journal;
pub(crate) use migrations::{ExactTurn, Migrations};
pub(crate) use nesting::Nesting;
pub(crate) use page_file::PageFile;
pub(crate) use retry::defer_sleep;
pub(crate) use same_schema::Schemas;
pub(crate) use session::{Purpose, Session, WAIT_MIN};
pub(crate) use statement::{Statement, without_comments};
