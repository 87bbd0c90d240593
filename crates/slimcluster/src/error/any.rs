//! `Error`, which wraps the specific error of any operation. It suits programs that only pass errors on with `?`.

use std::fmt;

use slimcluster_core::swim::TagError;
use slimcluster_core::wire::message::Unanswered;

use super::{
    ChangeError, ExtensionError, LeaveError, ReadError, ReplicateError, StartError, SubmitError, TransferError,
};
use crate::replicated::EventError;
use crate::services::{LockError, Lost, MessageError, RateError, ShardError, TaskError, WriteError};

/// The result of an operation of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Any error of this crate. `Debug` prints the sentence of `Display`, because `main` prints its error with `Debug`.
///
/// An axum handler can return this error. A wrapped error keeps its HTTP status, which the documentation of its type
/// gives, and its header `slimcluster-outcome`. `Start`, `Failed` and `Io` have the status 500.
/// `docs/reference/errors.md` explains the outcomes.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The node did not start. Nothing runs.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The state machine was not attached. Nothing changed.
    #[error(transparent)]
    Replicate(#[from] ReplicateError),
    /// A command has no reply. The inner error says whether it was applied.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    /// Nothing was read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A change of the voters or the nodes of the cluster has failed. The inner error says whether it may still happen.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The wanted node does not lead.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// The node has stopped, because its storage or consensus has failed. Restart the process.
    #[error("this node has stopped: {0}")]
    Failed(String),
    /// The node did not leave the cluster. It continues as before.
    #[error(transparent)]
    Leave(#[from] LeaveError),
    /// The task was not accepted. Nothing runs.
    #[error(transparent)]
    Task(#[from] TaskError),
    /// The lock was not acquired.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// Nothing was written, or the outcome is unknown.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// It is unknown whether a permit is left.
    #[error(transparent)]
    Rate(#[from] RateError),
    /// The hold was lost before the work was done.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// A message was not sent, or a request has no answer.
    #[error(transparent)]
    Message(#[from] MessageError),
    /// The tag was not set.
    #[error(transparent)]
    Tag(#[from] TagError),
    /// A system call has failed.
    ///
    /// The node stops if `Cluster::serve` cannot bind its HTTP address, or if your own server fails inside
    /// `Cluster::serve_with`. The node keeps running if `Cluster::serve_ops` cannot bind its address.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// A subscriber gets no further event.
    #[error(transparent)]
    Event(#[from] EventError),
    /// This node owns no shards of a name.
    #[error(transparent)]
    Shard(#[from] ShardError),
    /// An error of a queue, a database, a backup or another extension, or of the setup code that you pass to
    /// `serve_app`. [`Error::downcast_ref`] returns the original.
    #[error(transparent)]
    Extension(#[from] ExtensionError),
}

impl Error {
    /// Whether the outcome is unknown, so that a retry could apply the operation twice. The HTTP response of such an
    /// error has the header `slimcluster-outcome: unknown`.
    pub fn is_unknown(&self) -> bool {
        match self {
            Error::Submit(error) | Error::Write(WriteError::Submit(error)) => {
                !matches!(error, SubmitError::NotCommitted(_) | SubmitError::Reply(_))
            }
            Error::Message(MessageError::Unanswered { reason, .. }) => {
                matches!(reason, Unanswered::Gone | Unanswered::Timeout)
            }
            Error::Transfer(TransferError::Unknown { .. }) | Error::Lost(_) => true,
            Error::Change(error) => error.is_unknown(),
            Error::Extension(error) => error.outcome == Some("unknown"),
            _ => false,
        }
    }

    /// The original of an [`Error::Extension`], if it has the type `E`: `QueueError`, `slimcluster_sqlite::Error` or
    /// `slimcluster_vfs::Error`.
    pub fn downcast_ref<E: std::error::Error + 'static>(&self) -> Option<&E> {
        match self {
            Error::Extension(error) => error.original.downcast_ref(),
            _ => None,
        }
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
