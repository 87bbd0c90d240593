//! The statement engine of release 0.1.2: statement-based replication, in which every node runs the SQL in the log.
//! It replays old entries, and serves queries until its conversion to the page engine. **No change here may alter
//! what a write does:** old and new nodes would then get different rows.
//!
//! Every node runs the same SQL, so the SQL must be deterministic:
//!
//! | Source of a difference | Remedy |
//! |---|---|
//! | the clock, random numbers | both come from the log (`vfs`, `functions`) |
//! | the time zone, the version, the connection's history | the functions fail or are replaced (`vfs`, `functions`) |
//! | settings, other files, transaction control | the SQL is refused (`rules`) |
//! | the batch in which a command lies | a savepoint each, and a second try if SQLite undoes more (`batch`) |
//! | the speed of a node | limits count steps and bytes, never time (`execution`) |
//! | a plan that depends on earlier statements | a new connection after each change of the schema (`writer`) |
//! | the disk of one node | its errors are never replies (`fault`), and each page has a checksum (`vfs`) |
//!
//! The file is in WAL mode without a sync for each commit: after a power loss, the log of the cluster brings the lost
//! batches again. This crate makes all checkpoints itself. So the main file does not change while it is
//! copied to another node or into a backup (as an *image*).
//!
//! Reading order: `replica`, `batch`, `apply`, `execution`, `changes`, `writer`, `connection`, `rules`, `functions`,
//! `leaks`, `files`, `vfs` (has unsafe code).

mod apply;
mod batch;
mod changes;
mod connection;
mod execution;
mod files;
mod functions;
mod leaks;
mod replica;
mod rules;
#[allow(unsafe_code, reason = "rusqlite offers no layer between SQLite and its files")]
mod vfs;
mod writer;

#[cfg(test)]
mod tests;

pub(crate) use connection::{bookmark, connect};
pub(crate) use files::{SHARED_MEMORY, WAL};
pub(crate) use replica::{Replica, Snapshot};
pub(crate) use vfs::{CHECKSUM_BYTES, PAGE_BYTES, begin_query};
