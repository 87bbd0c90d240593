//! The write path of `Database`. A write runs in the process of its caller, and only the changed database pages are
//! replicated.
//!
//! A commit costs a round trip to a majority, so this module uses *group commit*: one thread runs the waiting calls one
//! after the other, and commits them together as a *batch*.
//!
//! ```text
//! Call ─► WriteQueue ─► thread: write lock ─► Session runs call after call ─► one commit ─► all answers
//! ```
//!
//! Each call is an SQLite transaction of its own, so its rollback and its deferred foreign keys concern no other call.
//! These transactions change only a private copy of the pages. The commit of the batch publishes all of them.
//!
//! # Invariants
//!
//! 1. A result is returned only after the commit, even the error of a failed call. It may depend on rows of an earlier
//!    call in the batch, which could still be lost.
//! 2. A call runs again only if its batch was certainly not committed. So each write is applied at most once.
//! 3. A caller hears "not committed" only if no batch that can still commit has its call.
//!
//! # The path of a write
//!
//! 1. A write call of `Database` waits in `writer/queue.rs`.
//! 2. `writer/batch.rs` takes the same write lock as a driver's connection, through `vfs/src/direct.rs`. It runs as
//!    many waiting calls as fit into one batch. `writer/rules.rs` rejects SQL that would change the connection for
//!    later calls.
//! 3. `writer/commit.rs` submits the batch as one commit, with the events of its calls, and the fence if they were made
//!    through a hold. The rest is the path of every SQL commit; see `vfs/src/session/mod.rs`.
//!
//! Reading order: `call`, `queue`, `batch`, `commit`, `session`, `transaction`, `rules`, `script`, `schema`, `history`,
//! `import`.

mod batch;
mod call;
mod commit;
mod history;
mod import;
mod queue;
mod rules;
mod schema;
mod script;
mod session;
mod transaction;

pub(crate) use call::{CallOptions, Task};
pub(crate) use import::Import;
pub(crate) use queue::WriteQueue;
pub(crate) use schema::applied_migrations;
