//! Decides what a node does when it meets another cluster with the same cluster id (rules 25, 46 and 47).
//!
//! The cluster id is a setting, so two clusters may share it. Each also has a uuid, which tells the two cases apart:
//!
//! * A *foreign* cluster was bootstrapped separately. The node ignores it, and reports a health problem.
//! * A *recovered* cluster was made from this one, by `slimcluster recover` or `restore`. It replaces this one, so the
//!   node stops its consensus, or joins anew if it has no data.

use std::net::SocketAddr;

use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::bootstrap;
use crate::context::Context;
use crate::group::Group;
use crate::health::{Problem, ProblemKind};
use crate::log::storage::Phase;
use crate::wire::message::Hello;
use crate::{ClusterUuid, Instant, NodeId, swim};

/// A new node waits this long for its seeds, before it joins a cluster that has found it. A DNS lookup may take 5 s.
pub(super) const SEEDS_ANSWER_BY: Instant = Instant::from_micros(6_000_000);

#[derive(Debug, Default)]
pub(super) struct ClusterAffiliation {
    /// The cluster that this node names in its gossip.
    advertised: Option<ClusterUuid>,
    /// This node has a cluster, or waits to join a certain one.
    is_bound: bool,
    /// A member that is said to belong to a recovered cluster. Only its greeting proves that, so it needs a link.
    recovered: Option<NodeId>,
}

/// The action that a node takes when its cluster is replaced or lost.
pub(super) enum ClusterEnd {
    /// The node has no data, so it loses nothing if it begins again and joins this cluster.
    JoinAnew(ClusterUuid),
    /// Consensus stops, for this reason.
    Fail(String),
}

impl ClusterAffiliation {
    pub(super) fn advertised(&self) -> Option<ClusterUuid> {
        self.advertised
    }

    pub(super) fn recovered(&self) -> Option<NodeId> {
        self.recovered
    }

    /// Names the cluster in gossip, which makes members of other clusters ignore this node. So it waits until the
    /// bootstrap can no longer be abandoned. A node that only waits to join names none. Otherwise it would hide a
    /// living cluster from new nodes. Returns true if something has changed.
    pub(super) fn advertise_cluster(&mut self, cx: &mut Context, group: &Group) -> bool {
        let Some(bootstrap) = cx.bootstrap() else { return false };
        // A founder may give the cluster up until it has had a leader. Other nodes join only after that.
        let cluster = match &bootstrap.identity().phase {
            Phase::Formed { uuid, founders } if group.has_had_a_leader() || !founders.contains(cx.id()) => Some(*uuid),
            _ => None,
        };
        let is_bound = bootstrap.uuid().is_some();
        // Only a node without a disk gives up a cluster that it has waited for in vain.
        let has_forgotten_cluster = std::mem::replace(&mut self.is_bound, is_bound) && !is_bound && cx.is_in_memory();
        if has_forgotten_cluster {
            // This node has ignored the greetings of other clusters, and may now join one of them.
            cx.restart_links();
        }
        let has_changed = std::mem::replace(&mut self.advertised, cluster) != cluster || has_forgotten_cluster;
        if has_changed {
            cx.feed_swim(swim::Input::SetCluster(cluster));
        }
        has_changed
    }

    /// Gossip says that this member belongs to a recovered cluster. Returns true if it needs a new link.
    pub(super) fn note_recovered(&mut self, member: NodeId) -> bool {
        !mutant!(SuccessorNotDialled) && self.recovered.replace(member) != Some(member)
    }
}

/// Whether this node has not chosen a cluster yet.
pub(super) fn is_new(cx: &Context) -> bool {
    cx.bootstrap().is_some_and(|bootstrap| matches!(bootstrap.identity().phase, Phase::Fresh))
}

/// Tells a new node which clusters its seeds belong to.
pub(super) fn consult_seeds(cx: &mut Context) {
    if !is_new(cx) {
        return;
    }
    if let Some(swim) = cx.membership().swim().filter(|_| !mutant!(SeedsIgnored)) {
        // `None` lets the bootstrap wait for the seeds. An empty list lets it join any cluster.
        let clusters = swim.clusters_of_seeds().or_else(|| (cx.now() >= SEEDS_ANSWER_BY).then(Vec::new));
        cx.feed_bootstrap(bootstrap::Input::Seeded(clusters));
    }
}

/// The cluster of the peer, if it was founded separately from the one of this node.
pub(super) fn foreign_cluster(cx: &Context, hello: &Hello) -> Option<ClusterUuid> {
    hello.uuid.filter(|theirs| cx.uuid().is_some_and(|ours| theirs.is_foreign_to(ours)))
}

/// The problem that a node of a foreign cluster causes. `None` if this node has no cluster.
pub(super) fn other_cluster_problem(cx: &Context, address: SocketAddr, theirs: ClusterUuid) -> Option<Problem> {
    let ours = cx.uuid()?;
    let name = &cx.identity().cluster_id;
    let text = format!(
        "the node at {address} belongs to another cluster that is also named {name:?} ({theirs}, not {ours}); the two do \
         not mix"
    );
    Some(Problem::new(ProblemKind::OtherCluster, text))
}

/// Stops consensus if the peer's cluster has taken the place of this one. Otherwise lost nodes that return together
/// would elect a leader of their own.
pub(super) fn yield_to_recovered(cx: &Context, group: &Group, hello: &Hello) -> Option<ClusterEnd> {
    // One uuid *succeeds* another if its cluster was recovered or restored from that one.
    let recovered = hello.uuid.filter(|theirs| cx.uuid().is_some_and(|ours| theirs.succeeds(ours)))?;
    if group.raft().is_none() || mutant!(RecoveryIgnored) {
        return None;
    }
    if !group.has_data() && !mutant!(EmptyNodeRefused) {
        return Some(ClusterEnd::JoinAnew(recovered));
    }
    sometimes(Situation::YieldedToRecovered);
    let Hello { name, address, .. } = hello;
    Some(ClusterEnd::Fail(format!(
        "the cluster was recovered or restored without this node, or again after it, so {name} at {address} refuses its \
         data. If that was intended, move the data directory aside. If not, stop {name}. Then start this node again"
    )))
}
