//! The errors of this crate's own calls. Those of statements come from the driver; see `failure`.

use std::path::PathBuf;

use slimcluster::ReplicateError;

use crate::Failure;

/// Why a database was not attached, imported or exported.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The node cannot have this database. Nothing changed.
    #[error(transparent)]
    Attach(#[from] ReplicateError),
    /// A setting is out of its range. Nothing changed.
    #[error("{0}")]
    Setting(String),
    /// The operating system or SQLite has refused a thread or the VFS. Nothing changed.
    #[error("the database cannot be set up: {0}")]
    System(String),
    /// The file is no sound database, or cannot be read or written. Nothing changed.
    #[error("{}: {reason}", path.display())]
    #[non_exhaustive]
    File {
        /// The file.
        path: PathBuf,
        /// The reason, in plain words.
        reason: String,
    },
    /// The database has data that no import brought. Nothing changed.
    #[error("the database is not empty: import before any copy connects or migrates, or attach under a new name")]
    NotEmpty,
    /// The transaction of the call has failed. It is safe to repeat the call.
    #[error(transparent)]
    Failed(#[from] Failure),
}

impl From<Error> for slimcluster::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Attach(error) => error.into(),
            error => std::io::Error::other(error).into(),
        }
    }
}
