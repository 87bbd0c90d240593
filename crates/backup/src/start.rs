//! Starts a node with backups. [`Backups`] is an extension of the node. If the data directory is empty, it keeps the
//! node from bootstrapping a new cluster beside existing backups, or restores them. After the start, it runs the backup
//! and log shipping tasks.

use slimcluster::discovery::BoxFuture;
use slimcluster::{Cluster, ClusterBuilder, Extension, Result, StartError, log, settings};

use crate::settings::refused;
use crate::variables::{NAMES, START_EMPTY, TARGET};
use crate::{Backups, restoring, scheduling, shipping};

/// `slimcluster dev` sets this if it deletes the data after each run. The backups of earlier runs must then not block
/// the start.
const DEV_STARTS_EMPTY: &str = "SLIM_DEV_STARTS_EMPTY";

/// Starts a node like [`ClusterBuilder::start`], with the backups that the environment describes:
///
/// | Variable | |
/// |---|---|
/// | `SLIMCLUSTER_BACKUP` | the target, as for [`Backups::new`]. Without it, there are no backups |
/// | `SLIMCLUSTER_BACKUP_KEY`, `SLIMCLUSTER_BACKUP_KEY_FILE` | the key of the backups, or a file with it |
/// | `SLIMCLUSTER_BACKUP_SCHEDULE` | [`Backups::schedule`] |
/// | `SLIMCLUSTER_BACKUP_KEEP` | [`Backups::keep`], such as `7`, or [`Backups::keep_by_age`], such as `24h,7d,4w` |
/// | `SLIMCLUSTER_BACKUP_LOG` | [`Backups::ship_log`], such as `7d` |
/// | `SLIMCLUSTER_BACKUP_RESTORE_AFTER` | [`Backups::restore_after`], such as `60s` |
/// | `SLIMCLUSTER_BACKUP_START_EMPTY` | `true`: [`Backups::start_empty`] |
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
    /// Starts a node [with](ClusterBuilder::with) these backups. It takes part in them until it stops.
    ///
    /// With [`Backups::restore_after`] and an empty directory, the call waits until the node has joined its cluster or
    /// has restored it. Without that setting, an empty node bootstraps no cluster beside its own backups, so the call
    /// waits until the target answers or the node has joined a cluster. Meanwhile, it answers health checks at
    /// `SLIMCLUSTER_HTTP`.
    ///
    /// A target that fails or denies access may have backups, too. So an empty node waits until the target lists its
    /// contents, and logs the reason every 10 s. A node with data never waits.
    ///
    /// # Errors
    /// A setting is wrong, or the node cannot start. Nothing runs. A target that does not work is no error, but the
    /// problem [`BackupFailed`](slimcluster::ProblemKind::BackupFailed).
    pub async fn start(self, node: ClusterBuilder) -> Result<Cluster> {
        node.with(self).start().await.map_err(|error| match error {
            // An extension, such as this one, has failed. Return its own error, without the wrapper.
            StartError::Extension(error) => *error,
            error => error.into(),
        })
    }
}

impl Extension for Backups {
    fn variables(&self) -> &[&'static str] {
        &NAMES
    }

    fn start_node(&self, node: ClusterBuilder) -> BoxFuture<'_, Result<Cluster>> {
        Box::pin(async {
            let is_set = |name| settings::variable(name).is_some_and(|text| !settings::clean(&text).is_empty());
            for name in
                NAMES.into_iter().filter(|name| !self.is_from_variables && *name != START_EMPTY.name && is_set(name))
            {
                log!(WARN, "{name} may have no effect, because this program describes its backups in code");
            }
            #[cfg(feature = "s3")]
            if let crate::store::TargetAddress::S3(bucket) = &self.address {
                bucket.ignored_variables().for_each(|name| log!(WARN, "{name} has no effect on backups"));
            }
            // The variable also applies to settings from code, so that an operator can start empty without a new build.
            let by_variable = if self.is_from_variables { None } else { START_EMPTY.read(settings::variable)? };
            let mut backups = self.clone();
            backups.starts_empty = self.starts_empty.or(by_variable);
            backups.check()?;
            // Build the client once, only to report wrong S3 settings before the node starts.
            self.open().map_err(|error| refused(TARGET.name, &self.address, error))?;
            match self.restore_after {
                // The automatic restore: empty nodes restore the cluster after `silence` without a heartbeat in the
                // target.
                Some(silence) => restoring::start(self, silence, node).await,
                None if backups.starts_empty == Some(true) => {
                    log!(
                        WARN,
                        "nodes that lose all disks will bootstrap an empty cluster: remove {START_EMPTY} after \
                         this start"
                    );
                    Ok(node.start().await?)
                }
                None if std::env::var_os(DEV_STARTS_EMPTY).is_some() => Ok(node.start().await?),
                // The guard keeps an empty node from bootstrapping a cluster while the target has backups of its own.
                None => Ok(node.with(restoring::BootstrapGuard(backups)).start().await?),
            }
        })
    }

    fn attach(&self, cluster: Cluster) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let context = scheduling::start(self.clone(), &cluster)?;
            self.recovery_window.map_or(Ok(()), |window| shipping::start(context, window))
        })
    }
}
