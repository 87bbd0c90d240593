//! The node's view of its members, behind one interface for both sources: SWIM gossip, or the *roster* of a static
//! address list, which relies on connections instead.
//!
//! [`Members`] also encodes and decodes SWIM's datagrams, and filters the events for the application. A *link* is a
//! connection to a peer, and a *greeting* is its first message, in which the peer describes itself.

use std::net::SocketAddr;

use bytes::Bytes;

use super::flaps::Flaps;
use super::missing::{Missing, Step};
use super::removed::Removed;
use super::roster::{Roster, member_from_greeting};
use crate::base::random::Random;
use crate::base::time::earliest;
use crate::io::options::{Membership, NodeOptions};
use crate::io::outbox::Outbox;
use crate::io::warnings::Subject;
use crate::io::{Event, Member, MemberState, Meta, Output};
use crate::log::storage::Identity;
use crate::peers::links::{Contact, Links};
use crate::raft::Raft;
use crate::swim::{self, Swim};
use crate::wire::message::Hello;
use crate::wire::{Codec, Envelope, cluster_tag, decode_announcement, decode_datagram, encode_datagram, sizer};
use crate::{ClusterUuid, Instant, NodeId};

pub(crate) struct Members {
    protocol: Protocol,
    /// The nodes that the Raft configuration no longer has, which are shown as having left.
    removed: Removed,
    /// Damps the events of members that are suspected again and again.
    flaps: Flaps,
    /// The peers that have a link, although SWIM does not see them.
    missing: Missing,
    /// This node has told the members that it stops, and no member has acknowledged that yet.
    awaits_goodbye: bool,
    /// The metadata has changed since this node sent its greetings, so a peer without gossip does not know it.
    is_greeting_outdated: bool,
}

enum Protocol {
    Swim(Box<Swim>),
    Roster(Roster),
}

impl Members {
    pub(crate) fn new(options: &NodeOptions, identity: &Identity, rng: &mut Random, now: Instant) -> Self {
        // The `None` is the cluster, which is not known yet. A static list has no SWIM, and gets the roster.
        let protocol = new_swim(options, identity, None, rng, now)
            .unwrap_or_else(|| Protocol::Roster(Roster::new(options.strangers_max)));
        Members {
            protocol,
            removed: Removed::default(),
            flaps: Flaps::default(),
            missing: Missing::default(),
            awaits_goodbye: false,
            is_greeting_outdated: false,
        }
    }

    /// This node has a new id, so SWIM starts again with an empty table. `cluster` is the one that its gossip names.
    pub(crate) fn rename(
        &mut self,
        options: &NodeOptions,
        identity: &Identity,
        cluster: Option<ClusterUuid>,
        rng: &mut Random,
        now: Instant,
    ) {
        if let Some(swim) = new_swim(options, identity, cluster, rng, now) {
            self.protocol = swim;
        }
    }

    /// All members, including this node.
    pub(crate) fn list(&self, options: &NodeOptions, identity: &Identity, now: Instant) -> Vec<Member> {
        let show = |member| self.removed.show(member);
        match &self.protocol {
            Protocol::Swim(swim) => swim.members().map(show).collect(),
            Protocol::Roster(roster) => {
                let own = Member {
                    id: identity.node,
                    name: options.name.clone(),
                    address: options.address,
                    generation: identity.generation,
                    meta: options.meta.clone(),
                    state: MemberState::Alive,
                    restarting: false,
                    joined_at: Instant::ZERO,
                    last_seen: now,
                };
                roster.members().cloned().map(show).chain([own]).collect()
            }
        }
    }

    /// `None` with a static list.
    pub(crate) fn swim(&self) -> Option<&Swim> {
        match &self.protocol {
            Protocol::Swim(swim) => Some(swim),
            Protocol::Roster(_) => None,
        }
    }

    /// A member as gossip describes it. `None` with a static list.
    pub(crate) fn gossiped(&self, id: NodeId) -> Option<Member> {
        self.swim()?.member(id)
    }

    /// A peer as its greeting describes it, if it has a link although SWIM does not know it or counts it as dead.
    pub(crate) fn only_linked(&self, peer: NodeId, links: &Links) -> Option<Member> {
        if self.swim()?.misses(peer) {
            Some(member_from_greeting(links.proven_greeting(peer)?, Instant::ZERO))
        } else {
            None
        }
    }

    /// The members of a static list that this node has met.
    pub(crate) fn listed(&self) -> impl Iterator<Item = NodeId> {
        let roster = if let Protocol::Roster(roster) = &self.protocol { Some(roster) } else { None };
        roster.into_iter().flat_map(Roster::members).map(|member| member.id)
    }

    /// Does nothing with a static list.
    pub(crate) fn feed_swim(&mut self, now: Instant, input: swim::Input) {
        if let Protocol::Swim(swim) = &mut self.protocol {
            swim.handle(now, input);
        }
    }

    pub(crate) fn poll_swim_output(&mut self) -> Option<swim::Output> {
        match &mut self.protocol {
            Protocol::Swim(swim) => swim.poll_output(),
            Protocol::Roster(_) => None,
        }
    }

    /// `None` with gossip.
    pub(crate) fn take_roster_events(&mut self) -> Option<Vec<Event>> {
        self.roster().map(Roster::take_events)
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let protocol = match &self.protocol {
            Protocol::Swim(swim) => swim.poll_timeout(),
            Protocol::Roster(roster) => roster.poll_timeout(),
        };
        earliest([protocol, self.flaps.poll_timeout()])
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant, links: &Links, outbox: &mut Outbox) {
        match &mut self.protocol {
            Protocol::Swim(swim) => swim.handle(now, swim::Input::Timeout),
            Protocol::Roster(roster) => {
                roster.handle_timeout(now, |id| links.is_up(id) || links.proven_greeting(id).is_some());
            }
        }
        self.flaps.handle_timeout(now).for_each(|event| outbox.event(event));
    }

    /// Takes addresses at which members may run.
    pub(crate) fn add_addresses(&mut self, now: Instant, addresses: Vec<SocketAddr>, links: &mut Links) {
        match &mut self.protocol {
            Protocol::Swim(swim) => swim.handle(now, swim::Input::Discovered(addresses)),
            Protocol::Roster(_) => links.add_addresses(now, addresses),
        }
    }

    /// Fails with the reason why the datagram is dropped.
    pub(crate) fn on_datagram(
        &mut self,
        now: Instant,
        identity: &Identity,
        from: SocketAddr,
        bytes: &Bytes,
    ) -> Result<(), String> {
        let Protocol::Swim(swim) = &mut self.protocol else { return Ok(()) };
        let decoded = decode_datagram(cluster_tag(&identity.cluster_id), bytes);
        let (Envelope { sender, generation, .. }, message) =
            decoded.map_err(|reason| format!("datagram: {reason:?}"))?;
        swim.handle(now, swim::Input::Message { from, sender, generation, bytes: bytes.len(), message });
        Ok(())
    }

    /// Handles the multicast datagram by which a node makes its address known. Fails with the reason why it is dropped.
    pub(crate) fn on_announcement(
        &mut self,
        now: Instant,
        identity: &Identity,
        from: SocketAddr,
        bytes: &Bytes,
        links: &mut Links,
    ) -> Result<(), String> {
        let decoded = decode_announcement(cluster_tag(&identity.cluster_id), bytes);
        let announcement = decoded.map_err(|reason| format!("announcement: {reason:?}"))?;
        let address = SocketAddr::new(from.ip(), announcement.port);
        match &mut self.protocol {
            // Multicast also delivers a node's own announcements.
            _ if announcement.node == identity.node => {}
            Protocol::Swim(swim) => swim.handle(now, swim::Input::Announced { address, bytes: bytes.len() }),
            Protocol::Roster(_) => links.add_addresses(now, [address]),
        }
        Ok(())
    }

    /// Encodes a message of SWIM, padded to `bytes_min`.
    pub(crate) fn datagram(
        &self,
        codec: Codec,
        identity: &Identity,
        to: SocketAddr,
        message: &swim::Message,
        bytes_min: usize,
    ) -> Output {
        let generation = self.swim().map_or(identity.generation, Swim::generation);
        let envelope = Envelope { cluster_tag: cluster_tag(&identity.cluster_id), sender: identity.node, generation };
        Output::Datagram { to, bytes: encode_datagram(codec, &envelope, message, bytes_min) }
    }

    /// A peer has sent its greeting. `is_foreign` says that it belongs to another cluster.
    pub(crate) fn on_greeting(&mut self, now: Instant, hello: &Hello, is_foreign: bool, links: &Links) {
        match self.roster() {
            Some(roster) if is_foreign => roster.forget(hello.from),
            Some(roster) => roster.on_greeting(now, hello, || links.linked()),
            None => {}
        }
    }

    pub(crate) fn on_peer_message(&mut self, now: Instant, peer: NodeId) {
        self.roster().into_iter().for_each(|roster| roster.on_message(now, peer));
    }

    /// `peer` has sent a message on its link. If SWIM does not know it or counts it as dead, this pings it from time to
    /// time, and warns if the pings get no answer.
    pub(crate) fn maybe_look_for(&mut self, now: Instant, peer: NodeId, links: &mut Links, outbox: &mut Outbox) {
        let Protocol::Swim(swim) = &mut self.protocol else { return };
        if !swim.misses(peer) {
            return self.missing.on_found(peer);
        }
        if !links.is_up(peer) {
            return;
        }
        let Some(Contact { name, address, .. }) = links.contacts().get(&peer) else { return };
        let Some(step) = self.missing.on_heard(now, peer) else { return };
        // SWIM answers an announcement with one ping of at most `bytes`.
        swim.handle(now, swim::Input::Announced { address: *address, bytes: swim::QUESTION_BYTES_MIN });
        if step == Step::PingAndWarn {
            let text = format!(
                "{name} is connected, but answers no probe at {address}: open UDP port {} in both directions",
                address.port()
            );
            outbox.warn_of(now, Subject::Refused, text);
            // No gossip reaches that peer, so it needs a new greeting. `restart` closes all links and dials again.
            if std::mem::take(&mut self.is_greeting_outdated) {
                links.restart(now);
            }
        }
    }

    pub(crate) fn on_link_lost(&mut self, now: Instant, peer: NodeId) {
        self.roster().into_iter().for_each(|roster| roster.on_link_lost(now, peer));
    }

    /// Publishes new metadata of this node.
    pub(crate) fn advertise(&mut self, now: Instant, meta: &Meta, links: &mut Links) {
        match &mut self.protocol {
            Protocol::Swim(swim) => {
                self.is_greeting_outdated |= meta.http.is_some();
                swim.handle(now, swim::Input::SetMeta(meta.clone()));
            }
            // Without gossip, only the greeting on a new link carries the metadata.
            Protocol::Roster(_) => links.restart(now),
        }
    }

    /// Tells the members that this node leaves the cluster, or when it will be back.
    pub(crate) fn say_goodbye(&mut self, now: Instant, options: &NodeOptions, is_leaving: bool) {
        // `options.returns` says that this node keeps its data across a stop.
        let returns = options.returns && !is_leaving;
        let goodbye =
            if returns { swim::Input::Restarting { for_: options.restart_within } } else { swim::Input::Leave };
        self.awaits_goodbye = self.swim().is_some();
        self.feed_swim(now, goodbye);
    }

    pub(crate) fn on_goodbye_acknowledged(&mut self) {
        self.awaits_goodbye = false;
    }

    pub(crate) fn awaits_goodbye(&self) -> bool {
        self.awaits_goodbye
    }

    /// Hides an event about a node that was removed.
    pub(crate) fn unless_removed(&mut self, event: Event) -> Option<Event> {
        self.removed.filter(event)
    }

    /// Holds back an event about a member that flaps.
    pub(crate) fn unless_flapping(&mut self, now: Instant, event: Event) -> Option<Event> {
        self.flaps.damp(now, event)
    }

    /// Returns an event for each member that the log has removed since the last call.
    pub(crate) fn newly_removed(
        &mut self,
        raft: &Raft,
        options: &NodeOptions,
        identity: &Identity,
        now: Instant,
    ) -> Vec<Event> {
        if !self.removed.needs_check(raft) {
            return Vec::new();
        }
        self.removed.find_newly_removed(raft, identity.node, self.list(options, identity, now))
    }

    /// The warning about a peer that accepts no connection, if it answers probes.
    pub(crate) fn closed_port(&self, peer: NodeId) -> Option<String> {
        let runs = |member: &Member| member.state == MemberState::Alive && !member.restarting;
        let Member { name, address, .. } = self.gossiped(peer).filter(runs)?;
        Some(format!(
            "{name} is alive, but accepts no connection at {address}: open TCP port {}, and give all nodes the same \
             transport (SLIMCLUSTER_TRANSPORT)",
            address.port()
        ))
    }

    fn roster(&mut self) -> Option<&mut Roster> {
        match &mut self.protocol {
            Protocol::Swim(_) => None,
            Protocol::Roster(roster) => Some(roster),
        }
    }
}

/// The warning about a new member that has the name of a living one.
pub(crate) fn equal_names(members: &[Member], joined: &Member) -> Option<String> {
    // After a restart with an empty disk, a node has another id at the same address.
    let is_equal = |other: &&Member| {
        (other.name == joined.name && other.address != joined.address)
            && (other.state == MemberState::Alive && !other.restarting)
    };
    let other = members.iter().find(is_equal)?;
    Some(format!(
        "two members are named {:?}, at {} and at {}: give each node its own name (SLIMCLUSTER_NAME), unless one replaces the other",
        joined.name, other.address, joined.address
    ))
}

fn new_swim(
    options: &NodeOptions,
    identity: &Identity,
    cluster: Option<ClusterUuid>,
    rng: &mut Random,
    now: Instant,
) -> Option<Protocol> {
    let Membership::Swim(swim_options) = &options.membership else { return None };
    let local = swim::Local {
        id: identity.node,
        name: options.name.clone(),
        address: options.address,
        generation: identity.generation,
        meta: options.meta.clone(),
    };
    let mut swim = Swim::new(swim_options.clone(), local, sizer(options.codec), rng.next(), now);
    swim.handle(now, swim::Input::SetCluster(cluster));
    Some(Protocol::Swim(Box::new(swim)))
}
