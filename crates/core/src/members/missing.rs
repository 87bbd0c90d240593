//! Finds peers that send messages on a *link* (a connection between two nodes), although SWIM has declared them dead or
//! does not know them.
//!
//! After a long partition, both sides have forgotten each other, and no seed may lead to the other side. Raft still
//! dials its nodes, and one ping to such a peer reunites the members. If the pings do not help, UDP is blocked.

use std::time::Duration;

use crate::base::sorted::VecMap;
use crate::{Instant, NodeId};

/// The pause before each ping. SWIM usually finds a new or returning peer by itself within this time.
const PING_EVERY: Duration = Duration::from_secs(3);
/// After this many unanswered pings, the node warns that UDP is blocked. Fewer could be chance.
const PINGS_BEFORE_WARNING: u32 = 3;
/// A peer that is silent for this long may have been away, so its unanswered pings prove nothing.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);
/// Limits the pings and the memory. One answer is enough to learn of all members.
const PEERS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Missing(VecMap<NodeId, Search>);

/// The attempts to reach one peer.
#[derive(Debug)]
struct Search {
    pings: u32,
    waits_since: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Ping,
    PingAndWarn,
}

impl Missing {
    /// A missing peer has sent a message. Returns the step that is due.
    pub(super) fn on_heard(&mut self, now: Instant, peer: NodeId) -> Option<Step> {
        self.0.retain(|_, search| now.since(search.waits_since) < FORGOTTEN_AFTER);
        if self.0.len() >= PEERS_MAX && !self.0.contains_key(&peer) {
            return None;
        }
        let search = self.0.get_or_insert_with(peer, || Search { pings: 0, waits_since: now });
        if now.since(search.waits_since) < PING_EVERY {
            return None;
        }
        *search = Search { pings: search.pings.saturating_add(1), waits_since: now };
        Some(if search.pings > PINGS_BEFORE_WARNING { Step::PingAndWarn } else { Step::Ping })
    }

    pub(super) fn on_found(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }
}
