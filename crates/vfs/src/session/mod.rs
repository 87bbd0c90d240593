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
//!
//! # The path of a SQL commit
//!
//! The folders `writers` and `store` are in the crate `slimcluster-pages`.
//!
//! 1. SQLite locks its file. `ffi/file.rs` passes the call through `session/session.rs` to `pages/src/connection.rs`. A
//!    reader waits for a linearizable read before it pins a version. A writer waits for the write lock of its process
//!    in `writers/write_lock.rs`, while `writers/token.rs` requests the cluster's write token through the log.
//! 2. The transaction's writes go through `session/writing.rs`, and stay private in `pages/src/changes.rs`. The commit
//!    moves them to `writers/pending.rs` and releases the write lock, so the next writer can begin.
//! 3. `writers/pending.rs` chooses the commits that are replicated together, and `writers/outgoing.rs` merges them into
//!    one patch. `replica/sender.rs` submits the patch as a command, usually on the thread of the committing
//!    connection. `writers/in_flight.rs` lets further patches follow before the first one is decided.
//! 4. On every node, `store/draft.rs` asks `pages/src/ledger.rs` whether to accept the patch, and builds the next
//!    version. On the writer's node, this decision wakes the connections that wait for their commits.
//!
//! `sqlite/src/writer/mod.rs` describes how a write of `Database` joins this path.

mod forecast;
mod journal;
mod loans;
mod migrations;
mod nesting;
mod page_file;
mod retry;
mod same_schema;
mod schema_watch;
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
pub use schema_watch::schema_may_have_changed;
pub(crate) use session::{Purpose, Session, WAIT_MIN};
pub(crate) use statement::{Statement, without_comments};
