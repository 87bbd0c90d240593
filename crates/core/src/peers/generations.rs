//! Notices processes that run on an old copy of a data directory (rule 21).
//!
//! A node counts its starts on disk. This count is its *generation*, and a random *nonce* identifies each process. A
//! greeting with a lower generation, or a known one with another nonce, reveals a copy.
//!
//! Such a process has forgotten votes or acknowledgements of its id, so its peers refuse its links and say why. It then
//! takes a new id, and joins as a new member. It keeps its log, which is only old.

use super::links::Sender;
use crate::base::mutants::mutant;
use crate::base::sorted::VecMap;
use crate::log::storage::KnownPeer;
use crate::raft::Raft;
use crate::wire::message::Hello;
use crate::{ClusterUuid, Generation, NodeId, Nonce};

/// At this number of peers, only those of the configuration are kept.
const PEERS_MAX: usize = 1_024;

/// The latest process of each peer that has greeted this node.
#[derive(Debug)]
pub(crate) struct Generations(VecMap<NodeId, (Generation, Nonce)>);

impl Generations {
    pub(crate) fn new(peers: &[KnownPeer]) -> Self {
        // The nonce 0 marks a saved peer that has never greeted this node.
        let greeted = peers.iter().filter(|peer| peer.nonce != Nonce(0) && !mutant!(GenerationsForgotten));
        Generations(greeted.map(|peer| (peer.id, (peer.generation, peer.nonce))).collect())
    }

    pub(crate) fn latest(&self, peer: NodeId) -> Option<(Generation, Nonce)> {
        self.0.get(&peer).copied()
    }

    /// Whether a later process has greeted since the sender opened its link.
    pub(crate) fn is_superseded(&self, sender: Sender) -> bool {
        self.latest(sender.id).is_some_and(|(generation, _)| generation > sender.generation)
    }

    /// The proof that the sender of `hello` runs on an old copy, if this node of the cluster `uuid` has one.
    pub(crate) fn outdated_proof(
        &self,
        hello: &Hello,
        uuid: Option<ClusterUuid>,
        raft: Option<&Raft>,
    ) -> Option<String> {
        let is_of_other_cluster = hello.uuid.is_some() && hello.uuid != uuid;
        if is_of_other_cluster {
            return None;
        }
        let (generation, nonce) = self.latest(hello.from)?;
        let stated = hello.generation;
        if stated < generation && !mutant!(GenerationNotCompared) {
            return Some(format!("it counts {stated} starts, but the node has had {generation}"));
        }
        if stated == generation && hello.nonce != nonce && !mutant!(NonceNotCompared) {
            return Some(format!("another process has already started from the same files, as start {stated}"));
        }
        // Only the first greeting of a process is certainly older than its acknowledgements. And a later leader may
        // have removed entries that are not committed.
        let is_first_greeting = stated > generation && hello.meta.consensus && !mutant!(LostEntriesIgnored);
        if !is_first_greeting {
            return None;
        }
        let raft = raft?;
        // The last committed entry that the peer has acknowledged to this leader.
        let held = raft.peer(hello.from)?.match_index.min(raft.commit_index());
        let lacks = hello.last.index < held || Some(hello.last.term) < raft.term_at(held);
        lacks.then(|| format!("it has acknowledged entry {held}, but its log ends at entry {}", hello.last.index))
    }

    /// Notes the greeting of a peer in the cluster `uuid`. Returns true if it comes from a new process.
    pub(crate) fn note(&mut self, hello: &Hello, uuid: Option<ClusterUuid>, raft: Option<&Raft>) -> bool {
        let is_known = self.latest(hello.from).is_some_and(|(generation, _)| generation >= hello.generation);
        if is_known || hello.uuid.is_none() || hello.uuid != uuid {
            return false;
        }
        if self.0.len() >= PEERS_MAX {
            self.0.retain(|id, _| raft.is_some_and(|raft| raft.configuration().contains(*id)));
        }
        self.0.insert(hello.from, (hello.generation, hello.nonce));
        true
    }
}
