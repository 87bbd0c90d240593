//! `Storage`, the trait for a place where a node keeps its Raft state. `Wal` and `Memory` implement it.

use std::path::Path;
use std::sync::Arc;

use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::snapshots::SnapshotStore;
use slimcluster_core::log::storage::{Recovered, StorageError, StorageReader, StorageWriter};
use slimcluster_core::{Durability, NodeId};

/// Keeps a node's identity, hard state (term and vote) and log.
///
/// This example wraps `Wal`, the built-in on-disk storage, and prints the latency of each write. Pass it to
/// `ClusterBuilder::storage`. A wrapper must also forward the methods that have defaults: without `verify`, for
/// example, the running node no longer scans its files for corruption. The conformance tests in the last line need the
/// feature `contract`, and the crate `tempfile`.
///
/// ```
/// use slimcluster::{Durability, Wal, storage::*};
///
/// struct Timed(Wal);
/// struct TimedWriter(Box<dyn StorageWriter>);
///
/// impl Storage for Timed {
///     fn open(&self, options: &OpenOptions) -> Result<Opened, StorageError> {
///         let opened = self.0.open(options)?;
///         Ok(Opened { writer: Box::new(TimedWriter(opened.writer)), ..opened })
///     }
///     fn durability(&self) -> Durability { self.0.durability() }
///     fn describe(&self) -> String { self.0.describe() }
///     fn wal_directory(&self) -> Option<&std::path::Path> { self.0.wal_directory() }
/// }
/// impl StorageWriter for TimedWriter {
///     fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
///         let begin = std::time::Instant::now();
///         self.0.write(batch).inspect(|()| println!("{} writes in {:?}", batch.len(), begin.elapsed()))
///     }
///     fn prepare(&mut self) -> Result<(), StorageError> { self.0.prepare() }
///     fn needs_idle(&self) -> bool { self.0.needs_idle() }
///     fn idle(&mut self) -> Result<(), StorageError> { self.0.idle() }
///     fn verify(&mut self) -> Result<Option<LatentDamage>, StorageError> { self.0.verify() }
///     fn full(&self) -> Option<String> { self.0.full() }
///     fn stored(&self) -> Stored { self.0.stored() }
///     fn keep_snapshot(&mut self, at: &Baseline) -> Result<(), StorageError> { self.0.keep_snapshot(at) }
///     fn free_log(&mut self, until: &Baseline) -> Result<bool, StorageError> { self.0.free_log(until) }
///     fn remember_peers(&mut self, peers: &[KnownPeer]) -> Result<(), StorageError> { self.0.remember_peers(peers) }
///     fn give_up_damaged(&mut self) -> Result<(), StorageError> { self.0.give_up_damaged() }
/// }
/// slimcluster::contract::storage_tests!(durable: Timed(Wal::at(tempfile::tempdir().unwrap().path())));
/// ```
///
/// The automatic restore from a backup writes directly into the directory that `Storage::wal_directory` returns,
/// bypassing your wrapper. If the wrapper changes the stored bytes, for example by encrypting them, do not implement
/// that method. The automatic restore is then unavailable.
pub trait Storage: Send + Sync + 'static {
    /// Opens the storage, recovers its contents, and returns a writer and a reader. Also durably raises the generation,
    /// which counts the process starts. The call may block, because the node's thread does nothing else yet.
    ///
    /// # Errors
    /// The error names the problem and the remedy in one sentence.
    fn open(&self, options: &OpenOptions) -> Result<Opened, StorageError>;

    /// Whether acknowledged writes survive the end of the process.
    fn durability(&self) -> Durability;

    /// The kind and place of the storage, for messages.
    fn describe(&self) -> String;

    /// The directory, if its files are those of a [`Wal`](super::Wal). Only such a storage can be restored from a
    /// backup. A wrapper passes this on, unless it changes the stored bytes.
    fn wal_directory(&self) -> Option<&Path> {
        None
    }
}

/// The options for [`Storage::open`].
#[derive(Clone, Debug)]
pub struct OpenOptions {
    /// The storage must refuse to open if it was created for another cluster id.
    pub cluster_id: String,
    /// The identity of the node, used only if the storage is new.
    pub node: NodeId,
    /// The identity of the storage, used only if it is new.
    pub store: StoreId,
}

/// An open storage.
pub struct Opened {
    /// The contents that were found.
    pub recovered: Recovered,
    /// The only writer.
    pub writer: Box<dyn StorageWriter>,
    /// The reader.
    pub reader: Arc<dyn StorageReader>,
    /// The snapshots of the state machines.
    pub snapshots: Arc<dyn SnapshotStore>,
}
