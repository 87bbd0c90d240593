//! The errors of a transaction on the replicated file. `slimcluster-vfs` turns them into the error codes of SQLite.

use std::time::Duration;

use slimcluster_core::machine::disk::DiskError;

/// The transaction is certainly not committed, except with [`PageError::Unknown`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PageError {
    #[error("another transaction holds the write lock: try again, or raise busy_timeout")]
    Busy,
    #[error("another transaction has committed since this one read: run it again, best with BEGIN IMMEDIATE")]
    Outdated,
    /// The transaction has begun on pending commits that have then failed.
    #[error("a commit before this transaction has failed, as in a failover: run the transaction again")]
    BaseLost,
    #[error(
        "the transaction has held up other writers for {0:?}, and has lost the write lock: make it shorter, or raise \
         Options::hold_max"
    )]
    TooSlow(Duration),
    /// Another node has the write token, or a pending commit that this transaction builds on has failed.
    #[error("this node has lost the write lock, or a commit before this one has failed: run the transaction again")]
    Displaced,
    #[error(
        "the transaction changes more than {0} bytes: raise the limit with the node's variable \
         SLIMCLUSTER_SQL_TRANSACTION_BYTES, or with Options::transaction_bytes_max if the program sets that"
    )]
    TooLarge(u64),
    #[error(
        "the transaction needs {needed} bytes of free space in the data directory, which has {available}: enlarge the \
         volumes of all nodes, or change fewer rows at once"
    )]
    NoRoom { needed: u64, available: u64 },
    /// The node no longer keeps the version that the transaction reads, for this reason.
    #[error("the version that this transaction reads is no longer kept, because {0}: run it again")]
    Expired(&'static str),
    #[error("{0}")]
    Unavailable(String),
    #[error("the database was removed, and this handle never reaches a later one with its name")]
    Removed,
    #[error(transparent)]
    Disk(#[from] DiskError),
    // The check must be a part of the repeated write transaction. The commit can still be applied after a plain read.
    #[error("the commit may have happened, or may still happen: {0}; check before you repeat the transaction")]
    Unknown(String),
}

impl PageError {
    pub(crate) fn stopped() -> Self {
        PageError::Unavailable("the node has stopped; it also stops when its last handle is dropped".to_owned())
    }

    /// The error for a write on a node (a "copy" of the service) that is much slower than the others.
    pub fn slow_copy() -> Self {
        PageError::Unavailable(
            "this node is much slower than the others, and would hold up their writes: use another one".to_owned(),
        )
    }

    /// The same error for a caller whose commit was never sent. Its outcome is certain, so it must not be `Unknown`.
    pub(crate) fn for_unsent(&self) -> Self {
        match self {
            PageError::Unknown(reason) => PageError::Unavailable(reason.clone()),
            other => other.clone(),
        }
    }
}
