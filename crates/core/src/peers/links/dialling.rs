//! Opens the outbound links (connections to peers), and handles the timeouts of all links.
//!
//! A *target* is a node that needs a link, or a listed address that may lead to one. A link is closed if its handshake
//! takes too long, or if it stays silent while a *trial* connection to the same peer works (`peers/echoes.rs`).

use std::net::SocketAddr;

use super::address_book::{Contact, FAILURES_UNTIL_UNREACHABLE, Target};
use super::table::{Link, LinkEvent, LinkState, Links};
use crate::base::situations::{Situation, sometimes};
use crate::base::sorted::{VecMap, VecSet};
use crate::base::time::earliest;
use crate::io::{Lane, LinkEnd, LinkId, Output};
use crate::peers::echoes::EchoAction;
use crate::wire::message::{Hello, PeerMessage};
use crate::{Instant, NodeId};

/// The address book, for the other parts of the node.
impl Links {
    pub(crate) fn is_port_closed(&self, peer: NodeId) -> bool {
        self.book.is_port_closed(peer)
    }

    pub(crate) fn contacts(&self) -> &VecMap<NodeId, Contact> {
        self.book.contacts()
    }

    pub(crate) fn learn(&mut self, now: Instant, id: NodeId, contact: Contact) {
        self.book.learn(now, id, contact, self.is_up(id));
    }

    /// Sets the nodes that need a link. Links to other nodes stay until they end or must make room.
    pub(crate) fn set_targets(&mut self, targets: VecSet<NodeId>, configured: VecSet<NodeId>) {
        self.book.set_targets(targets);
        self.configured = configured;
    }

    pub(crate) fn add_addresses(&mut self, now: Instant, addresses: impl IntoIterator<Item = SocketAddr>) {
        self.book.add_addresses(now, addresses);
    }

    pub(crate) fn retain_addresses(&mut self, is_kept: impl Fn(&SocketAddr) -> bool) {
        self.book.retain_addresses(is_kept);
    }

    /// Whether this node has a link to the node at `address`, or knows from its last dial that it will get none.
    pub(crate) fn has_answered(&self, address: SocketAddr) -> bool {
        let leads_there = |link: &Link| matches!(link.state, LinkState::Outbound { to, .. } if to == address);
        self.book.has_declined(address)
            || self.book.addresses.get(&address).is_some_and(|owner| owner.is_some_and(|owner| self.is_up(owner)))
            || self.links.values().any(leads_there)
    }
}

impl Links {
    /// Closes all links and dials again, because only a greeting carries this node's new id, cluster or metadata.
    pub(crate) fn restart(&mut self, now: Instant) {
        let links: Vec<LinkId> = self.links.keys().copied().collect();
        for link in links {
            self.close(link);
        }
        self.book.retry_all_now(now);
    }

    /// Closes links whose peer has not proved itself in time, and dials the targets that are due.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        let late: Vec<LinkId> =
            self.links.iter().filter(|(_, l)| l.deadline.is_some_and(|at| at <= now)).map(|(id, _)| *id).collect();
        for id in late {
            sometimes(Situation::ProofLate);
            self.count_drop("a link on which the peer did not prove itself in time");
            self.note_outcome_of_dial(id, false);
            self.pause_after_failure(now, id);
            self.close(id);
        }
        for (peer, step) in self.echoes.handle_timeout(now, &self.book.targets) {
            let Some(&link) = self.outbound.get(&peer) else { continue };
            match step {
                EchoAction::Echo => self.send_on(link, Lane::Control, &PeerMessage::Echo(now)),
                EchoAction::Trial { is_first } => {
                    if is_first {
                        self.probe_inbound(peer);
                    }
                    self.begin_trial(now, link);
                }
                EchoAction::Replace => {
                    self.count_drop("a link that was silent, although a new connection worked");
                    self.close(link);
                }
            }
        }
        for (target, to) in self.due(now) {
            self.dial(now, target, to);
        }
    }

    /// Sends a keepalive on the link from a silent peer. Its machine may be gone, and TCP notices that soon only on a
    /// connection with unacknowledged bytes.
    fn probe_inbound(&mut self, peer: NodeId) {
        let is_of_peer = |link: &Link| matches!(&link.state, LinkState::Inbound { hello, .. } if hello.from == peer);
        let inbound = self.links.iter().find(|(_, link)| is_of_peer(link)).map(|(id, _)| *id);
        inbound.into_iter().for_each(|link| self.send_on(link, Lane::Control, &PeerMessage::Receipt(0)));
    }

    fn begin_trial(&mut self, now: Instant, silent: LinkId) {
        let Some(&Link { state: LinkState::Outbound { peer, to, .. }, .. }) = self.links.get(&silent) else { return };
        let is_under_way = |link: &Link| matches!(link.state, LinkState::Trial { peer: other } if other == peer);
        if !self.links.values().any(is_under_way) && self.has_room_to_dial(Target::Node(peer)) {
            self.connect(now, to, LinkState::Trial { peer });
        }
    }

    /// Returns the deadline of the links, or `other` if that is earlier. Knowing `other` saves the search for the
    /// address of a dial that is due later anyway.
    pub(crate) fn earliest_timeout(&self, other: Option<Instant>) -> Option<Instant> {
        let mut due =
            earliest([other, self.echoes.poll_timeout(), self.links.values().filter_map(|link| link.deadline).min()]);
        self.for_each_unlinked(|target| {
            let next = self.book.next_attempt(target);
            if due.is_none_or(|due| next < due) && self.address_to_dial(target).is_some() {
                due = Some(next);
            }
        });
        due
    }

    fn due(&self, now: Instant) -> Vec<(Target, SocketAddr)> {
        let mut due = Vec::new();
        self.for_each_unlinked(|target| {
            if self.book.next_attempt(target) <= now {
                due.extend(self.address_to_dial(target).map(|to| (target, to)));
            }
        });
        due
    }

    /// Visits the targets that have no link.
    fn for_each_unlinked(&self, mut visit: impl FnMut(Target)) {
        // A shortcut for the usual case, in which each target has a link. Both lists are sorted.
        if !self.book.targets.iter().eq(self.outbound.keys()) {
            self.book.targets.iter().filter(|id| !self.is_up(**id)).for_each(|id| visit(Target::Node(*id)));
        }
        for (&address, owner) in self.book.addresses.iter() {
            if !owner.is_some_and(|owner| self.is_up(owner)) {
                visit(Target::Address(address));
            }
        }
    }

    /// `None` if the address is unknown or is being dialled, or if a listed address is reached in another way.
    fn address_to_dial(&self, target: Target) -> Option<SocketAddr> {
        // The *owner* of a listed address is the node that last greeted there.
        let owner_of = |address| self.book.addresses.get(&address).copied().flatten();
        let (address, owner) = match target {
            Target::Node(id) => (self.book.address_of(id)?, None),
            Target::Address(address) => (address, owner_of(address)),
        };
        let is_under_way = self.links.values().any(|link| match link.state {
            // A peer that gets a second link closes the first one. So only one of its addresses may be dialled.
            LinkState::Dialling { to, expected, .. } => {
                to == address || owner.is_some() && owner == expected.or_else(|| owner_of(to))
            }
            LinkState::Outbound { to, .. } => target == Target::Address(to),
            _ => false,
        });
        (!is_under_way).then_some(address)
    }

    fn dial(&mut self, now: Instant, target: Target, to: SocketAddr) {
        let failures = self.book.failures(target);
        // Set the next attempt even if there is no room now. A deadline in the past would keep the node awake.
        self.book.pause(now, target, failures + 1);
        if !self.has_room_to_dial(target) {
            return;
        }
        let expected = if let Target::Node(id) = target { Some(id) } else { None };
        // Report this only once in a series of failures.
        if failures == FAILURES_UNTIL_UNREACHABLE {
            self.events.extend(expected.map(LinkEvent::Unreachable));
        }
        self.connect(now, to, LinkState::Dialling { expected, to, up: false });
    }

    fn connect(&mut self, now: Instant, to: SocketAddr, state: LinkState) {
        // Dialled links have odd ids, because the host gives even ones to accepted links.
        self.last_dialled = if self.last_dialled == 0 { 1 } else { self.last_dialled + 2 };
        let link = LinkId(self.last_dialled);
        self.links.insert(link, Link::unproven(now, state));
        self.outputs.push_back(Output::Connect { link, to });
    }

    pub(crate) fn handle_connected(&mut self, link: LinkId, hello: Hello) {
        let first = match self.links.get_mut(&link).map(|link| &mut link.state) {
            Some(LinkState::Dialling { expected, up, .. }) => {
                *up = true;
                PeerMessage::Hello(Box::new(Hello { to: *expected, ..hello }))
            }
            // A trial only needs some answer, so the time in its ping does not matter.
            Some(LinkState::Trial { .. }) => PeerMessage::Echo(Instant::ZERO),
            _ => return self.outputs.push_back(Output::Close(link)),
        };
        self.send_on(link, Lane::Control, &first);
    }

    pub(crate) fn handle_disconnected(&mut self, now: Instant, link: LinkId, end: LinkEnd) {
        self.note_outcome_of_dial(link, end != LinkEnd::Failed);
        self.pause_after_failure(now, link);
        if let Some(target) = self.target_of(link) {
            self.book.set_port_closed(target, end == LinkEnd::Refused);
        }
        self.forget(link);
    }

    /// Does nothing unless `link` is still being dialled.
    pub(super) fn note_outcome_of_dial(&mut self, link: LinkId, has_declined: bool) {
        if let Some(&Link { state: LinkState::Dialling { to, .. }, .. }) = self.links.get(&link) {
            self.book.set_declined(to, has_declined);
        }
    }

    fn target_of(&self, link: LinkId) -> Option<Target> {
        match self.links.get(&link)?.state {
            LinkState::Dialling { expected: Some(id), .. } => Some(Target::Node(id)),
            LinkState::Dialling { expected: None, to, .. } => Some(Target::Address(to)),
            LinkState::Outbound { peer, .. } => Some(Target::Node(peer)),
            _ => None,
        }
    }

    pub(super) fn pause_after_failure(&mut self, now: Instant, link: LinkId) {
        if let Some(target) = self.target_of(link) {
            // `dial` has already counted this attempt. A link that had worked has no count, and gets the first pause.
            self.book.pause(now, target, self.book.failures(target).max(1));
        }
    }

    pub(super) fn pause_after_wrong_peer(&mut self, now: Instant, link: LinkId) {
        if let Some(target) = self.target_of(link) {
            self.book.pause_after_wrong_peer(now, target);
        }
    }
}
