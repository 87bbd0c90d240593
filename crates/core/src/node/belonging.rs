//! The cluster that a node belongs to, when there are others with the same cluster id (rules 25, 46 and 47).
//!
//! A cluster that was founded separately stays apart. A cluster that was recovered from this one takes its place.

use std::net::SocketAddr;

use super::bootstrap;
use super::message::Hello;
use super::node::Node;
use super::problem::{Problem, ProblemKind};
use super::warnings::Subject;
use crate::mutants::mutant;
use crate::situations::{Situation, sometimes};
use crate::storage::Phase;
use crate::{ClusterUuid, Index, Instant, NodeId, swim};

/// A new node waits this long for its seeds, before it joins a cluster that has found it. A name may take 5 s.
const SEEDS_ANSWER_BY: Instant = Instant::from_micros(6_000_000);

#[derive(Debug, Default)]
pub(super) struct Belonging {
    /// The cluster that this node names in its gossip.
    pub(super) stated: Option<ClusterUuid>,
    /// This node has a cluster, or waits to join a certain one.
    is_bound: bool,
    /// A member that is said to belong to a recovered cluster. Only its greeting proves that, so it needs a link.
    pub(super) successor: Option<NodeId>,
}

impl Node {
    /// An entry after the founding proves that a leader was elected, so a majority has formed the cluster.
    pub(super) fn has_had_a_leader(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.last().index > Index(1))
    }

    /// Whether this node has more than the founding of its cluster, or is about to get a snapshot.
    pub(super) fn has_data(&self) -> bool {
        self.has_had_a_leader() || !self.kept.is_empty() || self.transfers.is_receiving()
    }

    /// Names the cluster in gossip, once its founders can no longer give it up. Until then, they must hear all nodes.
    /// A node that only waits to join names none. Otherwise it would hide a living cluster from new nodes.
    pub(super) fn state_cluster(&mut self) {
        let Some(bootstrap) = &self.bootstrap else { return };
        let cluster = match &bootstrap.identity().phase {
            Phase::Formed { uuid, founders } if self.has_had_a_leader() || !founders.contains(self.identity.node) => {
                Some(*uuid)
            }
            _ => None,
        };
        let is_bound = bootstrap.uuid().is_some();
        let is_released = std::mem::replace(&mut self.belonging.is_bound, is_bound) && !is_bound && self.is_in_memory();
        if is_released {
            // This node has ignored the greetings of other clusters, and may now join one of them.
            self.links.restart(self.now);
        }
        if std::mem::replace(&mut self.belonging.stated, cluster) == cluster && !is_released {
            return;
        }
        if let Some(swim) = &mut self.swim {
            swim.handle(self.now, swim::Input::SetCluster(cluster));
        }
        self.drain_parts();
    }

    /// Tells a new node which clusters its seeds belong to.
    pub(super) fn consult_seeds(&mut self) {
        let bootstrap = self.bootstrap.as_mut().filter(|bootstrap| bootstrap.identity().phase == Phase::Fresh);
        if let (Some(bootstrap), Some(swim), false) = (bootstrap, &self.swim, mutant!(SeedsIgnored)) {
            let clusters = swim.clusters_of_seeds().or_else(|| (self.now >= SEEDS_ANSWER_BY).then(Vec::new));
            bootstrap.handle(self.now, bootstrap::Input::Seeded(clusters));
        }
    }

    pub(super) fn is_foreigner(&self, hello: &Hello) -> bool {
        hello.uuid.zip(self.uuid()).is_some_and(|(theirs, ours)| theirs.is_foreign_to(ours))
    }

    pub(super) fn on_foreigner(&mut self, address: SocketAddr, theirs: ClusterUuid) {
        let Some(ours) = self.uuid() else { return };
        self.note_foreign(address);
        let text = format!(
            "the node at {address} belongs to another cluster that is also named {:?} ({theirs}, not {ours}); the two do \
             not mix",
            self.identity.cluster_id
        );
        self.warn_of_problem(Subject::Namesake, Problem::new(ProblemKind::OtherCluster, text));
    }

    pub(super) fn on_successor(&mut self, member: NodeId) {
        if !mutant!(SuccessorNotDialled) && self.belonging.successor.replace(member) != Some(member) {
            self.update_targets();
        }
    }

    /// Stops consensus if the peer's cluster has taken the place of this one. Otherwise lost nodes that return together
    /// would elect a leader of their own. A node without data joins that cluster instead.
    pub(super) fn yield_to_recovered(&mut self, hello: &Hello) {
        let successor = hello.uuid.filter(|theirs| self.uuid().is_some_and(|ours| theirs.succeeds(ours)));
        let Some(successor) = successor.filter(|_| self.raft.is_some() && !mutant!(RecoveryIgnored)) else { return };
        if !self.has_data() && !mutant!(EmptyNodeRefused) {
            return self.join_anew(successor);
        }
        sometimes(Situation::YieldedToRecovered);
        let Hello { name, address, .. } = hello;
        self.fail(format!(
            "the cluster was recovered or restored without this node, or again after it, so {name} at {address} refuses \
             its data. If that was intended, move the data directory aside. If not, stop {name}. Then start this node \
             again"
        ));
    }

    /// This node has no data, so it loses nothing if it begins again.
    pub(super) fn join_anew(&mut self, uuid: ClusterUuid) {
        if let Some(bootstrap) = &mut self.bootstrap {
            sometimes(Situation::EmptyNodeBeganAgain);
            bootstrap.join_anew(uuid);
        }
        // Consensus must end before it accepts an entry.
        while let Some(output) = self.bootstrap.as_mut().and_then(bootstrap::Bootstrap::poll_output) {
            self.on_bootstrap_output(output);
        }
    }
}
