//! Keeps nodes with empty data directories from bootstrapping a new, empty cluster while the backup target has backups
//! of their cluster, or cannot be listed. It applies if no automatic restore is configured.
//!
//! Such a cluster would be ready and accept writes, which a later restore would discard. Instead, the node starts in
//! join-only mode, reports `backups_exist`, and waits for an operator. It still joins a running cluster.

use std::cell::RefCell;
use std::pin::pin;
use std::time::Duration;

use slimcluster::discovery::BoxFuture;
use slimcluster::internal::StagedRestore;
use slimcluster::{Cluster, ClusterBuilder, Extension, Problem, ProblemKind, Result, log};
use tokio::time::{sleep, timeout};

use super::startup::{FIRST_LIST_TIMEOUT, has_joined};
use crate::repository::Repository;
use crate::variables::START_EMPTY;
use crate::{BackupError, Backups, thread};

/// A node that waits for its target warns at this interval.
const WARN_EVERY: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REMEDY: &str = "If the cluster is lost, stop the nodes and run `slimcluster restore`. To begin without that \
                      data, restart all nodes with SLIMCLUSTER_BACKUP_START_EMPTY=true";

/// A separate extension, so that it runs after all others and sees the storage that they have chosen.
pub(crate) struct BootstrapGuard(pub Backups);

impl Extension for BootstrapGuard {
    fn start_node(&self, node: ClusterBuilder) -> BoxFuture<'_, Result<Cluster>> {
        Box::pin(start(&self.0, node))
    }
}

async fn start(backups: &Backups, node: ClusterBuilder) -> Result<Cluster> {
    let mut joining = node.clone();
    // `forbid_founding` makes `joining` a join-only node, and returns `None` if it was one already. Such a node needs
    // no guard, and neither does a node without a data directory.
    let (Some(directory), Some(_)) = (node.wal_directory(), joining.forbid_founding()) else {
        return Ok(node.start().await?);
    };
    let repository = backups.open()?;
    let starts_as_usual = thread::run(async move || {
        // A directory is *blank* if it has no data of a cluster. After an error, that is not known, so the guard stays.
        // The start itself reports a directory that cannot be used.
        let is_blank = !directory.exists() || StagedRestore::is_blank(&directory).unwrap_or(true);
        let is_target_empty = async { repository.backup_or_base_names().await.is_ok_and(|names| names.is_empty()) };
        Ok(!is_blank || timeout(FIRST_LIST_TIMEOUT, is_target_empty).await == Ok(true))
    });
    if starts_as_usual.await? {
        return Ok(node.start().await?);
    }

    // The first handle has moved to the thread above.
    let repository = backups.open()?;
    let cluster = joining.start().await?;
    let search = {
        // An unowned handle does not keep the node running.
        let cluster = cluster.unowned();
        thread::run(async move || Ok(poll_own_backup(&cluster, &repository).await))
    };
    let may_bootstrap = async {
        let mut status = cluster.watch_status();
        tokio::select! {
            biased;
            _ = status.wait_for(has_joined) => Ok(false),
            found = search => match found? {
                Some(name) => report_until_joined(cluster.unowned(), backups, &name).map(|()| false),
                None => Ok(true),
            },
        }
    };
    // Answer health probes during the wait, or Kubernetes would end the process.
    #[cfg(feature = "http")]
    let may_bootstrap = cluster.serve_ops_during(may_bootstrap);
    if !may_bootstrap.await? {
        return Ok(cluster);
    }
    // The target has no backup of this cluster. Restart the node, now allowed to bootstrap.
    cluster.shutdown().await;
    Ok(node.start().await?)
}

/// Retries [`own_backup`] until the target answers. A backup that is listed, but cannot be read, counts as found.
async fn poll_own_backup(cluster: &Cluster, repository: &Repository) -> Option<String> {
    let target = &repository.address;
    let node = cluster.node_name();
    let show = |text| cluster.show_problem(Problem::new(ProblemKind::Restoring, text));
    let mut shown = show(format!("this node has no data, and looks for its cluster, and for backups in {target}"));
    let last_error = RefCell::new("it does not answer".to_owned());
    let listed = RefCell::new(None);
    let mut retries = pin!(async {
        loop {
            match own_backup(repository, cluster.cluster_id(), &listed).await {
                Ok(found) => return found,
                Err(error) => last_error.replace(error.to_string()),
            };
            sleep(POLL_INTERVAL).await;
        }
    });
    loop {
        if let Ok(found) = timeout(WARN_EVERY, &mut retries).await {
            return found;
        }
        let last_error = last_error.borrow();
        if let Some(newest) = listed.take() {
            return Some(format!("{newest}, which cannot be read ({last_error})"));
        }
        let text = format!(
            "this node has no data, and waits for the backup target {target}, which cannot be read and may have \
             backups: {last_error}. If it has none, start the nodes once with {START_EMPTY}=true"
        );
        log!(WARN, node, "{text}");
        drop(shown);
        shown = show(text);
    }
}

/// The name of the newest backup, unless another cluster has made it. `listed` gets the name before the backup is read.
async fn own_backup(
    repository: &Repository,
    cluster_id: &str,
    listed: &RefCell<Option<String>>,
) -> Result<Option<String>, BackupError> {
    let Some(newest) = repository.backup_or_base_names().await?.pop() else { return Ok(None) };
    listed.replace(Some(newest.to_string()));
    // `None` selects the newest backup.
    match repository.find(None).await {
        Ok(manifest) => Ok((manifest.origin.cluster_id == cluster_id).then_some(manifest.name)),
        Err(error @ (BackupError::Place(_) | BackupError::Local(_))) => Err(error),
        // An unreadable backup may still be ours: the backup key may have been lost with the disks.
        Err(error) => Ok(Some(format!("{newest}, which cannot be read ({error})"))),
    }
}

fn report_until_joined(cluster: Cluster, backups: &Backups, name: &str) -> Result<(), BackupError> {
    let target = &backups.address;
    let text = format!(
        "this node has no data, and does not bootstrap an empty cluster, because {target} has the backup {name}"
    );
    let shown = cluster.show_problem(Problem::custom("backups_exist", text, REMEDY));
    thread::spawn(async move || {
        cluster.watch_status().wait_for(has_joined).await;
        drop(shown);
    })
}
