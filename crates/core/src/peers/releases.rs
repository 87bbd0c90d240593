//! Refuses peers whose release is too old to share a cluster with this one.
//!
//! A peer is refused only once both nodes name the same cluster. Until then, they exchange the messages of the
//! bootstrap. So an empty node, old or new, learns that the cluster exists, and founds no second one.

use crate::NodeId;
use crate::base::sorted::VecSet;
use crate::wire::message::{Hello, PROTOCOL_MIN};

/// At this number of peers, all are forgotten. That only delays a hint in the status.
const PEERS_MAX: usize = 1_024;

pub(crate) const UPGRADE_REMEDY: &str =
    "upgrade release by release; or, if they have data directories, stop all nodes and start all with the new build";

/// The peers whose last greeting was refused because of their release.
#[derive(Debug, Default)]
pub(crate) struct OlderPeers(VecSet<NodeId>);

impl OlderPeers {
    pub(crate) fn on_refused(&mut self, peer: NodeId) {
        if self.0.len() >= PEERS_MAX {
            self.0.clear();
        }
        self.0.insert(peer);
    }

    pub(crate) fn on_welcomed(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }

    pub(crate) fn contains(&self, peer: NodeId) -> bool {
        self.0.contains(&peer)
    }
}

/// Why the sender of `hello` is refused. Both nodes log this text.
pub(crate) fn too_old(hello: &Hello, own: &Hello) -> Option<String> {
    // Without consensus on both sides, there is no bootstrap to wait for.
    let has_bootstrap = hello.bootstrap.is_some() && own.bootstrap.is_some();
    let is_settled = !has_bootstrap || hello.uuid.is_some() && hello.uuid == own.uuid;
    (hello.protocol < PROTOCOL_MIN && is_settled).then(|| {
        format!(
            "{} runs a release before 0.1.7, which cannot share a cluster with the release of {}: {UPGRADE_REMEDY}",
            hello.name, own.name
        )
    })
}
