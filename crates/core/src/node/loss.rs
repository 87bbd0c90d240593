//! A cluster in memory is lost with most of its voters. Its other nodes must then stop, or they would keep all new
//! nodes waiting for a leader (rule 48).
//!
//! Silence proves no loss: the majority may work behind a partition, and a second cluster would grant the same locks.
//! So a node gives up only on evidence that the processes of the voters have ended.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use super::io::{Member, MemberState, Output};
use super::node::Node;
use crate::Instant;
use crate::mutants::mutant;
use crate::raft::ConfiguredNode;
use crate::situations::{Situation, sometimes};

/// A node first waits this long for a leader. Its configuration may be old, and a voter that has left may still run.
const LEADERLESS_MIN: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_secs(1);
const ADDRESSES_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Loss {
    leaderless_since: Instant,
    pub(super) next_look: Option<Instant>,
    /// The latest answer of discovery.
    listed: Vec<SocketAddr>,
    /// The addresses that discovery has stopped listing, as the name of a Kubernetes service does for a deleted pod.
    dropped: Addresses,
    /// The addresses at which nodes of other clusters have spoken, since this node has had no leader.
    foreign: Addresses,
}

/// The latest addresses of a kind.
#[derive(Debug, Default)]
struct Addresses(VecDeque<SocketAddr>);

impl Addresses {
    fn add(&mut self, address: SocketAddr) {
        self.0.retain(|known| *known != address);
        self.0.truncate(ADDRESSES_MAX - 1);
        self.0.push_front(address);
    }
}

/// What shows that the process of a voter has ended.
#[derive(PartialEq)]
enum Evidence {
    None,
    /// Its host refuses connections. A firewall may do that, too.
    Refusal,
    Certain,
}

impl Node {
    pub(super) fn is_in_memory(&self) -> bool {
        self.options.consensus.as_ref().is_some_and(|consensus| consensus.bootstrap.is_ephemeral())
    }

    /// Call this when consensus begins, and when the leader changes.
    pub(super) fn watch_for_loss(&mut self) {
        self.loss.leaderless_since = self.now;
        self.loss.foreign.0.clear();
        self.loss.next_look = (self.is_in_memory() && self.leader.is_none()).then(|| self.now + LEADERLESS_MIN);
    }

    pub(super) fn note_listed(&mut self, addresses: &[SocketAddr]) {
        if self.is_in_memory() && addresses.contains(&self.options.address) {
            let Loss { listed, dropped, .. } = &mut self.loss;
            listed.iter().filter(|address| !addresses.contains(address)).for_each(|address| dropped.add(*address));
            dropped.0.retain(|address| !addresses.contains(address));
            *listed = addresses.to_vec();
        }
    }

    /// Discovery can drop only an address that it has listed. So this node asks as soon as a member has a new one.
    pub(super) fn note_arrival(&mut self, address: SocketAddr) {
        self.loss.dropped.0.retain(|dropped| *dropped != address);
        if self.is_in_memory() && self.swim.is_some() && !self.loss.listed.contains(&address) {
            self.outputs.push_back(Output::Discover);
        }
    }

    pub(super) fn note_foreign(&mut self, address: SocketAddr) {
        self.loss.foreign.add(address);
    }

    pub(super) fn look_for_loss(&mut self) {
        self.loss.next_look = None;
        let (Some(raft), Some(consensus), Some(uuid)) = (&self.raft, &self.options.consensus, self.uuid()) else {
            return;
        };
        self.loss.next_look = Some(self.now + LOOK_EVERY);
        if !self.has_data() {
            if self.now.since(self.loss.leaderless_since) >= consensus.bootstrap.release {
                self.join_anew(uuid);
            }
            return;
        }
        let Some(bootstrap) = &self.bootstrap else { return };
        let (configuration, members) = (raft.configuration(), self.members());
        let with = |evidence: Evidence| {
            let voters = configuration.nodes().iter().filter(|node| configuration.is_voter(node.id));
            voters.filter(|voter| self.evidence(voter, &members) == evidence).map(|voter| voter.id).collect::<Vec<_>>()
        };
        // A supervisor starts a new node for each one that has ended. A firewall does not.
        let mut ended = with(Evidence::Certain);
        ended.extend(with(Evidence::Refusal).into_iter().take(bootstrap.newcomers()));
        let is_lost = !configuration.is_quorum(|voter| !ended.contains(&voter)) && !mutant!(LostClusterKept);
        // Without enough nodes for a new cluster, or one that has formed already, a stop would gain nothing.
        if is_lost && (bootstrap.could_found_anew() || !self.loss.foreign.0.is_empty()) {
            sometimes(Situation::LostClusterGivenUp);
            let reason = "most voters are gone, and the data was in memory; an empty cluster forms once this node has \
                          restarted";
            self.fail(reason.to_owned());
        }
    }

    fn evidence(&self, voter: &ConfiguredNode, members: &[Member]) -> Evidence {
        let member = members.iter().find(|member| member.id == voter.id);
        if let Some(member) = member.filter(|member| member.state != MemberState::Dead) {
            let has_ended = member.state == MemberState::Left || !member.meta.consensus;
            return if has_ended { Evidence::Certain } else { Evidence::None };
        }
        let address = self.links.contacts().get(&voter.id).map(|contact| contact.address);
        let has_its_place = |other: &Member| other.name == voter.name || Some(other.address) == address;
        let Loss { dropped, foreign, .. } = &self.loss;
        if members.iter().any(|other| other.state == MemberState::Alive && has_its_place(other))
            || address.is_some_and(|address| dropped.0.contains(&address) || foreign.0.contains(&address))
            || mutant!(SilenceTakenForLoss)
        {
            Evidence::Certain
        } else if self.links.is_vacant(voter.id) {
            Evidence::Refusal
        } else {
            Evidence::None
        }
    }
}
