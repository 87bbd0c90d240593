//! Linearizable reads, checked by log index: no read is stale, and every read is confirmed before it is served.

use std::collections::BTreeMap;

use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::wire::message::Question;
use slimcluster_core::{Index, NodeId, Term};

use super::configurations::check_quorum;
use super::{Verdict, Violation};

/// If a client has seen the effect of a log entry, every read that begins later sees this entry too.
///
/// [`super::registers`] checks the same by the values that clients see. This checker compares only log indices, so it
/// covers every read of every workload.
#[derive(Debug, Default)]
pub struct Reads {
    /// (time, index): from this time on, a client knew the effect of the entry at this index. Both numbers rise.
    seen: Vec<(u64, Index)>,
}

impl Reads {
    pub fn on_seen(&mut self, now: u64, index: Index) {
        if self.seen.last().is_none_or(|(_, highest)| *highest < index) {
            self.seen.push((now, index));
        }
    }

    pub fn on_read_index(&self, began: u64, index: Index) -> Verdict {
        // The order of events within the same microsecond is unknown.
        let earlier = self.seen.partition_point(|(at, _)| *at < began);
        match earlier.checked_sub(1).and_then(|last| self.seen.get(last)) {
            Some((at, floor)) if index < *floor => {
                let detail = format!("a read that began at {began} us sees up to {index}; {floor} was seen at {at} us");
                Err(Violation::of("linearizable reads", detail))
            }
            _ => Ok(()),
        }
    }
}

/// Confirmed reads (thesis 6.4): a leader serves a read only after a quorum has answered the leader since the read
/// began. Any other node serves a read only with the answer to a question that it has asked since the read began.
///
/// [`Reads`] notices a missing confirmation only if it causes a stale read, which is rare. This checker always notices.
#[derive(Debug, Default)]
pub struct Confirmations {
    /// By leader: its latest term, and the time at which each node last answered it in that term.
    answers: BTreeMap<NodeId, (Term, BTreeMap<NodeId, u64>)>,
    /// By node: the read indices that leaders have sent it, with the times of their questions.
    told: BTreeMap<NodeId, Vec<(u64, Index)>>,
    /// By asker and id, with their times.
    questions: BTreeMap<(NodeId, u64), (u64, Question)>,
}

impl Confirmations {
    pub fn on_answer(&mut self, now: u64, node: NodeId, leader: NodeId, term: Term) {
        let (latest, answers) = self.answers.entry(leader).or_default();
        if *latest < term {
            *latest = term;
            *answers = BTreeMap::new();
        }
        if *latest == term {
            answers.insert(node, now);
        }
    }

    pub fn on_question(&mut self, now: u64, reader: NodeId, question: Question) {
        self.questions.insert((reader, question.id), (now, question));
    }

    pub fn question(&self, reader: NodeId, id: u64) -> Option<(u64, Question)> {
        self.questions.get(&(reader, id)).copied()
    }

    pub fn on_index_sent(&mut self, asked: u64, reader: NodeId, index: Index) {
        self.told.entry(reader).or_default().push((asked, index));
    }

    /// `reader`, which does not lead, serves a read that began at `began`. The read sees everything up to `index`.
    pub fn check_index_was_sent(&self, reader: NodeId, began: u64, index: Index) -> Verdict {
        let mut told = self.told.get(&reader).into_iter().flatten().rev();
        if told.any(|(asked, told)| *asked >= began && *told == index) {
            return Ok(());
        }
        let detail =
            format!("node {reader:?} lets a read of {began} us through at {index}, which nobody has told it since");
        Err(Violation::of("confirmed reads", detail))
    }

    /// `leader` serves a read that began at `began`. It has led `term` since before that time.
    pub fn check(&self, leader: NodeId, term: Term, began: u64, configuration: &Configuration) -> Verdict {
        self.check_with(None, leader, term, began, configuration)
    }

    /// The same for a question, whose `asker` was in `term`.
    pub(super) fn check_with(
        &self,
        asker: Option<NodeId>,
        leader: NodeId,
        term: Term,
        began: u64,
        configuration: &Configuration,
    ) -> Verdict {
        let answers = self.answers.get(&leader).filter(|(latest, _)| *latest == term).map(|(_, answers)| answers);
        let said = |voter: NodeId| answers.and_then(|answers| answers.get(&voter)).is_some_and(|at| *at >= began);
        check_quorum(
            configuration,
            |voter| voter == leader || Some(voter) == asker || said(voter),
            |count| {
                let detail =
                    format!("node {leader:?} lets a read of {began} us through in term {term}; heard since: {count}");
                Violation::of("confirmed reads", detail)
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use slimcluster_core::log::configuration::Standing;

    use super::super::sample::{configuration, founders};
    use super::*;

    #[test]
    fn a_read_below_what_was_seen_before_it_began_is_found() {
        let mut reads = Reads::default();
        reads.on_read_index(5, Index(0)).unwrap();
        reads.on_seen(10, Index(4));
        reads.on_seen(20, Index(3));
        reads.on_seen(30, Index(8));
        reads.on_read_index(10, Index(1)).unwrap();
        reads.on_read_index(30, Index(4)).unwrap();
        assert!(reads.on_read_index(25, Index(3)).is_err());
        assert!(reads.on_read_index(31, Index(7)).is_err());
        reads.on_read_index(31, Index(8)).unwrap();
    }

    #[test]
    fn a_read_that_no_leader_has_answered_since_it_began_is_found() {
        let mut confirmations = Confirmations::default();
        assert!(confirmations.check_index_was_sent(NodeId(1), 5, Index(3)).is_err(), "nobody was asked");
        confirmations.on_index_sent(10, NodeId(1), Index(3));
        confirmations.on_index_sent(20, NodeId(1), Index(4));
        confirmations.check_index_was_sent(NodeId(1), 5, Index(3)).unwrap();
        confirmations.check_index_was_sent(NodeId(1), 20, Index(4)).unwrap();
        assert!(confirmations.check_index_was_sent(NodeId(1), 11, Index(3)).is_err(), "told before the read began");
        assert!(confirmations.check_index_was_sent(NodeId(2), 5, Index(3)).is_err(), "another was told");
    }

    #[test]
    fn a_read_that_no_quorum_has_confirmed_is_found() {
        let [leader, second, third] = [NodeId(1), NodeId(2), NodeId(3)];
        let mut confirmations = Confirmations::default();
        let check =
            |confirmations: &Confirmations, term, began| confirmations.check(leader, Term(term), began, &founders());
        confirmations.check(leader, Term(1), 5, &configuration(&[(1, Standing::Voter)])).unwrap();
        assert!(check(&confirmations, 1, 5).is_err(), "nobody was heard");
        confirmations.on_answer(10, second, leader, Term(1));
        check(&confirmations, 1, 10).unwrap();
        assert!(check(&confirmations, 1, 11).is_err(), "heard before the read began");
        confirmations.on_answer(12, third, leader, Term(2));
        confirmations.on_answer(12, second, leader, Term(1));
        assert!(check(&confirmations, 1, 11).is_err(), "in a term that has passed");
        check(&confirmations, 2, 11).unwrap();
    }
}
