//! Computes the next configuration for a requested change, such as `slimcluster voters` or the removal of a node.
//!
//! These are pure functions of the leader's [`View`]. A refusal is either permanent, or temporary: then the requesting
//! node asks again until its timeout.

use super::view::{Intent, View};
use crate::log::configuration::{Configuration, NODES_MAX};
use crate::wire::message::{Change, ChangeRefusal};
use crate::{Durability, NodeId};

impl View<'_> {
    /// The next configuration, or `None` if the request is fulfilled or must wait.
    ///
    /// A request for voters always gets an entry. The asking node may lack the operator's choice although the leader
    /// has it, because a snapshot from an older release omits the choice.
    pub(super) fn fulfil(&self, change: &Change) -> Result<Option<Configuration>, ChangeRefusal> {
        match *change {
            Change::KeepVoters(voters) if voters as usize > NODES_MAX => Err(permanent_refusal(format!(
                "{voters} voters are wanted, but a cluster has at most {NODES_MAX} nodes"
            ))),
            Change::KeepVoters(voters) => {
                Ok(Some(self.configuration.clone().with_voters_wanted(voters).with_chosen_voters(Vec::new())))
            }
            Change::Voters(ref voters) => self.with_choice(voters),
            // A leadership transfer changes no configuration.
            Change::Lead(_) => Ok(None),
            // The node stops, and needs a replacement only if the majority depends on it.
            Change::DoWithout(node) => self.do_without(node),
            Change::Remove(node) if !self.configuration.contains(node) => Ok(None),
            Change::Remove(node) => self.without(node),
            // The node stops, and asks that another one takes its vote.
            Change::Replace(node) if !self.configuration.is_voter(node) => Ok(None),
            Change::Replace(node) if self.promotable_learners().next().is_none() => {
                self.remove_without_replacement(node)
            }
            Change::Replace(node) => self.replace_by_learner(node),
        }
    }

    /// Makes exactly these nodes the voters, and records them as the operator's choice.
    fn with_choice(&self, voters: &[NodeId]) -> Result<Option<Configuration>, ChangeRefusal> {
        for &id in voters.iter().filter(|id| !self.configuration.is_voter(**id)) {
            let name = self.name(id);
            if !self.configuration.contains(id) {
                return Err(permanent_refusal(format!("the node {id} is not part of the cluster any more")));
            } else if !self.is_caught_up(id) {
                return Err(temporary_refusal(format!("{name} has not caught up with the leader")));
            } else if !self.is_promotable(id) {
                let reason = "it never votes, is stopping, or has another storage or program";
                return Err(temporary_refusal(format!("{name} cannot vote: {reason}")));
            }
        }
        // 0 stays, because it means that the leader must never change the voters by itself.
        let wanted = if self.configuration.voters_wanted() == 0 { 0 } else { voters.len() as u32 };
        let names = voters.iter().map(|id| self.name(*id).to_owned()).collect();
        // `|_| false` removes no node, so all others become learners.
        let next = self.with_voters(voters, |_| false).map_err(|error| permanent_refusal(error.to_string()))?;
        self.require_working_majority(next.with_voters_wanted(wanted).with_chosen_voters(names))
    }

    /// Removes the node, also from the operator's choice, unless a new node has the same name.
    fn without(&self, node: NodeId) -> Result<Option<Configuration>, ChangeRefusal> {
        let name = self.name(node);
        // The other voters keep their votes even beyond `count`. Learners that have caught up fill the places up to it.
        let count = self.configuration.voters_wanted().max(1);
        let voters = self.best_voters(count, |id| if id == node { None } else { self.usual_claim(id) });
        let refuse_last_voter =
            |_| permanent_refusal(format!("{name} is the last voter: without it, the cluster would have no leader"));
        let next = self.with_voters(&voters, |id| id == node).map_err(refuse_last_voter)?;
        let mut chosen = next.chosen_voters().to_vec();
        chosen.retain(|chosen| chosen != name || next.nodes().iter().any(|other| other.name == name));
        self.require_working_majority(next.with_chosen_voters(chosen))
    }

    /// A learner takes the vote of a node that stops. A node that comes back stays as a learner.
    fn replace_by_learner(&self, node: NodeId) -> Result<Option<Configuration>, ChangeRefusal> {
        let voters = self.best_voters_without(|id| id == node);
        // The closure says which nodes are removed. If `node` is still a voter, no learner has caught up yet.
        match self.with_voters(&voters, |id| id == node && self.intent(node) != Intent::Restarts) {
            Ok(next) if !next.is_voter(node) => self.require_working_majority(next),
            _ => Ok(None),
        }
    }

    /// Removes a stopping voter that no learner can replace. If voters that never come back kept their votes, the rest
    /// would soon be no majority.
    fn remove_without_replacement(&self, node: NodeId) -> Result<Option<Configuration>, ChangeRefusal> {
        let is_in_memory = self.voters().all(|voter| voter.durability == Durability::Ephemeral);
        // Another stopping node with a disk may be just restarting. And with fixed voters, nothing would fill the place
        // again.
        let goes = |id: NodeId| id == node || is_in_memory && self.intent(id) == Intent::Leaves;
        let may_shrink = is_in_memory || self.intent(node) == Intent::Leaves && self.configuration.voters_wanted() > 0;
        match self.configuration.edited(|nodes| nodes.retain(|node| !goes(node.id))) {
            Ok(next) if may_shrink => self.require_working_majority(next),
            _ => Err(permanent_refusal(format!("no other node can take the place of {}", self.name(node)))),
        }
    }

    fn require_working_majority(&self, next: Configuration) -> Result<Option<Configuration>, ChangeRefusal> {
        self.check_majority(&next).map_err(temporary_refusal)?;
        Ok(Some(next))
    }
}

pub(super) fn permanent_refusal(reason: String) -> ChangeRefusal {
    ChangeRefusal { reason, may_pass: false }
}

fn temporary_refusal(reason: String) -> ChangeRefusal {
    ChangeRefusal { reason, may_pass: true }
}
