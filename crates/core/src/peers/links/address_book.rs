//! The addresses of the peers, and the exponential backoff between failed connection attempts. This part only keeps
//! the records, and `dialling.rs` opens the connections.

use std::net::SocketAddr;
use std::time::Duration;

use crate::base::random::Random;
use crate::base::sorted::{VecMap, VecSet};
use crate::{Generation, Instant, NodeId};

/// The shortest pause after a failed attempt. Each further failure doubles the pause.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The longest pause. A peer that comes back is found within about this time.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The pause after an address led to this node, another cluster, or a wrong node. The address may lead elsewhere later.
const PAUSE_AFTER_WRONG_PEER: Duration = Duration::from_secs(10);
/// The most nodes whose addresses are kept. At the limit, only those that need a link stay.
const CONTACTS_MAX: usize = 4_096;
/// The most *listed* addresses: those from seeds, discovery or a static list, which this node dials to find unknown
/// nodes.
pub(crate) const ADDRESSES_MAX: usize = 256;
/// An address that failed this many times in a row, over several seconds, may be replaced by a new one.
pub(super) const FAILURES_UNTIL_UNREACHABLE: u32 = 8;

/// How to reach a node. Its `generation` counts its starts, so a higher one is more recent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Contact {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) generation: Generation,
}

/// Something to dial: a known node, or a listed address whose node may be unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Node(NodeId),
    Address(SocketAddr),
}

#[derive(Clone, Copy, Debug)]
struct DialBackoff {
    failures: u32,
    next: Instant,
    /// The host of the address has answered the last dial, and no process listens there.
    is_port_closed: bool,
}

impl DialBackoff {
    fn first(now: Instant) -> Self {
        DialBackoff { failures: 0, next: now, is_port_closed: false }
    }
}

#[derive(Debug)]
pub(super) struct AddressBook {
    rng: Random,
    contacts: VecMap<NodeId, Contact>,
    /// The addresses of nodes in the latest reports of other members.
    reported: VecMap<NodeId, SocketAddr>,
    /// The nodes that need a link.
    pub(super) targets: VecSet<NodeId>,
    /// The listed addresses, and the node that greeted there. A node may have several addresses, but only one link.
    pub(super) addresses: VecMap<SocketAddr, Option<NodeId>>,
    /// The listed addresses whose last dial was answered, but gave no link: by a refusal, or by a foreign process.
    declined: VecSet<SocketAddr>,
    attempts: VecMap<Target, DialBackoff>,
}

impl AddressBook {
    pub(super) fn new(rng: Random) -> Self {
        AddressBook {
            rng,
            contacts: VecMap::new(),
            reported: VecMap::new(),
            targets: VecSet::new(),
            addresses: VecMap::new(),
            declined: VecSet::new(),
            attempts: VecMap::new(),
        }
    }

    /// Whether the host of the peer says that no process listens at its address.
    pub(super) fn is_port_closed(&self, peer: NodeId) -> bool {
        let address = self.contacts.get(&peer).map(|contact| Target::Address(contact.address));
        let mut attempts = address.into_iter().chain([Target::Node(peer)]).filter_map(|to| self.attempts.get(&to));
        attempts.any(|attempt| attempt.is_port_closed)
    }

    pub(super) fn contacts(&self) -> &VecMap<NodeId, Contact> {
        &self.contacts
    }

    /// Notes what others report about a node. A report with a lower generation does not replace the node's greeting.
    pub(super) fn learn(&mut self, now: Instant, id: NodeId, contact: Contact, is_linked: bool) {
        let address = contact.address;
        if self.contacts.get(&id).is_none_or(|known| known.generation <= contact.generation) {
            self.set_contact(now, id, contact, is_linked);
        }
        self.reported.insert(id, address);
    }

    pub(super) fn set_contact(&mut self, now: Instant, id: NodeId, contact: Contact, is_linked: bool) {
        let known = self.contacts.get(&id);
        // A node that is new, has moved or has restarted is dialled at once, whatever its earlier failures.
        let moved =
            known.is_none_or(|known| known.address != contact.address || known.generation != contact.generation);
        if known.is_none() && self.contacts.len() >= CONTACTS_MAX {
            self.contacts.retain(|id, _| self.targets.contains(id));
            self.reported.retain(|id, _| self.targets.contains(id));
        }
        self.contacts.insert(id, contact);
        if moved && !is_linked {
            self.retry_now(now, id);
        }
    }

    pub(super) fn set_targets(&mut self, targets: VecSet<NodeId>) {
        self.targets = targets;
        self.attempts.retain(|target, _| match target {
            Target::Node(id) => self.targets.contains(id),
            Target::Address(address) => self.addresses.contains_key(address),
        });
    }

    /// Adds addresses of unknown nodes. At the limit, a new address replaces one that failed many times.
    pub(super) fn add_addresses(&mut self, now: Instant, addresses: impl IntoIterator<Item = SocketAddr>) {
        for address in addresses {
            if self.addresses.contains_key(&address) {
                continue;
            }
            if self.addresses.len() >= ADDRESSES_MAX {
                let is_unreachable = |attempt: &DialBackoff| attempt.failures >= FAILURES_UNTIL_UNREACHABLE;
                let unreachable = self
                    .addresses
                    .keys()
                    .copied()
                    .find(|address| self.attempts.get(&Target::Address(*address)).is_some_and(is_unreachable));
                let Some(unreachable) = unreachable else { return };
                self.retain_addresses(|address| *address != unreachable);
            }
            self.addresses.insert(address, None);
            self.attempts.insert(Target::Address(address), DialBackoff::first(now));
        }
    }

    pub(super) fn retain_addresses(&mut self, is_kept: impl Fn(&SocketAddr) -> bool) {
        self.addresses.retain(|address, _| is_kept(address));
        self.declined.retain(&is_kept);
        self.attempts.retain(|target, _| !matches!(target, Target::Address(address) if !is_kept(address)));
    }

    pub(super) fn has_declined(&self, address: SocketAddr) -> bool {
        self.declined.contains(&address)
    }

    pub(super) fn set_declined(&mut self, address: SocketAddr, has_declined: bool) {
        if has_declined && self.addresses.contains_key(&address) {
            self.declined.insert(address);
        } else {
            self.declined.remove(&address);
        }
    }

    /// Where to dial a node next. Every second attempt uses the address that gossip has reported, because the node's
    /// own handshake may have been a replay of an old one.
    pub(super) fn address_of(&self, id: NodeId) -> Option<SocketAddr> {
        let failures = self.failures(Target::Node(id));
        let reported = if failures % 2 == 1 { self.reported.get(&id).copied() } else { None };
        reported.or_else(|| self.contacts.get(&id).map(|contact| contact.address))
    }
}

/// The pauses between attempts.
impl AddressBook {
    pub(super) fn next_attempt(&self, target: Target) -> Instant {
        self.attempts.get(&target).map_or(Instant::ZERO, |attempt| attempt.next)
    }

    pub(super) fn failures(&self, target: Target) -> u32 {
        self.attempts.get(&target).map_or(0, |attempt| attempt.failures)
    }

    /// Sets the time of the next attempt, with jitter so that nodes do not dial at the same time.
    pub(super) fn pause(&mut self, now: Instant, target: Target, failures: u32) {
        let pause = PAUSE_MIN.saturating_mul(1 << failures.min(10)).min(PAUSE_MAX);
        let next = now + self.rng.duration(pause / 2, pause);
        self.attempts.insert(target, DialBackoff { failures, next, is_port_closed: false });
    }

    /// Makes a long pause, because the address has led to another node or cluster than expected.
    pub(super) fn pause_after_wrong_peer(&mut self, now: Instant, target: Target) {
        let next = now + self.rng.duration(PAUSE_AFTER_WRONG_PEER / 2, PAUSE_AFTER_WRONG_PEER);
        // Reset the count, but keep its parity, because `address_of` uses that to alternate between two addresses.
        let failures = 2 - self.attempts.get(&target).map_or(1, |attempt| attempt.failures % 2);
        self.attempts.insert(target, DialBackoff { failures, next, is_port_closed: false });
    }

    pub(super) fn set_port_closed(&mut self, target: Target, is_port_closed: bool) {
        if let Some(attempt) = self.attempts.get_mut(&target) {
            attempt.is_port_closed = is_port_closed;
        }
    }

    pub(super) fn on_reached(&mut self, peer: NodeId, address: SocketAddr) {
        self.attempts.remove(&Target::Node(peer));
        self.attempts.remove(&Target::Address(address));
    }

    /// Ends the pause of a peer that is known to run again.
    pub(super) fn retry_now(&mut self, now: Instant, peer: NodeId) {
        if self.targets.contains(&peer) {
            self.attempts.insert(Target::Node(peer), DialBackoff::first(now));
        }
    }

    pub(super) fn retry_all_now(&mut self, now: Instant) {
        for attempt in self.attempts.values_mut() {
            *attempt = DialBackoff::first(now);
        }
    }
}
