//! Why a backup was not made, read or restored.

use slimcluster::ExtensionError;

pub(crate) type Result<T, E = BackupError> = std::result::Result<T, E>;

/// Why a backup was not made, read or restored. No error harms a stored backup, or the data of a node.
///
/// Inside a [`slimcluster::Error`], each variant has the HTTP status 500.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The backup target (the directory or the S3 bucket) is full, has rejected the request, or has timed out. The
    /// timeout is 20 s, plus 1 s per 32 KiB of a large object.
    #[error("{0}")]
    #[doc(alias = "target")]
    Place(String),
    /// The backup is encrypted with a different backup key.
    #[error("{0}")]
    Key(String),
    /// A part of the backup, or of the log that is stored for point-in-time recovery, is missing, truncated or
    /// modified. Find a good backup with `slimcluster backup --verify`.
    #[error("{0}")]
    Damaged(String),
    /// The requested backup or point in time does not exist or needs a newer build, or the call would harm existing
    /// data.
    #[error("{0}")]
    Refused(String),
    /// The local node, its disk or its operating system has failed.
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
