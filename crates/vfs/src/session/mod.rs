//! The files of one SQLite connection, in safe code: this module turns SQLite's file calls into replicated
//! transactions.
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
//! # The path of a SQL commit
//!
//! The folders `writers` and `store` are in the crate `slimcluster-pages`.
//!
//! 1. SQLite locks its file. `ffi/file.rs` passes the call through `session/session.rs` to `pages/src/connection.rs`. A
//!    reader waits for a linearizable read before it pins a version. A writer waits for the write lock of its process
//!    in `writers/write_lock.rs`, while `writers/token.rs` requests the cluster's write token through the log.
//! 2. The transaction's writes go through `session/writing.rs`, and stay private in `pages/src/changes.rs`. The commit
//!    moves them to `writers/pending.rs` and usually releases the write lock, so the next writer can begin.
//! 3. `writers/pending.rs` chooses the commits that are replicated together (group commit), and `writers/outgoing.rs`
//!    merges them into one patch. `replica/sender.rs` submits the patch as a command, usually on the thread of the
//!    committing connection. `writers/in_flight.rs` lets further patches follow before the first one is decided.
//! 4. A majority stores the command. On every node, `store/draft.rs` then asks `pages/src/ledger.rs` whether to accept
//!    the patch, and builds the next version. On the writer's node, this decision wakes the connections that wait for
//!    their commits. Only then does `COMMIT` return.
//!
//! `sqlite/src/writer/mod.rs` describes how a write of `Database` joins this path.
//!
//! # A failover during a commit
//!
//! `writers/mod.rs` has the protocol. In short, a commit that has returned is in the Raft log of a majority. If the
//! writing node dies, another one takes the write token through that log, and so has the commit before it writes. All
//! nodes refuse a late commit of the old writer, unless it has regained the token and no other commit has changed the
//! database. If only the Raft leader dies, `replica/sender.rs` retries the command, which is applied at most once. If
//! the retries end without a decision, the program gets `Cause::Unknown`, or `Cause::Unavailable` if the command is
//! certainly not committed. If the driver would ignore that error, its call hangs instead. The library never runs the
//! transaction again.
//!
//! This module makes sure that the program learns the true outcome, although SQLite and its drivers assume a local
//! disk:
//!
//! | Invariant | The failure that it prevents | File |
//! |---|---|---|
//! | `RETURNING` commits before its first row, if it can | the driver ignores the commit's error | `writing` |
//! | A failed transaction stays failed | its later statements commit one by one | `transaction_tracker` |
//! | A lost commit empties SQLite's page cache | the connection reads rows that do not exist | `page_file` |
//! | A result waits until its reads are proved | the program acts on a stale or lost row | `proof` |
//! | A violation of a constraint waits for pending rows | another connection misses the row | `proof` |
//! | No writer reads a pending change of the schema | a lost schema stays cached | `writing` |
//!
//! The early commit of `RETURNING` is best effort: `ffi/early_commit.rs` has its conditions. Without it, the statement
//! commits after its last row.
//!
//! Reading order: `session`, `writing`, `proof`, `statement`, `write_predictor`, `busy_handler`, `transaction_tracker`,
//! `failures`, `migrations`, `same_schema`, `schema_watch`, `page_file`, `preload`, `zero_copy`, `journal`,
//! `temporary`, `direct_file`.

mod busy_handler;
mod direct_file;
mod failures;
mod journal;
mod migrations;
mod page_file;
mod preload;
mod proof;
mod same_schema;
mod schema_watch;
#[allow(clippy::module_inception)]
mod session;
mod statement;
pub(crate) mod temporary;
mod transaction_tracker;
mod write_predictor;
mod writing;
mod zero_copy;

pub(crate) use busy_handler::defer_sleep;
pub use direct_file::{DirectFile, Entered};
pub(crate) use failures::{Event, Failures};
pub(crate) use journal::Journal;
pub(crate) use migrations::{ExplicitLockGuard, Migrations};
pub(crate) use page_file::Header;
pub(crate) use same_schema::Schemas;
pub use schema_watch::schema_may_have_changed;
pub(crate) use session::{LockRequester, Purpose, Session, WAIT_MIN};
pub(crate) use statement::{Statement, StatementKind, is_whole_file_pragma, without_comments};
pub(crate) use transaction_tracker::TransactionTracker;
pub(crate) use write_predictor::WritePredictor;
