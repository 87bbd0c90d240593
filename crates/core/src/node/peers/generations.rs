//! Notices processes that run on an old copy of a data directory (rule 21).
//!
//! Such a process has forgotten votes or acknowledgements of its id, so its peers refuse its links and say why. It then
//! takes a new id, and joins as a new member. It keeps its log, which is only old.

use super::io::Event;
use super::links::Sender;
use super::message::Hello;
use super::node::Node;
use crate::mutants::mutant;
use crate::raft::{self, Raft};
use crate::situations::{Situation, sometimes};
use crate::sorted::VecMap;
use crate::storage::KnownPeer;
use crate::{ClusterUuid, Generation, NodeId, Nonce};

/// At this number of peers, only those of the configuration are kept.
const PEERS_MAX: usize = 1_024;

/// The latest process of each peer that has greeted this node.
#[derive(Debug)]
pub(super) struct Processes(VecMap<NodeId, (Generation, Nonce)>);

impl Processes {
    pub(super) fn new(peers: &[KnownPeer]) -> Self {
        let greeted = peers.iter().filter(|peer| peer.nonce != Nonce(0) && !mutant!(GenerationsForgotten));
        Processes(greeted.map(|peer| (peer.id, (peer.generation, peer.nonce))).collect())
    }

    pub(super) fn latest(&self, peer: NodeId) -> Option<(Generation, Nonce)> {
        self.0.get(&peer).copied()
    }

    /// Whether a later process has greeted since the sender opened its link.
    pub(super) fn is_superseded(&self, sender: Sender) -> bool {
        self.latest(sender.id).is_some_and(|(generation, _)| generation > sender.generation)
    }

    /// The proof that the sender of `hello` runs on an old copy, if this node of the cluster `uuid` has one.
    pub(super) fn clash(&self, hello: &Hello, uuid: Option<ClusterUuid>, raft: Option<&Raft>) -> Option<String> {
        let (generation, nonce) = self.latest(hello.from).filter(|_| hello.uuid.is_none() || hello.uuid == uuid)?;
        let stated = hello.generation;
        if stated < generation && !mutant!(GenerationNotCompared) {
            return Some(format!("it counts {stated} starts, but the node has had {generation}"));
        }
        if stated == generation && hello.nonce != nonce && !mutant!(NonceNotCompared) {
            return Some(format!("another process has already started from the same files, as start {stated}"));
        }
        // Only the first greeting of a process is certainly older than its acknowledgements. And a later leader may
        // have removed entries that are not committed.
        let is_first = stated > generation && hello.meta.consensus && !mutant!(LostEntriesIgnored);
        let raft = raft.filter(|_| is_first)?;
        let held = raft.peer(hello.from)?.match_index.min(raft.commit_index());
        let lacks = hello.last.index < held || Some(hello.last.term) < raft.term_at(held);
        lacks.then(|| format!("it has acknowledged entry {held}, but its log ends at entry {}", hello.last.index))
    }
}

impl Node {
    pub(super) fn note_process(&mut self, hello: &Hello) {
        let is_known = self.processes.latest(hello.from).is_some_and(|(generation, _)| generation >= hello.generation);
        if is_known || hello.uuid.is_none() || hello.uuid != self.uuid() {
            return;
        }
        if self.processes.0.len() >= PEERS_MAX {
            self.processes.0.retain(|id, _| self.raft.as_ref().is_some_and(|raft| raft.configuration().contains(*id)));
        }
        self.processes.0.insert(hello.from, (hello.generation, hello.nonce));
        self.feed_raft(raft::Input::PeerRestarted { peer: hello.from, last: hello.last });
    }

    /// A peer has proved that this process runs on an old copy.
    pub(super) fn on_outdated(&mut self, proof: &str) {
        let bootstrap = self.bootstrap.as_mut().filter(|_| !mutant!(OutdatedIdKept));
        let Some(id) = bootstrap.and_then(|bootstrap| bootstrap.take_new_id()) else { return };
        sometimes(Situation::OutdatedIdGivenUp);
        self.feed_raft(raft::Input::Renamed(id));
        let report = format!(
            "the data directory of this node was copied or restored: {proof}. This node takes a new id, and joins as a \
             new member once the other voters have a leader"
        );
        self.report_damage(Event::IdentityClash, report);
    }

    /// Whether Raft has an id that is not durable yet. The links still have the old one, so Raft must not use them.
    pub(super) fn is_being_renamed(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.id() != self.identity.node)
    }
}
