//! `Storage`, the trait for a place where a node keeps its Raft state. `Wal` and `Memory` implement it.

use std::path::Path;
use std::sync::Arc;

use slimcluster_core::snapshots::SnapshotStore;
use slimcluster_core::storage::{Recovered, StorageError, StorageReader, StorageWriter};
use slimcluster_core::types::StoreId;
use slimcluster_core::{Durability, NodeId};

/// Keeps a node's identity, hard state (term and vote) and log.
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
