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
//! Reading order: `session`, `statement`, `forecast` (which transactions will write), `retry` (SQLite's busy handler),
//! `migrations`, `page_file`, `journal`.

mod forecast;
mod journal;
mod migrations;
mod page_file;
mod retry;
#[allow(clippy::module_inception)]
mod session;
mod statement;

pub(crate) use forecast::Upgrades;
pub(crate) use journal::Journal;
pub(crate) use migrations::Migrations;
pub(crate) use page_file::PageFile;
pub(crate) use retry::defer_sleep;
pub(crate) use session::{Purpose, Session};
pub(crate) use statement::Statement;
