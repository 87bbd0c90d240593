//! The status texts that tell an operator why a node is not part of a cluster yet.
//!
//! To form a cluster, each node *promises* the same set of first voters, by writing it to disk. The parent module
//! describes the phases.

use std::net::SocketAddr;

use super::bootstrap::Bootstrap;
use super::message::Claim;
use crate::log::configuration::Configuration;
use crate::log::storage::Phase;
use crate::{ClusterUuid, NodeId};

impl Bootstrap {
    /// The text is empty once this node is part of a cluster.
    pub fn waiting(&self) -> String {
        if let Some(refused) = self.refused() {
            return refused.to_owned();
        }
        if self.gives_up_its_id() {
            return "an earlier attempt to form the cluster was given up; saving a new node id for the next one"
                .to_owned();
        }
        match &self.identity.phase {
            Phase::Fresh => self.waiting_fresh(),
            Phase::Promised(set) => self.waiting_promised(set),
            Phase::Formed { .. } => String::new(),
            Phase::JoinOnly { uuid } => {
                let text = joining_text(*uuid);
                if self.options.is_ephemeral() {
                    return text;
                }
                text + ". To use this node for another cluster, delete its data directory"
            }
        }
    }

    fn waiting_fresh(&self) -> String {
        if let Ok(Some((uuid, _))) = self.cluster_to_join() {
            return joining_text(uuid);
        }
        if let Some(uuid) = self.formed_peers().into_keys().next() {
            return format!(
                "cluster {uuid} has found this node, which first waits for the cluster of its seeds. If that lasts, \
                 check the seeds"
            );
        }
        let node_count = self.options.node_count;
        if node_count == 0 {
            let causes = "SLIMCLUSTER_JOIN, SLIMCLUSTER_INITIAL_NAMES, or a wait for the backup target or a restore";
            return format!("waiting for a cluster to join; this node never forms one ({causes})");
        }
        let mut here: Vec<&str> = vec![&self.options.name];
        here.extend(
            self.peers
                .values()
                .filter(|peer| {
                    matches!(peer.claim, Claim::Fresh { .. } | Claim::Promised { .. })
                        && peer.node_count > 0
                        && self.options.admits(&peer.name)
                })
                .map(|peer| peer.name.as_str()),
        );
        here.sort_unstable();
        if here.len() < node_count {
            let missing = node_count - here.len();
            let text = match &self.options.initial_names {
                Some(names) => {
                    let names = names.iter().map(String::as_str).filter(|name| !here.contains(name));
                    format!("waiting for {missing} of {node_count}: {}", names.collect::<Vec<_>>().join(", "))
                }
                None => format!("waiting for {missing} of {node_count}; here: {}", here.join(", ")),
            };
            // These peers run, but cannot help to form a cluster, because they wait to join another one.
            let join_only = self.peers.values().filter(|peer| matches!(peer.claim, Claim::JoinOnly { .. }));
            let join_only: Vec<&str> = join_only.map(|peer| peer.name.as_str()).collect();
            return if join_only.is_empty() {
                text
            } else {
                format!("{text}; {} may only join a cluster met earlier", join_only.join(", "))
            };
        }
        if let Some(promise) = self.unresolved_promise() {
            // The old set can no longer elect a leader once half of its nodes have given it up.
            let more = promise.set.len().div_ceil(2) - self.given_up(&promise.set);
            return format!(
                "an earlier attempt was given up; waiting for {more} more of its {} nodes to give it up too. If \
                 their data is lost, delete this node's data directory",
                promise.set.len()
            );
        }
        format!("all {node_count} are here: {}; forming", here[..node_count].join(", "))
    }

    fn waiting_promised(&self, set: &Configuration) -> String {
        let names = |keep: &dyn Fn(NodeId) -> bool| {
            let names: Vec<&str> =
                set.nodes().iter().filter(|node| keep(node.id)).map(|node| node.name.as_str()).collect();
            (names.len(), names.join(", "))
        };
        let total = set.nodes().len();
        let (missing, missing_names) = names(&|id| self.missing.contains_key(&id));
        if missing > 0 {
            return format!("waiting for {missing} of {total} to come back: {missing_names}");
        }
        let (silent, silent_names) = names(&|id| !self.promised.contains(&id));
        if silent == 0 {
            return format!("all {total} nodes have agreed to form the cluster; saving that to disk");
        }
        format!("waiting for {silent} of {total} to agree on the first voters: {silent_names}")
    }
}

fn joining_text(uuid: ClusterUuid) -> String {
    format!("joining cluster {uuid}: waiting until one of its nodes reports a leader")
}

pub(super) fn silent_seeds_text(silent: &[SocketAddr]) -> String {
    const SHOWN_MAX: usize = 5;
    let shown: Vec<String> = silent.iter().take(SHOWN_MAX).map(SocketAddr::to_string).collect();
    let more = if silent.len() > SHOWN_MAX { " and others" } else { "" };
    format!(
        "waiting for the silent seeds {}{more}, because this cluster may already run there. Start their hosts, or \
         remove them from the seeds. If no cluster runs there, start the nodes once with \
         SLIMCLUSTER_IGNORE_SILENT_SEEDS=true",
        shown.join(", ")
    )
}
