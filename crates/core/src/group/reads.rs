//! Linearizable reads on any node (thesis 6.4). A node asks the leader for the index that its reads must wait for.
//!
//! Such a ReadIndex request is called a *question*, and covers all reads that wait (`questions.rs`). The leader answers
//! once a quorum has confirmed that it still leads, or at once for a lease read.
//!
//! Lease reads have their own [`Questions`], with odd ids. So they never wait for a quorum behind the other reads, and
//! a lease never confirms those.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::questions::{Questions, Reader};
use super::state::State;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::context::Context;
use crate::io::outbox::Outbox;
use crate::io::{Lane, Output, Refused, RequestId};
use crate::raft::{Raft, ReadId};
use crate::wire::message::{PeerMessage, Question};
use crate::{Index, Instant, NodeId};

/// The most reads that wait on this node. Further ones are refused as overloaded.
const WAITING_MAX: usize = 65_536;
/// The most questions that a leader confirms at the same time. It answers further questions as if it did not lead.
const ASKED_MAX: usize = 4_096;

#[derive(Debug)]
pub(super) struct Reads {
    /// A read fails if it has no answer within this time.
    leader_wait: Duration,
    /// Always even.
    next_id: u64,
    /// The normal reads, then the lease reads. The lowest bit of a question's id is its index here.
    questions: [Questions; 2],
    /// As leader: the reads that Raft is confirming, with their askers and the ids of their questions.
    confirming: BTreeMap<u64, (NodeId, u64)>,
    /// The last key that was used in `confirming`.
    last_confirming: u64,
    answers: Answers,
}

/// The results that their readers have not taken yet.
#[derive(Debug, Default)]
struct Answers {
    outputs: VecDeque<Output>,
    /// An operator's request for other voters or another leader also begins with a read. The index is `None` if that
    /// has failed.
    for_changes: Vec<(RequestId, Option<Index>)>,
}

impl Answers {
    fn push(&mut self, reader: Reader, index: Result<Index, Refused>) {
        match reader {
            Reader::Application(request) => self.outputs.push_back(Output::ReadReady { request, index }),
            Reader::Change(request) => self.for_changes.push((request, index.ok())),
        }
    }
}

impl Reads {
    /// `first_id` is higher than every id that earlier processes of this node used.
    pub(super) fn new(leader_wait: Duration, first_id: u64) -> Self {
        Reads {
            leader_wait,
            next_id: first_id.next_multiple_of(2),
            questions: Default::default(),
            confirming: BTreeMap::new(),
            last_confirming: 0,
            answers: Answers::default(),
        }
    }

    /// Moves the answers to the end of `outbox`.
    pub(super) fn flush(&mut self, outbox: &mut Outbox) {
        outbox.append(&mut self.answers.outputs);
    }

    pub(super) fn poll_answer_for_change(&mut self) -> Option<(RequestId, Option<Index>)> {
        self.answers.for_changes.pop()
    }

    pub(super) fn read(&mut self, now: Instant, reader: Reader, by_lease: bool) {
        if self.waiting() >= WAITING_MAX {
            return self.answers.push(reader, Err(Refused::Overloaded));
        }
        self.questions[usize::from(by_lease)].push(reader, now + self.leader_wait);
    }

    /// Sends the questions that are due. Returns false if there are none.
    pub(super) fn ask_leader(&mut self, cx: &mut Context, state: &mut State, leader: NodeId) -> bool {
        let first_id = self.next_id;
        for by_lease in [false, true] {
            let id = first_id + u64::from(by_lease);
            if !self.questions[usize::from(by_lease)].ask(cx.now(), id) {
                continue;
            }
            // Both ids of the pair count as used, so that `next_id` stays even.
            self.next_id = first_id + 2;
            let question = Question { id, by_lease, term: state.raft.as_ref().map(Raft::term).unwrap_or_default() };
            if leader == cx.id() {
                self.confirm(cx, state, leader, question);
            } else {
                cx.send(leader, Lane::Control, &PeerMessage::ReadIndex { group: state.id, question });
            }
        }
        self.next_id > first_id
    }

    /// Handles the answer to a question. The confirmed reads must see everything up to `index`.
    pub(super) fn answered(&mut self, now: Instant, id: u64, index: Option<Index>) {
        // Without an index, the reads wait. The question is repeated later, or immediately when the leader changes.
        let Some(index) = index.filter(|_| !mutant!(ReadAnswersIgnored)) else { return };
        let confirmed = self.questions[(id % 2) as usize].answered(now, id);
        confirmed.for_each(|reader| self.answers.push(reader, Ok(index)));
    }

    /// The leader changed or cannot be reached, so the questions must be asked again.
    pub(super) fn reset(&mut self) {
        self.questions.iter_mut().for_each(Questions::reset);
    }

    pub(super) fn on_question(&mut self, cx: &mut Context, state: &mut State, from: NodeId, question: Question) {
        // An answer with `None` as its index is a refusal. The asker repeats its question later.
        let Some(raft) = &mut state.raft else { return self.answer(cx, state, from, question.id, None) };
        // The asker's reads wait until it has applied the commit index, so it must learn of that commit at once.
        raft.announce_commit();
        // If the leader and the asker are a quorum, the question itself proves the leadership.
        if let Some(index) = raft.index_for(from, question.term) {
            sometimes(Situation::ReadWithoutRound);
            self.answer(cx, state, from, question.id, Some(index));
        } else if !self.confirm(cx, state, from, question) {
            sometimes(Situation::ReadAskedElsewhere);
            self.answer(cx, state, from, question.id, None);
        }
    }

    /// Lets Raft confirm a read. Returns false if this node does not lead, or if too many questions are waiting.
    fn confirm(&mut self, cx: &mut Context, state: &mut State, asker: NodeId, question: Question) -> bool {
        let Some(raft) = &mut state.raft else { return false };
        if question.by_lease
            && let Some(index) = raft.leased_index(cx.now())
        {
            sometimes(Situation::ReadByLease);
            self.answer(cx, state, asker, question.id, Some(index));
            return true;
        }
        self.last_confirming += 1;
        let is_taken = self.confirming.len() < ASKED_MAX && raft.read(cx.now(), ReadId(self.last_confirming)).is_ok();
        if is_taken {
            self.confirming.insert(self.last_confirming, (asker, question.id));
        }
        is_taken
    }

    /// Raft has confirmed a read with this index, or has failed to.
    pub(super) fn on_confirmed(&mut self, cx: &mut Context, state: &State, id: ReadId, index: Option<Index>) {
        if let Some((asker, id)) = self.confirming.remove(&id.0) {
            self.answer(cx, state, asker, id, index);
        }
    }

    fn answer(&mut self, cx: &mut Context, state: &State, asker: NodeId, id: u64, index: Option<Index>) {
        if asker == cx.id() {
            self.answered(cx.now(), id, index);
        } else {
            cx.send(asker, Lane::Control, &PeerMessage::ReadIndexResponse { group: state.id, id, index });
        }
    }

    /// A shorter wait also holds for the reads that wait, counted from `now`.
    pub(super) fn set_leader_wait(&mut self, now: Instant, wait: Duration) {
        if wait < std::mem::replace(&mut self.leader_wait, wait) {
            self.questions.iter_mut().for_each(|questions| questions.end_by(now + wait));
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting() == 0
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        let late = self.questions.iter_mut().flat_map(|questions| questions.handle_timeout(now));
        late.for_each(|reader| self.answers.push(reader, Err(Refused::NoLeader)));
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.questions.iter().filter_map(Questions::poll_timeout).min()
    }

    pub(super) fn shut_down(&mut self, reason: &Refused) {
        let waiting = self.questions.iter_mut().flat_map(Questions::drain);
        waiting.for_each(|reader| self.answers.push(reader, Err(reason.clone())));
        self.confirming.clear();
    }

    fn waiting(&self) -> usize {
        self.questions.iter().map(Questions::len).sum()
    }
}
