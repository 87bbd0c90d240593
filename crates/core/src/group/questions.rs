//! Batches the linearizable reads of a node into ReadIndex requests to the leader, which are called *questions*.
//!
//! One question covers all waiting reads. Its id is higher than all earlier ids of the node, also those of its earlier
//! processes. So a late or repeated answer only confirms reads that were already waiting when the question was asked.
//!
//! Several questions may be in flight, so that a read never waits for the whole round trip of another one. Under load,
//! there is a minimum interval between them, and the reads that arrive in it share the next question.

use std::collections::VecDeque;
use std::time::Duration;

use crate::Instant;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes_if};
use crate::io::RequestId;

/// A question without an answer counts as lost after this time.
const REPEAT_AFTER: Duration = Duration::from_millis(300);
/// A read waits at most one eighth of a round trip for its question.
const QUESTIONS_PER_ROUND: u32 = 8;
/// With a shorter interval, a second question costs more processor time than it saves.
const INTERVAL_MIN: Duration = Duration::from_micros(500);
/// The most unanswered questions: those of two round trips.
const OPEN_MAX: usize = 2 * QUESTIONS_PER_ROUND as usize;

/// The part that waits for a read index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    Application(RequestId),
    /// An operator's request for another configuration or leader.
    Change(RequestId),
}

#[derive(Debug, Default)]
pub(super) struct Questions {
    /// The oldest read first.
    waiting: VecDeque<WaitingRead>,
    /// The ids of the questions without an answer, and when they were asked.
    open: VecDeque<(u64, Instant)>,
    /// The time that the last answer has taken.
    round_trip: Duration,
    /// The minimum interval since the last question has passed.
    has_interval_passed: bool,
}

#[derive(Debug)]
struct WaitingRead {
    reader: Reader,
    deadline: Instant,
    /// The first question that included this read. An answer to this or any later question confirms the read.
    first_question: Option<u64>,
}

impl Questions {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Shortens the deadlines of all waiting reads.
    pub(super) fn end_by(&mut self, deadline: Instant) {
        self.waiting.iter_mut().for_each(|waiting| waiting.deadline = waiting.deadline.min(deadline));
    }

    /// `deadline` must not be earlier than those of the waiting reads.
    pub(super) fn push(&mut self, reader: Reader, deadline: Instant) {
        self.waiting.push_back(WaitingRead { reader, deadline, first_question: None });
    }

    /// Returns whether a question is due. It then has this `id`.
    pub(super) fn ask(&mut self, now: Instant, id: u64) -> bool {
        self.advance(now);
        let is_due =
            !self.waiting.is_empty() && (self.open.is_empty() || self.wants_another() && self.has_interval_passed);
        if is_due {
            sometimes_if(!self.open.is_empty(), Situation::QuestionsOverlapped);
            self.open.push_back((id, now));
            self.has_interval_passed = false;
            let new = self.waiting.iter_mut().rev().take_while(|waiting| waiting.first_question.is_none());
            new.for_each(|waiting| waiting.first_question = Some(id));
        }
        is_due
    }

    /// Returns the reads that the answer to question `id` confirms.
    pub(super) fn answered(&mut self, now: Instant, id: u64) -> impl Iterator<Item = Reader> {
        if let Some(place) = self.open.iter().position(|(open, _)| *open == id) {
            self.round_trip = now.since(self.open[place].1);
            // This answer also confirms the reads of all earlier questions.
            self.open.drain(..=place);
        }
        self.take_while(move |waiting| {
            waiting.first_question.is_some_and(|first| first <= id) || mutant!(LaterReadAnswered)
        })
    }

    /// The open questions will get no answer.
    pub(super) fn reset(&mut self) {
        self.open.clear();
    }

    /// Returns the reads whose time is over.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> impl Iterator<Item = Reader> {
        self.advance(now);
        self.take_while(move |waiting| waiting.deadline <= now)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let deadline = self.waiting.front()?.deadline;
        // Wake when the next question may be asked, or else when the last one counts as lost.
        let wait = if self.wants_another() && !self.has_interval_passed { self.interval() } else { REPEAT_AFTER };
        Some(self.open.back().map_or(deadline, |(_, asked)| deadline.min(*asked + wait)))
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = Reader> {
        self.take_while(|_| true)
    }

    /// Notes that the minimum interval has passed, and forgets lost questions. So `poll_timeout` returns no time in the
    /// past, even if no leader can be asked now.
    fn advance(&mut self, now: Instant) {
        let Some(&(_, asked)) = self.open.back() else { return };
        self.has_interval_passed |= now >= asked + self.interval();
        if now >= asked + REPEAT_AFTER {
            self.reset();
        }
    }

    /// Whether a read has arrived since the last question, and there is room for another one.
    fn wants_another(&self) -> bool {
        self.open.len() < OPEN_MAX && self.waiting.back().is_some_and(|waiting| waiting.first_question.is_none())
    }

    fn interval(&self) -> Duration {
        (self.round_trip / QUESTIONS_PER_ROUND).clamp(INTERVAL_MIN, REPEAT_AFTER)
    }

    fn take_while(&mut self, is_done: impl Fn(&WaitingRead) -> bool) -> impl Iterator<Item = Reader> {
        let count = self.waiting.partition_point(is_done);
        self.waiting.drain(..count).map(|waiting| waiting.reader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::from_micros(1_000 * millis)
    }

    /// The read and its question get the time as their id.
    fn read(questions: &mut Questions, millis: u64) -> bool {
        questions.push(Reader::Application(RequestId(millis)), at(millis + 3_000));
        questions.ask(at(millis), millis)
    }

    fn answer(questions: &mut Questions, millis: u64, id: u64) -> Vec<u64> {
        questions
            .answered(at(millis), id)
            .map(|(Reader::Application(request) | Reader::Change(request))| request.0)
            .collect()
    }

    #[test]
    fn an_answer_to_an_earlier_process_confirms_nothing() {
        let mut questions = Questions::default();
        assert!(read(&mut questions, 100));
        assert!(answer(&mut questions, 101, 1).is_empty());
        assert_eq!(answer(&mut questions, 102, 100), [100]);
    }

    #[test]
    fn a_question_without_an_answer_is_asked_again_in_its_time() {
        let mut questions = Questions::default();
        assert!(read(&mut questions, 0));
        assert!(!questions.ask(at(299), 1));
        assert_eq!(questions.poll_timeout(), Some(at(300)));
        assert!(questions.ask(at(300), 1));
        // Either answer is enough, because the read was already waiting when the first question was asked.
        assert_eq!(answer(&mut questions, 301, 0), [0]);
    }

    #[test]
    fn questions_overlap_at_an_eighth_of_a_round_and_up_to_a_limit() {
        let mut questions = Questions::default();
        read(&mut questions, 0);
        answer(&mut questions, 40, 0);
        assert_eq!([100, 102].map(|millis| read(&mut questions, millis)), [true, false]);
        assert_eq!(questions.poll_timeout(), Some(at(105)));
        assert_eq!([105, 106].map(|millis| read(&mut questions, millis)), [true, false]);
        assert_eq!(answer(&mut questions, 140, 100), [100]);
        assert_eq!(answer(&mut questions, 145, 105), [102, 105]);
        assert_eq!((150..400).filter(|millis| read(&mut questions, *millis)).count(), OPEN_MAX);
    }
}
