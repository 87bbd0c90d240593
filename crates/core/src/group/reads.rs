//! Linearizable reads on any node (thesis 6.4). A node asks the leader for the index that its reads must wait for.
//!
//! One question covers all waiting reads of a node. Its id is higher than all earlier ids of the node, also those of
//! its earlier processes. So a late or repeated answer only confirms reads that were already waiting when the question
//! was asked.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::state::State;
use crate::context::Context;
use crate::io::{Lane, Output, Refused, RequestId};
use crate::mutants::mutant;
use crate::outbox::Outbox;
use crate::peers::message::PeerMessage;
use crate::raft::ReadId;
use crate::situations::{Situation, sometimes};
use crate::{Index, Instant, NodeId};

const REPEAT_AFTER: Duration = Duration::from_millis(300);
const WAITING_MAX: usize = 65_536;
/// The most questions that a leader confirms at the same time. It answers further questions as if it did not lead.
const ASKED_MAX: usize = 4_096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asker {
    /// This node itself asked, with this id.
    Own(u64),
    Peer(NodeId, u64),
}

#[derive(Debug)]
struct Waiting {
    request: RequestId,
    by_lease: bool,
    leader_deadline: Instant,
    /// The first question that included this read. An answer to this or any later question confirms the read.
    asked_as: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Reads {
    leader_wait: Duration,
    next_id: u64,
    waiting: Vec<Waiting>,
    /// The latest question without an answer, and when it was asked.
    outstanding: Option<(u64, Instant)>,
    /// As leader: the reads that Raft is confirming, and who asked for them.
    confirming: BTreeMap<u64, Asker>,
    outputs: VecDeque<Output>,
}

impl Reads {
    /// `first_id` is higher than every id that earlier processes of this node used.
    pub(super) fn new(leader_wait: Duration, first_id: u64) -> Self {
        Reads {
            leader_wait,
            next_id: first_id,
            waiting: Vec::new(),
            outstanding: None,
            confirming: BTreeMap::new(),
            outputs: VecDeque::new(),
        }
    }

    /// Moves the answers to the end of `outbox`.
    pub(super) fn flush(&mut self, outbox: &mut Outbox) {
        outbox.append(&mut self.outputs);
    }

    pub(super) fn read(&mut self, now: Instant, request: RequestId, by_lease: bool) {
        if self.waiting.len() >= WAITING_MAX {
            self.outputs.push_back(Output::ReadReady { request, index: Err(Refused::Overloaded) });
            return;
        }
        self.waiting.push(Waiting { request, by_lease, leader_deadline: now + self.leader_wait, asked_as: None });
    }

    fn ask(&mut self, now: Instant) -> Option<u64> {
        if self.waiting.is_empty() || self.outstanding.is_some_and(|(_, at)| now.since(at) < REPEAT_AFTER) {
            return None;
        }
        let id = self.next_id;
        self.next_id += 1;
        self.outstanding = Some((id, now));
        for waiting in &mut self.waiting {
            waiting.asked_as.get_or_insert(id);
        }
        Some(id)
    }

    /// Sends one question for all waiting reads, if one is due. Returns false if none is.
    pub(super) fn ask_leader(&mut self, cx: &mut Context, state: &mut State, leader: NodeId) -> bool {
        let Some(id) = self.ask(cx.now()) else { return false };
        let by_lease = self.waiting.iter().all(|waiting| waiting.by_lease);
        if leader == cx.id() {
            self.confirm(cx, state, Asker::Own(id), by_lease);
        } else {
            cx.send(leader, Lane::Control, &PeerMessage::ReadIndex { group: state.id, id, by_lease });
        }
        true
    }

    /// Handles the answer to a question. The confirmed reads must see everything up to `index`.
    pub(super) fn answered(&mut self, id: u64, index: Option<Index>) {
        // Without an index, the reads wait. The question is repeated later, or immediately when the leader changes.
        let Some(index) = index.filter(|_| !mutant!(ReadAnswersIgnored)) else { return };
        if self.outstanding.is_some_and(|(latest, _)| latest == id) {
            self.outstanding = None;
        }
        for waiting in self.waiting.extract_if(.., |waiting| waiting.asked_as.is_some_and(|first| first <= id)) {
            self.outputs.push_back(Output::ReadReady { request: waiting.request, index: Ok(index) });
        }
    }

    /// The leader changed or cannot be reached, so the question must be asked again.
    pub(super) fn reset(&mut self) {
        self.outstanding = None;
    }

    pub(super) fn on_question(&mut self, cx: &mut Context, state: &mut State, from: NodeId, id: u64, by_lease: bool) {
        if !self.confirm(cx, state, Asker::Peer(from, id), by_lease) {
            sometimes(Situation::ReadAskedElsewhere);
            self.answer(cx, state, Asker::Peer(from, id), None);
        }
    }

    /// Lets Raft confirm a read. Returns false if this node does not lead, or if too many questions are waiting.
    fn confirm(&mut self, cx: &mut Context, state: &mut State, asker: Asker, by_lease: bool) -> bool {
        if self.confirming.len() >= ASKED_MAX {
            return false;
        }
        let id = self.next_id;
        self.next_id += 1;
        if by_lease && let Some(index) = state.raft.as_ref().and_then(|raft| raft.leased_index(cx.now())) {
            sometimes(Situation::ReadByLease);
            self.answer(cx, state, asker, Some(index));
            return true;
        }
        let is_taken = state.raft.as_mut().is_some_and(|raft| raft.read(cx.now(), ReadId(id)).is_ok());
        if is_taken {
            self.confirming.insert(id, asker);
        }
        is_taken
    }

    /// Raft has confirmed a read with this index, or has failed to.
    pub(super) fn on_confirmed(&mut self, cx: &mut Context, state: &State, id: ReadId, index: Option<Index>) {
        if let Some(asker) = self.confirming.remove(&id.0) {
            self.answer(cx, state, asker, index);
        }
    }

    fn answer(&mut self, cx: &mut Context, state: &State, asker: Asker, index: Option<Index>) {
        match asker {
            Asker::Own(id) => self.answered(id, index),
            Asker::Peer(peer, id) => {
                cx.send(peer, Lane::Control, &PeerMessage::ReadIndexResponse { group: state.id, id, index });
            }
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        for waiting in self.waiting.extract_if(.., |waiting| waiting.leader_deadline <= now) {
            self.outputs.push_back(Output::ReadReady { request: waiting.request, index: Err(Refused::NoLeader) });
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        // All reads wait equally long, so the first one is due first.
        let first = self.waiting.first()?.leader_deadline;
        Some(self.outstanding.map_or(first, |(_, at)| first.min(at + REPEAT_AFTER)))
    }

    pub(super) fn shut_down(&mut self, reason: &Refused) {
        for waiting in std::mem::take(&mut self.waiting) {
            self.outputs.push_back(Output::ReadReady { request: waiting.request, index: Err(reason.clone()) });
        }
        self.confirming.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_to_an_earlier_process_confirms_nothing() {
        let now = Instant::ZERO;
        let mut earlier = Reads::new(Duration::from_secs(3), 1);
        earlier.read(now, RequestId(1), false);
        let asked = earlier.ask(now).unwrap();
        let mut later = Reads::new(Duration::from_secs(3), 1 << 32);
        later.read(now, RequestId(1), false);
        let asked_again = later.ask(now).unwrap();
        later.answered(asked, Some(Index(5)));
        assert_eq!(later.outputs.len(), 0);
        later.answered(asked_again, Some(Index(9)));
        assert_eq!(later.outputs.len(), 1);
    }

    #[test]
    fn a_question_without_an_answer_is_asked_again_in_its_time() {
        let asked = Instant::ZERO;
        let mut reads = Reads::new(Duration::from_secs(3), 1);
        reads.read(asked, RequestId(1), false);
        let first = reads.ask(asked).unwrap();
        assert_eq!(reads.ask(asked + (REPEAT_AFTER - Duration::from_micros(1))), None);
        assert_eq!(reads.poll_timeout(), Some(asked + REPEAT_AFTER));
        let second = reads.ask(asked + REPEAT_AFTER).unwrap();
        assert!(second > first);
        // Either answer is enough, because the read was already waiting when the first question was asked.
        reads.answered(first, Some(Index(5)));
        assert_eq!(reads.outputs.len(), 1);
        assert!(reads.is_idle());
    }
}
