//! Promotes learners before voters shut down, so that a graceful stop does not cost the majority (rule 30).
//!
//! A node cannot know whether it will return: a platform sends the same signal for a restart and for a replacement. So
//! the first of three voters that stops stays a voter, and a plain restart changes nothing. The next stop would end the
//! majority, so learners then replace both. If these two come back and are better voters, `rebalance` promotes them.
//!
//! The leader decides, because many nodes may stop at the same moment, and each would count on the others. A stopping
//! learner tells the leader, too. Otherwise the leader could promote it just as it shuts down.

use super::requests::permanent_refusal;
use super::view::View;
use crate::NodeId;
use crate::base::mutants::mutant;
use crate::context::Context;
use crate::group::readiness::has_lost_the_majority;
use crate::group::state::State;
use crate::io::MemberState;
use crate::log::configuration::Configuration;
use crate::wire::message::{Change, ChangeRefusal};

/// The change that this node asks for before it stops. `Replace` always asks for another voter in its place.
/// `DoWithout` lets the leader decide whether the majority needs that.
pub(crate) fn change_before_stop(cx: &Context, state: &State) -> Option<Change> {
    let own = cx.id();
    let configuration = state.raft.as_ref()?.configuration();
    let is_voter = configuration.is_voter(own);
    // During a change, a voter may be about to become a learner.
    let has_learner = configuration.learners().next().is_some() || configuration.is_joint();
    // This node will not come back with its data, so its vote would be lost.
    if is_voter && !cx.options().returns {
        let may_shrink = !has_lost_the_majority(cx, state) && configuration.voters().count() > 1;
        return if has_learner || may_shrink { Some(Change::Replace(own)) } else { None };
    }
    let may_vote = is_voter || configuration.contains(own) && cx.options().consensus.as_ref()?.bootstrap.may_vote;
    if !may_vote || !has_learner || configuration.voters_wanted() == 0 || mutant!(NeededVoteKept) {
        return None;
    }
    Some(Change::DoWithout(own))
}

/// If this node leaves no majority behind, names the nodes that the next start needs. The votes may have moved during
/// the stops, so the operator cannot know them. In a cluster of voters alone, any majority will do.
pub(crate) fn next_start_warning(cx: &Context, state: &State) -> Option<String> {
    if cx.is_in_memory() {
        return None;
    }
    let configuration = state.raft.as_ref()?.configuration();
    let bootstrap = cx.bootstrap()?;
    let stays = |id: NodeId| {
        // A node that has lost power keeps its links for a while.
        let is_silent = cx.links().echoes.is_silent(id);
        let has_stopped = cx.membership().gossiped(id).is_some_and(|it| it.restarting || it.state == MemberState::Left);
        !is_silent && !has_stopped && bootstrap.formed_with().any(|(peer, hello)| peer == id && !hello.is_leaving)
    };
    let count = configuration.voters().count();
    // All nodes are voters, so the operator knows that any majority will do.
    let are_all_voters = count == configuration.nodes().len() && count >= configuration.voters_wanted();
    if are_all_voters || configuration.is_quorum(stays) {
        return None;
    }
    let voters = configuration.nodes().iter().filter(|node| configuration.is_voter(node.id));
    let mut names: Vec<&str> = voters.map(|node| node.name.as_str()).collect();
    names.sort_unstable();
    let share = match names.len() {
        1 => "the voter".to_owned(),
        // A joint configuration needs a majority of each half.
        all if all == 2 || configuration.is_joint() => "the voters".to_owned(),
        all => format!("at least {} of the voters", all / 2 + 1),
    };
    Some(format!(
        "the cluster has no majority after this stop. Its next start needs {share} {}, with their present data",
        names.join(", ")
    ))
}

impl View<'_> {
    /// The configuration that keeps a majority without `node`. With `None`, the node must wait. A refusal tells it to
    /// go ahead and stop, because no change is needed or possible.
    pub(super) fn do_without(&self, node: NodeId) -> Result<Option<Configuration>, ChangeRefusal> {
        // A node *stays* if it answers the leader, and has announced no stop. It *commits* if it has also caught up.
        let stays = |id| id != node && self.answers_and_stays(id);
        let commits = |id| stays(id) && self.is_caught_up(id) || mutant!(StoppedVotersCounted) && id != node;
        let configuration = self.configuration;
        if !self.is_committed {
            return Ok(None);
        }
        if !configuration.is_voter(node) || configuration.is_quorum(commits) || configuration.voters_wanted() == 0 {
            return Err(permanent_refusal(format!("the cluster does not need {}", self.name(node))));
        }
        if self.has_new_leader && configuration.is_quorum(stays) {
            // The voters have had no time yet to store the first entry of this term.
            return Ok(None);
        }
        // Learners take the votes of all voters that do not stay. `|_| false` removes no node: those voters become
        // learners.
        match self.with_voters(&self.best_voters_without(|id| !stays(id)), |_| false) {
            Ok(next) if next.is_quorum(commits) => Ok(Some(next)),
            _ if self.promotable_learners().any(|(_, learner)| !learner.is_caught_up) => Ok(None),
            _ => Err(permanent_refusal(format!("no other node can take the place of {}", self.name(node)))),
        }
    }
}
