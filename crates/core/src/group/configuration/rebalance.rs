//! Swaps voters for better learners, after stops and failures have left a worse set of voters (rule 61).
//!
//! For example, a failover has put two voters into one zone, and the node in the third zone has come back. `choice.rs`
//! says which set is best. Nothing forces these changes, so they must do no harm. The leader swaps one voter at a time,
//! and only while the learner and all running voters are stable (`probation.rs`). Each swap improves the set, so the
//! swaps come to an end. A learner whose swap could weaken the cluster (`obstacles.rs`) leaves its turn to the next.

use super::choice::VoteClaim;
use super::probation::PROBATION;
use super::reconcile::Step;
use super::view::{Liveness, Stability, View};
use crate::NodeId;
use crate::base::mutants::mutant;

impl View<'_> {
    /// The next swap of a voter for a better learner, if there is one.
    pub(super) fn rebalance(&self) -> Step {
        if !self.may_rebalance() {
            return Step::Nothing;
        }
        // A promotable learner on probation counts, too. Otherwise a lesser one would get the vote for a few seconds.
        let is_running = |id| self.is_promotable(id) && self.stability(id) > Stability::Unstable;
        let is_learner = |id: &NodeId| !self.configuration.is_voter(*id);
        let Some(ideal) = self.best_with(&is_running).into_iter().find(is_learner) else { return Step::Nothing };
        // One swap at a time: rank again with one learner alone.
        let after_swap = |learner| self.best_with(&|id| id == learner);
        let best = self.best_with(&|id| is_running(id) && self.obstacle(id, &after_swap(id)).is_none());
        let is_ready = |id: NodeId| self.stability(id) == Stability::Stable && self.is_caught_up(id);
        // Take the best learner that is ready, or else the best one, for which the leader then waits.
        let learner = best.iter().copied().filter(is_learner).min_by_key(|id| !is_ready(*id)).unwrap_or(ideal);
        let next = after_swap(learner);
        if !next.contains(&learner) {
            return Step::Nothing;
        }

        let text = format!("{} takes the vote of {}", self.name(learner), self.voters_except(&next));
        if let Some(event) = self.obstacle(learner, &next) {
            return Step::Wait(format!("{text} once {event}"));
        }
        let is_calm = |id| self.is_away(id) || self.answers_and_stays(id) && self.stability(id) > Stability::Unstable;
        if let Some(voter) = self.voters().find(|voter| !is_calm(voter.id)) {
            return Step::Wait(format!("{text} once {} keeps up with the leader", voter.name));
        }
        // Each swap restarts the leader's own probation (`changes.rs`), so `are_voters_stable` makes a pause between
        // two swaps. A leadership transfer need not wait for that, so `are_others_ready` skips the leader.
        let are_others_ready = next.iter().all(|id| *id == self.leader || self.is_away(*id) || is_ready(*id));
        let are_voters_stable =
            self.voters().all(|it| self.is_away(it.id) || self.stability(it.id) == Stability::Stable);
        // A leader that would lose its own vote transfers the leadership first.
        let successor = if next.contains(&self.leader) { None } else { self.successor_among(&best) };
        match successor {
            Some(successor) if are_others_ready => self.hand_over(successor, &text),
            // `|_| false` removes no node, so the replaced voter becomes a learner.
            None if are_others_ready && are_voters_stable => self.change(self.with_voters(&next, |_| false), text),
            _ => Step::Wait(format!("{text} once the nodes have been stable for a while")),
        }
    }

    /// The best voters among today's ones and the learners that `is_ranked` accepts. An absent voter keeps its vote.
    fn best_with(&self, is_ranked: &dyn Fn(NodeId) -> bool) -> Vec<NodeId> {
        self.best_voters(self.voters().count(), |id| match self.configuration.is_voter(id) {
            true if !self.answers_and_stays(id) => Some(VoteClaim::Keeps),
            is_voter => (is_voter || is_ranked(id)).then_some(VoteClaim::Competes),
        })
    }

    /// Whether the leader may consider an optional swap at all. A swap would be a guess while the zone or the kind of
    /// disk (the `placement`) of a running node is unknown.
    fn may_rebalance(&self) -> bool {
        let mut running =
            self.configuration.nodes().iter().filter(|node| self.liveness(node.id) == Liveness::Responsive);
        self.configuration.voters_wanted() > 0
            && self.configuration.learners().next().is_some()
            && self.is_committed
            && running.all(|node| self.known.get(&node.id).is_some_and(|known| known.placement.is_some()))
            && !mutant!(VotesNeverReturn)
    }

    /// Whether the node has been silent for some seconds. Such a voter holds up only the swaps for zones.
    /// It may stay away until it is due to be replaced.
    fn is_away(&self, id: NodeId) -> bool {
        self.liveness(id) >= Liveness::SilentFor(PROBATION)
    }

    fn stability(&self, id: NodeId) -> Stability {
        self.known.get(&id).map_or(Stability::Unstable, |known| known.stability)
    }
}
