//! Where a node keeps its identity, votes and log.
//!
//! [`Wal`] keeps them durably in a directory. [`Memory`] loses them with the process, so each start makes a new node.
//!
//! [`Storage`] opens a storage and returns a writer and a reader. The [`StorageWriter`] receives all writes of the
//! node, in order, on its own thread. The [`StorageReader`] reads the log and never waits for the writer.
//!
//! This module also exports the protocol's data types that a custom storage needs; start with [`Write`] and
//! [`Recovered`]. The module `contract` (feature `contract`) has the tests that such a storage must pass.

// `contract` has `Storage`, which `wal` and `memory` implement. `restore` fills a data directory from an export.
mod contract;
mod memory;
mod random;
pub(crate) mod restore;
pub(crate) mod wal;

pub use contract::{OpenOptions, Opened, Storage};
pub use memory::Memory;
pub(crate) use random::{random_u64, random_u128};
pub(crate) use restore::StagedRestore;
pub use slimcluster_core::base::types::StoreId;
pub use slimcluster_core::log::configuration::{Configuration, ConfiguredNode, Standing};
pub use slimcluster_core::log::snapshots::{PIECE_BYTES, Snapshot, SnapshotStore};
pub use slimcluster_core::log::storage::{
    Abandoned, Baseline, Damaged, Fetched, Identity, KnownPeer, LatentDamage, LogSummary, Phase, Recovered,
    StorageError, StorageReader, StorageWriter, Stored, StoredLog, StoredSnapshot, Write,
};
pub use slimcluster_core::{Generation, GroupId, HardState, LogId, Nonce, Run, RunHeader, RunKind, WriteSeq};
pub use wal::Wal;
