//! The timers of peer discovery: when a node announces itself on the multicast group, and when it resolves the host
//! names of a static member list again.

use std::time::Duration;

use crate::Instant;
use crate::base::random::Random;
use crate::base::time::earliest;
use crate::io::Output;
use crate::io::options::{Membership, NodeOptions};
use crate::log::storage::Identity;
use crate::wire::{Announcement, cluster_tag, encode_announcement};

/// A new node announces itself often, so that it is found quickly. Later, announcements only help newer nodes.
const ANNOUNCE_FIRST: Duration = Duration::from_millis(500);
const ANNOUNCE_LATER: Duration = Duration::from_secs(5);
/// A node counts as new for this long after the start of its process, which is `Instant::ZERO`.
const NEW_FOR: Duration = Duration::from_secs(15);
/// How often the host names of a static list of members are resolved again. SWIM asks for addresses by itself.
const RESOLVE_EVERY: Duration = Duration::from_secs(2);

pub(crate) struct Discovery {
    port: u16,
    next_announce: Option<Instant>,
    next_resolve: Option<Instant>,
}

impl Discovery {
    pub(crate) fn new(options: &NodeOptions, now: Instant) -> Self {
        Discovery {
            port: options.address.port(),
            next_announce: options.announce.then_some(now),
            next_resolve: matches!(options.membership, Membership::Static).then_some(now),
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        earliest([self.next_announce, self.next_resolve])
    }

    pub(crate) fn maybe_announce(&mut self, now: Instant, identity: &Identity, rng: &mut Random) -> Option<Output> {
        if self.next_announce? > now {
            return None;
        }
        let pause = if now.since(Instant::ZERO) < NEW_FOR { ANNOUNCE_FIRST } else { ANNOUNCE_LATER };
        self.next_announce = Some(now + rng.duration(pause / 2, pause));
        let announcement = Announcement { node: identity.node, port: self.port };
        // A hash of the cluster id, by which the nodes of other clusters ignore the announcement.
        let tag = cluster_tag(&identity.cluster_id);
        Some(Output::Announce(encode_announcement(tag, identity.generation, &announcement)))
    }

    pub(crate) fn maybe_resolve(&mut self, now: Instant) -> Option<Output> {
        if self.next_resolve? > now {
            return None;
        }
        self.next_resolve = Some(now + RESOLVE_EVERY);
        Some(Output::Discover)
    }
}
