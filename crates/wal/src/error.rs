//! The errors of the write-ahead log. A *store* is the set of files with a node's identity, log and snapshots.
//! A *poisoned* store has stopped after a failure, and refuses all further calls.

use std::io;

use slimcluster_core::log::format::UnknownFormat;

/// Damage in a file of the store: a checksum, length or sequence number that cannot be right.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{directory}/{file} is damaged at offset {offset}: {what}")]
pub struct Damage {
    pub directory: String,
    pub file: String,
    pub offset: u64,
    pub what: String,
}

/// Why a store cannot be opened, read or written.
///
/// Except for [`WalError::Full`] and most errors of [`crate::Wal::verify`], every error of the writer poisons the
/// store: all later calls fail. A batch whose write failed does not count as durable, although the next open may find
/// parts of it.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// Another process, or another node of this process, has the directory open. Nothing was changed.
    #[error(
        "{directory} is in use by another process, or by a node of this one: stop that one, or name another data \
         directory. If that node was already stopped, it may still be waiting for a disk that does not respond"
    )]
    InUse {
        /// The path, as the disk describes it.
        directory: String,
    },
    /// The directory belongs to another cluster id. Nothing was changed.
    #[error(
        "{directory} holds data of the cluster {found:?}, not of {expected:?}: name the right data directory, or the \
         right cluster id"
    )]
    OtherCluster {
        directory: String,
        /// The cluster id in the identity file.
        found: String,
        /// The cluster id of this start.
        expected: String,
    },
    /// The directory holds no store. Only [`crate::inspect()`] returns this; [`crate::Wal::open`] creates a store.
    #[error("{directory} holds no data of a node: name the data directory of a node that has run in a cluster")]
    NoStore {
        /// The path, as the disk describes it.
        directory: String,
    },
    /// A newer version of this crate wrote the file. Nothing was changed.
    #[error("{directory}/{file} {}", UnknownFormat { found: *version })]
    Version {
        directory: String,
        file: String,
        /// The version that this build does not know.
        version: u32,
    },
    /// The store is damaged. The node may have lost acknowledged entries or a vote. Nothing was changed.
    #[error("{0}. At its next start, the node repairs this with the help of the other nodes")]
    Damaged(Damage),
    /// Too many stores in the directory are damaged. Nothing was changed.
    #[error(
        "{0}. The copies that earlier repairs made in this directory are damaged, too: check the disk, and start \
         with an empty data directory"
    )]
    DamagedAgain(Damage),
    /// The system has no space, file descriptor or memory left for another file. The store keeps working. The batch
    /// does not count as durable, and the caller may try it again.
    #[error("no room in {directory} for now: {reason}. Nothing was lost, and the same can be tried again")]
    Full {
        directory: String,
        /// The refused operation and the error of the system.
        reason: String,
    },
    #[error("cannot {operation} {}: {source}{}", place(directory, file), remedy(source))]
    Io {
        directory: String,
        /// Empty if the operation was on the directory itself.
        file: String,
        operation: &'static str,
        source: io::Error,
    },
    /// A request that no correct caller makes. The store is poisoned.
    #[error("the store got an invalid request: {0}. Restart the node, and report this as a bug")]
    Invariant(String),
    /// An earlier failure has poisoned the store permanently.
    #[error("the store has stopped after a failure: {reason}. Restart the node")]
    Poisoned {
        /// The first failure.
        reason: String,
    },
}

fn place(directory: &str, file: &str) -> String {
    if file.is_empty() { directory.to_owned() } else { format!("{directory}/{file}") }
}

fn remedy(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::PermissionDenied => {
            ": the user of this process needs write access to the directory and its files"
        }
        _ => "",
    }
}

impl WalError {
    /// The message without the promise of a repair at the next start. It is for a running node, which repairs damage
    /// without a restart.
    pub(crate) fn without_remedy(&self) -> String {
        if let WalError::Damaged(damage) = self { damage.to_string() } else { self.to_string() }
    }

    pub fn is_retryable(&self) -> bool {
        matches!(self, WalError::Full { .. })
    }
}
