//! Starts a node that has automatic restore enabled.
//!
//! A node with data, or with an empty backup target, starts as usual. Any other node starts in join-only mode, so that
//! it cannot bootstrap an empty cluster. It then either joins a running cluster, or restores the backup and restarts.

use std::future::pending;
use std::io::ErrorKind;
use std::time::Duration;

use slimcluster::internal::StagedRestore;
use slimcluster::{Cluster, ClusterBuilder, Problem, ProblemKind, Result, Stage, Status, log, settings};
use tokio::time::timeout;

use super::auto_restore::{AutoRestore, has_no_backup};
use super::choice::{ONLY_JOINS, TAG, UNKNOWN};
use crate::settings::refused;
use crate::variables::RESTORE_AFTER;
use crate::{BackupError, Backups, thread};

/// The timeout of the first list of the target. An unreachable target must not keep a new node from joining its running
/// cluster.
pub(super) const FIRST_LIST_TIMEOUT: Duration = Duration::from_secs(3);

enum Outcome {
    /// The node has joined a cluster, or was stopped.
    Continue,
    /// The node restarts with this restored data. With `None`, the target has no backup, and the node may bootstrap.
    Restart(Option<StagedRestore>),
}

/// `silence` is the time without a heartbeat (a write of the leader to the backup target) after which the cluster
/// counts as lost.
pub(crate) async fn start(backups: &Backups, silence: Duration, node: ClusterBuilder) -> Result<Cluster> {
    let remedy = "a restore needs consensus and a data directory. A wrapper around Wal must pass on wal_directory()";
    let directory = node.wal_directory().ok_or_else(|| refused(RESTORE_AFTER.name, format!("{silence:?}"), remedy))?;
    warn_if_only_joining(&node);
    let repository = backups.open()?;
    let checked = directory.clone();
    let starts_as_usual = thread::run(async move || {
        let is_target_empty = async { has_no_backup(&repository).await == Ok(true) };
        // A directory is *blank* if it has no data of a cluster.
        let is_blank = StagedRestore::is_blank(&checked).map_err(BackupError::local)?;
        Ok(!is_blank || timeout(FIRST_LIST_TIMEOUT, is_target_empty).await == Ok(true))
    });
    if starts_as_usual.await? {
        return Ok(node.start().await?);
    }

    let repository = backups.open()?;
    let mut joining = node.clone();
    // This makes the node join-only. The result is the number of nodes that a bootstrap needs, or `None` if the node
    // was configured to only join.
    let founders = joining.forbid_founding();
    // The member tag tells the other empty nodes that this one waits for a restore; see `choice.rs`.
    let cluster = joining.tag(TAG, if founders.is_some() { UNKNOWN } else { ONLY_JOINS }).start().await?;
    let restored = async {
        let Some(founders) = founders else {
            let text = "this node only joins. If its cluster is lost, start the nodes without SLIMCLUSTER_JOIN";
            let _shown = cluster.show_problem(Problem::new(ProblemKind::Restoring, text.to_owned()));
            // This node never restores. It waits until the other branch of the `select!` below sees that it has joined.
            return pending().await;
        };
        let reported = Default::default();
        let auto_restore =
            AutoRestore { cluster: cluster.unowned(), repository, directory, silence, founders, reported };
        auto_restore.report("it looks for its cluster, and for heartbeats in the backup target");
        thread::run(async move || Ok(auto_restore.until_restored().await)).await
    };
    let outcome = async {
        let mut status = cluster.watch_status();
        tokio::select! {
            biased;
            _ = status.wait_for(has_joined) => Ok(Outcome::Continue),
            staged = restored => staged.map(Outcome::Restart),
        }
    };
    // Answer health probes during the wait, or Kubernetes would end the process.
    #[cfg(feature = "http")]
    let outcome = cluster.serve_ops_during(outcome);
    let Outcome::Restart(staged) = outcome.await? else {
        // The node no longer waits for a restore. An empty value removes the tag.
        cluster.tag(TAG, "")?;
        return Ok(cluster);
    };
    cluster.shutdown().await;
    thread::run(async move || match staged.map(StagedRestore::commit) {
        // A directory that is not empty is no error: the node has joined a cluster just before its shutdown.
        Some(Err(error)) if error.kind() != ErrorKind::DirectoryNotEmpty => Err(BackupError::local(error)),
        _ => Ok(()),
    })
    .await?;
    Ok(node.start().await?)
}

/// Warns at each start, because the operator must learn this before the disks are lost. Nodes that never vote are
/// expected to only join.
fn warn_if_only_joining(node: &ClusterBuilder) {
    let never_votes = matches!(settings::variables::NO_VOTE.read(settings::variable), Ok(Some(true)));
    // This runs on a clone, because only the result matters: `None` means that the node is configured to only join.
    if node.clone().forbid_founding().is_none() && !never_votes {
        log!(
            WARN,
            "{RESTORE_AFTER} has no effect on this node, because it only joins. If all nodes have SLIMCLUSTER_JOIN, no \
             automatic restore can happen: remove one of the two settings"
        );
    }
}

/// Whether the node belongs to a cluster, so that its start may return to the program.
///
/// A commit index above 1 (the bootstrap entry) is not the only sign. Once there is a leader, the program must go on
/// and attach its state machines, because the node may need them to install a snapshot.
pub(super) fn has_joined(status: &Status) -> bool {
    status.commit_index.0 > 1 || !matches!(status.stage, Stage::Forming { .. } | Stage::WaitingForLeader { .. })
}
