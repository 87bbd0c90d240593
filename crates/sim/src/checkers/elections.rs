//! Elections: the steps of the candidates, and the results.

use std::collections::{BTreeMap, BTreeSet};

use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::{HardState, LogId, NodeId, Term};

use super::configurations::check_quorum;
use super::{Verdict, Violation};

/// Election safety: at most one leader per term, and at most one vote per node id and term, across crashes.
#[derive(Debug, Default)]
pub struct Elections {
    leaders: BTreeMap<Term, NodeId>,
    votes: BTreeMap<(NodeId, Term), NodeId>,
}

impl Elections {
    pub fn on_leader(&mut self, node: NodeId, term: Term) -> Verdict {
        let first = *self.leaders.entry(term).or_insert(node);
        if first == node {
            return Ok(());
        }
        Err(Violation::of("election safety", format!("nodes {first:?} and {node:?} both lead in term {term}")))
    }

    /// `node` has voted for `candidate` in `term`. The vote is on its disk, or the candidate has been told.
    pub fn on_vote(&mut self, node: NodeId, term: Term, candidate: NodeId) -> Verdict {
        let first = *self.votes.entry((node, term)).or_insert(candidate);
        if first == candidate {
            return Ok(());
        }
        let detail = format!("node {node:?} voted for {first:?} and for {candidate:?} in term {term}");
        Err(Violation::of("one vote per term", detail))
    }

    pub fn leader(&self, term: Term) -> Option<NodeId> {
        self.leaders.get(&term).copied()
    }
}

/// Votes are kept for this many terms. A paused candidate may notice late that it has won, but never this late.
const TERMS_KEPT: u64 = 64;

/// The steps before an election. A node opens a term (becomes its candidate) only after a quorum has promised to vote
/// for it (pre-vote, thesis 9.6). A voter grants its vote only if the candidate's log is at least as up to date as its
/// own (paper 5.4.1). A node leads only with the votes of a quorum for that term, and with its own vote on its disk.
///
/// [`Elections`] and [`super::log`] check the effects of these steps. A wrong step has visible effects only in unlucky
/// cases, but this checker notices it at the first election. No other checker notices a term that is opened without
/// need. Such a term deposes a working leader.
#[derive(Debug, Default)]
pub struct Campaigns {
    /// By candidate and its term before the election: the nodes that promised to vote for it in the next term.
    promises: BTreeMap<(NodeId, Term), BTreeSet<NodeId>>,
    /// (successor, term): the leader of this term resigned and named this successor, which then needs no promises.
    named: BTreeSet<(NodeId, Term)>,
    /// By candidate and term: the end of the candidate's log when it asked for votes.
    asked: BTreeMap<(NodeId, Term), LogId>,
    /// By candidate and its term before the election: the highest end of its log when it asked for promises.
    requested: BTreeMap<(NodeId, Term), LogId>,
    /// By candidate and term: the nodes that have told the candidate that they vote for it.
    votes: BTreeMap<(NodeId, Term), BTreeSet<NodeId>>,
    /// The highest term that each node has opened.
    opened: BTreeMap<NodeId, Term>,
}

impl Campaigns {
    pub fn on_pre_vote_request(&mut self, asker: NodeId, term: Term, last: LogId) {
        let highest = self.requested.entry((asker, term)).or_insert(last);
        *highest = last.max(*highest);
    }

    /// `node`, whose log ends in `own` or later, promises its vote to `asker`, which is in term `asked`.
    pub fn on_promise(&mut self, (node, own): (NodeId, Option<LogId>), asker: NodeId, asked: Term) -> Verdict {
        self.promises.entry((asker, asked)).or_default().insert(node);
        match (self.requested.get(&(asker, asked)), own) {
            (Some(last), Some(own)) if *last < own => {
                let detail = format!("node {node:?} with {own} would vote for {asker:?}, whose log ends in {last}");
                Err(Violation::of("votes for the fuller log", detail))
            }
            _ => Ok(()),
        }
    }

    pub fn on_named(&mut self, successor: NodeId, term: Term) {
        self.named.insert((successor, term));
    }

    pub fn on_asked(&mut self, candidate: NodeId, term: Term, last: LogId) {
        self.asked.insert((candidate, term), last);
    }

    pub fn on_opened(&mut self, node: NodeId, term: Term, configuration: &Configuration) -> Verdict {
        if self.opened.get(&node).is_some_and(|opened| *opened >= term) {
            return Ok(());
        }
        self.opened.insert(node, term);
        let before = Term(term.0.saturating_sub(1));
        let promised = self.promises.remove(&(node, before)).unwrap_or_default();
        self.promises.retain(|(asker, asked), _| *asker != node || *asked > before);
        // Keep the log end of term `before`. After a crash, the node may ask again in this term with a shorter log,
        // while its earlier requests are still on their way.
        self.requested.retain(|(asker, asked), _| *asker != node || *asked >= before);
        if self.named.remove(&(node, before)) {
            return Ok(());
        }
        check_quorum(
            configuration,
            |voter| voter == node || promised.contains(&voter),
            |count| Violation::of("pre-vote", format!("node {node:?} opens term {term}, as {count} would have it")),
        )
    }

    /// `node`, whose log ends in `own`, tells `candidate` that it votes for it in `term`.
    pub fn on_vote(&mut self, node: NodeId, own: LogId, candidate: NodeId, term: Term) -> Verdict {
        self.votes.entry((candidate, term)).or_default().insert(node);
        // A log that ends in `term` or later has grown since the vote, so it says nothing about the vote.
        let Some(last) = self.asked.get(&(candidate, term)).filter(|_| own.term < term) else { return Ok(()) };
        if *last >= own {
            return Ok(());
        }
        let detail =
            format!("node {node:?} with {own} votes for {candidate:?}, whose log ends in {last}, in term {term}");
        Err(Violation::of("votes for the fuller log", detail))
    }

    pub fn on_elected(&mut self, node: NodeId, term: Term, held: HardState, configuration: &Configuration) -> Verdict {
        if held != (HardState { term, vote: Some(node) }) {
            let detail = format!("node {node:?} leads in term {term} while its disk holds {held:?}");
            return Err(Violation::of("answers after the disk", detail));
        }
        let votes = self.votes.remove(&(node, term)).unwrap_or_default();
        // If a winner was paused, this checker may see it as leader only after the winners of later terms.
        let is_kept = |asked: Term| asked.0 + TERMS_KEPT >= term.0;
        self.votes.retain(|(_, asked), _| is_kept(*asked));
        self.asked.retain(|(_, asked), _| is_kept(*asked));
        check_quorum(
            configuration,
            |voter| voter == node || votes.contains(&voter),
            |count| {
                Violation::of(
                    "elected by a quorum",
                    format!("node {node:?} leads in term {term} by the votes of {count}"),
                )
            },
        )
    }
}

/// Finds out where the log of a node ended when the node decided to send a message. The node holds messages back until
/// its term and vote are durable, so a message may be older than the step in which it leaves.
#[derive(Debug, Default)]
pub struct Gate {
    /// The end of the node's log after the last step.
    last: LogId,
    /// Whether term or vote changed in this step. If so, only messages from earlier steps leave now.
    is_closing: bool,
    /// Whether an earlier step has sent a message since term or vote last changed. If so, no older message is waiting.
    is_open: bool,
    has_spoken: bool,
}

impl Gate {
    pub fn on_hard_state(&mut self) {
        self.is_closing = true;
        self.is_open = false;
        self.has_spoken = false;
    }

    /// The node sends a message, and its log ends in `now`. Returns a lower bound for the end of the log at the
    /// decision to send, if one is known.
    pub fn on_said(&mut self, now: LogId) -> Option<LogId> {
        self.has_spoken |= !self.is_closing;
        self.is_open.then(|| self.last.min(now))
    }

    pub fn on_step(&mut self, last: LogId) {
        self.last = last;
        self.is_closing = false;
        self.is_open = self.has_spoken;
    }
}

#[cfg(test)]
mod tests {
    use slimcluster_core::Index;

    use slimcluster_core::log::configuration::Standing;

    use super::super::sample::{configuration, founders};
    use super::*;

    #[test]
    fn two_leaders_and_two_votes_are_found() {
        let mut elections = Elections::default();
        elections.on_leader(NodeId(1), Term(1)).unwrap();
        elections.on_leader(NodeId(1), Term(1)).unwrap();
        elections.on_leader(NodeId(2), Term(2)).unwrap();
        assert!(elections.on_leader(NodeId(2), Term(1)).is_err());
        elections.on_vote(NodeId(3), Term(1), NodeId(1)).unwrap();
        elections.on_vote(NodeId(3), Term(2), NodeId(2)).unwrap();
        assert!(elections.on_vote(NodeId(3), Term(1), NodeId(2)).is_err());
    }

    const NODE: NodeId = NodeId(1);

    #[test]
    fn a_term_opened_without_promises_is_found() {
        let mut campaigns = Campaigns::default();
        assert!(campaigns.on_opened(NODE, Term(2), &founders()).is_err(), "nobody promised");
        campaigns.on_promise((NodeId(2), None), NODE, Term(2)).unwrap();
        campaigns.on_opened(NODE, Term(3), &founders()).unwrap();
        campaigns.on_opened(NODE, Term(3), &founders()).unwrap();
        assert!(campaigns.on_opened(NODE, Term(4), &founders()).is_err(), "the promise was for the term before");
        campaigns.on_named(NODE, Term(4));
        campaigns.on_opened(NODE, Term(5), &founders()).unwrap();
        campaigns.on_opened(NodeId(9), Term(2), &configuration(&[(9, Standing::Voter)])).unwrap();
    }

    #[test]
    fn a_vote_for_a_log_that_lacks_something_is_found() {
        let mut campaigns = Campaigns::default();
        let id = |term, index| LogId::new(Term(term), Index(index));
        campaigns.on_asked(NODE, Term(5), id(3, 7));
        let mut vote = |own| campaigns.on_vote(NodeId(2), own, NODE, Term(5));
        vote(id(3, 7)).unwrap();
        vote(id(2, 9)).unwrap();
        vote(id(5, 9)).unwrap();
        assert!(vote(id(3, 8)).is_err(), "longer");
        assert!(vote(id(4, 1)).is_err(), "later");
    }

    #[test]
    fn a_promise_to_a_log_that_lacks_something_is_found() {
        let mut campaigns = Campaigns::default();
        let id = |term, index| LogId::new(Term(term), Index(index));
        campaigns.on_pre_vote_request(NODE, Term(5), id(3, 7));
        let mut promise = |own| campaigns.on_promise((NodeId(2), own), NODE, Term(5));
        promise(Some(id(3, 7))).unwrap();
        promise(None).unwrap();
        assert!(promise(Some(id(3, 8))).is_err());
    }

    #[test]
    fn a_promise_to_a_longer_log_that_a_crash_has_shortened_is_fine() {
        let mut campaigns = Campaigns::default();
        let id = |index| LogId::new(Term(3), Index(index));
        campaigns.on_pre_vote_request(NODE, Term(5), id(7));
        campaigns.on_promise((NodeId(2), Some(id(7))), NODE, Term(5)).unwrap();
        campaigns.on_opened(NODE, Term(6), &founders()).unwrap();
        // After a crash, the disk holds neither term 6 nor the last entry.
        campaigns.on_pre_vote_request(NODE, Term(5), id(6));
        campaigns.on_promise((NodeId(3), Some(id(7))), NODE, Term(5)).unwrap();
    }

    #[test]
    fn a_gate_is_open_when_something_was_said_since_the_disk_holds_term_and_vote() {
        let mut gate = Gate::default();
        let id = |index| LogId::new(Term(1), Index(index));
        gate.on_step(id(7));
        assert_eq!(gate.on_said(id(8)), None, "it may have been decided long ago");
        gate.on_step(id(8));
        assert_eq!(gate.on_said(id(9)), Some(id(8)));
        gate.on_hard_state();
        assert_eq!(gate.on_said(id(9)), None, "decided before term and vote changed");
        gate.on_step(id(9));
        assert_eq!(gate.on_said(id(9)), None, "what waited leaves together");
        gate.on_step(id(9));
        assert_eq!(gate.on_said(id(6)), Some(id(6)), "cut off meanwhile");
    }

    #[test]
    fn late_winner_keeps_its_votes() {
        let mut campaigns = Campaigns::default();
        let held = |term, vote| HardState { term: Term(term), vote: Some(vote) };
        campaigns.on_vote(NodeId(2), LogId::ZERO, NODE, Term(2)).unwrap();
        campaigns.on_vote(NodeId(2), LogId::ZERO, NodeId(3), Term(3)).unwrap();
        campaigns.on_elected(NodeId(3), Term(3), held(3, NodeId(3)), &founders()).unwrap();
        campaigns.on_elected(NODE, Term(2), held(2, NODE), &founders()).unwrap();
    }

    #[test]
    fn a_leader_without_votes_and_one_whose_own_is_on_no_disk_are_found() {
        let mut campaigns = Campaigns::default();
        let held = |term, vote| HardState { term: Term(term), vote };
        let elected = |campaigns: &mut Campaigns, held| campaigns.on_elected(NODE, Term(2), held, &founders()).is_ok();
        campaigns.on_vote(NodeId(2), LogId::ZERO, NODE, Term(2)).unwrap();
        assert!(!elected(&mut campaigns, held(1, Some(NODE))));
        assert!(!elected(&mut campaigns, held(2, None)));
        assert!(elected(&mut campaigns, held(2, Some(NODE))));
        assert!(!elected(&mut Campaigns::default(), held(2, Some(NODE))), "one vote of three");
        campaigns.on_vote(NodeId(2), LogId::ZERO, NODE, Term(1)).unwrap();
        campaigns.on_vote(NodeId(2), LogId::ZERO, NodeId(3), Term(2)).unwrap();
        assert!(!elected(&mut campaigns, held(2, Some(NODE))), "votes of another term, and for another");
    }
}
