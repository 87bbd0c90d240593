//! `Error`, which wraps the specific error of any operation. It suits programs that only pass errors on with `?`.

use std::fmt;

use slimcluster_core::swim::TagError;

use crate::error::{ChangeError, LeaveError, ReadError, ReplicateError, StartError, SubmitError, TransferError};
use crate::extension_error::ExtensionError;
use crate::replicated::EventError;
use crate::services::{LockError, Lost, MessageError, RateError, ShardError, TaskError, WriteError};

/// The result of an operation of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Any error of this crate. `Debug` prints the sentence of `Display`, because `main` prints its error with `Debug`.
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
    /// The voters or the nodes of the cluster were not changed.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The wanted node does not lead.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// The storage or consensus of this node has failed. A restart may repair that.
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
    /// An operation of the operating system failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// A subscriber gets no further event.
    #[error(transparent)]
    Event(#[from] EventError),
    /// This node owns no shards of a name.
    #[error(transparent)]
    Shard(#[from] ShardError),
    /// An error of a queue, a database or another extension. [`Error::downcast_ref`] returns it.
    #[error(transparent)]
    Extension(#[from] ExtensionError),
}

impl Error {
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
