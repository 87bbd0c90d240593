//! Links: which nodes this node dials, and what the peers have proved.
//!
//! Each node dials every peer that it needs, sends on the links that it dialled, and receives on those that others
//! dialled. So two nodes never have to agree on which of two connections to keep. A link begins with `Hello`, answered
//! by `Welcome` or `Refused`. No other message counts before that.
//!
//! A greeting proves only that the peer knows the cluster id, which is no secret. So every peer outside this node's
//! configuration is a *guest*. Guests, unproven links and dialled links each have a limit, at which an older link makes
//! room. Nodes of the configuration are always let in and always dialled.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;

use super::echoes::{Echoes, Step};
use super::message::{Hello, PROTOCOL_OF_ECHOES, Pace, PeerMessage, Piece, Refusal};
use super::releases;
use crate::io::{Lane, LinkId, Output};
use crate::mutants::mutant;
use crate::outbox::Outbox;
use crate::random::Random;
use crate::situations::{Situation, sometimes, sometimes_if};
use crate::sorted::{VecMap, VecSet};
use crate::time::earliest;
use crate::warnings::Subject;
use crate::wire::{Assembler, Codec, MESSAGE_BYTES_MAX, decode_peer_message, encode_peer_message};
use crate::{ClusterUuid, Generation, Instant, NodeId, Nonce};

/// The peer of a new link must prove itself within this time, which allows for a slow connect and one round trip.
const PROOF_WITHIN: Duration = Duration::from_secs(3);
/// The shortest pause after a failed attempt. Each further failure doubles the pause.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The longest pause. A peer that comes back is found within about this time.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The pause after an address led to this node, another cluster, or a wrong node. The address may lead elsewhere later.
const PAUSE_STRANGER: Duration = Duration::from_secs(10);
/// The maximum number of links from one source that have sent nothing valid.
const SILENT_PER_SOURCE_MAX: usize = 16;
/// The same for links whose greeting must come next. Many members may share one address.
const OPENED_PER_SOURCE_MAX: usize = 64;
/// A guest makes room for another only after this time. Otherwise guests would push each other out continuously.
const GUEST_STAYS: Duration = Duration::from_secs(10);
/// The most bytes of unfinished messages of all guests together: eight of the longest messages.
const UNFINISHED_BYTES_MAX: usize = 8 * MESSAGE_BYTES_MAX;
/// The most nodes whose addresses are kept. At the limit, only those that need a link stay.
const CONTACTS_MAX: usize = 4_096;
/// The most listed addresses, which this node dials to find unknown nodes.
const ADDRESSES_MAX: usize = 256;
/// An address that failed this many times in a row, over several seconds, may be replaced by a new one.
const FAILURES_IN_VAIN: u32 = 8;
/// The most bytes of applications' messages on a link without a receipt. So they never fill the queue of the host,
/// which would close the link for Raft, too.
pub(crate) const WINDOW_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(crate) enum LinkEvent {
    /// The peer welcomed this node, which can now send messages to it.
    Up(Box<Hello>),
    /// A peer dialled this node and was welcomed.
    Heard(Box<Hello>),
    Down(NodeId),
    /// An inbound link is gone. Its peer may no longer need a link from this node.
    Unheard(NodeId),
    /// The link to this peer has room for more pieces.
    Room(NodeId),
    /// Many dials in a row have failed.
    Unreachable(NodeId),
    Warning(Subject, String),
    /// A peer has proved that this process runs on an old copy of its data directory.
    Outdated(String),
    /// This peer was refused, because its release cannot read the log.
    TooOld(NodeId, String),
}

/// The sender of a message, with the data of its greeting. This is a copy, because another process with the same id may
/// greet before the message is handled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sender {
    pub(crate) id: NodeId,
    pub(crate) uuid: Option<ClusterUuid>,
    pub(crate) generation: Generation,
    pub(crate) nonce: Nonce,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Contact {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) generation: Generation,
}

#[derive(Debug)]
struct Link {
    state: State,
    assembler: Assembler,
    deadline: Option<Instant>,
}

#[derive(Debug)]
enum State {
    /// `Hello` is sent when the connection is up.
    Dialling { expected: Option<NodeId>, to: SocketAddr, up: bool },
    /// The peer welcomed this node, and this node sends on the link. `unconfirmed` is the used part of the window.
    Outbound { peer: NodeId, nonce: Nonce, protocol: u32, to: SocketAddr, unconfirmed: usize },
    /// The peer has not greeted yet. `has_opened` means that it has at least sent what only a member can send, or a
    /// copy of that.
    Accepted { source: IpAddr, has_opened: bool },
    /// The peer has proved itself with `hello`, and this node receives on the link. It last sent something back at
    /// `answered`.
    Inbound { hello: Box<Hello>, since: Instant, answered: Instant, unconfirmed: usize },
    /// Carries one echo to a peer whose outbound link is silent.
    Trial { peer: NodeId },
}

impl State {
    /// Whether the refusal says that this process is outdated, and comes from a peer that can know it.
    fn believes(&self, refusal: &Refusal, own: &Hello) -> bool {
        let can_know = match self {
            State::Dialling { .. } => refusal.cluster_id == own.cluster_id,
            State::Inbound { hello, .. } => hello.uuid == own.uuid,
            _ => false,
        };
        can_know && refusal.outdated == Some(own.nonce)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Node(NodeId),
    Address(SocketAddr),
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    failures: u32,
    next: Instant,
    /// The host of the address has answered the last dial, and no process listens there.
    is_vacant: bool,
}

impl Attempt {
    fn first(now: Instant) -> Self {
        Attempt { failures: 0, next: now, is_vacant: false }
    }
}

// Invariant: `outbound[peer]` names a link in state `Outbound { peer, .. }`, and every such link is named there.
#[derive(Debug)]
pub(crate) struct Links {
    codec: Codec,
    /// Limits unproven links, links of guests, and dialled links, each kind separately.
    strangers_max: usize,
    rng: Random,
    last_dialled: u64,
    links: VecMap<LinkId, Link>,
    outbound: VecMap<NodeId, LinkId>,
    contacts: VecMap<NodeId, Contact>,
    /// The addresses of nodes in the latest reports of other members.
    reported: VecMap<NodeId, SocketAddr>,
    targets: VecSet<NodeId>,
    configured: VecSet<NodeId>,
    /// The listed addresses, and the node that greeted there. A node may have several addresses, but only one link.
    addresses: VecMap<SocketAddr, Option<NodeId>>,
    attempts: VecMap<Target, Attempt>,
    outputs: VecDeque<Output>,
    events: VecDeque<LinkEvent>,
    pub(crate) echoes: Echoes,
    /// Counts refused frames by reason.
    pub(crate) drops: VecMap<String, u64>,
}

impl Links {
    pub(crate) fn new(codec: Codec, strangers_max: usize, election_timeout: Duration, mut rng: Random) -> Self {
        Links {
            echoes: Echoes::new(election_timeout, rng.fork(0)),
            codec,
            strangers_max,
            rng,
            last_dialled: 0,
            links: VecMap::new(),
            outbound: VecMap::new(),
            contacts: VecMap::new(),
            reported: VecMap::new(),
            targets: VecSet::new(),
            configured: VecSet::new(),
            addresses: VecMap::new(),
            attempts: VecMap::new(),
            outputs: VecDeque::new(),
            events: VecDeque::new(),
            drops: VecMap::new(),
        }
    }

    /// Moves the outputs to the end of `outbox`.
    pub(crate) fn flush(&mut self, outbox: &mut Outbox) {
        outbox.append(&mut self.outputs);
    }

    pub(crate) fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    pub(crate) fn poll_event(&mut self) -> Option<LinkEvent> {
        self.events.pop_front()
    }

    /// Returns false if there is no outbound link to the peer, or if its build does not know the message.
    pub(crate) fn send(&mut self, to: NodeId, lane: Lane, message: &PeerMessage) -> bool {
        let Some(&link) = self.outbound.get(&to) else {
            return false;
        };
        if message.since() > 0
            && let Some(Link { state: State::Outbound { protocol, .. }, .. }) = self.links.get(&link)
            && *protocol < message.since()
        {
            return false;
        }
        self.send_on(link, lane, message);
        true
    }

    /// Encodes a message once, and sends it to each of `peers` that has a link. Every build must know the message.
    pub(crate) fn send_to_each(&mut self, peers: &[NodeId], lane: Lane, message: &PeerMessage) {
        debug_assert_eq!(message.since(), 0);
        let mut links = peers.iter().filter_map(|peer| self.outbound.get(peer).copied());
        let Some(mut link) = links.next() else { return };
        let frames = encode_peer_message(self.codec, message);
        for next in links {
            frames.iter().for_each(|bytes| self.outputs.push_back(Output::Frame { link, lane, bytes: bytes.clone() }));
            link = next;
        }
        frames.into_iter().for_each(|bytes| self.outputs.push_back(Output::Frame { link, lane, bytes }));
    }

    /// Sends pieces while the window of the link has room.
    pub(crate) fn send_pieces(&mut self, to: NodeId, mut next: impl FnMut() -> Option<Piece>) {
        let Some(&link) = self.outbound.get(&to) else { return };
        while let Some(Link { state: State::Outbound { unconfirmed, .. }, .. }) = self.links.get_mut(&link)
            && *unconfirmed < WINDOW_BYTES
            && let Some(piece) = next()
        {
            *unconfirmed += piece.cost();
            self.send_on(link, Lane::Messages, &PeerMessage::Piece(piece));
        }
    }

    pub(crate) fn is_up(&self, peer: NodeId) -> bool {
        self.outbound.contains_key(&peer)
    }

    /// Whether the host of the peer says that no process listens at its address.
    pub(crate) fn is_vacant(&self, peer: NodeId) -> bool {
        let address = self.contacts.get(&peer).map(|contact| Target::Address(contact.address));
        let mut attempts = address.into_iter().chain([Target::Node(peer)]).filter_map(|to| self.attempts.get(&to));
        attempts.any(|attempt| attempt.is_vacant)
    }

    pub(crate) fn contacts(&self) -> &VecMap<NodeId, Contact> {
        &self.contacts
    }

    /// Notes what others report about a node. A report with a lower generation does not replace the node's greeting.
    pub(crate) fn learn(&mut self, now: Instant, id: NodeId, contact: Contact) {
        let address = contact.address;
        if self.contacts.get(&id).is_none_or(|known| known.generation <= contact.generation) {
            self.contact(now, id, contact);
        }
        self.reported.insert(id, address);
    }

    fn contact(&mut self, now: Instant, id: NodeId, contact: Contact) {
        let known = self.contacts.get(&id);
        let moved =
            known.is_none_or(|known| known.address != contact.address || known.generation != contact.generation);
        if known.is_none() && self.contacts.len() >= CONTACTS_MAX {
            self.contacts.retain(|id, _| self.targets.contains(id));
            self.reported.retain(|id, _| self.targets.contains(id));
        }
        self.contacts.insert(id, contact);
        if moved && self.targets.contains(&id) && !self.is_up(id) {
            self.attempts.insert(Target::Node(id), Attempt::first(now));
        }
    }

    /// Sets the nodes that need a link. Links to other nodes stay until they end or must make room.
    pub(crate) fn set_targets(&mut self, targets: VecSet<NodeId>, configured: VecSet<NodeId>) {
        self.targets = targets;
        self.configured = configured;
        self.attempts.retain(|target, _| match target {
            Target::Node(id) => self.targets.contains(id),
            Target::Address(address) => self.addresses.contains_key(address),
        });
    }

    /// Adds addresses of unknown nodes. At the limit, a new address replaces one that failed many times.
    pub(crate) fn add_addresses(&mut self, now: Instant, addresses: impl IntoIterator<Item = SocketAddr>) {
        for address in addresses {
            if self.addresses.contains_key(&address) {
                continue;
            }
            if self.addresses.len() >= ADDRESSES_MAX {
                let in_vain = |attempt: &Attempt| attempt.failures >= FAILURES_IN_VAIN;
                let vain = self
                    .addresses
                    .keys()
                    .copied()
                    .find(|address| self.attempts.get(&Target::Address(*address)).is_some_and(in_vain));
                let Some(vain) = vain else { return };
                self.addresses.remove(&vain);
                self.attempts.remove(&Target::Address(vain));
            }
            self.addresses.insert(address, None);
            self.attempts.insert(Target::Address(address), Attempt::first(now));
        }
    }

    /// Closes all links and dials again, because only a greeting carries this node's new id, cluster or metadata.
    pub(crate) fn restart(&mut self, now: Instant) {
        let links: Vec<LinkId> = self.links.keys().copied().collect();
        for link in links {
            self.close(link);
        }
        for attempt in self.attempts.values_mut() {
            *attempt = Attempt::first(now);
        }
    }

    /// Closes links whose peer has not proved itself in time, and dials the targets that are due.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        let late: Vec<LinkId> =
            self.links.iter().filter(|(_, l)| l.deadline.is_some_and(|at| at <= now)).map(|(id, _)| *id).collect();
        for id in late {
            sometimes(Situation::ProofLate);
            self.count_drop("a link on which the peer did not prove itself in time");
            self.failed(now, id);
            self.close(id);
        }
        for (peer, step) in self.echoes.handle_timeout(now, &self.targets) {
            let Some(&link) = self.outbound.get(&peer) else { continue };
            match step {
                Step::Echo => self.send_on(link, Lane::Control, &PeerMessage::Echo(now)),
                Step::Trial => self.begin_trial(now, link),
                Step::Replace => {
                    self.count_drop("a link that was silent, although a new connection worked");
                    self.close(link);
                }
            }
        }
        for (target, to) in self.due(now) {
            self.dial(now, target, to);
        }
    }

    fn begin_trial(&mut self, now: Instant, silent: LinkId) {
        let Some(&Link { state: State::Outbound { peer, to, .. }, .. }) = self.links.get(&silent) else { return };
        let is_under_way = |link: &Link| matches!(link.state, State::Trial { peer: other } if other == peer);
        if !self.links.values().any(is_under_way) && self.has_room_to_dial(Target::Node(peer)) {
            self.connect(now, to, State::Trial { peer });
        }
    }

    /// Returns the deadline of the links, or `other` if that is earlier. A later dial then costs no search.
    pub(crate) fn earliest_timeout(&self, other: Option<Instant>) -> Option<Instant> {
        let mut due =
            earliest([other, self.echoes.poll_timeout(), self.links.values().filter_map(|link| link.deadline).min()]);
        self.for_each_unlinked(|target| {
            let next = self.next_attempt(target);
            if due.is_none_or(|due| next < due) && self.address_to_dial(target).is_some() {
                due = Some(next);
            }
        });
        due
    }

    fn due(&self, now: Instant) -> Vec<(Target, SocketAddr)> {
        let mut due = Vec::new();
        self.for_each_unlinked(|target| {
            if self.next_attempt(target) <= now {
                due.extend(self.address_to_dial(target).map(|to| (target, to)));
            }
        });
        due
    }

    fn next_attempt(&self, target: Target) -> Instant {
        self.attempts.get(&target).map_or(Instant::ZERO, |attempt| attempt.next)
    }

    /// Visits the targets that have no link.
    fn for_each_unlinked(&self, mut visit: impl FnMut(Target)) {
        // Both lists are sorted, and usually they are equal.
        if !self.targets.iter().eq(self.outbound.keys()) {
            self.targets.iter().filter(|id| !self.is_up(**id)).for_each(|id| visit(Target::Node(*id)));
        }
        for (&address, owner) in self.addresses.iter() {
            if !owner.is_some_and(|owner| self.is_up(owner)) {
                visit(Target::Address(address));
            }
        }
    }

    /// `None` if the address is unknown or is being dialled, or if a listed address is reached in another way.
    fn address_to_dial(&self, target: Target) -> Option<SocketAddr> {
        let owner_of = |address| self.addresses.get(&address).copied().flatten();
        let (address, owner) = match target {
            Target::Node(id) => (self.address_of(id)?, None),
            Target::Address(address) => (address, owner_of(address)),
        };
        let is_under_way = self.links.values().any(|link| match link.state {
            // A peer that gets a second link closes the first one. So only one of its addresses may be dialled.
            State::Dialling { to, expected, .. } => {
                to == address || owner.is_some() && owner == expected.or_else(|| owner_of(to))
            }
            State::Outbound { to, .. } => target == Target::Address(to),
            _ => false,
        });
        (!is_under_way).then_some(address)
    }

    /// Where to dial a node next. Every second attempt uses the reported address, because the greeting may have been an
    /// old one that a stranger repeated.
    fn address_of(&self, id: NodeId) -> Option<SocketAddr> {
        let failures = self.attempts.get(&Target::Node(id)).map_or(0, |attempt| attempt.failures);
        let reported = self.reported.get(&id).copied().filter(|_| failures % 2 == 1);
        reported.or_else(|| self.contacts.get(&id).map(|contact| contact.address))
    }

    fn dial(&mut self, now: Instant, target: Target, to: SocketAddr) {
        let failures = self.attempts.get(&target).map_or(0, |attempt| attempt.failures);
        // Set the next attempt even if there is no room now. A deadline in the past would keep the node awake.
        self.pause(now, target, failures + 1);
        if !self.has_room_to_dial(target) {
            return;
        }
        let expected = if let Target::Node(id) = target { Some(id) } else { None };
        self.events.extend(expected.filter(|_| failures == FAILURES_IN_VAIN).map(LinkEvent::Unreachable));
        self.connect(now, to, State::Dialling { expected, to, up: false });
    }

    fn connect(&mut self, now: Instant, to: SocketAddr, state: State) {
        self.last_dialled = if self.last_dialled == 0 { 1 } else { self.last_dialled + 2 };
        let link = LinkId(self.last_dialled);
        self.links.insert(link, Link { state, assembler: Assembler::unproven(), deadline: proof_deadline(now) });
        self.outputs.push_back(Output::Connect { link, to });
    }

    /// Whether `target` may be dialled. At the limit, a link that is no longer needed makes room.
    fn has_room_to_dial(&mut self, target: Target) -> bool {
        let is_dialled = |link: &&Link| match &link.state {
            State::Dialling { expected, .. } => expected.is_none_or(|peer| !self.configured.contains(&peer)),
            State::Outbound { peer, .. } | State::Trial { peer } => !self.configured.contains(peer),
            _ => false,
        };
        if matches!(target, Target::Node(id) if self.configured.contains(&id))
            || self.links.values().filter(is_dialled).count() < self.strangers_max
        {
            return true;
        }
        let unneeded = self.outbound.iter().find(|(peer, _)| !self.targets.contains(peer)).map(|(_, link)| *link);
        unneeded.inspect(|link| self.close(*link)).is_some()
    }

    /// Sets the time of the next attempt, with jitter so that nodes do not dial at the same time.
    fn pause(&mut self, now: Instant, target: Target, failures: u32) {
        let pause = PAUSE_MIN.saturating_mul(1 << failures.min(10)).min(PAUSE_MAX);
        let next = now + self.rng.duration(pause / 2, pause);
        self.attempts.insert(target, Attempt { failures, next, is_vacant: false });
    }

    /// Makes the longest pause before this peer is dialled again.
    pub(crate) fn back_off(&mut self, now: Instant, peer: NodeId) {
        self.pause(now, Target::Node(peer), FAILURES_IN_VAIN + 1);
    }

    pub(crate) fn handle_connected(&mut self, link: LinkId, hello: Hello) {
        let first = match self.links.get_mut(&link).map(|link| &mut link.state) {
            Some(State::Dialling { expected, up, .. }) => {
                *up = true;
                PeerMessage::Hello(Box::new(Hello { to: *expected, ..hello }))
            }
            Some(State::Trial { .. }) => PeerMessage::Echo(Instant::ZERO),
            _ => return self.outputs.push_back(Output::Close(link)),
        };
        self.send_on(link, Lane::Control, &first);
    }

    pub(crate) fn handle_accepted(&mut self, now: Instant, link: LinkId, from: SocketAddr) {
        let source = source_of(from);
        self.make_room(source, false);
        let state = State::Accepted { source, has_opened: false };
        let assembler = Assembler::unproven();
        self.links.insert(link, Link { state, assembler, deadline: proof_deadline(now) });
    }

    pub(crate) fn handle_opened(&mut self, link: LinkId) {
        if let Some(Link { state: State::Accepted { source, .. }, .. }) = self.links.get(&link) {
            self.make_room(*source, true);
        }
        if let Some(Link { state: State::Accepted { has_opened, .. }, .. }) = self.links.get_mut(&link) {
            *has_opened = true;
        }
    }

    /// At a limit, the oldest unproven link makes room for one more from this source. A dialling peer speaks first, so
    /// an old silent link is useless. With a key, the greeting takes another round trip, and silent links must not end
    /// it.
    fn make_room(&mut self, source: IpAddr, has_opened: bool) {
        let unproven = self.links.iter().filter_map(|(id, link)| match link.state {
            State::Accepted { source, has_opened } => Some((has_opened, *id, source)),
            _ => None,
        });
        let alike = unproven.clone().filter(|(opened, _, of)| (*opened, *of) == (has_opened, source));
        let alike_max = if has_opened { OPENED_PER_SOURCE_MAX } else { SILENT_PER_SOURCE_MAX };
        // Loopback is exempt, because one machine may run many nodes, or a proxy through which all peers connect.
        let is_crowd = alike.clone().count() >= alike_max && !source.is_loopback();
        let is_full = !has_opened && unproven.clone().count() >= self.strangers_max;
        // Accepted links have rising ids, so the lowest is the oldest.
        let oldest = match (alike.min(), unproven.min()) {
            (oldest, _) if is_crowd => oldest,
            (_, oldest) => oldest.filter(|_| is_full),
        };
        if let Some((_, oldest, _)) = oldest {
            sometimes(Situation::SilenceMadeRoom);
            self.count_drop("an unproven link that made room for a newer one");
            self.close(oldest);
        }
    }

    pub(crate) fn handle_disconnected(&mut self, now: Instant, link: LinkId, is_refused: bool) {
        self.failed(now, link);
        if let Some(attempt) = self.target_of(link).and_then(|target| self.attempts.get_mut(&target)) {
            attempt.is_vacant = is_refused;
        }
        self.forget(link);
    }

    /// Handles a frame. `own` returns this node's own greeting. A peer must read the version `format`. `clash` returns
    /// the proof that a peer is outdated. Returns the message if it is for other parts of the node.
    pub(crate) fn handle_frame(
        &mut self,
        now: Instant,
        link: LinkId,
        bytes: &Bytes,
        own: impl Fn() -> Hello,
        format: u32,
        clash: impl FnOnce(&Hello) -> Option<String>,
    ) -> Option<(Sender, PeerMessage)> {
        // This node may have closed the link while the frame was on its way.
        let mut entry = self.links.get_mut(&link)?;
        if let State::Inbound { hello, answered, .. } = &mut entry.state
            && hello.protocol >= PROTOCOL_OF_ECHOES
            && now.since(*answered) > self.echoes.sign_interval()
        {
            *answered = now;
            self.send_on(link, Lane::Control, &PeerMessage::Receipt(0));
            entry = self.links.get_mut(&link)?;
        }
        let message = match entry.assembler.push(bytes).and_then(|done| done.map(decode_peer_message).transpose()) {
            Ok(Some(message)) => message,
            Ok(None) => {
                self.limit_unfinished();
                return None;
            }
            Err(error) => {
                self.count_drop(&error.to_string());
                self.failed(now, link);
                self.close(link);
                return None;
            }
        };
        if let (State::Accepted { .. }, PeerMessage::Hello(hello))
        | (State::Dialling { .. }, PeerMessage::Welcome(hello)) = (&entry.state, &message)
            && let Some(proof) = clash(hello)
        {
            self.refuse_outdated(now, link, hello, proof);
            return None;
        }
        match (&mut entry.state, message) {
            (state, PeerMessage::Refused(refusal)) if state.believes(&refusal, &own()) => {
                self.events.push_back(LinkEvent::Outdated(refusal.reason));
                self.close(link);
            }
            (State::Accepted { .. }, PeerMessage::Hello(hello)) => self.on_hello(now, link, *hello, own(), format),
            (State::Dialling { .. }, PeerMessage::Welcome(hello)) => self.on_welcome(now, link, *hello, &own(), format),
            (State::Dialling { .. }, PeerMessage::Refused(refusal)) => self.on_refused(now, link, &refusal),
            (State::Accepted { .. }, PeerMessage::Echo(sent)) => {
                self.send_on(link, Lane::Control, &PeerMessage::EchoResponse(sent, Pace::default()));
                self.close(link);
            }
            (State::Trial { peer }, PeerMessage::EchoResponse(..)) => {
                self.echoes.on_trial_answered(now, *peer);
                self.close(link);
            }
            (State::Inbound { answered, .. }, PeerMessage::Echo(sent)) => {
                *answered = now;
                self.send_on(link, Lane::Control, &PeerMessage::EchoResponse(sent, self.echoes.own));
            }
            (State::Outbound { peer, .. }, PeerMessage::EchoResponse(sent, pace)) => {
                self.echoes.on_response(now, *peer, sent, pace);
            }
            (State::Outbound { peer, unconfirmed, .. }, PeerMessage::Receipt(bytes)) => {
                self.echoes.on_heard(now, *peer);
                *unconfirmed = unconfirmed.saturating_sub(bytes as usize);
                self.events.push_back(LinkEvent::Room(*peer));
            }
            (State::Inbound { hello, unconfirmed, .. }, message) => {
                let Hello { from: id, uuid, generation, nonce, .. } = **hello;
                let sender = Sender { id, uuid, generation, nonce };
                if let PeerMessage::Piece(piece) = &message {
                    *unconfirmed += piece.cost();
                }
                if *unconfirmed >= WINDOW_BYTES / 4 {
                    let receipt = PeerMessage::Receipt(std::mem::take(unconfirmed) as u32);
                    self.send_on(link, Lane::Control, &receipt);
                }
                return Some((sender, message));
            }
            _ => {
                self.count_drop("a message out of place on its link");
                self.failed(now, link);
                self.close(link);
            }
        }
        None
    }

    /// If the unfinished messages of guests take too much memory, the guest with the largest message loses its link.
    fn limit_unfinished(&mut self) {
        let is_guest = |link: &Link| match &link.state {
            State::Inbound { hello, .. } => !self.configured.contains(&hello.from),
            _ => true,
        };
        let held =
            self.links.iter().filter(|(_, link)| is_guest(link)).map(|(id, link)| (link.assembler.held_bytes(), *id));
        if held.clone().map(|(bytes, _)| bytes).sum::<usize>() > UNFINISHED_BYTES_MAX
            && let Some((_, link)) = held.max()
        {
            sometimes(Situation::UnfinishedMadeRoom);
            self.count_drop("an unfinished message for which there was no memory");
            self.close(link);
        }
    }

    /// The peers that have a link to this node, the latest first.
    pub(crate) fn heard_from(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.links.values().rev().filter_map(|link| match &link.state {
            State::Inbound { hello, .. } => Some(hello.from),
            _ => None,
        })
    }

    pub(crate) fn linked(&self) -> VecSet<NodeId> {
        self.heard_from().chain(self.outbound.keys().copied()).collect()
    }

    /// The greeting of the peer on the link that it dialled.
    pub(crate) fn proven(&self, peer: NodeId) -> Option<&Hello> {
        self.links.values().find_map(|link| match &link.state {
            State::Inbound { hello, .. } if hello.from == peer => Some(&**hello),
            _ => None,
        })
    }

    fn on_hello(&mut self, now: Instant, link: LinkId, hello: Hello, own: Hello, format: u32) {
        if let Err(objection) = judge(&hello, &own, format) {
            if let Some(reason) = self.object(objection, &hello, &own) {
                let refusal = Refusal { cluster_id: own.cluster_id, reason, outdated: None };
                self.send_on(link, Lane::Control, &PeerMessage::Refused(refusal));
            }
            self.close(link);
            return;
        }
        if hello.to.is_some_and(|to| to != own.from) {
            sometimes(Situation::AddressOfAnother);
            let reason = format!("this address now belongs to node {} ({})", own.from, own.name);
            self.send_on(
                link,
                Lane::Control,
                &PeerMessage::Refused(Refusal { cluster_id: own.cluster_id, reason, outdated: None }),
            );
            self.close(link);
            return;
        }
        let stale: Vec<LinkId> = self
            .links
            .iter()
            .filter(|(_, l)| matches!(&l.state, State::Inbound { hello: other, .. } if other.from == hello.from))
            .map(|(id, _)| *id)
            .collect();
        for id in stale {
            sometimes(Situation::LinkReplaced);
            self.close(id);
        }
        if !self.has_room_for(now, hello.from) {
            self.close(link);
            return;
        }
        self.send_on(link, Lane::Control, &PeerMessage::Welcome(Box::new(own.clone())));
        let restarted = self.outbound.get(&hello.from).copied().filter(|id| {
            matches!(self.links.get(id), Some(Link { state: State::Outbound { nonce, .. }, .. }) if *nonce != hello.nonce)
        });
        if let Some(id) = restarted {
            sometimes(Situation::LinkToAnEarlierProcess);
            self.close(id); // It leads to an earlier process of the peer.
        }
        self.note(now, &hello, &own);
        if self.targets.contains(&hello.from) {
            self.attempts.insert(Target::Node(hello.from), Attempt::first(now));
        }
        if let Some(entry) = self.links.get_mut(&link) {
            entry.state = State::Inbound { hello: Box::new(hello.clone()), since: now, answered: now, unconfirmed: 0 };
            entry.assembler = Assembler::default();
            entry.deadline = None;
        }
        self.events.push_back(LinkEvent::Heard(Box::new(hello)));
    }

    fn refuse_outdated(&mut self, now: Instant, link: LinkId, hello: &Hello, proof: String) {
        let Hello { name, address, .. } = hello;
        self.warn(
            Subject::Identity,
            format!("{name} at {address} is refused, because its data directory was copied or restored: {proof}"),
        );
        let refusal = Refusal { cluster_id: hello.cluster_id.clone(), reason: proof, outdated: Some(hello.nonce) };
        self.send_on(link, Lane::Control, &PeerMessage::Refused(refusal));
        self.failed(now, link);
        self.close(link);
    }

    /// Whether a peer that has greeted may stay. At the limit, the guest that has stayed longest makes room.
    fn has_room_for(&mut self, now: Instant, peer: NodeId) -> bool {
        let guests = self.links.iter().filter_map(|(id, link)| match &link.state {
            State::Inbound { hello, since, .. } if !self.configured.contains(&hello.from) => Some((*id, *since)),
            _ => None,
        });
        if self.configured.contains(&peer) || guests.clone().count() < self.strangers_max {
            return true;
        }
        let oldest = guests.min().filter(|(_, since)| now.since(*since) >= GUEST_STAYS);
        if let Some((oldest, _)) = oldest {
            sometimes(Situation::GuestMadeRoom);
            self.close(oldest);
        }
        oldest.is_some()
    }

    fn on_welcome(&mut self, now: Instant, link: LinkId, hello: Hello, own: &Hello, format: u32) {
        if let Err(objection) = judge(&hello, own, format) {
            self.object(objection, &hello, own);
            self.pause_as_stranger(now, link);
            self.close(link);
            return;
        }
        let Some(Link { state: State::Dialling { to, expected, .. }, .. }) = self.links.get(&link) else {
            return;
        };
        let to = *to;
        let stale = expected.is_some_and(|expected| expected != hello.from);
        if let Some(owner) = self.addresses.get_mut(&to) {
            *owner = Some(hello.from);
        }
        if stale || self.outbound.contains_key(&hello.from) {
            sometimes_if(!stale, Situation::SecondWay);
            // This is another node than expected, or a second address of a peer that already has a link.
            self.note(now, &hello, own);
            self.pause_as_stranger(now, link);
            self.close(link);
            return;
        }
        self.note(now, &hello, own);
        self.attempts.remove(&Target::Node(hello.from));
        self.attempts.remove(&Target::Address(to));
        self.outbound.insert(hello.from, link);
        self.echoes.on_link_up(now, hello.from, hello.protocol >= PROTOCOL_OF_ECHOES);
        if let Some(entry) = self.links.get_mut(&link) {
            entry.state =
                State::Outbound { peer: hello.from, nonce: hello.nonce, protocol: hello.protocol, to, unconfirmed: 0 };
            entry.deadline = None;
        }
        self.events.push_back(LinkEvent::Up(Box::new(hello)));
    }

    fn on_refused(&mut self, now: Instant, link: LinkId, refusal: &Refusal) {
        if let Some(Link { state: State::Dialling { to, .. }, .. }) = self.links.get(&link) {
            let text = format!("{to} (cluster {:?}) refuses this node: {}", refusal.cluster_id, refusal.reason);
            self.warn(Subject::Refused, text);
        }
        self.pause_as_stranger(now, link);
        self.close(link);
    }

    /// Notes what a proven peer says about itself. A peer of another cluster with the same cluster id gets a link too,
    /// but only its bootstrap messages count. They may show this node that its own cluster can never elect a leader.
    fn note(&mut self, now: Instant, hello: &Hello, own: &Hello) {
        if own.uuid.zip(hello.uuid).is_some_and(|(ours, theirs)| ours.succeeds(theirs)) {
            let Hello { name, address, .. } = hello;
            let text =
                format!("node {name} at {address} knows this cluster from before its recovery; its data is refused");
            self.warn(Subject::Namesake, text);
        }
        let contact = Contact { name: hello.name.clone(), address: hello.address, generation: hello.generation };
        // A greeting counts even if gossip has reported a higher generation.
        self.contact(now, hello.from, contact);
    }

    /// Warns about an objection. Returns the reason to send to the peer, if any.
    fn object(&mut self, objection: Objection, hello: &Hello, own: &Hello) -> Option<String> {
        match objection {
            Objection::Myself => None,
            Objection::Cluster => {
                let text = format!(
                    "a node of cluster {:?} at {} speaks to this node of cluster {:?}; it is ignored",
                    hello.cluster_id, hello.address, own.cluster_id
                );
                self.warn(Subject::OtherCluster, text);
                Some(format!("it belongs to cluster {:?}, not to {:?}", own.cluster_id, hello.cluster_id))
            }
            Objection::Clash => {
                let text = format!(
                    "another process at {} runs with this node's identity {}: was its data directory copied?",
                    hello.address, own.from
                );
                self.warn(Subject::Identity, text);
                Some(format!("node {} is already running elsewhere: was its data directory copied?", own.from))
            }
            Objection::TooOld(reason) => {
                self.events.push_back(LinkEvent::TooOld(hello.from, reason.clone()));
                Some(reason)
            }
        }
    }

    fn warn(&mut self, subject: Subject, text: String) {
        self.events.push_back(LinkEvent::Warning(subject, text));
    }

    fn target_of(&self, link: LinkId) -> Option<Target> {
        match self.links.get(&link)?.state {
            State::Dialling { expected: Some(id), .. } => Some(Target::Node(id)),
            State::Dialling { expected: None, to, .. } => Some(Target::Address(to)),
            State::Outbound { peer, .. } => Some(Target::Node(peer)),
            _ => None,
        }
    }

    fn failed(&mut self, now: Instant, link: LinkId) {
        if let Some(target) = self.target_of(link) {
            let failures = self.attempts.get(&target).map_or(1, |attempt| attempt.failures.max(1));
            self.pause(now, target, failures);
        }
    }

    fn pause_as_stranger(&mut self, now: Instant, link: LinkId) {
        if let Some(target) = self.target_of(link) {
            let next = now + self.rng.duration(PAUSE_STRANGER / 2, PAUSE_STRANGER);
            // Begin to count anew, but stay odd or even, because `address_of` takes turns.
            let failures = 2 - self.attempts.get(&target).map_or(1, |attempt| attempt.failures % 2);
            self.attempts.insert(target, Attempt { failures, next, is_vacant: false });
        }
    }

    fn send_on(&mut self, link: LinkId, lane: Lane, message: &PeerMessage) {
        for bytes in encode_peer_message(self.codec, message) {
            self.outputs.push_back(Output::Frame { link, lane, bytes });
        }
    }

    fn count_drop(&mut self, reason: &str) {
        *self.drops.get_or_default(reason.to_owned()) += 1;
    }

    fn close(&mut self, link: LinkId) {
        self.outputs.push_back(Output::Close(link));
        self.forget(link);
    }

    fn forget(&mut self, link: LinkId) {
        match self.links.remove(&link).map(|link| link.state) {
            Some(State::Outbound { peer, .. }) => {
                self.outbound.remove(&peer);
                self.echoes.on_link_lost(peer);
                self.events.push_back(LinkEvent::Down(peer));
            }
            Some(State::Inbound { hello, .. }) => self.events.push_back(LinkEvent::Unheard(hello.from)),
            _ => {}
        }
    }
}

fn proof_deadline(now: Instant) -> Option<Instant> {
    (!mutant!(ProofAwaitedForEver)).then_some(now + PROOF_WITHIN)
}

/// The IPv4 address, or the IPv6 network of 64 bits, because one machine may have all addresses of such a network.
fn source_of(from: SocketAddr) -> IpAddr {
    match from.ip().to_canonical() {
        IpAddr::V6(ip) if !ip.is_loopback() => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    }
}

enum Objection {
    /// This node dialled itself. That is harmless: the seeds may include its own address.
    Myself,
    Cluster,
    /// Another process uses this node's identity.
    Clash,
    /// The build of the peer cannot read the log of this node.
    TooOld(String),
}

fn judge(hello: &Hello, own: &Hello, format: u32) -> Result<(), Objection> {
    if hello.cluster_id != own.cluster_id && !mutant!(ClusterIdNotCompared) {
        return Err(Objection::Cluster);
    }
    if hello.from == own.from {
        return Err(if hello.nonce == own.nonce { Objection::Myself } else { Objection::Clash });
    }
    releases::too_old(hello, own, format).map(Objection::TooOld).map_or(Ok(()), Err)
}
