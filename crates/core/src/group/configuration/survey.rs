//! Collects what Raft, the members and bootstrap say about each node, for the decisions of the leader.

use super::reconcile::{Intent, Known, Liveness, View};
use crate::context::{Activity, Context};
use crate::group::state::State;
use crate::io::{Member, MemberState};
use crate::raft::Role;
use crate::sorted::VecMap;
use crate::{Instant, NodeId};

/// `None` if this node does not lead, or if a change is under way. `gives_vote_since` is set while this node waits for
/// another one to take its vote.
pub(super) fn view<'a>(cx: &Context, state: &'a State, gives_vote_since: Option<Instant>) -> Option<View<'a>> {
    let raft = state.raft.as_ref().filter(|raft| raft.role() == Role::Leader && !raft.configuration().is_joint())?;
    let consensus = cx.options().consensus.as_ref()?;
    let bootstrap = cx.bootstrap()?;
    let restarts_since = gives_vote_since.filter(|_| cx.options().returns);
    let members: VecMap<NodeId, _> = cx.members().into_iter().map(|member| (member.id, member)).collect();
    let is_alive = |id: NodeId| {
        let is_here = |m: &Member| m.state <= MemberState::Suspect && !m.restarting && m.meta.consensus;
        members.get(&id).is_some_and(is_here)
    };
    let liveness = |id: NodeId| {
        let contact = raft.peer(id).map_or(cx.now(), |peer| peer.contact);
        match members.get(&id) {
            Some(member) if member.state == MemberState::Left => Liveness::Left,
            _ if raft.timeouts().answers(cx.now(), contact) => Liveness::Here,
            _ if is_alive(id) => Liveness::Doubtful,
            _ => Liveness::SilentFor(cx.now().since(contact)),
        }
    };
    let mut known: VecMap<NodeId, Known> = VecMap::new();
    for node in raft.configuration().nodes() {
        let name = node.name.clone();
        let durability = node.durability;
        // A leader that restarts could not take its vote back from a learner that has just failed.
        let restart = restarts_since.filter(|_| !raft.configuration().is_voter(node.id));
        let has_answered = |contact| restart.is_none_or(|since| contact > since);
        let is_caught_up = raft.peer(node.id).is_some_and(|peer| peer.is_caught_up && has_answered(peer.contact));
        let restarts = members.get(&node.id).is_some_and(|member| member.restarting);
        let liveness = liveness(node.id);
        let intent = if restarts { Intent::Restarts } else { Intent::Stays };
        known.insert(node.id, Known { name, durability, may_vote: false, liveness, is_caught_up, intent });
    }
    // The operator will stop an odd node, so no majority may need it (rule 57). But in memory, a voter that stops needs
    // any heir. And if this node has halted, no new one can announce its build.
    let may_be_odd = |id| state.builds.cannot_follow(id) || state.builds.is_unannounced(id);
    let is_odd = |id| !cx.is_in_memory() && !state.cannot_apply(cx.now()) && may_be_odd(id);
    for (id, hello) in bootstrap.formed_with() {
        if let Some(known) = known.get_mut(&id) {
            known.name.clone_from(&hello.name);
            known.may_vote = hello.may_vote && !is_odd(id);
            if hello.is_leaving && known.intent == Intent::Stays {
                known.intent = Intent::Leaves;
            }
        } else if is_alive(id) && !hello.is_leaving {
            let name = hello.name.clone();
            let durability = hello.durability;
            let may_vote = hello.may_vote;
            let liveness = Liveness::Here;
            let intent = Intent::Stays;
            known.insert(id, Known { name, durability, may_vote, liveness, is_caught_up: false, intent });
        }
    }
    let own = cx.id();
    if let Some(own) = known.get_mut(&own) {
        own.name.clone_from(&cx.options().name);
        (own.liveness, own.intent) = match (gives_vote_since.is_some(), cx.options().returns) {
            (false, true) if cx.activity() == Activity::Stops => (Liveness::Here, Intent::Restarts),
            (false, false) if cx.activity() == Activity::Stops => (Liveness::Here, Intent::Leaves),
            (false, _) => (Liveness::Here, Intent::Stays),
            (true, true) => (Liveness::Here, Intent::Restarts),
            (true, false) => (Liveness::Left, Intent::Leaves),
        };
    }
    Some(View {
        configuration: raft.configuration(),
        is_committed: raft.committed_configuration().is_some(),
        has_new_leader: cx.now().since(raft.leadership()?.elected) < raft.timeouts().catch_up(),
        own,
        known,
        replace_after: consensus.replace_after,
    })
}
