//! Detects that a cluster without disks has lost its data, because most of its voters have ended. Its other nodes must
//! then stop, or they would keep all new nodes waiting for a leader (rule 48).
//!
//! Silence proves no loss: the majority may work behind a partition, and a second cluster would grant the same locks.
//! So a node gives up only on evidence that the processes of the voters have ended.
//!
//! *Discovery* is the lookup of the seeds, for example in DNS.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use super::other_clusters::ClusterEnd;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::base::sorted::VecMap;
use crate::context::Context;
use crate::group::Group;
use crate::io::{Member, MemberState, Output};
use crate::log::configuration::ConfiguredNode;
use crate::{Instant, NodeId};

/// A node first waits this long for a leader. Its configuration may be old, and a voter that has left may still run.
const LEADERLESS_MIN: Duration = Duration::from_secs(10);
const POLL_EVERY: Duration = Duration::from_secs(1);
const ADDRESSES_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct MajorityLossDetector {
    leaderless_since: Instant,
    next_poll: Option<Instant>,
    /// The latest answer of discovery.
    listed: Vec<SocketAddr>,
    /// The nodes whose address discovery has stopped listing, as a Kubernetes service does for a deleted pod.
    dropped: VecMap<NodeId, SocketAddr>,
    /// The addresses at which nodes of other clusters have spoken, since this node has had no leader.
    foreign: RecentAddresses,
}

/// The latest addresses.
#[derive(Debug, Default)]
struct RecentAddresses(VecDeque<SocketAddr>);

impl RecentAddresses {
    fn add(&mut self, address: SocketAddr) {
        self.0.retain(|known| *known != address);
        self.0.truncate(ADDRESSES_MAX - 1);
        self.0.push_front(address);
    }
}

/// The evidence that the process of a voter has ended.
#[derive(PartialEq)]
enum Evidence {
    None,
    /// Its host refuses connections. A firewall may do that, too.
    Refusal,
    /// The voter has left or stopped its consensus, another node has its name or address, or discovery has dropped it.
    Certain,
}

impl MajorityLossDetector {
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.next_poll
    }

    /// Call this when consensus begins, and when the leader changes.
    pub(super) fn watch(&mut self, cx: &Context, group: &Group) {
        self.leaderless_since = cx.now();
        self.foreign.0.clear();
        self.next_poll = (cx.is_in_memory() && group.leader().is_none()).then(|| cx.now() + LEADERLESS_MIN);
    }

    /// Records the latest answer of discovery, and which known nodes it no longer lists.
    pub(super) fn note_listed(&mut self, cx: &Context, addresses: &[SocketAddr]) {
        // An answer without this node's own address is probably incomplete.
        if follows_discovery(cx) && addresses.contains(&cx.options().address) {
            let MajorityLossDetector { listed, dropped, .. } = self;
            let contacts = cx.links().contacts();
            let is_dropped = |address: &SocketAddr| listed.contains(address) && !addresses.contains(address);
            for (id, contact) in contacts.iter().filter(|(_, contact)| is_dropped(&contact.address)) {
                dropped.insert(*id, contact.address);
            }
            dropped.retain(|id, address| contacts.contains_key(id) && !addresses.contains(address));
            *listed = addresses.to_vec();
        }
    }

    /// Discovery can drop only an address that it has listed. So this node asks as soon as a member has a new one.
    pub(super) fn note_arrival(&mut self, cx: &mut Context, member: &Member) {
        // Old gossip can revive an ended voter for a moment. Discovery drops its address only once, so a node without
        // a leader must keep this evidence.
        if self.next_poll.is_none() {
            self.dropped.remove(&member.id);
        }
        if follows_discovery(cx) && cx.membership().swim().is_some() && !self.listed.contains(&member.address) {
            cx.output(Output::Discover);
        }
    }

    pub(super) fn note_foreign(&mut self, address: SocketAddr) {
        self.foreign.add(address);
    }

    pub(super) fn handle_timeout(&mut self, cx: &Context, group: &Group) -> Option<ClusterEnd> {
        self.next_poll.take_if(|at| *at <= cx.now())?;
        let raft = group.raft()?;
        let consensus = cx.options().consensus.as_ref()?;
        let uuid = cx.uuid()?;
        self.next_poll = Some(cx.now() + POLL_EVERY);
        // A node without data loses nothing. It gives up its id after a while, and waits to be invited again.
        if !group.has_data() {
            let patience_with_missing_nodes = consensus.bootstrap.release;
            let has_waited = cx.now().since(self.leaderless_since) >= patience_with_missing_nodes;
            return has_waited.then_some(ClusterEnd::JoinAnew(uuid));
        }
        let bootstrap = cx.bootstrap()?;
        let configuration = raft.configuration();
        let members = cx.members();
        let with = |evidence: Evidence| {
            let voters = configuration.nodes().iter().filter(|node| configuration.is_voter(node.id));
            voters
                .filter(|voter| self.evidence(cx, voter, &members) == evidence)
                .map(|voter| voter.id)
                .collect::<Vec<_>>()
        };
        // A supervisor starts a new node for each one that has ended, and a firewall does not. So a refused connection
        // counts only if a new node has appeared for it.
        let mut ended = with(Evidence::Certain);
        ended.extend(with(Evidence::Refusal).into_iter().take(bootstrap.newcomers()));
        let is_lost = !configuration.is_quorum(|voter| !ended.contains(&voter)) && !mutant!(LostClusterKept);
        // Without enough nodes for a new cluster, or one that has formed already, a stop would gain nothing.
        if !is_lost || !bootstrap.could_found_anew() && self.foreign.0.is_empty() {
            return None;
        }
        sometimes(Situation::LostClusterGivenUp);
        let reason =
            "most voters are gone, and the data was in memory; an empty cluster forms once this node has restarted";
        Some(ClusterEnd::Fail(reason.to_owned()))
    }

    fn evidence(&self, cx: &Context, voter: &ConfiguredNode, members: &[Member]) -> Evidence {
        let member = members.iter().find(|member| member.id == voter.id);
        if let Some(member) = member.filter(|member| member.state != MemberState::Dead) {
            let has_ended = member.state == MemberState::Left || !member.meta.consensus;
            return if has_ended { Evidence::Certain } else { Evidence::None };
        }
        let address = cx.links().contacts().get(&voter.id).map(|contact| contact.address);
        let has_its_place = |other: &Member| other.name == voter.name || Some(other.address) == address;
        let MajorityLossDetector { dropped, foreign, .. } = self;
        if members.iter().any(|other| other.state == MemberState::Alive && has_its_place(other))
            || address.is_some_and(|address| dropped.get(&voter.id) == Some(&address) || foreign.0.contains(&address))
            || mutant!(SilenceTakenForLoss)
        {
            Evidence::Certain
        } else if cx.links().is_port_closed(voter.id) {
            Evidence::Refusal
        } else {
            Evidence::None
        }
    }
}

/// Whether a node counts as ended when discovery no longer lists it. Many name servers answer with only some addresses,
/// for example eight, so the operator must declare the answers complete.
fn follows_discovery(cx: &Context) -> bool {
    cx.is_in_memory() && (cx.is_discovery_complete() || mutant!(PartialAnswerBelieved))
}
