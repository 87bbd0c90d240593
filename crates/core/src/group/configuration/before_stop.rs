//! A graceful stop never costs the majority while a learner could take a vote (rule 30).
//!
//! A node cannot know whether it will return: a platform sends the same signal for a restart and for a replacement. So
//! the first voter that stops keeps its vote, and a plain restart leaves the operator's choice of voters alone. The
//! next one would end the majority, so learners then take the votes of both.
//!
//! The leader decides, because many nodes may stop at the same moment, and each would count on the others. Learners
//! ask, too. Otherwise the leader could give a vote to one that is just ending.

use super::reconcile::{Intent, Liveness, View, never};
use crate::NodeId;
use crate::context::Context;
use crate::group::readiness::has_lost_the_majority;
use crate::group::state::State;
use crate::mutants::mutant;
use crate::peers::message::{Change, ChangeRefusal, PROTOCOL_OF_LEARNERS};
use crate::raft::{Configuration, Standing};

/// The change that this node asks for before it stops.
pub(crate) fn change_before_stop(cx: &Context, state: &State) -> Option<Change> {
    let own = cx.id();
    let configuration = state.raft.as_ref()?.configuration();
    let is_voter = configuration.is_voter(own);
    let has_learner = configuration.learners().next().is_some() || configuration.is_joint();
    if is_voter && !cx.options().returns {
        let may_shrink = !has_lost_the_majority(cx, state) && configuration.voters().count() > 1;
        return if has_learner || may_shrink { Some(Change::Replace(own)) } else { None };
    }
    let may_vote = is_voter || configuration.contains(own) && cx.options().consensus.as_ref()?.bootstrap.may_vote;
    if !may_vote || !has_learner || configuration.voters_wanted() == 0 || mutant!(NeededVoteKept) {
        return None;
    }
    let protocol = state.leader.and_then(|leader| cx.links().protocol_of(leader.id));
    if protocol.is_none_or(|protocol| protocol >= PROTOCOL_OF_LEARNERS) {
        return Some(Change::DoWithout(own));
    }
    // A leader of an older release moves each vote that it is asked to, so this node must judge by its own links.
    let is_needed = !configuration.is_quorum(|voter| voter != own && cx.is_in_contact(voter));
    if is_voter && is_needed { Some(Change::Replace(own)) } else { None }
}

impl View<'_> {
    /// The configuration that keeps a majority without `node`. With `None`, the node must wait, and after a refusal it
    /// stops.
    pub(super) fn do_without(&self, node: NodeId) -> Result<Option<Configuration>, ChangeRefusal> {
        let stays = |id| id != node && self.intent(id) == Intent::Stays && self.liveness(id) == Liveness::Here;
        let commits = |id| stays(id) && self.works(id) || mutant!(StoppedVotersCounted) && id != node;
        let configuration = self.configuration;
        if !self.is_committed {
            return Ok(None);
        }
        if !configuration.is_voter(node) || configuration.is_quorum(commits) || configuration.voters_wanted() == 0 {
            return Err(never(format!("the cluster does not need {}", self.name(node))));
        }
        if self.has_new_leader && configuration.is_quorum(stays) {
            // The voters have had no time yet to store the first entry of this term.
            return Ok(None);
        }
        let next = self.with_heirs_for(|id| !stays(id));
        if next.is_quorum(commits) {
            Ok(Some(next))
        } else if self.heirs(None).any(|(_, heir)| !heir.is_caught_up) {
            Ok(None)
        } else {
            Err(never(format!("no other node can take the place of {}", self.name(node))))
        }
    }

    /// Each voter that `goes` changes places with a learner, while there are any. The one that has been away longest
    /// comes first, because it is the least likely to return.
    fn with_heirs_for(&self, goes: impl Fn(NodeId) -> bool) -> Configuration {
        let mut going: Vec<NodeId> = self.configuration.voters().filter(|id| goes(*id)).collect();
        going.sort_by_key(|id| std::cmp::Reverse(self.liveness(*id)));
        let mut heirs: Vec<NodeId> = self.heirs(None).map(|(id, _)| id).filter(|id| self.works(*id)).collect();
        let mut next = self.configuration.clone();
        for voter in going {
            heirs.retain(|heir| !next.is_voter(*heir));
            heirs.sort_by_key(|heir| (self.name(*heir) != self.name(voter), self.name(*heir)));
            // The edit fails for an heir that has the name of another voter.
            let swap = |heir: &NodeId| {
                let edited = next.edited(|nodes| {
                    for node in nodes.iter_mut().filter(|node| [voter, *heir].contains(&node.id)) {
                        node.standing = if node.id == voter { Standing::Learner } else { Standing::Voter };
                    }
                });
                edited.ok()
            };
            next = heirs.iter().find_map(swap).unwrap_or(next);
        }
        next
    }
}
