//! Starts a node that must not found an empty cluster while a backup exists.

use std::future::pending;
use std::time::Duration;

use slimcluster::{Cluster, ClusterBuilder, Result, Stage, Status};
use slimcluster_wal::backup::BackupError::NotEmpty;
use slimcluster_wal::staging::{self, Staging};
use tokio::time::timeout;

use super::choice::{ONLY_JOINS, TAG, UNKNOWN};
use super::waiting::{Waiting, has_no_backup};
use crate::settings::{RESTORE_AFTER, refused};
use crate::{BackupError, Backups, thread};

/// A silent place must not keep a new node from its living cluster.
const FIRST_LOOK_MAX: Duration = Duration::from_secs(3);

enum Outcome {
    /// The node has joined a cluster, or was stopped.
    Continue,
    /// The node starts again: with this store, or as a founder.
    Restart(Option<Staging>),
}

pub(crate) async fn start(backups: &Backups, silence: Duration, node: ClusterBuilder) -> Result<Cluster> {
    let remedy = "a restore needs consensus and a data directory";
    let directory = node.wal_directory().ok_or_else(|| refused(RESTORE_AFTER, format!("{silence:?}"), remedy))?;
    let repository = backups.open()?;
    let checked = directory.clone();
    let starts_as_usual = thread::run(async move || {
        let is_new = async { has_no_backup(&repository).await == Ok(true) };
        let is_blank = staging::is_blank(&checked).map_err(BackupError::local)?;
        Ok(!is_blank || timeout(FIRST_LOOK_MAX, is_new).await == Ok(true))
    });
    if starts_as_usual.await? {
        return Ok(node.start().await?);
    }

    let repository = backups.open()?;
    let mut joining = node.clone();
    let founders = joining.forbid_founding();
    let cluster = joining.tag(TAG, if founders.is_some() { UNKNOWN } else { ONLY_JOINS }).start().await?;
    let restored = async {
        let Some(founders) = founders else { return pending().await };
        let reported = Default::default();
        let waiting = Waiting { cluster: cluster.unowned(), repository, directory, silence, founders, reported };
        waiting.report("it looks for its cluster, and for heartbeats in the place of the backups");
        thread::run(async move || Ok(waiting.until_restored().await)).await
    };
    let outcome = async {
        let mut status = cluster.watch_status();
        tokio::select! {
            biased;
            _ = status.wait_for(has_joined) => Ok(Outcome::Continue),
            staged = restored => staged.map(Outcome::Restart),
        }
    };
    let Outcome::Restart(staged) = with_health_checks(&cluster, node.http_address(), outcome).await? else {
        cluster.tag(TAG, "")?;
        return Ok(cluster);
    };
    cluster.shutdown().await;
    thread::run(async move || match staged.map(Staging::commit) {
        // The node may have joined a cluster in its last moment.
        None | Some(Ok(()) | Err(NotEmpty { .. })) => Ok(()),
        Some(Err(error)) => Err(BackupError::local(error)),
    })
    .await?;
    Ok(node.start().await?)
}

/// A node that meets a leader without a majority belongs to its cluster, but gets no entry beyond the founding.
/// With a leader, the program must go on, because a snapshot may need its machines.
pub(super) fn has_joined(status: &Status) -> bool {
    status.commit_index.0 > 1 || !matches!(status.stage, Stage::Forming { .. } | Stage::WaitingForLeader { .. })
}

/// Without answers, Kubernetes would end a long restore again and again.
#[cfg(feature = "http")]
async fn with_health_checks<T>(cluster: &Cluster, address: Option<String>, work: impl Future<Output = T>) -> T {
    let Some(address) = address else { return work.await };
    let (working, done) = tokio::sync::oneshot::channel::<()>();
    let served = async {
        if let Err(error) = cluster.serve_ops_until(&address, async { drop(done.await) }).await {
            tracing::info!(node = cluster.node_name(), "{address} answers no health checks for now: {error}");
        }
    };
    let worked = async {
        let _working = working;
        work.await
    };
    tokio::join!(served, worked).1
}

#[cfg(not(feature = "http"))]
async fn with_health_checks<T>(_: &Cluster, _: Option<String>, work: impl Future<Output = T>) -> T {
    work.await
}
