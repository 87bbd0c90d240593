//! A *replica* is one database on one node. It connects `slimcluster-pages` to the Raft log, the clock and the disk.
//!
//! Commits go out through `sender`, which retries them across an election. They come back on every node through
//! `machine`, which applies the log to the store.
//!
//! A driver blocks its thread during a commit, and that may be the only thread of the program. So no work of a replica
//! runs on the program's runtime.
//!
//! The *store* of that crate has the files of the database. A node *catches up* by applying the log as far as a read
//! requires. A `Database` is the type of `slimcluster-sqlite`, which runs SQL without a driver.
//!
//! Reading order: `node`, `replica`, `machine`, `log`, `signals`, `tasks`, `standing`, `sender`, `background` (their
//! thread), `requests` (the program's requests, whose statements save round trips), `outages` (the failures that a
//! request must not hide), `registry`, `changes`, `folder`, `feeds`, `rewrite`, `metrics`, `seams` (only for tests).

mod background;
mod changes;
mod feeds;
mod folder;
mod log;
mod machine;
mod metrics;
mod node;
mod outages;
pub(crate) mod registry;
#[allow(clippy::module_inception)]
mod replica;
mod requests;
mod rewrite;
#[cfg(test)]
pub(crate) mod seams;
mod sender;
mod signals;
mod standing;
mod tasks;

#[cfg(feature = "libsql")]
pub(crate) use background::Background;
pub(crate) use background::block_on;
pub(crate) use changes::ChangeQueue;
pub(crate) use feeds::Feeds;
pub(crate) use machine::{ENGINE, Machine};
pub(crate) use metrics::TransactionStart;
pub(crate) use node::Node;
pub(crate) use replica::Replica;
pub(crate) use requests::{Request, SharedRound};
pub(crate) use rewrite::{Rewrite, RewriteKind};
pub(crate) use signals::Signals;
