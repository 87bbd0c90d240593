//! Says why an optional swap of a voter for a learner could leave the cluster weaker (rule 61).
//!
//! Each swap needs a learner that is no worse than the outgoing voter. A swap that only spreads the votes over the
//! zones also needs all new voters to be present, fit and linked. Otherwise it would put a vote on which the majority
//! depends into a further zone, perhaps into the one that is just failing. A swap to a chosen voter or to a persistent
//! disk does not wait for that, because the outgoing voter may vanish at any time.
//!
//! Slowness that may never pass is no obstacle. Without the vote of a remote zone, the cluster would never survive the
//! loss of a near one. And a persistent network disk is always slower than the local disks of the outgoing voters.

use super::choice::VoteClaim;
use super::view::{Reach, View};
use crate::NodeId;
use crate::health::{Cause, Causes};
use crate::raft::Fitness;

impl View<'_> {
    /// The event for which a swap must wait, in words that follow "once". `next` has the voters after the swap.
    pub(super) fn obstacle(&self, learner: NodeId, next: &[NodeId]) -> Option<String> {
        let outgoing = self.voters().find(|voter| !next.contains(&voter.id))?.id;
        let merits = |id| self.contender(id, VoteClaim::Competes).map(|it| (it.is_chosen, it.has_persistent_disk));
        let is_for_zones = merits(learner) == merits(outgoing);
        let accepted = if is_for_zones { Causes::DISTANT } else { Causes::SLOW };
        let obstacle = self.obstacle_in_learner(learner, outgoing, accepted);
        let obstacle = obstacle.or_else(|| self.obstacle_in_links(learner, next));
        if obstacle.is_some() || !is_for_zones {
            return obstacle;
        }
        next.iter().find_map(|&voter| self.obstacle_to_spreading(voter, next))
    }

    fn obstacle_in_learner(&self, learner: NodeId, outgoing: NodeId, accepted: Causes) -> Option<String> {
        let causes = self.causes(learner).without(accepted);
        // The fitness comes with each heartbeat. An unfit node may not store the change. A
        // slow node is reluctant to lead.
        let is_slow = causes != self.causes(learner);
        let fitness_min = if is_slow { Fitness::Reluctant } else { self.fitness(outgoing).max(Fitness::Reluctant) };
        if causes.has(Cause::Withdrawn) {
            Some(format!("{} is no longer drained", self.name(learner)))
        } else if self.fitness(learner) < fitness_min || !causes.is_within(self.causes(outgoing)) {
            Some(format!("{} is healthy", self.name(learner)))
        } else {
            None
        }
    }

    fn obstacle_to_spreading(&self, voter: NodeId, next: &[NodeId]) -> Option<String> {
        let name = self.name(voter);
        if !self.answers_and_stays(voter) {
            Some(format!("{name} is back or replaced"))
        } else if self.fitness(voter) == Fitness::Unfit {
            Some(format!("{name} is healthy"))
        } else {
            self.obstacle_in_links(voter, next)
        }
    }

    /// The node needs links, both ways, to those of `next` that are present.
    fn obstacle_in_links(&self, node: NodeId, next: &[NodeId]) -> Option<String> {
        let present = || next.iter().copied().filter(|id| self.answers_and_stays(*id));
        if let Some(other) = present().find(|other| self.lacks_link(node, *other)) {
            return Some(format!("{} and {} reach each other", self.name(node), self.name(other)));
        }
        let awaited = present().find(|id| *self.reach(*id) == Reach::Awaited)?;
        Some(format!("{} has reported its connections", self.name(awaited)))
    }
}
