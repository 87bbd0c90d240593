//! Keeps nodes of release 82d91938 apart from this one. They would read its MessagePack commands as Postcard.
//!
//! The greetings of 82d91938 and 4a616ad0 look alike: they name no format. This node works with 4a616ad0, so it needs
//! other evidence.
//!
//! * If 82d91938 began the log of this node, 4a616ad0 cannot apply it either. So members of both releases are
//!   refused, with the remedy.
//! * Otherwise the first message to such a peer is one that only 82d91938 cannot decode. That release then closes the
//!   link, so it never gets another message.

use std::time::Duration;

use super::io::Lane;
use super::message::{Hello, PeerMessage};
use super::node::Node;
use super::warnings::Subject;
use crate::format::{FORMAT_CONVERTED, FORMAT_FIRST, LogFormat};
use crate::raft::Raft;
use crate::sorted::{VecMap, VecSet};
use crate::{Instant, NodeId};

/// A link that ends within this time counts as closed because of the probe.
const CLOSES_WITHIN: Duration = Duration::from_secs(1);
/// A peer may close one link by chance, for example because its cluster has just formed.
const CLOSED_IN_A_ROW: u32 = 5;
/// At this number of peers, all are forgotten. That only delays a warning.
const PEERS_MAX: usize = 1_024;

pub(super) const REMEDY: &str = "stop all nodes, then start all of them with the new build";

/// The peers whose greetings name no format.
#[derive(Debug, Default)]
pub(super) struct OlderPeers {
    probes: VecMap<NodeId, Probe>,
    refused: VecSet<NodeId>,
}

#[derive(Debug)]
struct Probe {
    name: String,
    sent: Instant,
    closed_in_a_row: u32,
}

impl Node {
    /// The version that a peer must read to follow the log of this node.
    pub(super) fn format_needed(&self) -> u32 {
        let has_postcard = self.raft.as_ref().is_some_and(Raft::has_postcard_entries);
        if has_postcard { FORMAT_CONVERTED } else { self.format.version() }
    }

    /// Whether a restart would read the Postcard commands again, although the log is converted.
    pub(super) fn lacks_converted_snapshot(&self) -> bool {
        matches!(self.format, LogFormat::Converted { at } if self.kept.back().is_none_or(|kept| kept.last.index < at))
    }

    /// Call this before any other message goes out on a new link.
    pub(super) fn probe_release(&mut self, hello: &Hello) {
        self.older.refused.remove(&hello.from);
        if hello.format_max.is_some() {
            self.older.probes.remove(&hello.from);
            return;
        }
        // Release 4a616ad0 ignores a receipt on this link.
        self.links.send(hello.from, Lane::Control, &PeerMessage::Receipt(0));
        if self.older.probes.len() >= PEERS_MAX {
            self.older.probes.clear();
        }
        let closed_in_a_row = self.older.probes.get(&hello.from).map_or(0, |probe| probe.closed_in_a_row);
        self.older.probes.insert(hello.from, Probe { name: hello.name.clone(), sent: self.now, closed_in_a_row });
    }

    pub(super) fn on_probed_link_lost(&mut self, peer: NodeId) {
        let Some(probe) = self.older.probes.get_mut(&peer) else { return };
        let is_quick = self.now.since(probe.sent) < CLOSES_WITHIN;
        probe.closed_in_a_row = if is_quick { probe.closed_in_a_row.saturating_add(1) } else { 0 };
        if probe.closed_in_a_row >= CLOSED_IN_A_ROW {
            let text = format!(
                "{} closes every connection after the greeting, as release 82d91938 does. That release cannot share a \
                 cluster with later ones: {REMEDY}",
                probe.name
            );
            self.warn_of(Subject::Release, text);
            self.links.back_off(self.now, peer);
        }
    }

    pub(super) fn on_too_old(&mut self, peer: NodeId, reason: String) {
        if self.older.refused.len() >= PEERS_MAX {
            self.older.refused.clear();
        }
        self.older.refused.insert(peer);
        self.warn_of(Subject::Release, reason);
    }

    /// Whether the last greeting of this peer was refused because of its release.
    pub(super) fn is_too_old(&self, peer: NodeId) -> bool {
        self.older.refused.contains(&peer)
    }
}

/// Why the sender of `hello` cannot follow a log of the version `needed`. Both nodes log this text.
///
/// A new node must first learn from a greeting that the cluster exists. Otherwise it might form a second one.
pub(super) fn too_old(hello: &Hello, own: &Hello, needed: u32) -> Option<String> {
    let known = hello.format_max.unwrap_or(FORMAT_FIRST);
    (known < needed && hello.uuid == own.uuid).then(|| {
        format!(
            "{} runs an older release, which reads format version {known}. Release 82d91938 began this cluster, and \
             the new build continues it in version {needed}, so they cannot share it: {REMEDY}",
            hello.name
        )
    })
}
