//! The table of a node's links (connections to peers), and the functions that send on them.
//!
//! ```text
//!  dialled by this node:  Dialling ── Welcome ──► Outbound   (this node sends)
//!  dialled by the peer:   Accepted ─── Hello ───► Inbound    (this node receives)
//! ```
//!
//! The other files of this module add the transitions. The host owns the sockets, and knows each link by its id.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::address_book::AddressBook;
use crate::base::invariant::{Broken, require};
use crate::base::mutants::mutant;
use crate::base::random::Random;
use crate::base::sorted::{VecMap, VecSet};
use crate::io::outbox::Outbox;
use crate::io::warnings::Subject;
use crate::io::{Lane, LinkId, Output};
use crate::peers::echoes::Echoes;
use crate::wire::message::{Hello, PeerMessage, Piece};
use crate::wire::{Assembler, Codec, encode_peer_message};
use crate::{Instant, NodeId, Nonce};

/// The handshake of a new link must end within this time, which allows for a slow connect and one round trip.
const GREETING_WITHIN: Duration = Duration::from_secs(3);
/// Flow control: the most bytes of applications' messages on a link that the peer has not confirmed. So they never fill
/// the queue of the host, which would close the link for Raft, too.
pub(crate) const WINDOW_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(crate) enum LinkEvent {
    /// The peer welcomed this node, which can now send messages to it.
    Up(Box<Hello>),
    /// A peer dialled this node and was welcomed.
    InboundUp(Box<Hello>),
    Down(NodeId),
    /// An inbound link is gone. Its peer may no longer need a link from this node.
    InboundDown(NodeId),
    /// The link to this peer has room for more pieces.
    WindowOpened(NodeId),
    /// Many dials in a row have failed.
    Unreachable(NodeId),
    Warning(Subject, String),
    /// A peer has proved that this process runs on an old copy of its data directory.
    Outdated(String),
    /// This peer was refused, because its release is too old.
    TooOld(NodeId, String),
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) state: LinkState,
    /// Joins the frames of a long message.
    pub(super) assembler: Assembler,
    /// When the link is closed unless its handshake has ended.
    pub(super) deadline: Option<Instant>,
}

impl Link {
    pub(super) fn unproven(now: Instant, state: LinkState) -> Self {
        let deadline = if mutant!(ProofAwaitedForEver) { None } else { Some(now + GREETING_WITHIN) };
        Link { state, assembler: Assembler::unproven(), deadline }
    }
}

#[derive(Debug)]
pub(super) enum LinkState {
    /// `Hello` is sent when the connection is `up`. `expected` is `None` if only the address is known.
    Dialling { expected: Option<NodeId>, to: SocketAddr, up: bool },
    /// The peer welcomed this node, and this node sends on the link. `nonce` identifies the peer's process, and
    /// `window_used` counts toward [`WINDOW_BYTES`].
    Outbound { peer: NodeId, nonce: Nonce, to: SocketAddr, window_used: usize },
    /// The peer has not greeted yet. `has_opened` means that its first bytes were valid for the cluster key, although
    /// they may be a replay.
    Accepted { source: IpAddr, has_opened: bool },
    /// The peer has greeted with `hello`, and this node receives on the link. It last sent something back at
    /// `answered`, and has got `bytes_since` after that. `window_used` is the part of the window that it has not
    /// confirmed yet.
    Inbound { hello: Box<Hello>, since: Instant, answered: Instant, bytes_since: usize, window_used: usize },
    /// Carries one ping to a peer whose outbound link is silent, to test whether a new connection works.
    Trial { peer: NodeId },
}

// Invariant: `outbound[peer]` names a link in state `Outbound { peer, .. }`, and every such link is named there.
#[derive(Debug)]
pub(crate) struct Links {
    codec: Codec,
    /// Limits links without a greeting, accepted links of nodes outside the configuration, and dialled links, each kind
    /// separately.
    pub(super) strangers_max: usize,
    /// The id of the last link that this node has dialled.
    pub(super) last_dialled: u64,
    pub(super) links: VecMap<LinkId, Link>,
    pub(super) outbound: VecMap<NodeId, LinkId>,
    /// The voters and learners, to which no limit applies.
    pub(super) configured: VecSet<NodeId>,
    pub(super) book: AddressBook,
    pub(super) outputs: VecDeque<Output>,
    pub(super) events: VecDeque<LinkEvent>,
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
            book: AddressBook::new(rng),
            last_dialled: 0,
            links: VecMap::new(),
            outbound: VecMap::new(),
            configured: VecSet::new(),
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

    /// Returns false if there is no outbound link to the peer.
    pub(crate) fn send(&mut self, to: NodeId, lane: Lane, message: &PeerMessage) -> bool {
        let Some(&link) = self.outbound.get(&to) else {
            return false;
        };
        self.send_on(link, lane, message);
        true
    }

    /// Encodes a message once, and sends it to each of `peers` that has a link.
    pub(crate) fn send_to_each(&mut self, peers: &[NodeId], lane: Lane, message: &PeerMessage) {
        let mut links = peers.iter().filter_map(|peer| self.outbound.get(peer).copied());
        let Some(mut link) = links.next() else { return };
        // Each link but the last gets clones of the frames. The last one takes the frames themselves.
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
        while let Some(Link { state: LinkState::Outbound { window_used, .. }, .. }) = self.links.get_mut(&link)
            && *window_used < WINDOW_BYTES
            && let Some(piece) = next()
        {
            *window_used += piece.cost();
            self.echoes.on_used(to);
            self.send_on(link, Lane::Messages, &PeerMessage::Piece(piece));
        }
    }

    pub(crate) fn is_up(&self, peer: NodeId) -> bool {
        self.outbound.contains_key(&peer)
    }

    /// The peers that have a link to this node, the latest first.
    pub(crate) fn inbound_peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.links.values().rev().filter_map(|link| match &link.state {
            LinkState::Inbound { hello, .. } => Some(hello.from),
            _ => None,
        })
    }

    pub(crate) fn linked(&self) -> VecSet<NodeId> {
        self.inbound_peers().chain(self.outbound.keys().copied()).collect()
    }

    /// The greeting of the peer on the link that it dialled.
    pub(crate) fn proven_greeting(&self, peer: NodeId) -> Option<&Hello> {
        self.links.values().find_map(|link| match &link.state {
            LinkState::Inbound { hello, .. } if hello.from == peer => Some(&**hello),
            _ => None,
        })
    }

    pub(crate) fn check(&self) -> Result<(), Broken> {
        let mut count = 0;
        for (id, link) in self.links.iter() {
            if let LinkState::Outbound { peer, .. } = &link.state {
                require(self.outbound.get(peer) == Some(id), "each outbound link is listed under its peer")?;
                count += 1;
            }
        }
        require(count == self.outbound.len(), "only outbound links are listed as such")
    }

    pub(super) fn warn(&mut self, subject: Subject, text: String) {
        self.events.push_back(LinkEvent::Warning(subject, text));
    }

    pub(super) fn send_on(&mut self, link: LinkId, lane: Lane, message: &PeerMessage) {
        for bytes in encode_peer_message(self.codec, message) {
            self.outputs.push_back(Output::Frame { link, lane, bytes });
        }
    }

    pub(super) fn count_drop(&mut self, reason: &str) {
        *self.drops.get_or_default(reason.to_owned()) += 1;
    }

    pub(super) fn close(&mut self, link: LinkId) {
        self.outputs.push_back(Output::Close(link));
        self.forget(link);
    }

    pub(super) fn forget(&mut self, link: LinkId) {
        match self.links.remove(&link).map(|link| link.state) {
            Some(LinkState::Outbound { peer, .. }) => {
                self.outbound.remove(&peer);
                self.echoes.on_link_lost(peer);
                self.events.push_back(LinkEvent::Down(peer));
            }
            Some(LinkState::Inbound { hello, .. }) => self.events.push_back(LinkEvent::InboundDown(hello.from)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_that_is_listed_wrongly_is_found() {
        let (peer, id) = (NodeId(2), LinkId(1));
        let mut links = Links::new(Codec::Protobuf, 8, Duration::from_secs(1), Random::new(1));
        let state = LinkState::Outbound { peer, nonce: Nonce(1), to: ([127, 0, 0, 1], 1).into(), window_used: 0 };
        links.links.insert(id, Link::unproven(Instant::ZERO, state));
        assert!(links.check().is_err());
        links.outbound.insert(peer, id);
        assert_eq!(links.check(), Ok(()));
        links.links.remove(&id);
        assert!(links.check().is_err());
    }
}
