//! The state of a node, for its host and for people.

use std::sync::Arc;

use super::io::{Member, MemberState, Role, Stage, Status};
use super::node::Node;
use super::options::ConsensusOptions;
use super::releases::REMEDY;
use crate::machine::Waiting;
use crate::raft::{self, Raft};
use crate::storage::{Baseline, Identity};
use crate::{Index, Instant, NodeId, Term};

/// A node that has run for this time knows which members are alive.
const MEMBERS_KNOWN: Instant = Instant::from_micros(10_000_000);

impl Node {
    /// Returns all members, including this node.
    pub fn members(&self) -> Vec<Member> {
        if let Some(swim) = &self.swim {
            return swim.members().map(|member| self.removed.show(member)).collect();
        }
        let own = Member {
            id: self.identity.node,
            name: self.options.name.clone(),
            address: self.options.address,
            generation: self.identity.generation,
            meta: self.options.meta.clone(),
            state: MemberState::Alive,
            restarting: false,
            joined_at: Instant::ZERO,
            last_seen: self.now,
        };
        let others = self.roster.iter().flat_map(|roster| roster.members().cloned());
        others.map(|member| self.removed.show(member)).chain([own]).collect()
    }

    /// The id changes only if an attempt to form the cluster fails, or if the data directory turns out to be a copy.
    pub fn id(&self) -> NodeId {
        self.identity.node
    }

    /// The newest snapshot in the storage, and the identity that says to which cluster it belongs.
    pub fn newest_snapshot(&self) -> Option<(&Identity, &Baseline)> {
        Some((&self.identity, self.kept.back()?))
    }

    /// Counts refused inputs by reason.
    pub fn drops(&self) -> impl Iterator<Item = (&str, u64)> {
        self.drops
            .iter()
            .chain(self.links.drops.iter())
            .chain(self.messages.drops.iter())
            .map(|(reason, count)| (reason.as_str(), *count))
    }

    pub(super) fn count_drop(&mut self, reason: &str) {
        *self.drops.get_or_default(reason.to_owned()) += 1;
    }

    /// Returns the Raft state, for the checks of the simulator.
    pub fn raft(&self) -> Option<&Raft> {
        self.raft.as_ref()
    }

    pub fn status(&self) -> Status {
        let raft = self.raft.as_ref();
        Status {
            role: raft.map_or(Role::None, role_of),
            term: raft.map_or(Term(0), Raft::term),
            leader: self.leader,
            commit: raft.map_or(Index(0), Raft::commit_index),
            applied: self.applied,
            ready: self.is_ready(),
            stage: self.stage(),
            uuid: self.uuid(),
            configured_at: raft.map(Raft::configured_at).unwrap_or_default(),
            outlook: self.changes.outlook.clone(),
            receiving: self.transfers.progress(),
            damage: self.repair.report.clone(),
            problems: Arc::clone(&self.health.problems),
            tolerates: self.health.tolerates,
            leader_age: self.health.leader_age,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.caught_up.is_some()
            && self.leader.is_some_and(|leader| self.reaches(leader.id))
            && self.is_announced()
            && !self.awaits_its_vote()
    }

    /// Whether this learner is about to become a voter, because votes are missing. Until then, the next node of a
    /// rolling update must not stop.
    fn awaits_its_vote(&self) -> bool {
        let Some(configuration) = self.raft.as_ref().map(Raft::configuration) else { return false };
        let voter = configuration.nodes().iter().find(|node| configuration.is_voter(node.id));
        let may_vote = self.options.consensus.as_ref().is_some_and(|ConsensusOptions { bootstrap, .. }| {
            bootstrap.may_vote && voter.is_some_and(|voter| voter.durability == bootstrap.durability)
        });
        let is_namesake = |id| configuration.get(id).is_some_and(|node| node.name == self.options.name);
        let is_missing =
            configuration.voters().count() < configuration.voters_wanted() || configuration.voters().any(is_namesake);
        may_vote && is_missing && configuration.voters_wanted() > 0 && !configuration.is_voter(self.identity.node)
    }

    fn stage(&self) -> Stage {
        if let Some(reason) = &self.failure {
            return Stage::Stopped { reason: reason.clone() };
        }
        if self.stopped {
            return Stage::Stopped { reason: "the node was shut down".to_owned() };
        }
        let Some(raft) = &self.raft else {
            return match &self.bootstrap {
                Some(bootstrap) => {
                    Stage::Forming { waiting: self.repair.waiting().unwrap_or_else(|| bootstrap.waiting()) }
                }
                None => Stage::Working,
            };
        };
        match self.leader {
            None => return Stage::WaitingForLeader { waiting: self.missing_voters(raft) },
            Some(leader) if !self.reaches(leader.id) => {
                let name = raft.configuration().get(leader.id).map_or("another node", |node| node.name.as_str());
                return Stage::WaitingForLeader { waiting: format!("{name} leads, but this node cannot reach it") };
            }
            Some(_) => {}
        }
        match &self.waiting {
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
    pub(super) fn missing_voters(&self, raft: &Raft) -> String {
        let (own, name, configuration) = (self.identity.node, &self.options.name, raft.configuration());
        let members = self.members();
        let namesake = |id: NodeId, name: &str| {
            members.iter().find(|m| m.id != id && m.name == name && m.state == MemberState::Alive)
        };
        // Perhaps the other node has replaced this one.
        if let Some(other) = namesake(own, name).filter(|other| other.address != self.options.address) {
            return format!(
                "another node is named {name:?}, at {}: waiting until it is known to be gone; if it runs, give each its own \
                 name",
                other.address
            );
        }
        if !configuration.contains(own) && !self.has_lost_the_majority() {
            return "waiting for the leader, which lets this node join".to_owned();
        }
        let voters: Vec<_> = configuration.nodes().iter().filter(|node| configuration.is_voter(node.id)).collect();
        let missing = voters.iter().filter(|node| node.id != own && !self.is_in_contact(node.id));
        let missing: Vec<String> = missing
            .map(|node| match namesake(node.id, &node.name) {
                Some(_) => format!("{} (it runs, but without its data)", node.name),
                None if self.is_too_old(node.id) => format!("{} (it runs an older release)", node.name),
                None => node.name.clone(),
            })
            .collect();
        if missing.is_empty() {
            return "an election is under way".to_owned();
        }
        let (reached, missing) = (voters.len() - missing.len(), missing.join(", "));
        if voters.iter().any(|node| self.is_too_old(node.id)) {
            return format!(
                "{reached} of {} voters in contact; missing: {missing}. To upgrade, {REMEDY}",
                voters.len()
            );
        }
        let remedy = match (self.has_lost_the_majority(), self.is_in_memory()) {
            (true, true) => {
                ". Their data was in memory. If they have crashed, an empty cluster forms once new nodes run. If it does not, restart this node too"
            }
            (true, false) => ". If their data is lost permanently, see `slimcluster recover --help`",
            (false, _) => "",
        };
        format!("{reached} of {} voters in contact; missing: {missing}{remedy}", voters.len())
    }

    /// Whether so few voters are alive that there can be no leader. It would be useless to wait for one.
    pub(super) fn has_lost_the_majority(&self) -> bool {
        let Some(raft) = self.raft.as_ref().filter(|_| self.leader.is_none() && self.now >= MEMBERS_KNOWN) else {
            return false;
        };
        let members = self.members();
        let is_alive = |voter: &NodeId| members.iter().any(|m| m.id == *voter && m.state <= MemberState::Suspect);
        let voters: Vec<NodeId> = raft.configuration().voters().collect();
        2 * voters.iter().filter(|voter| is_alive(voter)).count() <= voters.len()
    }

    /// Asks SWIM too, because a paused process keeps its links for a while.
    pub(super) fn is_in_contact(&self, peer: NodeId) -> bool {
        let member = self.swim.as_ref().and_then(|swim| swim.member(peer));
        self.links.is_up(peer) && member.is_none_or(|member| member.state == MemberState::Alive)
    }

    /// Sets `caught_up` once this node has applied everything that the leader had committed when this node began to
    /// follow it. This node's own commit index is not enough, because it never exceeds this node's log.
    pub(super) fn judge_progress(&mut self) {
        if let Some(raft) = &self.raft
            && self.caught_up.is_none()
            && self.leader.is_some()
            && raft.term_at(raft.commit_index()) == Some(raft.term())
            && self.applied >= raft.commit_index().max(raft.leader_had())
        {
            self.caught_up = Some(self.now);
        }
    }
}

fn role_of(raft: &Raft) -> Role {
    match raft.role() {
        raft::Role::Leader => Role::Leader,
        raft::Role::Candidate => Role::Candidate,
        raft::Role::Follower if raft.configuration().is_voter(raft.id()) => Role::Follower,
        raft::Role::Follower => Role::Learner,
    }
}
