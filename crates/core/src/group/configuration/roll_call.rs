//! Checks which nodes are reachable right before the voters change (rule 61). In this *roll call*, the leader sends a
//! heartbeat to all nodes, and counts only those that answer.
//!
//! A node that has lost power still counts as in contact for an election timeout, and an idle learner for longer. A
//! configuration that needs such a node commits nothing, and cannot be taken back. So each decision about voters waits
//! for a heartbeat round that begins after its cause, as a linearizable read does. That usually takes one round trip.

use crate::base::mutants::mutant;
use crate::context::Context;
use crate::log::configuration::NODES_MAX;
use crate::raft::Raft;
use crate::wire::message::Change;
use crate::{Instant, NodeId};

/// Enough for all nodes to stop at once. Further requests are dropped, and their senders repeat them.
const OPEN_MAX: usize = 2 * NODES_MAX;

/// The decision that waits for the answers.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// The change that the leader plans by itself.
    Plan,
    Request {
        from: NodeId,
        change: Change,
    },
}

#[derive(Debug)]
pub(super) struct RollCall {
    pub(super) decision: Decision,
    /// The nodes that have answered this round of heartbeats, or a later one, are present.
    pub(super) round: u64,
    until: Instant,
}

#[derive(Debug, Default)]
pub(super) struct RollCalls(Vec<RollCall>);

impl RollCalls {
    pub(super) fn begin(&mut self, now: Instant, raft: &mut Raft, decision: Decision) {
        if self.0.len() < OPEN_MAX
            && self.0.iter().all(|open| open.decision != decision)
            && let Some(round) = raft.call_roll(now)
        {
            self.0.push(RollCall { decision, round, until: now + raft.timeouts().roll_call() });
        }
    }

    pub(super) fn poll_timeout(&self, cx: &Context, raft: Option<&Raft>) -> Option<Instant> {
        // The oldest one ends first.
        let first = self.0.first()?;
        Some(if raft.is_some_and(|raft| first.awaits_answer(cx, raft)) { first.until } else { cx.now() })
    }

    pub(super) fn take_ended(&mut self, cx: &Context, raft: Option<&Raft>) -> Option<RollCall> {
        self.poll_timeout(cx, raft).filter(|at| *at <= cx.now()).map(|_| self.0.remove(0))
    }

    /// The rounds of the next leader have other numbers.
    pub(super) fn on_leader_changed(&mut self) {
        self.0.clear();
    }
}

impl RollCall {
    /// Whether an answer is still expected. The roll call does not wait for nodes that are known to be unreachable.
    fn awaits_answer(&self, cx: &Context, raft: &Raft) -> bool {
        mutant!(RollCallIgnored => return false);
        let linked = raft.configuration().nodes().iter().filter(|node| cx.can_send_to(node.id));
        let mut peers = linked.filter_map(|node| raft.peer(node.id));
        // `peer.round` is the last round that the peer has answered, and `peer.contact` the time of its last answer.
        peers.any(|peer| peer.round < self.round && raft.timeouts().answers(cx.now(), peer.contact))
    }
}
