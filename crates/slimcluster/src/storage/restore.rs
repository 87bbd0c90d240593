//! The way back from an export to a data directory.

use std::io::{self, Read};
use std::path::Path;
use std::time::UNIX_EPOCH;

use slimcluster_wal::backup::{Backup, BackupError};
use slimcluster_wal::staging::{self, Staging};
use slimcluster_wal::{FreshIds, make_only_voter};

use super::StoreId;
use crate::driver::random_u128;
use crate::{BoxError, NodeId, WallTime};

/// The state of an [`Export`](crate::Export), which waits in the directory of a [`Wal`](super::Wal). Dropping this
/// value deletes it. All methods block.
///
/// Restore only one node, and only if its cluster is lost. It becomes the only voter, and the others join it with
/// empty directories. **Each node of the old cluster that it reaches will stop.**
#[derive(Debug)]
#[non_exhaustive]
pub struct StagedRestore(Staging);

impl StagedRestore {
    /// Whether the directory has no data of a cluster. This first completes or deletes an interrupted restore, so call
    /// it before each start.
    ///
    /// # Errors
    /// The directory cannot be used, or a node runs on it.
    pub fn is_blank(directory: &Path) -> io::Result<bool> {
        staging::is_blank(directory).map_err(io::Error::other)
    }

    /// Writes the state for the node `node_name`. A node without a cluster may run on the directory meanwhile.
    ///
    /// # Errors
    /// The export is damaged or has a newer format, or the directory cannot be written.
    pub fn new(directory: &Path, node_name: &str, export: impl Read + 'static) -> io::Result<Self> {
        let stage = || -> Result<Staging, BoxError> {
            let backup = Backup::stream(export, "the backup".to_owned())?;
            let staging = Staging::begin(directory)?;
            let ids = FreshIds { node: NodeId(random_u128()?), store: StoreId(random_u128()?) };
            let mut wal = backup.restore(staging.disk()?, ids)?;
            let now = WallTime(0) + UNIX_EPOCH.elapsed().unwrap_or_default();
            make_only_voter(&mut wal, NodeId(random_u128()?), node_name, now)?;
            Ok(staging)
        };
        stage().map(StagedRestore).map_err(io::Error::other)
    }

    /// Makes this state that of the directory.
    ///
    /// # Errors
    /// [`io::ErrorKind::DirectoryNotEmpty`] if the directory has data, which then stays. Otherwise like
    /// [`StagedRestore::is_blank`].
    pub fn commit(self) -> io::Result<()> {
        self.0.commit().map_err(|error| match error {
            BackupError::NotEmpty { .. } => io::Error::new(io::ErrorKind::DirectoryNotEmpty, error),
            _ => io::Error::other(error),
        })
    }
}
