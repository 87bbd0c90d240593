//! The options of the write-ahead log. A *store* is the set of files with a node's identity, log and snapshots.

use slimcluster_core::NodeId;
#[cfg(feature = "mutants")]
use slimcluster_core::base::mutants::Mutant;
use slimcluster_core::base::types::StoreId;

use crate::mutants::PlantedBug;

/// Sizes and limits of a store. The sizes may differ from one open to the next.
#[derive(Clone, Debug)]
pub struct Options {
    /// The length of a segment, one file of the log; at least 4 KiB. The first segments are shorter.
    pub segment_bytes: u64,
    /// [`crate::Wal::space`] reports a log of this size as full. Writes still succeed, so the caller must stop them.
    pub log_bytes_max: u64,
    /// [`crate::Wal::open`] returns at most this many bytes of the newest entries, but always the last run (consecutive
    /// entries of one term). After a truncation near the end of the log it may return fewer.
    pub tail_bytes_max: usize,
    /// A deliberate bug, to show that the tests notice it. Bugs of other crates do nothing here.
    #[cfg(feature = "mutants")]
    pub mutant: Option<Mutant>,
}

impl Options {
    pub(crate) fn planted(&self) -> PlantedBug {
        #[cfg(feature = "mutants")]
        return PlantedBug { mutant: self.mutant };
        #[cfg(not(feature = "mutants"))]
        PlantedBug::default()
    }
}

impl Default for Options {
    fn default() -> Self {
        Options {
            // With 64 MiB, preallocation is rare, and a scan of one segment takes well under a second.
            segment_bytes: 64 << 20,
            // The log grows while this node cannot save its state. The limit keeps it from filling a disk unnoticed.
            log_bytes_max: 1 << 30,
            tail_bytes_max: 16 << 20,
            #[cfg(feature = "mutants")]
            mutant: None,
        }
    }
}

/// The ids for a new directory. The caller draws them, because this crate has no randomness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FreshIds {
    pub node: NodeId,
    pub store: StoreId,
}
