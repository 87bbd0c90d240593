//! Limits the connections (links) of a node, so that other hosts cannot use up its file descriptors or its memory.
//!
//! A greeting proves only that the peer knows the cluster id, which is no secret. So every peer outside this node's
//! configuration is a *guest*. A link is *unproven* until its greeting has arrived. Guests, unproven links and dialled
//! links each have a limit, at which an older link is closed to make room. Nodes of the configuration are always let in
//! and always dialled.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use super::address_book::Target;
use super::table::{Link, LinkState, Links};
use crate::base::situations::{Situation, sometimes};
use crate::io::LinkId;
use crate::wire::MESSAGE_BYTES_MAX;
use crate::{Instant, NodeId};

/// The maximum number of links from one source that have sent nothing valid.
const SILENT_PER_SOURCE_MAX: usize = 16;
/// The same for links whose greeting must come next. Many members may share one address.
const OPENED_PER_SOURCE_MAX: usize = 64;
/// A guest makes room for another only after this time. Otherwise guests would push each other out continuously.
const GUEST_STAYS: Duration = Duration::from_secs(10);
/// The most bytes of unfinished messages of all guests together: eight of the longest messages.
const UNFINISHED_BYTES_MAX: usize = 8 * MESSAGE_BYTES_MAX;

impl Links {
    pub(crate) fn handle_accepted(&mut self, now: Instant, link: LinkId, from: SocketAddr) {
        let source = source_of(from);
        // `false`: the new link has not sent valid bytes yet.
        self.make_room(source, false);
        self.links.insert(link, Link::unproven(now, LinkState::Accepted { source, has_opened: false }));
    }

    /// The first bytes of an accepted link were valid for the cluster key, so its greeting must come next.
    pub(crate) fn handle_opened(&mut self, link: LinkId) {
        if let Some(Link { state: LinkState::Accepted { source, .. }, .. }) = self.links.get(&link) {
            self.make_room(*source, true);
        }
        if let Some(Link { state: LinkState::Accepted { has_opened, .. }, .. }) = self.links.get_mut(&link) {
            *has_opened = true;
        }
    }

    /// At a limit, the oldest unproven link makes room for one more from this source. A dialling peer speaks first, so
    /// an old silent link is useless. With a cluster key, the greeting takes another round trip. A link that
    /// `has_opened` is in that phase, so silent links must not push it out.
    fn make_room(&mut self, source: IpAddr, has_opened: bool) {
        // The tuples sort links that have not opened first, and then by age.
        let unproven = self.links.iter().filter_map(|(id, link)| match link.state {
            LinkState::Accepted { source, has_opened } => Some((has_opened, *id, source)),
            _ => None,
        });
        let same_source = unproven.clone().filter(|(opened, _, of)| (*opened, *of) == (has_opened, source));
        let same_source_max = if has_opened { OPENED_PER_SOURCE_MAX } else { SILENT_PER_SOURCE_MAX };
        // Loopback is exempt, because one machine may run many nodes, or a proxy through which all peers connect.
        let is_source_full = same_source.clone().count() >= same_source_max && !source.is_loopback();
        // Only a new link raises the total. A link that has opened was already counted.
        let is_full = !has_opened && unproven.clone().count() >= self.strangers_max;
        // Accepted links have rising ids, so the lowest is the oldest.
        let oldest = match (same_source.min(), unproven.min()) {
            (oldest, _) if is_source_full => oldest,
            (_, oldest) => oldest.filter(|_| is_full),
        };
        if let Some((_, oldest, _)) = oldest {
            sometimes(Situation::SilenceMadeRoom);
            self.count_drop("an unproven link that made room for a newer one");
            self.close(oldest);
        }
    }

    /// Whether a peer that has greeted may stay. At the limit, the guest that has stayed longest makes room.
    pub(super) fn has_room_for(&mut self, now: Instant, peer: NodeId) -> bool {
        let guests = self.links.iter().filter_map(|(id, link)| match &link.state {
            LinkState::Inbound { hello, since, .. } if !self.configured.contains(&hello.from) => Some((*id, *since)),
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

    /// Whether `target` may be dialled. At the limit, a link that is no longer needed makes room.
    pub(super) fn has_room_to_dial(&mut self, target: Target) -> bool {
        let is_dialled = |link: &&Link| match &link.state {
            LinkState::Dialling { expected, .. } => expected.is_none_or(|peer| !self.configured.contains(&peer)),
            LinkState::Outbound { peer, .. } | LinkState::Trial { peer } => !self.configured.contains(peer),
            _ => false,
        };
        if matches!(target, Target::Node(id) if self.configured.contains(&id))
            || self.links.values().filter(is_dialled).count() < self.strangers_max
        {
            return true;
        }
        let unneeded = self.outbound.iter().find(|(peer, _)| !self.book.targets.contains(peer)).map(|(_, link)| *link);
        unneeded.inspect(|link| self.close(*link)).is_some()
    }

    /// If the unfinished messages of guests take too much memory, the guest with the largest message loses its link.
    pub(super) fn limit_unfinished(&mut self) {
        let is_guest = |link: &Link| match &link.state {
            LinkState::Inbound { hello, .. } => !self.configured.contains(&hello.from),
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
}

/// The IPv4 address, or the IPv6 network of 64 bits, because one machine may have all addresses of such a network.
fn source_of(from: SocketAddr) -> IpAddr {
    match from.ip().to_canonical() {
        IpAddr::V6(ip) if !ip.is_loopback() => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    }
}
