//! Linearizable reads on any node (thesis 6.4). A node asks the leader for the index that its reads must wait for.
//!
//! One question covers all waiting reads of a node. Its id is higher than all earlier ids of the node, also those of
//! its earlier processes. So a late or repeated answer only confirms reads that were already waiting when the question
//! was asked.

use std::collections::BTreeMap;
use std::time::Duration;

use super::io::{Output, Refused, RequestId};
use crate::mutants::mutant;
use crate::{Index, Instant, NodeId};

const REPEAT_AFTER: Duration = Duration::from_millis(300);
const WAITING_MAX: usize = 65_536;
/// The most questions that a leader confirms at the same time. It answers further questions as if it did not lead.
const ASKED_MAX: usize = 4_096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Asker {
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
    outputs: Vec<Output>,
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
            outputs: Vec::new(),
        }
    }

    pub(super) fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    pub(super) fn read(&mut self, now: Instant, request: RequestId, by_lease: bool) {
        if self.waiting.len() >= WAITING_MAX {
            self.outputs.push(Output::ReadReady { request, index: Err(Refused::Overloaded) });
            return;
        }
        self.waiting.push(Waiting { request, by_lease, leader_deadline: now + self.leader_wait, asked_as: None });
    }

    pub(super) fn ask(&mut self, now: Instant) -> Option<u64> {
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

    /// Whether a lease is enough for all waiting reads.
    pub(super) fn allow_lease(&self) -> bool {
        self.waiting.iter().all(|waiting| waiting.by_lease)
    }

    /// Handles the answer to a question. The confirmed reads must see everything up to `index`.
    pub(super) fn answered(&mut self, id: u64, index: Option<Index>) {
        // Without an index, the reads wait. The question is repeated later, or immediately when the leader changes.
        let Some(index) = index.filter(|_| !mutant!(ReadAnswersIgnored)) else { return };
        if self.outstanding.is_some_and(|(latest, _)| latest == id) {
            self.outstanding = None;
        }
        for waiting in self.waiting.extract_if(.., |waiting| waiting.asked_as.is_some_and(|first| first <= id)) {
            self.outputs.push(Output::ReadReady { request: waiting.request, index: Ok(index) });
        }
    }

    /// The leader changed or cannot be reached, so the question must be asked again.
    pub(super) fn reset(&mut self) {
        self.outstanding = None;
    }

    /// As leader: the id under which Raft confirms a read for `asker`, or none if too many are waiting.
    pub(super) fn confirm(&mut self, asker: Asker) -> Option<u64> {
        if self.confirming.len() >= ASKED_MAX {
            return None;
        }
        let id = self.next_id;
        self.next_id += 1;
        self.confirming.insert(id, asker);
        Some(id)
    }

    pub(super) fn confirmed(&mut self, id: u64) -> Option<Asker> {
        self.confirming.remove(&id)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        for waiting in self.waiting.extract_if(.., |waiting| waiting.leader_deadline <= now) {
            self.outputs.push(Output::ReadReady { request: waiting.request, index: Err(Refused::NoLeader) });
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        // All reads wait equally long, so the first one is due first.
        let first = self.waiting.first()?.leader_deadline;
        Some(self.outstanding.map_or(first, |(_, at)| first.min(at + REPEAT_AFTER)))
    }

    pub(super) fn shut_down(&mut self, reason: &Refused) {
        for waiting in std::mem::take(&mut self.waiting) {
            self.outputs.push(Output::ReadReady { request: waiting.request, index: Err(reason.clone()) });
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
        assert_eq!(later.take_outputs().len(), 0);
        later.answered(asked_again, Some(Index(9)));
        assert_eq!(later.take_outputs().len(), 1);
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
        assert_eq!(reads.take_outputs().len(), 1);
        assert!(reads.is_idle());
    }
}
