//! Why a backup was not made, read or restored.

use slimcluster::ExtensionError;

pub(crate) type Result<T, E = BackupError> = std::result::Result<T, E>;

/// Why a backup was not made, read or restored. No error harms a stored backup, or the data of a node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The backup target (the folder or the S3 bucket) is full, refuses, or does not answer.
    #[error("{0}")]
    #[doc(alias = "target")]
    Place(String),
    /// The backup is encrypted with another key.
    #[error("{0}")]
    Key(String),
    /// A part of the backup is missing, cut off or changed.
    #[error("{0}")]
    Damaged(String),
    /// The backup does not exist, needs a newer build, or the call would harm data.
    #[error("{0}")]
    Refused(String),
    /// The node, its disk or its system has failed.
    #[error("{0}")]
    Local(String),
}

impl BackupError {
    pub(crate) fn local(reason: impl ToString) -> Self {
        BackupError::Local(reason.to_string())
    }

    /// The error for the stored object at `path`. `how` continues the sentence, as in "is missing".
    pub(crate) fn damaged(path: &str, how: &str) -> Self {
        let remedy = "find a good backup with `slimcluster backup --verify`, and give its --name to \
                      `slimcluster restore`; --at adds the log";
        BackupError::Damaged(format!("{path} {how}: {remedy}"))
    }
}

/// Wraps the error as an internal error (HTTP 500). [`slimcluster::Error::downcast_ref`] returns the original.
impl From<BackupError> for slimcluster::Error {
    fn from(error: BackupError) -> Self {
        ExtensionError::internal(error).into()
    }
}
