//! Why a transaction cannot go on.

use std::time::Duration;

use slimcluster_core::machine::disk::DiskError;

/// The transaction is certainly not committed, except with [`PageError::Unknown`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PageError {
    #[error("another transaction holds the write lock: try again, or raise busy_timeout")]
    Busy,
    #[error("another transaction has committed since this one read: run it again, best with BEGIN IMMEDIATE")]
    Outdated,
    #[error(
        "the transaction has held up other writers for {0:?}, and has lost the write lock: make it shorter, or raise \
         Options::hold_max"
    )]
    TooSlow(Duration),
    #[error("this node has lost the write lock, or a commit before this one has failed: run the transaction again")]
    Displaced,
    #[error("the transaction changes more than {0} bytes: split it, or raise Options::transaction_bytes_max")]
    TooLarge(u64),
    #[error("the version that this transaction reads is no longer kept, because {0}: run it again")]
    Expired(&'static str),
    #[error("{0}")]
    Unavailable(String),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("the commit may have happened, or may still happen: {0}")]
    Unknown(String),
}

impl PageError {
    pub(crate) fn stopped() -> Self {
        PageError::Unavailable("the node has stopped; it also stops when its last handle is dropped".to_owned())
    }

    pub fn slow_copy() -> Self {
        PageError::Unavailable(
            "this node is much slower than the others, and would hold up their writes: use another one".to_owned(),
        )
    }

    /// The same trouble for a caller whose commit was not sent.
    pub(crate) fn for_unsent(&self) -> Self {
        match self {
            PageError::Unknown(reason) => PageError::Unavailable(reason.clone()),
            other => other.clone(),
        }
    }
}
