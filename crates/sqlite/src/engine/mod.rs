//! The state machine: SQLite, made deterministic.
//!
//! Every node runs the same SQL, so nothing else may decide what the SQL does:
//!
//! | Source of a difference | Remedy |
//! |---|---|
//! | the clock, random numbers | both come from the log (`vfs`, `functions`) |
//! | the time zone, the version, the connection's history | the functions fail or are replaced (`vfs`, `functions`) |
//! | settings, other files, transaction control | the SQL is refused (`rules`) |
//! | the batch in which a command lies | a savepoint each, and a second try if SQLite undoes more (`batch`) |
//! | the speed of a node | limits count steps and bytes, never time (`work`) |
//! | a plan that depends on earlier statements | a new connection after each change of the schema (`writer`) |
//! | the disk of one node | its errors are never replies (`fault`), and each page has a checksum (`vfs`) |
//!
//! The file is in WAL mode without a sync for each commit: after a power loss, the log of the cluster brings the lost
//! batches again. This crate makes all checkpoints itself. So the main file stands still while it serves as an image.
//!
//! Reading order: `wire` (the commands), `machine`, `batch`, `apply`, `work`, `changes`, `writer`, `rules`,
//! `functions`, `files`, `pool`, `reader`, `fault`, `vfs`, `versions`.

mod apply;
mod batch;
mod changes;
mod fault;
mod files;
mod functions;
mod machine;
mod pool;
mod reader;
mod rules;
mod versions;
#[allow(unsafe_code, reason = "rusqlite offers no layer between SQLite and its files")]
mod vfs;
mod wire;
mod work;
mod writer;

#[cfg(test)]
mod tests;

pub(crate) use apply::{Handler, IMPORT_RUNS, check_migration};
pub(crate) use fault::Fault;
pub(crate) use machine::Machine;
pub(crate) use pool::{Pending, Pool};
pub(crate) use reader::Reader;
pub(crate) use rules::{OWN_PREFIX, objection_to_module, quoted};
pub(crate) use vfs::PAGE_BYTES;
pub(crate) use wire::{Body, Done, ImportStep, Write};
pub(crate) use work::Work;
