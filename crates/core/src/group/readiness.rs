//! Whether this node can work for its application, and the reason if it cannot.
//!
//! This file decides whether the node is ready, and whether it refuses requests at once. It also writes the texts that
//! tell an operator why there is no leader. A *namesake* is another node with the same name, usually the same host
//! after it has lost its data.

use std::time::Duration;

use super::state::State;
use crate::context::{Activity, Context};
use crate::io::options::ConsensusOptions;
use crate::io::{MemberState, Refused, Role, Stage};
use crate::log::configuration::{ConfiguredNode, Standing};
use crate::machine::Waiting;
use crate::peers::releases::UPGRADE_REMEDY;
use crate::raft::{self, Raft};
use crate::{Instant, NodeId};

/// A node that has run for this time knows which members are alive. Instants count from the start of the node.
const MEMBERS_KNOWN: Instant = Instant::from_micros(10_000_000);
/// The time without a leader after which a node suggests `recover`, which can lose writes. Voters that have all
/// returned at new addresses are missing until DNS has caught up, and Kubernetes caches its answers for 30 s.
const SUGGEST_RECOVERY_AFTER: Duration = Duration::from_secs(60);

/// Why this node takes no commands of its application now.
pub(super) fn refusal(cx: &Context, state: &State) -> Option<Refused> {
    if state.failure.is_some() || cx.options().consensus.is_none() || state.cannot_apply(cx.now()) {
        Some(Refused::Failed)
    } else if cx.activity() == Activity::Stopping {
        Some(Refused::ShuttingDown)
    } else if state.is_full() {
        Some(Refused::Overloaded)
    } else if has_lost_the_majority(cx, state) {
        Some(Refused::NoLeader)
    } else {
        None
    }
}

/// `is_announced`: this node has announced in the log which commands its build can read.
pub(super) fn is_ready(cx: &Context, state: &State, is_announced: bool) -> bool {
    state.caught_up_at.is_some() && state.reachable_leader(cx).is_some() && is_announced && !awaits_its_vote(cx, state)
}

/// Whether this learner is about to become a voter, because votes are missing. Until then, the next node of a
/// rolling update must not stop.
fn awaits_its_vote(cx: &Context, state: &State) -> bool {
    let Some(configuration) = state.raft.as_ref().map(Raft::configuration) else { return false };
    // A joint configuration still needs a majority of its old half, so an incoming vote does not count yet.
    let has_vote = |node: &&ConfiguredNode| !matches!(node.standing, Standing::Learner | Standing::Incoming);
    let voters = || configuration.nodes().iter().filter(has_vote);
    if voters().any(|voter| voter.id == cx.id()) {
        return false;
    }
    let may_vote = cx.options().consensus.as_ref().is_some_and(|ConsensusOptions { bootstrap, .. }| {
        bootstrap.may_vote && voters().next().is_some_and(|voter| voter.durability == bootstrap.durability)
    });
    // A voter with this node's name is its former self, which it will replace.
    let is_missing =
        voters().count() < configuration.voters_wanted() || voters().any(|voter| voter.name == cx.options().name);
    // With `voters_wanted` at 0, the leader never changes the voters by itself.
    may_vote && is_missing && configuration.voters_wanted() > 0
}

/// The summary of the node's state that its status shows.
pub(super) fn stage(cx: &Context, state: &State) -> Stage {
    if let Some(reason) = &state.failure {
        return Stage::Stopped { reason: reason.clone() };
    }
    let Some(raft) = &state.raft else { return Stage::Working };
    match state.leader {
        None => return Stage::WaitingForLeader { waiting: missing_voters(cx, state, raft) },
        Some(leader) if !cx.can_send_to(leader.id) => {
            let name = raft.configuration().get(leader.id).map_or("another node", |node| node.name.as_str());
            return Stage::WaitingForLeader { waiting: format!("{name} leads, but this node cannot reach it") };
        }
        Some(_) => {}
    }
    match &state.waiting {
        Some(Waiting::Unregistered(name)) => {
            let waiting =
                format!("waiting for replicate({name:?}); if this build does not have it, deploy the current one");
            Stage::WaitingForMachine { waiting }
        }
        Some(Waiting::Halted(reason)) => Stage::WaitingForMachine { waiting: reason.clone() },
        None => Stage::Working,
    }
}

/// Why there is no leader.
pub(super) fn missing_voters(cx: &Context, state: &State, raft: &Raft) -> String {
    let own = cx.id();
    let name = &cx.options().name;
    let configuration = raft.configuration();
    let members = cx.members();
    let namesake =
        |id: NodeId, name: &str| members.iter().find(|m| m.id != id && m.name == name && m.state == MemberState::Alive);
    // Perhaps the other node has replaced this one.
    if let Some(other) = namesake(own, name).filter(|other| other.address != cx.options().address) {
        return format!(
            "another node is named {name:?}, at {}: waiting until it is known to be gone; if it runs, give each its own \
             name (SLIMCLUSTER_NAME)",
            other.address
        );
    }
    // The votes may have moved while this node was down. The voters that it knows then wait for a former learner.
    let absent = configuration.nodes().iter().filter(|node| node.id != own && !cx.is_in_contact(node.id));
    let absent = absent.map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ");
    if !configuration.contains(own) && !has_lost_the_majority(cx, state) {
        let waiting = "waiting for the leader, which lets this node join";
        if absent.is_empty() {
            return waiting.to_owned();
        }
        return format!("{waiting}. If there is no leader, start also {absent}");
    }
    let voters: Vec<_> = configuration.nodes().iter().filter(|node| configuration.is_voter(node.id)).collect();
    let missing = voters.iter().filter(|node| node.id != own && !cx.is_in_contact(node.id));
    let missing: Vec<String> = missing
        .map(|node| match namesake(node.id, &node.name) {
            Some(_) => format!("{} (it runs, but without its data)", node.name),
            None if cx.has_incompatible_release(node.id) => format!("{} (it runs an older release)", node.name),
            None => node.name.clone(),
        })
        .collect();
    if missing.is_empty() {
        if absent.is_empty() {
            return "an election is under way".to_owned();
        }
        return format!("an election is under way. If it does not end, the votes have moved: start also {absent}");
    }
    let reached = voters.len() - missing.len();
    let missing = missing.join(", ");
    if voters.iter().any(|node| cx.has_incompatible_release(node.id)) {
        return format!(
            "{reached} of {} voters in contact; missing: {missing}. To go on, {UPGRADE_REMEDY}",
            voters.len()
        );
    }
    let remedy = match (has_lost_the_majority(cx, state), cx.is_in_memory()) {
        (true, true) if !cx.is_discovery_complete() => {
            ". Their data was in memory, but they may only be cut off. If they have crashed and no empty cluster forms, \
             restart this node too. If the seeds always resolve to all nodes, SLIMCLUSTER_SEEDS_COMPLETE=true does that \
             for you"
        }
        (true, true) => {
            ". Their data was in memory. If they have crashed, an empty cluster forms once new nodes run. If it does not, restart this node too"
        }
        (true, false) if cx.now().since(state.leaderless_since) >= SUGGEST_RECOVERY_AFTER => {
            ". If their data is lost permanently, see `slimcluster recover --help`"
        }
        _ => "",
    };
    format!("{reached} of {} voters in contact; missing: {missing}{remedy}", voters.len())
}

/// Whether so few voters are alive that there can be no leader. It would be useless to wait for one.
pub(super) fn has_lost_the_majority(cx: &Context, state: &State) -> bool {
    if state.leader.is_some() || cx.now() < MEMBERS_KNOWN {
        return false;
    }
    let Some(raft) = &state.raft else { return false };
    let members = cx.members();
    // `<= Suspect` means alive or suspect.
    let is_alive = |voter: &NodeId| members.iter().any(|m| m.id == *voter && m.state <= MemberState::Suspect);
    let voters: Vec<NodeId> = raft.configuration().voters().collect();
    2 * voters.iter().filter(|voter| is_alive(voter)).count() <= voters.len()
}

pub(super) fn role_of(raft: &Raft) -> Role {
    match raft.role() {
        raft::Role::Leader => Role::Leader,
        raft::Role::Candidate => Role::Candidate,
        raft::Role::Follower if raft.configuration().is_voter(raft.id()) => Role::Follower,
        raft::Role::Follower => Role::Learner,
    }
}
