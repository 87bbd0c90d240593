//! Builds the [`View`], from which the leader decides on the voters and learners.
//!
//! Four sources describe each node. Raft knows whether it answers and keeps up. Gossip (SWIM) knows whether other
//! members still hear it. Its greeting, which the bootstrap keeps, has its name, its zone, and whether it may vote.
//! Its answers to pings have its findings: its trouble, and the links that it lacks.

use super::view::{Intent, Liveness, NodeFacts, Reach, View};
use crate::NodeId;
use crate::base::mutants::mutant;
use crate::base::sorted::VecMap;
use crate::context::{Activity, Context};
use crate::group::state::State;
use crate::io::{Member, MemberState};
use crate::raft::Role;

/// `None` if this node does not lead, or if a change is under way. `is_giving_vote` is true while this node waits for
/// another one to take its vote. With a `round`, a node counts as working only if it has answered that heartbeat round
/// (`roll_call.rs`).
pub(super) fn view<'a>(
    cx: &Context,
    state: &'a State,
    last_zones: &LastZones,
    is_giving_vote: bool,
    round: Option<u64>,
) -> Option<View<'a>> {
    let raft = state.raft.as_ref().filter(|raft| raft.role() == Role::Leader && !raft.configuration().is_joint())?;
    let consensus = cx.options().consensus.as_ref()?;
    let bootstrap = cx.bootstrap()?;
    let members: VecMap<NodeId, _> = cx.members().into_iter().map(|member| (member.id, member)).collect();
    let is_alive = |id: NodeId| {
        // `meta.consensus` is false if the process runs, but its consensus has stopped.
        // `<= Suspect` means alive or suspect.
        let is_here = |m: &Member| m.state <= MemberState::Suspect && !m.restarting && m.meta.consensus;
        members.get(&id).is_some_and(is_here)
    };
    let nodes_digest = raft.configuration().nodes_digest();
    let mut known: VecMap<NodeId, NodeFacts> = VecMap::new();
    for node in raft.configuration().nodes() {
        let (peer, member) = (raft.peer(node.id), members.get(&node.id));
        // `peer` is `None` for this node itself. Without a roll call, `round` is `None`, which is below any `Some`.
        let has_answered = peer.is_none_or(|peer| Some(peer.round) >= round) || mutant!(RollCallIgnored);
        let contact = peer.map_or(cx.now(), |peer| peer.contact);
        let liveness = match raft.timeouts().answers(cx.now(), contact) {
            _ if member.is_some_and(|member| member.state == MemberState::Left) => Liveness::Left,
            // A learner that has only missed the roll call stays promotable, so that a stopping voter waits for it.
            true if has_answered || !raft.configuration().is_voter(node.id) => Liveness::Responsive,
            false if !is_alive(node.id) => Liveness::SilentFor(cx.now().since(contact)),
            _ => Liveness::Doubtful,
        };
        let findings = cx.findings_of(node.id);
        let reach = match findings {
            Some(it) if it.nodes_digest == nodes_digest => Reach::AllBut(it.unreached.clone()),
            _ => Reach::Awaited,
        };
        let described = NodeFacts {
            generation: member.map(|member| member.generation),
            liveness,
            reach,
            causes: findings.map(|it| it.causes).unwrap_or_default(),
            last_zone: last_zones.0.get(&node.id).cloned(),
            is_caught_up: has_answered && peer.is_some_and(|peer| peer.is_caught_up),
            fitness: peer.map_or(raft.fitness(), |peer| peer.fitness),
            intent: if member.is_some_and(|member| member.restarting) { Intent::Restarts } else { Intent::Stays },
            ..NodeFacts::new(node.name.clone(), node.durability)
        };
        known.insert(node.id, described);
    }
    // The operator will stop a node whose build cannot apply the log, so it must not become a voter (rule 57). There
    // are two exceptions. Without disks, a voter that stops needs any learner, or the data is lost. And if this leader
    // has stopped applying, it cannot see which builds the new nodes announce.
    let may_be_incompatible = |id| state.builds.cannot_follow(id) || state.builds.is_unannounced(id);
    let is_incompatible = |id| !cx.is_in_memory() && !state.cannot_apply(cx.now()) && may_be_incompatible(id);
    // These are the linked nodes of this cluster. Those outside the configuration want to join.
    for (id, hello) in bootstrap.formed_with() {
        if let Some(known) = known.get_mut(&id) {
            known.name.clone_from(&hello.name);
            known.may_vote = hello.may_vote && !is_incompatible(id);
            known.placement.clone_from(&hello.placement);
            if hello.is_leaving && known.intent == Intent::Stays {
                known.intent = Intent::Leaves;
            }
        } else if is_alive(id) && !hello.is_leaving {
            known.insert(id, NodeFacts::new(hello.name.clone(), hello.durability));
        }
    }
    let own = cx.id();
    if let Some(own) = known.get_mut(&own) {
        own.name.clone_from(&cx.options().name);
        own.placement = Some(cx.options().placement());
        let returns_with_data = cx.options().returns;
        (own.liveness, own.intent) = match (is_giving_vote, returns_with_data) {
            (false, true) if cx.activity() == Activity::Stopping => (Liveness::Responsive, Intent::Restarts),
            (false, false) if cx.activity() == Activity::Stopping => (Liveness::Responsive, Intent::Leaves),
            (false, _) => (Liveness::Responsive, Intent::Stays),
            (true, true) => (Liveness::Responsive, Intent::Restarts),
            // This node gives its vote away and will not return, so it already counts as gone.
            (true, false) => (Liveness::Left, Intent::Leaves),
        };
    }
    Some(View {
        configuration: raft.configuration(),
        is_committed: raft.committed_configuration().is_some(),
        has_new_leader: cx.now().since(raft.leadership()?.elected) < raft.timeouts().catch_up(),
        leader: own,
        known,
        replace_after: consensus.replace_after,
        has_handed_over: false,
    })
}

/// The zones that configured nodes had when their links ended. Each node keeps them, because it may lead next.
#[derive(Debug, Default)]
pub(crate) struct LastZones(VecMap<NodeId, String>);

impl LastZones {
    pub(crate) fn remember(&mut self, cx: &Context, state: &State, peer: NodeId) {
        let Some((_, hello)) = cx.bootstrap().and_then(|it| it.formed_with().find(|(id, _)| *id == peer)) else {
            return;
        };
        match hello.placement.as_ref().and_then(|placement| placement.zone.clone()) {
            Some(zone) => self.0.insert(peer, zone),
            None => self.0.remove(&peer),
        };
        self.0.retain(|id, _| state.is_configured(*id));
    }
}
