//! Swaps voters for better learners, after stops and failures have left a worse set of voters (rule 61).
//!
//! For example, a failover has put two voters into one zone, and the node in the third zone has come back. `choice.rs`
//! says which set is best. Nothing forces these changes, so they must do no harm. The leader swaps one voter at a time,
//! and only while the learner and all running voters are stable (`probation.rs`). Each swap improves the set, so the
//! swaps come to an end.

use super::choice::VoteClaim;
use super::probation::PROBATION;
use super::reconcile::Step;
use super::view::{Liveness, Stability, View};
use crate::NodeId;
use crate::mutants::mutant;
use crate::raft::Fitness;

impl View<'_> {
    /// The next swap of a voter for a better learner, if there is one.
    pub(super) fn rebalance(&self) -> Step {
        if !self.may_rebalance() {
            return Step::Nothing;
        }
        // In a ranking, a node with the claim `Keeps` votes in any case, and those with `Competes` are compared.
        let count = self.voters().count();
        let is_voter = |id: NodeId| self.configuration.is_voter(id);
        // The best voters among today's ones and the learners that `is_promotable` accepts.
        let among_voters_and = |is_promotable: &dyn Fn(NodeId) -> bool| {
            self.best_voters(count, |id| match is_voter(id) {
                true if self.is_away(id) => Some(VoteClaim::Keeps),
                is_voter => (is_voter || is_promotable(id)).then_some(VoteClaim::Competes),
            })
        };
        // A promotable learner on probation counts, too. Otherwise a lesser one would get the vote for a few seconds.
        // Its `Fitness` is a node's own report of its health. `Unfit` means that it is stopping or does not work.
        let best = among_voters_and(&|id| {
            self.is_promotable(id) && self.stability(id) > Stability::Unstable && self.fitness(id) > Fitness::Unfit
        });
        let is_ready = |id: NodeId| self.stability(id) == Stability::Stable && self.is_caught_up(id);
        let promotable_learners = best.iter().copied().filter(|id| !is_voter(*id));
        // Take the best learner that is ready, or else the best one, for which the leader then waits.
        let Some(learner) = promotable_learners.min_by_key(|id| !is_ready(*id)) else { return Step::Nothing };
        // One swap at a time: rank again with this learner alone.
        let next = among_voters_and(&|id| id == learner);
        if !next.contains(&learner) {
            return Step::Nothing;
        }

        let text = format!("{} takes the vote of {}", self.name(learner), self.voters_except(&next));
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

    /// Whether the cluster is calm enough for an optional swap. Older releases state neither a zone nor the kind of
    /// their disk (their `placement`), so any swap would be a guess while one of them runs.
    fn may_rebalance(&self) -> bool {
        let mut running =
            self.configuration.nodes().iter().filter(|node| self.liveness(node.id) == Liveness::Responsive);
        // A voter is calm if it is away, or if it answers, has announced no stop, and keeps up with the log.
        let is_calm = |id| self.is_away(id) || self.answers_and_stays(id) && self.stability(id) > Stability::Unstable;
        self.configuration.voters_wanted() > 0
            && self.configuration.learners().next().is_some()
            && self.is_committed
            && running.all(|node| self.known.get(&node.id).is_some_and(|known| known.placement.is_some()))
            && self.voters().all(|voter| is_calm(voter.id))
            && !mutant!(VotesNeverReturn)
    }

    /// Whether the node has been silent for some seconds. Such a voter keeps its own vote, but holds up no other swap.
    /// It may stay away until it is due to be replaced.
    fn is_away(&self, id: NodeId) -> bool {
        self.liveness(id) >= Liveness::SilentFor(PROBATION)
    }

    fn stability(&self, id: NodeId) -> Stability {
        self.known.get(&id).map_or(Stability::Unstable, |known| known.stability)
    }
}
