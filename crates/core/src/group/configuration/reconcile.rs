//! Decides how the leader should change the configuration next. It makes one change at a time.
//!
//! A voter counts as gone only if neither Raft nor the list of members hears of it. Voters that are gone never reduce
//! the number of voters: they stay until another node can take their place.
//!
//! A *namesake* is a new node with the name of a configured one, usually the same host after it has lost its data. It
//! replaces that voter after 10 s, while other learners must wait for `replace_after`.
//!
//! `best_voters` ranks the nodes (`choice.rs`). Each step here only states the claim of each node: whether it keeps its
//! vote, competes for one, or yields it.

use std::time::Duration;

use super::choice::VoteClaim;
use super::view::{Liveness, NodeFacts, View};
use crate::NodeId;
use crate::base::sorted::VecMap;
use crate::log::configuration::{Configuration, ConfigurationError, ConfiguredNode, NODES_MAX, Standing};
use crate::raft::Fitness;

/// A node that comes back without its data replaces the voter of its own name after this time.
const NAMESAKE_AFTER: Duration = Duration::from_secs(10);

/// The leader's next step. Each text says to an operator what the leader does or waits for.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    Nothing,
    Wait(String),
    Change(Configuration, String),
    /// This voter should lead.
    HandOver(NodeId, String),
}

impl Step {
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Step::Nothing => None,
            Step::Wait(text) | Step::Change(_, text) | Step::HandOver(_, text) => Some(text),
        }
    }
}

impl View<'_> {
    /// The first step that is possible, or else the first one that must wait. A waiting swap is always named.
    pub(super) fn plan(&self) -> Step {
        let steps = [Self::rename, Self::admit_learners, Self::drop_learners, Self::shrink, Self::replace, Self::grow];
        let mut waits = None;
        for step in steps {
            match step(self) {
                Step::Nothing => {}
                Step::Wait(text) => drop(waits.get_or_insert(text)),
                step => return step,
            }
        }
        match (waits, self.rebalance()) {
            (Some(forced), Step::Wait(swap)) => Step::Wait(format!("{forced}; {swap}")),
            (Some(forced), Step::Nothing) => Step::Wait(forced),
            (_, swap) => swap,
        }
    }

    /// A node may restart with its data under a new name, for example in a recreated container. Operators know the node
    /// by that name, and the old one must become free.
    fn rename(&self) -> Step {
        let nodes = self.configuration.nodes();
        let running = nodes.iter().filter_map(|node| Some((node.id, self.known.get(&node.id)?.name.as_str())));
        let mut renamed: VecMap<NodeId, &str> = running.filter(|(id, name)| self.name(*id) != *name).collect();
        // All nodes change together, because two may have exchanged their names. A node waits if its name stays taken.
        let taken = |renamed: &VecMap<NodeId, &str>| {
            let name_of = |id| renamed.get(&id).copied().unwrap_or_else(|| self.name(id));
            let is_taken = |id: &NodeId| nodes.iter().any(|other| other.id != *id && name_of(other.id) == name_of(*id));
            renamed.keys().copied().find(is_taken)
        };
        while let Some(id) = taken(&renamed) {
            renamed.remove(&id);
        }
        let Some((&first, name)) = renamed.iter().next() else { return Step::Nothing };
        let next = self.configuration.edited(|nodes| {
            for node in nodes {
                node.name = renamed.get(&node.id).copied().unwrap_or(&node.name).to_owned();
            }
        });
        self.change(next, format!("{} is now named {name}", self.name(first)))
    }

    /// New nodes become learners.
    fn admit_learners(&self) -> Step {
        let is_new = |(id, known): &(&NodeId, &NodeFacts)| {
            !self.configuration.contains(**id) && known.liveness == Liveness::Responsive
        };
        let mut waits = Step::Nothing;
        for (&id, known) in self.known.iter().filter(is_new) {
            let is_namesake =
                |node: &&ConfiguredNode| node.name == known.name && self.liveness(node.id) <= Liveness::Doubtful;
            if let Some(namesake) = self.configuration.nodes().iter().find(is_namesake) {
                let name = &known.name;
                let other = namesake.id;
                waits = Step::Wait(format!(
                    "a new node is named {name:?} like {other}, which may still run: give each node its own name \
                     (SLIMCLUSTER_NAME)"
                ));
                continue;
            }
            if self.configuration.nodes().len() >= NODES_MAX {
                return Step::Wait(format!("{} must wait: a cluster has at most {NODES_MAX} nodes", known.name));
            }
            let name = known.name.clone();
            let durability = known.durability;
            let node = ConfiguredNode { id, name, durability, standing: Standing::Learner };
            if let Ok(next) = self.configuration.edited(|nodes| nodes.push(node)) {
                // `change` waits for a working majority. Without one, the new node would only get data that
                // `slimcluster recover` would discard.
                return self.change(Ok(next), format!("{} joins as a learner", known.name));
            }
        }
        waits
    }

    /// Removes a learner that has left, or has been silent for `replace_after`.
    fn drop_learners(&self) -> Step {
        // `Liveness` is ordered: `Responsive`, `Doubtful` (only gossip hears the node), `SilentFor`, `Left`.
        let is_gone = |node: &&ConfiguredNode| {
            node.standing == Standing::Learner && self.liveness(node.id) >= Liveness::SilentFor(self.replace_after)
        };
        let Some(gone) = self.configuration.nodes().iter().find(is_gone) else { return Step::Nothing };
        match self.configuration.edited(|nodes| nodes.retain(|node| node.id != gone.id)) {
            Ok(next) => Step::Change(next, format!("{} is gone, and had no vote", gone.name)),
            Err(_) => Step::Nothing,
        }
    }

    /// Takes the vote from surplus voters, first from those that do not work.
    fn shrink(&self) -> Step {
        let wanted = self.configuration.voters_wanted();
        if wanted == 0 || self.voters().count() <= wanted {
            return Step::Nothing;
        }
        // Only today's voters are ranked. Each competes if it answers, has announced no stop, and has caught up.
        let voters = self.best_voters(wanted, |id| {
            let claim = if self.answers_and_stays(id) && self.is_caught_up(id) {
                VoteClaim::Competes
            } else {
                VoteClaim::Yields(self.liveness(id))
            };
            self.configuration.is_voter(id).then_some(claim)
        });
        let text = format!("{wanted} voters are enough: {} gives up its vote", self.voters_except(&voters));
        // A leader that would lose its own vote transfers the leadership first.
        let successor = if voters.contains(&self.leader) { None } else { self.successor_among(&voters) };
        match successor {
            Some(successor) => self.hand_over(successor, &text),
            // `|_| false` removes no node, so the surplus voters become learners.
            None => self.change(self.with_voters(&voters, |_| false), text),
        }
    }

    /// Replaces the voters that are gone.
    fn replace(&self) -> Step {
        let longest_gone = self.voters().filter(|voter| !self.may_be_running(voter.id));
        let longest_gone = longest_gone.min_by_key(|voter| std::cmp::Reverse(self.liveness(voter.id)));
        let Some(gone) = longest_gone else { return Step::Nothing };
        if self.configuration.voters_wanted() == 0 {
            // The operator has fixed the voters.
            return Step::Nothing;
        }
        let is_due = |voter: NodeId, learner: &NodeFacts| {
            self.liveness(voter) >= Liveness::SilentFor(self.replacement_delay(voter, learner))
        };
        let is_same_name_replacement = |voter: NodeId, learner: NodeId| {
            let is_namesake = |known: &NodeFacts| known.name == self.name(voter) && is_due(voter, known);
            self.is_promotable(learner)
                && self.is_caught_up(learner)
                && self.known.get(&learner).is_some_and(is_namesake)
        };
        // Usually a voter keeps its vote, and a learner that could vote and has caught up competes for a free one.
        let voters = self.best_voters(self.voters().count(), |id| match self.usual_claim(id)? {
            VoteClaim::Keeps
                if self.liveness(id) >= Liveness::SilentFor(self.replace_after)
                    || self.configuration.learners().any(|learner| is_same_name_replacement(id, learner)) =>
            {
                Some(VoteClaim::Yields(self.liveness(id)))
            }
            // A namesake inherits the vote, so no other learner gets it before `replace_after`.
            VoteClaim::Competes if self.voters().any(|voter| is_same_name_replacement(voter.id, id)) => {
                Some(VoteClaim::Keeps)
            }
            claim => Some(claim),
        });
        if voters.iter().any(|id| !self.configuration.is_voter(*id)) {
            let text = format!("{} is gone: another node takes its place", self.voters_except(&voters));
            // The closure says which of the other nodes are removed: the replaced voters. Learners stay.
            return self.change(self.with_voters(&voters, |id| self.configuration.is_voter(id)), text);
        }
        // No replacement is possible yet. The rest only finds the likely one, to tell the operator what the leader
        // waits for.
        let name = &gone.name;
        let next = self.best_voters(self.voters().count(), |id| match self.configuration.is_voter(id) {
            true => (id != gone.id).then_some(VoteClaim::Keeps),
            false => self.is_promotable(id).then_some(VoteClaim::Competes),
        });
        let promotable_learners =
            self.promotable_learners().filter(|(id, learner)| next.contains(id) || learner.name == *name);
        Step::Wait(
            match promotable_learners
                .map(|(_, learner)| learner)
                .min_by_key(|learner| self.replacement_delay(gone.id, learner))
            {
                None => format!("{name} does not answer: start another node, which will take its place"),
                Some(learner) if is_due(gone.id, learner) => {
                    format!("{} takes the place of {name} once it has caught up", learner.name)
                }
                Some(learner) => {
                    let seconds = self.replacement_delay(gone.id, learner).as_secs();
                    format!("{} takes the place of {name} if that does not answer for {seconds} s", learner.name)
                }
            },
        )
    }

    /// How long the voter must be gone before this learner takes its place.
    fn replacement_delay(&self, voter: NodeId, learner: &NodeFacts) -> Duration {
        if learner.name == self.name(voter) { NAMESAKE_AFTER.min(self.replace_after) } else { self.replace_after }
    }

    /// Gives missing votes to learners.
    fn grow(&self) -> Step {
        let wanted = self.configuration.voters_wanted();
        let today = self.voters().count();
        if today >= wanted {
            return Step::Nothing;
        }
        let voters = self.best_voters(wanted, |id| self.usual_claim(id));
        if voters.len() > today {
            // `|_| false` removes no node.
            self.change(self.with_voters(&voters, |_| false), "learners that have caught up become voters".to_owned())
        } else if self.promotable_learners().next().is_some() {
            Step::Wait(format!("{today} of {wanted} voters: another node becomes one when it has caught up"))
        } else {
            Step::Wait(format!("{today} of {wanted} voters: start another node"))
        }
    }

    /// The first of these nodes that could lead now. A leader that loses its vote just steps down, while a transfer
    /// lets its leader tasks end first. Returns `None` after a recent transfer, because a second one would probably
    /// fail like the first.
    pub(super) fn successor_among(&self, nodes: &[NodeId]) -> Option<NodeId> {
        // `Fit` means that the node reports no health problem that would keep it from leading.
        let can_lead = |id: NodeId| {
            self.configuration.is_voter(id) && self.answers_and_stays(id) && self.fitness(id) == Fitness::Fit
        };
        nodes.iter().copied().find(|id| *id != self.leader && can_lead(*id) && !self.has_handed_over)
    }

    pub(super) fn hand_over(&self, successor: NodeId, reason: &str) -> Step {
        Step::HandOver(successor, format!("{reason}, after {} has become the leader", self.name(successor)))
    }

    /// The names of today's voters that are not among `next`.
    pub(super) fn voters_except(&self, next: &[NodeId]) -> String {
        let others = self.voters().filter(|voter| !next.contains(&voter.id));
        others.map(|voter| voter.name.as_str()).collect::<Vec<_>>().join(", ")
    }

    /// The change to `next`, or a wait if that is invalid or has no working majority.
    pub(super) fn change(&self, next: Result<Configuration, ConfigurationError>, text: String) -> Step {
        match next.map_err(|error| error.to_string()).and_then(|next| self.check_majority(&next).map(|()| next)) {
            Ok(next) => Step::Change(next, text),
            Err(reason) => Step::Wait(reason),
        }
    }
}
