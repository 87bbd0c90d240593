//! Writes on pages. Each runs once, in the process of its caller.
//!
//! ```text
//! Call ─► Queue ─► thread: write lock ─► Session runs call after call ─► one commit ─► all answers
//! ```
//!
//! Each call is a transaction of SQLite, so its rollback and its deferred keys concern no other call. The calls of a
//! *batch* share one transaction of the pages. The write token goes from node to node with their commits.
//!
//! Invariants:
//! 1. A result counts only after the commit, even that of a failed call. It may rest on rows that are then lost.
//! 2. A call runs again only if its batch was certainly not committed.
//! 3. A caller hears "not committed" only if no batch that can still commit has its call.
//!
//! Reading order: `call`, `queue`, `batch`, `commit`, `session`, `transaction`, `rules`, `script`, `schema`, `history`,
//! `import`.
//!
//! # The path of a write
//!
//! 1. A write call of `Database` waits in `writer/queue.rs`.
//! 2. `writer/batch.rs` takes the same write lock as a driver's connection, through `vfs/src/direct.rs`. It runs as
//!    many waiting calls as fit into one batch. `writer/rules.rs` rejects SQL that would change the connection for
//!    later calls.
//! 3. `writer/commit.rs` submits the batch as one commit, with the events and the fence of its calls. The rest is the
//!    path of every SQL commit; see `vfs/src/session/mod.rs`.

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
pub(crate) use queue::Queue;
pub(crate) use schema::applied_migrations;
