//! Clusters: how they form, that they never mix, and that nodes keep their identities and votes.

use std::collections::{BTreeMap, BTreeSet};

use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::log::storage::{Identity, Phase};
use slimcluster_core::{ClusterUuid, HardState, Index, NodeId, Run, Term};

use super::storage::ShadowLog;
use super::{Verdict, Violation};
use crate::cluster::network::Endpoint;

/// Clusters never mix: a node belongs to one cluster permanently, and exchanges entries and votes only within it.
#[derive(Debug, Default)]
pub struct Clusters {
    members: BTreeMap<NodeId, ClusterUuid>,
}

impl Clusters {
    pub fn on_member(&mut self, node: NodeId, uuid: ClusterUuid) -> Verdict {
        let first = *self.members.entry(node).or_insert(uuid);
        if first == uuid {
            return Ok(());
        }
        Err(Violation::of("clusters never mix", format!("node {node:?} was part of {first} and is now of {uuid}")))
    }

    pub fn check_answer(&self, node: NodeId, peer: NodeId) -> Verdict {
        match (self.members.get(&node), self.members.get(&peer)) {
            (Some(own), Some(theirs)) if own == theirs => Ok(()),
            (own, theirs) => {
                let detail = format!("node {node:?} of {own:?} believes node {peer:?} of {theirs:?}");
                Err(Violation::of("clusters never mix", detail))
            }
        }
    }
}

/// `run` must continue the history of the node's cluster. `before` is the hash of the node's log before `run`.
pub fn check_run(before: Option<u64>, run: &Run) -> Verdict {
    match before {
        Some(chain) if chain == run.header().chain => Ok(()),
        before => {
            let detail = format!("{run:?} goes on from history {:x}, the log has {before:x?}", run.header().chain);
            Err(Violation::of("clusters never mix", detail))
        }
    }
}

/// Checks how clusters form. Each node id may promise to form only one cluster, with one fixed set of nodes. The
/// cluster is formed only when all nodes of the set have promised.
#[derive(Debug, Default)]
pub struct Promises {
    promised: BTreeMap<NodeId, Configuration>,
}

impl Promises {
    pub fn on_durable(&mut self, identity: &Identity) -> Verdict {
        let Some(set) = set_of(&identity.phase) else { return Ok(()) };
        let first = self.promised.entry(identity.node).or_insert_with(|| set.clone());
        if first == set {
            return Ok(());
        }
        let detail = format!("node {:?} has promised {:?} and promises {:?}", identity.node, ids(first), ids(set));
        Err(Violation::of("one promise per id", detail))
    }

    pub fn on_write(&self, durable: Option<&Identity>, identity: &Identity) -> Verdict {
        let broken = durable
            .filter(|durable| durable.node == identity.node)
            .and_then(|durable| set_of(&durable.phase))
            .filter(|set| set_of(&identity.phase) != Some(*set));
        if let Some(set) = broken {
            let node = identity.node;
            let phase = &identity.phase;
            let detail = format!("node {node:?} has promised {:?} and goes on as {phase:?}", ids(set));
            return Err(Violation::of("one promise per id", detail));
        }
        let Phase::Formed { founders: set, .. } = &identity.phase else { return Ok(()) };
        let members = ids(set);
        match members.iter().find(|member| self.promised.get(member) != Some(set)) {
            None => Ok(()),
            Some(member) => {
                let node = identity.node;
                let detail = format!("node {node:?} counts {member:?} in, which has not promised {members:?}");
                Err(Violation::of("formed by all promises", detail))
            }
        }
    }
}

fn set_of(phase: &Phase) -> Option<&Configuration> {
    match phase {
        Phase::Promised(set) | Phase::Formed { founders: set, .. } => Some(set),
        Phase::Fresh | Phase::JoinOnly { .. } => None,
    }
}

fn ids(set: &Configuration) -> Vec<NodeId> {
    set.nodes().iter().map(|node| node.id).collect()
}

/// No two processes run under one node id at the same time.
#[derive(Debug, Default)]
pub struct Identities {
    holders: BTreeMap<NodeId, Endpoint>,
}

impl Identities {
    /// From now on the process runs as `node`, and no longer under its previous id.
    pub fn on_live(&mut self, endpoint: Endpoint, node: NodeId) -> Verdict {
        self.on_ended(endpoint);
        match self.holders.insert(node, endpoint) {
            None => Ok(()),
            Some(other) => {
                let detail = format!("n{} and n{} both run as {node:?}", other.place + 1, endpoint.place + 1);
                Err(Violation::of("one holder of an identity", detail))
            }
        }
    }

    pub fn on_ended(&mut self, endpoint: Endpoint) {
        self.holders.retain(|_, holder| *holder != endpoint);
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Promised {
    hard_state: HardState,
    /// (term, last acknowledged index, hash of the log up to there).
    acknowledged: Option<(Term, Index, u64)>,
}

/// A node that has lost a promise never votes again under the same id, and only members of a cluster vote at all.
///
/// A promise here is a vote, a candidacy or an acknowledgement that other nodes have seen. A node loses its promises if
/// its disk is wiped, restored or damaged. The loss itself is no violation, but a later vote or acknowledgement is.
#[derive(Debug, Default)]
pub struct Amnesia {
    promised: BTreeMap<NodeId, Promised>,
    forgetful: BTreeSet<NodeId>,
}

impl Amnesia {
    pub fn on_opened(&mut self, node: NodeId, found: HardState, log: &ShadowLog) {
        let Some(Promised { hard_state, acknowledged }) = self.promised.get(&node).copied() else { return };
        let keeps_vote = found.term > hard_state.term
            || found.term == hard_state.term && (hard_state.vote.is_none() || found.vote == hard_state.vote);
        // A later leader may have replaced an acknowledged entry that never committed.
        let keeps_log = acknowledged.is_none_or(|(term, index, chain)| found.term > term || log.holds(index, chain));
        if !keeps_vote || !keeps_log {
            self.forgetful.insert(node);
        }
    }

    pub fn on_vote(&mut self, node: NodeId, is_formed: bool, vote: HardState) -> Verdict {
        self.judge(node, is_formed, "votes")?;
        let promised = self.promised.entry(node).or_default();
        if vote.term >= promised.hard_state.term {
            promised.hard_state = vote;
        }
        Ok(())
    }

    pub fn on_acknowledged(
        &mut self,
        node: NodeId,
        is_formed: bool,
        term: Term,
        (index, chain): (Index, u64),
    ) -> Verdict {
        self.judge(node, is_formed, "acknowledges")?;
        let promised = self.promised.entry(node).or_default();
        if term > promised.hard_state.term {
            promised.hard_state = HardState { term, vote: None };
        }
        if promised.acknowledged.is_none_or(|(earlier, highest, _)| (earlier, highest) < (term, index)) {
            promised.acknowledged = Some((term, index, chain));
        }
        Ok(())
    }

    fn judge(&self, node: NodeId, is_formed: bool, what: &str) -> Verdict {
        if !is_formed {
            return Err(Violation::of("only members vote", format!("node {node:?} {what} and is part of no cluster")));
        }
        if self.forgetful.contains(&node) {
            let detail = format!("node {node:?} {what} after its disk has lost what it promised");
            return Err(Violation::of("an amnesiac never votes", detail));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::sample::{self, founded, run, write};
    use super::*;

    #[test]
    fn a_node_of_two_clusters_and_a_promise_to_another_are_found() {
        let mut clusters = Clusters::default();
        let (ours, theirs) = (ClusterUuid(1), ClusterUuid(2));
        clusters.on_member(NodeId(1), ours).unwrap();
        clusters.on_member(NodeId(2), ours).unwrap();
        clusters.on_member(NodeId(3), theirs).unwrap();
        clusters.check_answer(NodeId(1), NodeId(2)).unwrap();
        assert!(clusters.check_answer(NodeId(1), NodeId(3)).is_err());
        assert!(clusters.check_answer(NodeId(1), NodeId(4)).is_err(), "of no cluster");
        assert!(clusters.on_member(NodeId(1), theirs).is_err());
    }

    #[test]
    fn an_entry_of_another_history_is_found() {
        check_run(Some(7), &run(2, 1, 7)).unwrap();
        assert!(check_run(Some(7), &run(2, 1, 8)).is_err());
        assert!(check_run(None, &run(2, 1, 7)).is_err());
    }

    #[test]
    fn a_cluster_formed_without_a_promise_is_found() {
        let mut promises = Promises::default();
        let identities = [1, 2, 3].map(|id| {
            let formed = sample::identity(NodeId(id));
            let Phase::Formed { founders, .. } = &formed.phase else { unreachable!() };
            let promised = Identity { phase: Phase::Promised(founders.clone()), ..formed.clone() };
            (promised, formed)
        });
        for (promised, formed) in &identities {
            assert!(promises.on_write(Some(promised), formed).is_err(), "not all have promised");
            promises.on_durable(promised).unwrap();
        }
        for (promised, formed) in &identities {
            promises.on_write(Some(promised), formed).unwrap();
            promises.on_durable(formed).unwrap();
        }
    }

    #[test]
    fn a_promise_taken_back_is_found() {
        let formed = sample::identity(NodeId(1));
        let fresh = Identity { phase: Phase::Fresh, ..formed.clone() };
        let renewed = Identity { node: NodeId(9), ..fresh.clone() };
        let mut promises = Promises::default();
        promises.on_durable(&formed).unwrap();
        promises.on_write(Some(&formed), &renewed).unwrap();
        assert!(promises.on_write(Some(&formed), &fresh).is_err());
        let Phase::Formed { founders, .. } = &formed.phase else { unreachable!() };
        let fewer = Configuration::new(founders.nodes()[..2].to_vec()).unwrap();
        assert!(promises.on_durable(&Identity { phase: Phase::Promised(fewer), ..formed.clone() }).is_err());
    }

    #[test]
    fn a_second_holder_is_found() {
        let [first, second] = [0, 1].map(|place| Endpoint { place, start: 1 });
        let mut identities = Identities::default();
        identities.on_live(first, NodeId(1)).unwrap();
        identities.on_live(second, NodeId(2)).unwrap();
        identities.on_live(first, NodeId(3)).unwrap();
        identities.on_ended(first);
        identities.on_live(Endpoint { start: 2, ..first }, NodeId(1)).unwrap();
        assert!(identities.on_live(second, NodeId(1)).is_err());
    }

    const NODE: NodeId = NodeId(1);

    fn voted(term: u64, vote: Option<u128>) -> HardState {
        HardState { term: Term(term), vote: vote.map(NodeId) }
    }

    #[test]
    fn a_vote_after_a_forgotten_vote_is_found() {
        let empty = founded(NODE);
        for (found, forgot) in [
            (voted(2, Some(2)), false),
            (voted(3, None), false),
            (voted(2, None), true),
            (voted(2, Some(3)), true),
            (voted(1, Some(2)), true),
        ] {
            let mut amnesia = Amnesia::default();
            amnesia.on_vote(NODE, true, voted(2, Some(2))).unwrap();
            amnesia.on_opened(NODE, found, empty.accepted_log());
            assert_eq!(amnesia.on_vote(NODE, true, voted(4, Some(1))).is_err(), forgot, "{found:?}");
        }
        assert!(Amnesia::default().on_vote(NODE, false, voted(2, Some(2))).is_err(), "no member");
    }

    #[test]
    fn an_acknowledgement_after_a_forgotten_one_is_found() {
        let mut store = founded(NODE);
        let entry = run(2, 1, sample::base_chain());
        write(&mut store, std::slice::from_ref(&entry), true);
        let acknowledged = (Index(2), entry.chain_end());
        for (log, term, forgot) in [(&store, 2, false), (&founded(NODE), 3, false), (&founded(NODE), 2, true)] {
            let mut amnesia = Amnesia::default();
            amnesia.on_acknowledged(NODE, true, Term(2), acknowledged).unwrap();
            amnesia.on_opened(NODE, voted(term, None), log.accepted_log());
            assert_eq!(amnesia.on_acknowledged(NODE, true, Term(3), acknowledged).is_err(), forgot);
        }
    }
}
