//! The options of the bootstrap, in which new nodes agree on the first voters of their cluster.
//!
//! A node *promises* a set of nodes by writing to disk that it will form a cluster with no other set.

use std::time::Duration;

use super::Placement;
use crate::Durability;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootstrapOptions {
    /// The size of the first cluster, including this node. With 0, this node only joins a cluster that exists.
    pub node_count: usize,
    /// The number of voters that the settings ask for, even if this node only joins.
    pub voters_asked: usize,
    /// Whether this node may become a voter of a cluster that it joins.
    pub may_vote: bool,
    /// The names of the first cluster's nodes, if known in advance. Then no other node is accepted, and `settle` is
    /// not needed.
    pub initial_names: Option<Vec<String>>,
    /// The node's name, unique in the cluster.
    pub name: String,
    /// The durability of all nodes.
    pub durability: Durability,
    /// The node's zone, and whether its disk persists. The node sets this from its own options.
    pub placement: Option<Placement>,
    /// Whether this node can find others: by seeds, multicast, or a static list.
    pub has_discovery: bool,
    /// Discovery lists every running node, so a node whose address it drops has ended.
    pub is_discovery_complete: bool,
    /// The operator knows that no cluster runs at the seeds that do not answer.
    pub ignores_silent_seeds: bool,
    /// A node promises nothing for this time after its start. A running cluster may still have its address as a seed,
    /// and then finds it.
    pub listen_first: Duration,
    /// How long the set of eligible nodes must stay unchanged before this node promises to form a cluster with it.
    pub settle: Duration,
    /// How long a member may be missing before this node gives up its promise. After the same time, a node that keeps
    /// its state in memory may forget a silent cluster.
    pub release: Duration,
    /// How often a node without a cluster repeats its state.
    pub resend: Duration,
}

impl BootstrapOptions {
    /// Creates options with default times, discovery, and no initial names.
    pub fn new(name: impl Into<String>, node_count: usize, durability: Durability) -> Self {
        BootstrapOptions {
            node_count,
            voters_asked: node_count,
            may_vote: true,
            initial_names: None,
            name: name.into(),
            durability,
            placement: None,
            has_discovery: true,
            is_discovery_complete: false,
            ignores_silent_seeds: false,
            listen_first: Duration::ZERO,
            settle: Duration::from_secs(1),
            release: Duration::from_secs(30),
            resend: Duration::from_secs(1),
        }
    }

    pub fn is_ephemeral(&self) -> bool {
        self.durability == Durability::Ephemeral
    }

    /// How long the set must stay unchanged, given the other options.
    pub(super) fn settle_for(&self) -> Duration {
        let alone = self.node_count <= 1 && !self.has_discovery;
        // A single node waits even if its name is given, because a cluster with its cluster id may already exist.
        let named = self.node_count > 1 && self.initial_names.is_some();
        if alone || named { Duration::ZERO } else { self.settle }
    }

    pub(super) fn admits(&self, name: &str) -> bool {
        self.initial_names.as_ref().is_none_or(|names| names.iter().any(|admitted| admitted == name))
    }
}
