//! Keeps nodes of release 0.1.0 apart from this one. They would read its MessagePack commands as Postcard.
//!
//! The greetings of 0.1.0 and 0.1.1 look alike: they name no format. This node works with 0.1.1, so it needs
//! other evidence.
//!
//! * If 0.1.0 began the log of this node, 0.1.1 cannot apply it either. So members of both releases are
//!   refused, with the remedy.
//! * Otherwise the first message to such a peer is one that only 0.1.0 cannot decode. That release then closes the
//!   link, so it never gets another message.
//!
//! That message is called the *probe*. It is an empty `Receipt`, which otherwise serves flow control.

use std::time::Duration;

use super::links::Links;
use super::message::{Hello, PeerMessage};
use crate::format::FORMAT_FIRST;
use crate::io::Lane;
use crate::outbox::Outbox;
use crate::sorted::{VecMap, VecSet};
use crate::warnings::Subject;
use crate::{Instant, NodeId};

/// A link that ends within this time counts as closed because of the probe.
const CLOSES_WITHIN: Duration = Duration::from_secs(1);
/// A peer may close one link by chance, for example because its cluster has just formed.
const CLOSED_IN_A_ROW: u32 = 5;
/// At this number of peers, all are forgotten. That only delays a warning.
const PEERS_MAX: usize = 1_024;

pub(crate) const UPGRADE_REMEDY: &str = "stop all nodes, then start all of them with the new build";

/// The peers whose greetings name no format.
#[derive(Debug, Default)]
pub(crate) struct OlderPeers {
    probes: VecMap<NodeId, Probe>,
    refused: VecSet<NodeId>,
}

#[derive(Debug)]
struct Probe {
    name: String,
    sent: Instant,
    closed_in_a_row: u32,
}

impl OlderPeers {
    /// Call this before any other message goes out on a new link.
    pub(crate) fn probe(&mut self, now: Instant, hello: &Hello, links: &mut Links) {
        self.refused.remove(&hello.from);
        // A greeting that names a format comes from 0.1.2 or later, which needs no probe.
        if hello.format_max.is_some() {
            self.probes.remove(&hello.from);
            return;
        }
        // Release 0.1.1 ignores a receipt on this link.
        links.send(hello.from, Lane::Control, &PeerMessage::Receipt(0));
        if self.probes.len() >= PEERS_MAX {
            self.probes.clear();
        }
        let closed_in_a_row = self.probes.get(&hello.from).map_or(0, |probe| probe.closed_in_a_row);
        self.probes.insert(hello.from, Probe { name: hello.name.clone(), sent: now, closed_in_a_row });
    }

    pub(crate) fn on_link_lost(&mut self, now: Instant, peer: NodeId, links: &mut Links, outbox: &mut Outbox) {
        let Some(probe) = self.probes.get_mut(&peer) else { return };
        let is_quick = now.since(probe.sent) < CLOSES_WITHIN;
        probe.closed_in_a_row = if is_quick { probe.closed_in_a_row.saturating_add(1) } else { 0 };
        if probe.closed_in_a_row >= CLOSED_IN_A_ROW {
            let text = format!(
                "{} closes every connection after the greeting, as release 0.1.0 does. That release cannot share a \
                 cluster with later ones: {UPGRADE_REMEDY}",
                probe.name
            );
            outbox.warn_of(now, Subject::Release, text);
            links.back_off(now, peer);
        }
    }

    pub(crate) fn on_too_old(&mut self, now: Instant, peer: NodeId, reason: String, outbox: &mut Outbox) {
        if self.refused.len() >= PEERS_MAX {
            self.refused.clear();
        }
        self.refused.insert(peer);
        outbox.warn_of(now, Subject::Release, reason);
    }

    /// Whether the last greeting of this peer was refused because of its release.
    pub(crate) fn has_incompatible_release(&self, peer: NodeId) -> bool {
        self.refused.contains(&peer)
    }
}

/// Why the sender of `hello` cannot follow a log of the version `needed`. Both nodes log this text.
///
/// A new node must first learn from a greeting that the cluster exists. Otherwise it might form a second one.
pub(crate) fn too_old(hello: &Hello, own: &Hello, needed: u32) -> Option<String> {
    let known = hello.format_max.unwrap_or(FORMAT_FIRST);
    // A new node names no uuid yet, so it is refused only after it has learned that of this cluster.
    (known < needed && hello.uuid == own.uuid).then(|| {
        format!(
            "{} runs an older release, which reads format version {known}. Release 0.1.0 began this cluster, and \
             the new build continues it in version {needed}, so they cannot share it: {UPGRADE_REMEDY}",
            hello.name
        )
    })
}
