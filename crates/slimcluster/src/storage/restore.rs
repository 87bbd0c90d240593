//! Restores a backup (an `Export`) into a data directory.
//!
//! The restore first writes everything into a staging folder, and `commit` then makes that the node's data. So an
//! interrupted restore never leaves half a state.
//!
//! A *run* is a batch of log entries, and its `chain` is the hash of the log before it. The `head` of a backup
//! describes its cluster, and its `baseline` the last entry that the state includes. The `founders` are the cluster's
//! initial voters.

use std::io::{self, Read};
use std::path::Path;
use std::time::UNIX_EPOCH;

use slimcluster_core::bootstrap::founding_uuid;
use slimcluster_wal::backup::{Backup, BackupError};
use slimcluster_wal::staging::{self, Staging};
use slimcluster_wal::{FreshIds, make_only_voter, make_only_voter_unless_led};

use super::random_u128;
use super::{GroupId, Run, StoreId, Write, WriteSeq};
use crate::error::check_cluster_id;
use crate::{BoxError, ClusterUuid, NodeId, WallTime};

/// The state of an [`Export`](crate::Export), which waits in the directory of a [`Wal`](super::Wal). Dropping this
/// value deletes it. All methods block.
///
/// Restore only one node, and only if its cluster is lost. It becomes the only voter, and the others join it with
/// empty directories. **Each node of the old cluster that it reaches will stop.** [`StagedRestore::unforced`] spares a
/// cluster that still works.
#[derive(Debug)]
#[non_exhaustive]
pub struct StagedRestore {
    staging: Staging,
    uuid: ClusterUuid,
}

impl StagedRestore {
    /// Whether the directory has no data of a cluster. This first completes or deletes an interrupted restore, so call
    /// it before each start.
    ///
    /// # Errors
    /// The directory cannot be used, or a node runs on it.
    pub fn is_blank(directory: &Path) -> io::Result<bool> {
        staging::is_blank(directory).map_err(io::Error::other)
    }

    /// Notes in the directory that a restore has begun, or takes that back. No node starts there until a restore is
    /// committed, so an interrupted one never leads to an empty cluster. Returns whether the mark was set before.
    ///
    /// # Errors
    /// Like [`StagedRestore::is_blank`].
    pub fn mark(directory: &Path, is_begun: bool) -> io::Result<bool> {
        staging::mark(directory, is_begun).map_err(io::Error::other)
    }

    /// Writes the state for the node `node_name`. A node without a cluster may run on the directory meanwhile.
    ///
    /// # Errors
    /// The export is damaged or has a newer format, or the directory cannot be written.
    pub fn new(directory: &Path, node_name: &str, export: impl Read + 'static) -> io::Result<Self> {
        StagedRestore::with_log(directory, node_name, None, export, [])
    }

    /// Like [`StagedRestore::new`], and adds the [entries](crate::internal::committed_log) that follow the export. Each
    /// item of `log` takes one sync. The node applies them at its next start, and is not ready before.
    ///
    /// With another `cluster_id`, the result is a separate cluster, which never stops the original one.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if the entries do not continue the export. Otherwise like [`StagedRestore::new`].
    pub fn with_log(
        directory: &Path,
        node_name: &str,
        cluster_id: Option<&str>,
        export: impl Read + 'static,
        log: impl IntoIterator<Item = Vec<Run>>,
    ) -> io::Result<Self> {
        StagedRestore::stage(directory, node_name, cluster_id, export, log, false)
    }

    /// Like [`StagedRestore::with_log`], but the node first asks its seeds, which delays its first start by some
    /// seconds. If the original cluster has a leader, the restored node stops, and that cluster goes on.
    ///
    /// # Errors
    /// Like [`StagedRestore::with_log`].
    pub fn unforced(
        directory: &Path,
        node_name: &str,
        cluster_id: Option<&str>,
        export: impl Read + 'static,
        log: impl IntoIterator<Item = Vec<Run>>,
    ) -> io::Result<Self> {
        StagedRestore::stage(directory, node_name, cluster_id, export, log, true)
    }

    /// Writes the export and the log into the staging folder. With `asks_first`, the restored node checks at its start
    /// that the original cluster has no leader.
    fn stage(
        directory: &Path,
        node_name: &str,
        cluster_id: Option<&str>,
        export: impl Read + 'static,
        log: impl IntoIterator<Item = Vec<Run>>,
        mut asks_first: bool,
    ) -> io::Result<Self> {
        // The closure changes this before it fails, so that the caller can tell a gap in the log from other errors.
        let mut kind = io::ErrorKind::Other;
        let stage = || -> Result<StagedRestore, BoxError> {
            let mut backup = Backup::stream(export, "the backup".to_owned())?;
            if let Some(id) = cluster_id.filter(|id| *id != backup.head.cluster_id) {
                check_cluster_id(id)?;
                // A clone with another cluster id cannot disturb the original cluster, so it need not ask.
                asks_first = false;
                // The uuid of a cluster is a hash of its id and its founders, so compute it again for the new id.
                backup.head.uuid = founding_uuid(id, &backup.head.founders);
                id.clone_into(&mut backup.head.cluster_id);
            }
            let staging = Staging::begin(directory)?;
            let ids = FreshIds { node: NodeId(random_u128()?), store: StoreId(random_u128()?) };
            // This creates a store with the state of the backup. The node is no voter in it yet.
            let mut wal = backup.restore(staging.disk()?, ids)?;
            // Each run of entries must continue the log: at the next index, and with the hash of the log so far.
            let mut next = (backup.head.baseline.last.index.next(), backup.head.baseline.chain);
            for runs in log {
                for run in &runs {
                    if (run.first(), run.header().chain) != next {
                        kind = io::ErrorKind::InvalidData;
                        return Err(format!("entry {} is missing, or belongs to another history", next.0).into());
                    }
                    next = (run.last().next(), run.chain_end());
                }
                let (seq, group) = (WriteSeq(1), GroupId::DEFAULT);
                wal.write(&[Write { seq, group, identity: None, hard_state: None, begins_after: None, runs }])?;
            }
            let now = WallTime(0) + UNIX_EPOCH.elapsed().unwrap_or_default();
            // Append a configuration in which this node, with a new id, is the only voter.
            let begin = if asks_first { make_only_voter_unless_led } else { make_only_voter };
            let uuid = begin(&mut wal, NodeId(random_u128()?), node_name, now)?;
            Ok(StagedRestore { staging, uuid })
        };
        stage().map_err(|error| io::Error::new(kind, error))
    }

    /// The uuid of the restored cluster. Each restore has a new one.
    pub fn uuid(&self) -> ClusterUuid {
        self.uuid
    }

    /// Like [`StagedRestore::commit`], but moves present data into a folder such as `given-up-1` of the directory.
    ///
    /// # Errors
    /// Like [`StagedRestore::is_blank`].
    pub fn replace(self) -> io::Result<()> {
        self.staging.replace().map_err(io::Error::other)
    }

    /// Makes this state that of the directory.
    ///
    /// # Errors
    /// [`io::ErrorKind::DirectoryNotEmpty`] if the directory has data, which then stays. Otherwise like
    /// [`StagedRestore::is_blank`].
    pub fn commit(self) -> io::Result<()> {
        self.staging.commit().map_err(|error| match error {
            BackupError::NotEmpty { .. } => io::Error::new(io::ErrorKind::DirectoryNotEmpty, error),
            _ => io::Error::other(error),
        })
    }
}
