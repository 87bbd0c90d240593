//! A cluster in memory is lost with most of its voters. Its other nodes must then stop, or they would keep all new
//! nodes waiting for a leader (rule 48).
//!
//! Silence proves no loss: the majority may work behind a partition, and a second cluster would grant the same locks.
//! So a node gives up only on evidence that the processes of the voters have ended.

use std::net::SocketAddr;
use std::time::Duration;

use super::bootstrap::Bootstrap;
use super::io::{Member, MemberState};
use super::node::Node;
use crate::Instant;
use crate::mutants::mutant;
use crate::raft::ConfiguredNode;
use crate::situations::{Situation, sometimes};

/// A node first waits this long for a leader. Its configuration may be old, and a voter that has left may still run.
const LEADERLESS_MIN: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Loss {
    leaderless_since: Instant,
    pub(super) next_look: Option<Instant>,
    /// The latest answer of discovery.
    listed: Vec<SocketAddr>,
    /// Discovery has dropped an address. So it follows the processes, as the DNS name of a Kubernetes service does.
    has_dropped: bool,
}

impl Node {
    pub(super) fn is_in_memory(&self) -> bool {
        self.options.consensus.as_ref().is_some_and(|consensus| consensus.bootstrap.is_ephemeral())
    }

    /// Call this when consensus begins, and when the leader changes.
    pub(super) fn watch_for_loss(&mut self) {
        self.loss.leaderless_since = self.now;
        self.loss.next_look = (self.is_in_memory() && self.leader.is_none()).then(|| self.now + LEADERLESS_MIN);
    }

    pub(super) fn note_listed(&mut self, addresses: &[SocketAddr]) {
        if self.is_in_memory() && addresses.contains(&self.options.address) {
            self.loss.has_dropped |= self.loss.listed.iter().any(|address| !addresses.contains(address));
            self.loss.listed = addresses.to_vec();
        }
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
        let (configuration, members) = (raft.configuration(), self.members());
        let may_run = |id| configuration.get(id).is_some_and(|voter| !self.has_ended(voter, &members));
        let is_lost = !configuration.is_quorum(may_run) && !mutant!(LostClusterKept);
        // Too few nodes would gain nothing. A firewall that refuses connections may have cut them off.
        if is_lost && self.bootstrap.as_ref().is_some_and(Bootstrap::could_found_anew) {
            sometimes(Situation::LostClusterGivenUp);
            let reason = "most voters are gone, and the data was in memory; an empty cluster forms once this node has \
                          restarted";
            self.fail(reason.to_owned());
        }
    }

    /// Whether the process of this voter is known to have ended.
    fn has_ended(&self, voter: &ConfiguredNode, members: &[Member]) -> bool {
        let member = members.iter().find(|member| member.id == voter.id);
        match member.map(|member| member.state) {
            Some(MemberState::Alive | MemberState::Suspect) => member.is_some_and(|member| !member.meta.consensus),
            Some(MemberState::Left) => true,
            Some(MemberState::Dead) | None => {
                let address = self.links.contacts().get(&voter.id).map(|contact| contact.address);
                let has_its_place = |other: &Member| other.name == voter.name || Some(other.address) == address;
                let is_listed = address.is_some_and(|address| self.loss.listed.contains(&address));
                members.iter().any(|other| other.state == MemberState::Alive && has_its_place(other))
                    || self.links.is_vacant(voter.id)
                    || self.loss.has_dropped && !is_listed
                    || mutant!(SilenceTakenForLoss)
            }
        }
    }
}
