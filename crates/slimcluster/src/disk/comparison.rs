//! Detects diverging replicas of an on-disk state machine.
//!
//! After each upkeep, a node sends the machine's *bookmark* to its peers: the position of its last applied command,
//! with a digest of the changes up to there. A peer with another digest at the same position causes the health problem
//! `replicas_differ`.

use std::sync::Arc;

use super::Bookmark;
use crate::driver::{DiskRunner, Shared};
use crate::services::difference;
use crate::{Cluster, NodeId, Problem, ProblemKind};

/// The name of a machine follows.
const TOPICS: &str = "slimcluster/digest/";

/// Compares the bookmarks that the peers send about any machine.
pub(super) fn listen(cluster: &Cluster) {
    // The node owns the listener, so the listener must not own the node.
    let shared = Arc::downgrade(cluster.shared());
    cluster.listen_in_folder(TOPICS, move |from, name, bytes| {
        if let Some(shared) = shared.upgrade()
            && let Some(runner) = shared.disks().get(name)
            && let Ok(bookmark) = Bookmark::from_bytes(bytes)
        {
            judge(&shared, &runner, Some((from, bookmark)));
        }
    });
}

pub(super) fn send(cluster: &Cluster, runner: &Arc<DiskRunner>, bookmark: Bookmark) {
    let topic = format!("{TOPICS}{}", runner.name);
    for peer in peers(cluster) {
        // A failure does no harm, because the next upkeep sends the bookmark again.
        let _ = cluster.send(peer, &topic, bookmark.to_bytes());
    }
    judge(cluster.shared(), runner, None);
}

/// Updates the health problem, after the bookmark of a peer or when time has passed.
fn judge(shared: &Shared, runner: &Arc<DiskRunner>, heard: Option<(NodeId, Bookmark)>) {
    let now = shared.clock().now();
    let mut is_new = false;
    runner.change_health(shared, |health| {
        if let Some((from, bookmark)) = heard {
            // The backlog, the machine's queue of commands, also has this node's recent bookmarks to compare with.
            health.comparison.on_bookmark(now, &runner.backlog, from, bookmark);
        }
        // The names of the peers whose digests equal this node's (`true`), or differ from it (`false`).
        let mut names = |are_equal| shared.names_of(&health.comparison.peers(now, are_equal));
        let differing_peers = names(false);
        let equal_peers = if differing_peers.is_empty() { Vec::new() } else { names(true) };
        let problem = difference(&runner.name, differing_peers, equal_peers);
        is_new = problem.is_some() && health.replica_difference.is_none();
        health.replica_difference = problem.map(|text| Problem::new(ProblemKind::ReplicasDiffer, text));
    });
    if is_new {
        runner.wake();
    }
}

/// The other voters and learners.
fn peers(cluster: &Cluster) -> Vec<NodeId> {
    let view = cluster.shared().view();
    view.configuration.nodes().iter().map(|node| node.id).filter(|id| *id != view.own).collect()
}
