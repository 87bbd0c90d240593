//! The leader's view of all nodes at one moment, from which it decides on the voters and learners.
//!
//! `survey.rs` builds the [`View`]. This file has the queries that all decisions share, for example whether a learner
//! is *promotable*: whether it may become a voter once it has caught up.

use std::time::Duration;

use super::choice::{Contender, VoteClaim, best_voters};
use crate::base::sorted::VecMap;
use crate::bootstrap::Placement;
use crate::health::Causes;
use crate::log::configuration::{Configuration, ConfigurationError, ConfiguredNode, Standing};
use crate::raft::Fitness;
use crate::{Durability, Generation, NodeId};

pub(super) struct View<'a> {
    pub(super) configuration: &'a Configuration,
    /// The configuration is committed, so the next change may begin.
    pub(super) is_committed: bool,
    /// The leader was elected so recently that healthy peers may not have caught up yet.
    pub(super) has_new_leader: bool,
    /// This node.
    pub(super) leader: NodeId,
    pub(super) known: VecMap<NodeId, NodeFacts>,
    /// Any other node may take the place of a voter that is gone for this time.
    pub(super) replace_after: Duration,
    /// The leader has lately tried to transfer the leadership, because a better node should have its vote.
    pub(super) has_handed_over: bool,
}

/// A node that is in the configuration or wants to join.
#[derive(Clone, Debug)]
pub(super) struct NodeFacts {
    pub(super) name: String,
    pub(super) durability: Durability,
    pub(super) may_vote: bool,
    /// The node's zone, and whether its disk persists. `None` if the node has no link to the leader.
    pub(super) placement: Option<Placement>,
    /// This zone counts while there is no placement.
    pub(super) last_zone: Option<String>,
    /// The count of the node's starts.
    pub(super) generation: Option<Generation>,
    pub(super) liveness: Liveness,
    /// The node answers, and its disk keeps up with the commits.
    pub(super) is_caught_up: bool,
    /// How well the node could lead, by its own report.
    pub(super) fitness: Fitness,
    /// The node's trouble, as far as it has stated any.
    pub(super) causes: Causes,
    pub(super) reach: Reach,
    pub(super) intent: Intent,
    pub(super) stability: Stability,
}

/// The statement of a node about its outbound links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    AllBut(Vec<NodeId>),
    /// The node has made no statement since the last node has joined or left.
    Awaited,
}

/// The statement of a node about its near future.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Intent {
    Stays,
    /// The node stops, and comes back with its data.
    Restarts,
    /// The node has asked to give up its place.
    Leaves,
}

/// Whether a node runs. The variants are ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Liveness {
    /// The node answers the leader.
    Responsive,
    /// The node does not answer the leader, but other members still hear of it.
    Doubtful,
    SilentFor(Duration),
    /// The node said that it will not return.
    Left,
}

/// Whether a node has worked long enough for an optional swap of voters (`probation.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stability {
    Unstable,
    OnProbation,
    Stable,
}

impl NodeFacts {
    /// A node that runs, and of which the leader knows nothing else yet.
    pub(super) fn new(name: String, durability: Durability) -> Self {
        NodeFacts {
            name,
            durability,
            may_vote: false,
            placement: None,
            last_zone: None,
            generation: None,
            liveness: Liveness::Responsive,
            is_caught_up: false,
            fitness: Fitness::Fit,
            causes: Causes::default(),
            reach: Reach::Awaited,
            intent: Intent::Stays,
            stability: Stability::Unstable,
        }
    }
}

/// Questions about single nodes.
impl View<'_> {
    pub(super) fn liveness(&self, id: NodeId) -> Liveness {
        self.known.get(&id).map_or(Liveness::Doubtful, |known| known.liveness)
    }

    pub(super) fn intent(&self, id: NodeId) -> Intent {
        self.known.get(&id).map_or(Intent::Stays, |known| known.intent)
    }

    pub(super) fn fitness(&self, id: NodeId) -> Fitness {
        self.known.get(&id).map_or(Fitness::Unfit, |known| known.fitness)
    }

    pub(super) fn causes(&self, id: NodeId) -> Causes {
        self.known.get(&id).map(|known| known.causes).unwrap_or_default()
    }

    pub(super) fn reach(&self, id: NodeId) -> &Reach {
        self.known.get(&id).map_or(&Reach::Awaited, |known| &known.reach)
    }

    pub(super) fn name(&self, id: NodeId) -> &str {
        self.configuration.get(id).map_or("", |node| &node.name)
    }

    /// Whether the node may still run.
    pub(super) fn may_be_running(&self, id: NodeId) -> bool {
        self.liveness(id) <= Liveness::Doubtful
    }

    /// Whether the node answers, and has announced no stop.
    pub(super) fn answers_and_stays(&self, id: NodeId) -> bool {
        self.intent(id) == Intent::Stays && self.liveness(id) == Liveness::Responsive
    }

    /// Whether the node answers and has the recent entries, so that it can help to commit now.
    pub(super) fn is_caught_up(&self, id: NodeId) -> bool {
        id == self.leader || self.known.get(&id).is_some_and(|known| known.is_caught_up)
    }

    /// Whether the node is a learner that may get a vote once it has caught up.
    pub(super) fn is_promotable(&self, id: NodeId) -> bool {
        let is_learner = self.configuration.get(id).is_some_and(|node| node.standing == Standing::Learner);
        // All voters must have the same kind of storage, on disk or in memory.
        let durability = self.voters().next().map(|node| node.durability);
        let is_eligible = |known: &NodeFacts| known.may_vote && Some(known.durability) == durability;
        is_learner && self.answers_and_stays(id) && self.known.get(&id).is_some_and(is_eligible)
    }

    pub(super) fn promotable_learners(&self) -> impl Iterator<Item = (NodeId, &NodeFacts)> {
        self.known.iter().map(|(id, known)| (*id, known)).filter(|(id, _)| self.is_promotable(*id))
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &ConfiguredNode> {
        self.configuration.nodes().iter().filter(|node| node.standing == Standing::Voter)
    }
}

/// Questions about sets of voters.
impl View<'_> {
    /// The claim to a vote (`choice.rs`) of a node whose vote is not in question: a voter keeps it, and a promotable
    /// learner competes for a free one.
    pub(super) fn usual_claim(&self, id: NodeId) -> Option<VoteClaim> {
        if self.configuration.is_voter(id) {
            Some(VoteClaim::Keeps)
        } else {
            (self.is_promotable(id) && self.is_caught_up(id)).then_some(VoteClaim::Competes)
        }
    }

    /// The best `count` voters among the nodes that have a claim.
    pub(super) fn best_voters(&self, count: usize, claim: impl Fn(NodeId) -> Option<VoteClaim>) -> Vec<NodeId> {
        let nodes = self.configuration.nodes().iter();
        let contenders: Vec<_> = nodes.filter_map(|node| self.contender(node.id, claim(node.id)?)).collect();
        best_voters(&contenders, count)
    }

    pub(super) fn contender(&self, id: NodeId, claim: VoteClaim) -> Option<Contender<'_>> {
        let known = self.known.get(&id)?;
        let is_voter = self.configuration.is_voter(id);
        // A learner may run under a name that is still taken.
        let name = if is_voter { self.name(id) } else { &known.name };
        let lacks_link = || self.voters().any(|it| self.answers_and_stays(it.id) && self.lacks_link(id, it.id));
        Some(Contender {
            id,
            name,
            claim,
            is_chosen: self.configuration.chosen_voters().iter().any(|chosen| chosen == name),
            has_persistent_disk: known.placement.as_ref().is_some_and(|placement| placement.returns),
            zone: known.placement.as_ref().map_or(&known.last_zone, |placement| &placement.zone).as_deref(),
            votes_today: self.voters().any(|voter| voter.name == name),
            leads: id == self.leader,
            is_reluctant: known.fitness < Fitness::Fit,
            troubles: if is_voter { 0 } else { known.causes.0.count_ones() + u32::from(lacks_link()) },
        })
    }

    /// Whether one of the two nodes says that it does not reach the other.
    pub(super) fn lacks_link(&self, one: NodeId, other: NodeId) -> bool {
        let misses = |from, to| matches!(self.reach(from), Reach::AllBut(unreached) if unreached.contains(&to));
        misses(one, other) || misses(other, one)
    }

    /// The best voters if those for which `goes` is true yield. There are as many as today.
    pub(super) fn best_voters_without(&self, goes: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        self.best_voters(self.voters().count(), |id| match self.usual_claim(id)? {
            VoteClaim::Keeps if goes(id) => Some(VoteClaim::Yields(self.liveness(id))),
            claim => Some(claim),
        })
    }

    /// The configuration with exactly these voters. The other nodes are learners, unless they are `removed`.
    pub(super) fn with_voters(
        &self,
        voters: &[NodeId],
        removed: impl Fn(NodeId) -> bool,
    ) -> Result<Configuration, ConfigurationError> {
        self.configuration.edited(|nodes| {
            nodes.retain(|node| voters.contains(&node.id) || !removed(node.id));
            for node in nodes {
                node.standing = if voters.contains(&node.id) { Standing::Voter } else { Standing::Learner };
            }
        })
    }

    /// Whether most of today's voters answer. A voter that has announced its stop may still do so.
    pub(super) fn has_majority(&self) -> bool {
        self.configuration.is_quorum(|id| self.liveness(id) == Liveness::Responsive || self.is_caught_up(id))
    }

    pub(super) fn moves_votes(&self, next: &Configuration) -> bool {
        !next.voters().eq(self.configuration.voters())
    }

    /// If most voters of a configuration do not work, it can commit nothing, not even the next change.
    pub(super) fn check_majority(&self, next: &Configuration) -> Result<(), String> {
        if next.is_quorum(|id| self.is_caught_up(id)) {
            return Ok(());
        }
        let silent: Vec<&str> = next.voters().filter(|id| !self.is_caught_up(*id)).map(|id| self.name(id)).collect();
        Err(format!(
            "{} would be {} of {} voters, and cannot commit now: the cluster would stop",
            silent.join(", "),
            silent.len(),
            next.voters().count()
        ))
    }
}
