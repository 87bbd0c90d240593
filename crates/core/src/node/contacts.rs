//! Decides to which peers a node needs links (stream connections), and which peers it saves for its next start.

use std::net::SocketAddr;

use crate::base::sorted::VecSet;
use crate::context::Context;
use crate::group::Group;
use crate::io::{Member, MemberState, Output};
use crate::log::storage::KnownPeer;
use crate::peers::generations::Generations;
use crate::peers::topics::Topics;
use crate::{NodeId, Nonce};

/// The most peers that are saved on disk. The same limit holds for links to peers outside the configuration.
const PEERS_MAX: usize = 64;

/// Links are needed to the nodes of the configuration, and to peers that dialled this node, because they need answers.
/// While no leader is known, this node also needs links to members that may know the leader. With a static list, linked
/// members keep their links. An application that sends messages needs links to all members. `recovered` is a member
/// that is said to belong to a recovered cluster.
pub(super) fn update_link_targets(cx: &mut Context, group: &Group, topics: &Topics, recovered: Option<NodeId>) {
    let configuration = group.raft().into_iter().flat_map(|raft| raft.configuration().nodes());
    let configured: VecSet<NodeId> = configuration.map(|node| node.id).collect();
    let mut targets: VecSet<NodeId> = cx.links().inbound_peers().take(PEERS_MAX).collect();
    targets.extend(configured.iter().copied());
    if group.raft().is_some() {
        targets.extend(recovered);
    }
    // `strangers_max` limits the links outside the configuration. One of them stays free for a node that wants to join.
    targets.extend(topics.targets(cx.options().strangers_max.saturating_sub(1)));
    if let (Some(swim), None, Some(_)) = (cx.membership().swim(), group.leader(), &cx.options().consensus) {
        // This node takes part in consensus, but knows no leader.
        let present = |m: &Member| matches!(m.state, MemberState::Alive | MemberState::Suspect);
        let members = swim.members().filter(|m| m.meta.consensus && present(m));
        targets.extend(members.map(|m| m.id).take(PEERS_MAX));
    }
    // With a static list, a member counts as alive only while it has a link. A member without one is found by the
    // addresses of the list, or dials this node.
    targets.extend(cx.membership().listed().filter(|id| cx.links().is_up(*id)));
    targets.remove(&cx.id());
    cx.links_mut().set_targets(targets, configured);
}

/// The peer addresses on disk, with which a restarted node finds its cluster without seeds.
pub(super) struct SavedPeers(pub(super) Vec<KnownPeer>);

impl SavedPeers {
    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.0.iter().map(|peer| peer.address).collect()
    }

    pub(super) fn update(&mut self, cx: &mut Context, group: &Group, generations: &Generations) {
        // After consensus has stopped, the configuration is unknown. The next start needs all saved generations.
        if cx.options().consensus.is_none() || group.has_failed() {
            return;
        }
        // Once a cluster exists, save only its configured nodes. Before that, save the peers that this node reached.
        // Nodes outside the configuration must not take their place, cause writes, or add unproven addresses.
        let is_needed = |id: NodeId| match group.raft() {
            Some(raft) => raft.configuration().contains(id),
            None => cx.links().is_up(id),
        };
        let known = cx.links().contacts().iter().filter(|(id, _)| **id != cx.id() && is_needed(**id));
        let peers: Vec<KnownPeer> = known
            .map(|(&id, contact)| {
                // The count of the peer's starts and the random id of its process reveal a copied data directory later.
                // The nonce 0 means that the peer has not greeted this node.
                let (generation, nonce) = generations.latest(id).unwrap_or((contact.generation, Nonce(0)));
                KnownPeer { id, name: contact.name.clone(), address: contact.address, generation, nonce }
            })
            .take(PEERS_MAX)
            .collect();
        if peers != self.0 {
            self.0.clone_from(&peers);
            cx.output(Output::RememberPeers(peers));
        }
    }
}
