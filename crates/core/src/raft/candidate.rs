//! The candidate first asks for pre-votes (thesis 9.6). Then it follows "Rules for Candidates" (paper, Figure 2).
//!
//! A candidate starts a new term only after a quorum has granted its pre-vote. So a node that is cut off keeps its
//! term, and deposes no leader when it comes back. Only the chosen successor of a resigned leader skips the pre-vote.
//!
//! The votes of a term still count while the candidate asks for the next pre-votes. A voter answers in order, so its
//! vote arrives first, however slow its disk is.

use super::io::{DropReason, Fatal};
use super::message::{Message, PreVote, PreVoteResponse, RequestVote, RequestVoteResponse};
use super::raft::Transition;
use super::state::State;
use crate::NodeId;
use crate::base::mutants::mutant;
use crate::base::sorted::VecSet;
use crate::base::types::COUNTER_MAX;
use crate::log::quorum;

pub(super) struct Candidate {
    phase: Phase,
    /// Whether a leader that resigned has chosen this node as its successor.
    released: bool,
    pre_votes: VecSet<NodeId>,
    /// `None` unless this candidate has opened the current term.
    votes: Option<VecSet<NodeId>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    PreVote,
    Vote,
}

impl Candidate {
    /// Asks all voters for a pre-vote. A cluster's only voter starts the new term immediately. `before` is this node's
    /// candidacy that has just timed out, if any.
    pub(super) fn pre_vote(state: &mut State, before: Option<&mut Candidate>) -> (Self, Transition) {
        state.set_leader(None);
        state.restart_election_timer();
        let pre_votes = VecSet::from_iter([state.id]);
        // Keep the votes of the current term. With slow disks, no election would otherwise end before its timeout.
        let mut votes = before.and_then(|before| before.votes.take());
        mutant!(ElectionOutrunsDisk => votes = None);
        let candidate = Candidate { phase: Phase::PreVote, released: false, pre_votes, votes };
        candidate.ask_all(state);
        // A cluster's only voter has already won, by its own pre-vote.
        let transition = candidate.tally(state);
        (candidate, transition)
    }

    /// Starts a new term. The requests are sent, and this node's own vote counts, only after term and vote are durable.
    /// With `released`, the voters may vote although they have just heard from the old leader.
    pub(super) fn campaign(state: &mut State, released: bool) -> Result<(Self, Transition), Fatal> {
        if state.term().0 >= COUNTER_MAX {
            return Err(Fatal::new("the term has reached its limit, so no election can start. Report this as a bug"));
        }
        // This raises the term by one, and votes for this node.
        state.open_term();
        state.restart_election_timer();
        let mut candidate =
            Candidate { phase: Phase::Vote, released, pre_votes: VecSet::new(), votes: Some(VecSet::new()) };
        candidate.ask_all(state);
        let transition = candidate.on_written(state);
        Ok((candidate, transition))
    }

    pub(super) fn has_opened_term(&self) -> bool {
        self.phase == Phase::Vote
    }

    pub(super) fn on_written(&mut self, state: &State) -> Transition {
        // After a crash, a node without a durable vote could vote for another candidate of the same term.
        let is_own_vote_durable = state.is_hard_state_durable() || mutant!(OwnVoteAtOnce);
        if is_own_vote_durable && let Some(votes) = &mut self.votes {
            votes.insert(state.id);
        }
        self.tally(state)
    }

    /// A pre-vote counts only while the candidate is still in the term of its request.
    pub(super) fn on_pre_vote_response(
        &mut self,
        state: &mut State,
        from: NodeId,
        response: &PreVoteResponse,
    ) -> Transition {
        let is_answer = self.phase == Phase::PreVote && response.asked == state.term();
        if !is_answer && !mutant!(PromiseCountsAsVote) {
            state.count_drop(DropReason::Stale);
            return Transition::Stay;
        }
        self.count(state, self.phase, from, response.granted)
    }

    /// The vote is of the current term, because [`super::raft`] has dropped votes of other terms.
    pub(super) fn on_request_vote_response(
        &mut self,
        state: &mut State,
        from: NodeId,
        response: &RequestVoteResponse,
    ) -> Transition {
        if self.votes.is_none() {
            state.count_drop(DropReason::Stale);
            return Transition::Stay;
        }
        self.count(state, Phase::Vote, from, response.granted)
    }

    /// Asks a voter again over a new connection, because the first request may be lost.
    pub(super) fn on_connected(&self, state: &mut State, peer: NodeId) {
        if state.log.configuration().is_voter(peer) && !self.has_granted(self.phase, peer) {
            self.ask(state, peer);
        }
    }

    fn count(&mut self, state: &State, phase: Phase, from: NodeId, granted: bool) -> Transition {
        let voters = if phase == Phase::Vote { self.votes.as_mut() } else { Some(&mut self.pre_votes) };
        if (granted || mutant!(RefusalCountsAsVote))
            && let Some(voters) = voters
        {
            voters.insert(from);
        }
        self.tally(state)
    }

    fn has_granted(&self, phase: Phase, voter: NodeId) -> bool {
        match phase {
            Phase::PreVote => self.pre_votes.contains(&voter),
            Phase::Vote => self.votes.as_ref().is_some_and(|votes| votes.contains(&voter)),
        }
    }

    fn tally(&self, state: &State) -> Transition {
        let has_won = |phase| quorum::reached(state.log.configuration(), |id| self.has_granted(phase, id));
        if has_won(Phase::Vote) {
            Transition::Lead
        } else if has_won(Phase::PreVote) {
            Transition::Campaign { released: false }
        } else {
            Transition::Stay
        }
    }

    fn ask_all(&self, state: &mut State) {
        let configuration = state.log.configuration();
        let others = configuration.nodes().iter().map(|node| node.id).filter(|&id| id != state.id);
        let voters: Vec<NodeId> = others.filter(|&id| configuration.is_voter(id)).collect();
        for voter in voters {
            self.ask(state, voter);
        }
    }

    fn ask(&self, state: &mut State, voter: NodeId) {
        let term = state.term();
        let last = state.log.last();
        let message = match self.phase {
            Phase::PreVote => Message::PreVote(PreVote { term, last }),
            Phase::Vote => Message::RequestVote(RequestVote { term, last, released: self.released }),
        };
        state.send(voter, message);
    }
}
