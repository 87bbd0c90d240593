//! A leader steps down if it has lost contact with a quorum.

use std::collections::BTreeMap;
use std::time::Duration;

use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::{Instant, LogId, NodeId, Term, raft};

use super::configurations::check_quorum;
use super::{Verdict, Violation};

/// Check-quorum (thesis 6.2): a leader soon steps down if no quorum answers it. The leader's clock measures the time.
///
/// This checker keeps the times of the answers to one leader in one term.
#[derive(Debug, Default)]
pub struct Contacts {
    term: Option<Term>,
    /// The entry with the configuration that the leader uses.
    configured_at: LogId,
    since: Instant,
    /// The longest one of the term, because it may shrink after the leader has looked.
    round_trip: Duration,
    answered: BTreeMap<NodeId, Instant>,
}

impl Contacts {
    pub fn on_answer(&mut self, term: Term, voter: NodeId, at: Instant) {
        if self.term == Some(term) {
            self.answered.insert(voter, at);
        }
    }

    /// Call this when the node has handled all input and its deadlines. `leads` is the term in which it leads, if any.
    pub fn check(
        &mut self,
        node: NodeId,
        leads: Option<Term>,
        (configured_at, configuration): (LogId, &Configuration),
        now: Instant,
        round_trip: Duration,
    ) -> Verdict {
        self.round_trip = if leads == self.term { self.round_trip.max(round_trip) } else { round_trip };
        if leads.is_none() || (leads, configured_at) != (self.term, self.configured_at) {
            // No answer to a new leader can come earlier.
            self.since = self.since.max(now + if leads == self.term { Duration::ZERO } else { round_trip });
            self.term = leads;
            self.configured_at = configured_at;
            self.answered.clear();
            return Ok(());
        }
        let options = raft::Options::lan();
        // The leader checks its contacts only once per heartbeat, so it may notice the silence one interval late.
        let patience: Duration = options.election_timeout_max + 2 * self.round_trip + options.heartbeat_interval;
        let is_recent = |at: Instant| now.since(at) <= patience;
        if is_recent(self.since) {
            return Ok(());
        }
        let in_touch = |voter: NodeId| voter == node || self.answered.get(&voter).is_some_and(|at| is_recent(*at));
        check_quorum(configuration, in_touch, |count| {
            let detail = format!("node {node} leads in {leads:?}, and only {count} have answered it for {patience:?}");
            Violation::of("a leader without a quorum steps down", detail)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::sample;
    use super::*;

    #[test]
    fn a_leader_that_nobody_answers_is_found_and_one_that_a_quorum_answers_is_not() {
        let founders = sample::founders();
        let (configured, term) = ((LogId::default(), &founders), Term(4));
        let at = |millis: u64| Instant::from_micros(1_000 * millis);
        let mut contacts = Contacts::default();
        let check = |contacts: &mut Contacts, millis| {
            contacts.check(NodeId(1), Some(term), configured, at(millis), Duration::ZERO)
        };
        check(&mut contacts, 100).unwrap();
        check(&mut contacts, 500).unwrap();
        contacts.on_answer(term, NodeId(3), at(500));
        check(&mut contacts, 900).unwrap();
        assert!(check(&mut contacts, 1_500).is_err());
        contacts.on_answer(Term(3), NodeId(3), at(1_500));
        assert!(check(&mut contacts, 1_500).is_err(), "an answer to an earlier leadership");
        contacts.check(NodeId(1), None, configured, at(1_500), Duration::ZERO).unwrap();
        check(&mut contacts, 1_600).unwrap();
        contacts.check(NodeId(1), Some(term), configured, at(2_450), Duration::from_millis(200)).unwrap();
        assert!(check(&mut contacts, 2_451).is_err());
    }
}
