//! Writes on pages. Each runs once, in the process of its caller.
//!
//! ```text
//! Call ─► Queue ─► thread: write lock ─► Session runs call after call ─► one commit ─► all answers
//! ```
//!
//! Each call is a transaction of SQLite, so its rollback and its deferred keys concern no other call. The calls of a
//! *batch* share one transaction of the pages. The token goes from node to node with their commits.
//!
//! Invariants:
//! 1. A result counts only after the commit, even that of a failed call. It may rest on rows that are then lost.
//! 2. A call runs again only if its batch was certainly not committed.
//! 3. A caller hears "not committed" only if no batch that can still commit has its call.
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
pub(crate) use queue::Queue;
pub(crate) use schema::applied_migrations;
