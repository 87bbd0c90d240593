//! Starts a node with backups.

use slimcluster::{Cluster, ClusterBuilder, Result, settings};

use crate::settings::{PLACE, refused};
use crate::{Backups, restoring, scheduling};

/// Starts a node like [`ClusterBuilder::start`], with the backups that the environment describes:
///
/// | Variable | |
/// |---|---|
/// | `SLIMCLUSTER_BACKUP` | the place, as for [`Backups::new`]. Without it, there are no backups |
/// | `SLIMCLUSTER_BACKUP_KEY`, `SLIMCLUSTER_BACKUP_KEY_FILE` | the key of the backups, or a file with it |
/// | `SLIMCLUSTER_BACKUP_SCHEDULE` | [`Backups::schedule`] |
/// | `SLIMCLUSTER_BACKUP_KEEP` | [`Backups::keep`] |
/// | `SLIMCLUSTER_BACKUP_RESTORE_AFTER` | [`Backups::restore_after`], such as `60s` |
///
/// # Errors
/// A variable is wrong, or like [`Backups::start`].
pub async fn start(node: ClusterBuilder) -> Result<Cluster> {
    match Backups::from_variables(settings::variable)? {
        Some(backups) => backups.start(node).await,
        None => Ok(node.start().await?),
    }
}

impl Backups {
    /// Starts a node like [`ClusterBuilder::start`]. It takes part in the backups until it stops.
    ///
    /// With [`Backups::restore_after`] and an empty directory, the call waits until the node has joined its cluster or
    /// has restored it. Meanwhile, it answers health checks at `SLIMCLUSTER_HTTP`.
    ///
    /// # Errors
    /// A setting is wrong, or the node cannot start. Nothing runs. A place that does not work is no error, but the
    /// problem [`BackupFailed`](slimcluster::ProblemKind::BackupFailed).
    pub async fn start(self, node: ClusterBuilder) -> Result<Cluster> {
        self.check()?;
        self.open().map_err(|error| refused(PLACE, &self.address, error))?;
        let cluster = match self.restore_after {
            Some(silence) => restoring::start(&self, silence, node).await?,
            None => node.start().await?,
        };
        if !cluster.is_stopped()
            && let Err(error) = scheduling::start(self, &cluster)
        {
            cluster.shutdown().await;
            return Err(error);
        }
        Ok(cluster)
    }
}
