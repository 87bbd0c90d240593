//! The receiver's side of Figure 2 (Raft paper): "AppendEntries RPC", "RequestVote RPC", "Rules for Followers".
//!
//! A vote does not depend on this node's configuration, which may be out of date. So a learner votes, because it may
//! have been promoted. A candidate outside the configuration can get a vote, because it may have been added (thesis
//! 4.2.2). [`super::raft`] has already compared the terms.
//!
//! A *run* is consecutive entries of one term. The *chain* is a running hash of the log. This file only records what
//! the leader must be told, and `state.rs` sends the response once the entries are durable.

use super::io::{DropReason, Fatal};
use super::message::{AppendEntries, Message, PreVote, PreVoteResponse, RequestVote, RequestVoteResponse, Resign};
use super::raft::Transition;
use super::state::State;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes, sometimes_if};
use crate::{LogId, NodeId, Run};

pub(super) fn on_append_entries(state: &mut State, from: NodeId, message: AppendEntries) -> Result<Transition, Fatal> {
    if let Some(leader) = state.leader()
        && leader != from
    {
        return Err(Fatal::bug(format!("{leader} and {from} both lead in term {}", state.term())));
    }
    state.follow(from, message.leader_commit);
    // This restarts the election timer, and makes this node refuse other candidates for a while.
    state.note_contact();
    // The response repeats the number of the leader's heartbeat round, even if the entries are refused.
    state.note_round(message.round);

    if !has_prev_entry(state, &message)? {
        let is_gap = message.prev.index > state.log.last().index;
        sometimes(if is_gap { Situation::GapRefused } else { Situation::ConflictRefused });
        state.refuse(message.prev);
        return Ok(Transition::Follow);
    }
    let mut end = message.prev.index;
    // `note_matching` records up to where this log is known to equal the leader's. It never lowers that index.
    state.note_matching(end.min(state.log.last().index));
    // Entries before the start of this log are committed. The leader has the same ones up to its commit index.
    state.note_matching(state.log.base().index.min(message.leader_commit));
    for run in message.runs {
        end = run.last();
        append_new_entries(state, run)?;
        state.note_matching(end);
        state.require_ack(end);
    }
    // After `matching`, this log may differ from the leader's, even below the leader's commit index.
    let matching = if mutant!(LeaderCommitBelieved) { message.leader_commit } else { state.matching() };
    let committed = message.leader_commit.min(matching);
    sometimes_if(committed < message.leader_commit, Situation::CommitNotProved);
    if committed > state.commit() {
        state.commit_to(committed)?;
    }
    // An idle learner gets fewer heartbeats.
    state.extend_timeout_of_learner();
    Ok(Transition::Follow)
}

/// The consistency check of AppendEntries (paper 5.3): whether this log has the entry before the new ones.
fn has_prev_entry(state: &State, message: &AppendEntries) -> Result<bool, Fatal> {
    let LogId { term, index } = message.prev;
    if index < state.log.base().index {
        // Everything before the start of this log is committed, so the leader has it too.
        return Ok(true);
    }
    match state.log.term_at(index) {
        Some(own) if own == term || mutant!(PrevTermNotChecked) => {
            // 0 means that the leader no longer has the hash in memory.
            let chain = if message.prev_chain == 0 { None } else { state.log.chain_at(index) };
            if chain.is_some_and(|chain| chain != message.prev_chain) {
                return Err(logs_diverge(message.prev));
            }
            Ok(true)
        }
        Some(own) if index <= state.commit() => Err(Fatal::bug(format!(
            "the leader has log entry {} in the place of a committed entry of term {own}",
            message.prev
        ))),
        _ => Ok(false),
    }
}

/// Appends the new part of `run`. Keeps the entries that this log already has, so that a late copy of a message removes
/// nothing. Only an entry of another term is replaced, together with everything after it.
fn append_new_entries(state: &mut State, run: Run) -> Result<(), Fatal> {
    // Skip the entries up to the base, which log compaction has already removed here.
    let first_index = state.log.base().index.next();
    let Some(run) = (if run.first() >= first_index { Some(run) } else { run.slice(first_index, run.last()) }) else {
        return Ok(());
    };
    let same = if mutant!(MatchingEntriesTruncate) { None } else { state.log.last_matching(&run) };
    // `detached` copies the entries, so that the log does not keep the connection's whole receive buffer in memory.
    let Some(same) = same else { return state.splice(run.detached()) };
    if let (Some(own), Some(theirs)) = (state.log.chain_at(same), run.chain_at(same))
        && own != theirs
    {
        return Err(logs_diverge(LogId::new(run.term(), same)));
    }
    match run.slice(same.next(), run.last()) {
        Some(rest) => state.splice(rest.detached()),
        None => {
            sometimes(Situation::CopyOfEntries);
            Ok(())
        }
    }
}

/// Two logs have different hashes at the same index and term, which Raft's Log Matching property rules out.
fn logs_diverge(at: LogId) -> Fatal {
    Fatal::new(format!(
        "the leader holds another entry {at} than this node: two leaders in one term, or corruption. Keep the data \
         directories of both nodes, and report this"
    ))
}

/// Refuses the pre-vote if `is_sticky`, for example because this node is in contact with a leader.
pub(super) fn on_pre_vote(state: &mut State, from: NodeId, message: &PreVote, is_sticky: bool) {
    // A sender in an older term would start a term that already exists. The answer tells it the current term.
    let is_current = message.term >= state.term();
    let granted = is_current && !is_sticky && is_up_to_date(state, message.last);
    sometimes_if(is_current && is_sticky, Situation::PreVoteRefusedForTheLeader);
    sometimes_if(is_current && !is_sticky && !granted, Situation::PreVoteRefusedForItsLog);
    sometimes_if(granted && state.leader().is_some(), Situation::PreVoteAfterContactLost);
    let response = PreVoteResponse { term: state.term(), asked: message.term, granted };
    state.send(from, Message::PreVoteResponse(response));
}

/// A node votes once per term, and only for a log that is at least as up to date as its own (paper 5.2, 5.4.1). The
/// answer waits until the vote is durable.
pub(super) fn on_request_vote(state: &mut State, from: NodeId, message: &RequestVote) -> Transition {
    // The election is over for this node if it has voted for another one in this term, or knows a leader.
    let earlier_vote = state.hard_state().vote.filter(|vote| *vote != from);
    if (earlier_vote.is_some() || state.leader().is_some()) && !mutant!(SecondVote) {
        sometimes_if(earlier_vote.is_some_and(|vote| vote != state.id), Situation::VoteGivenToAnother);
        sometimes_if(earlier_vote == Some(state.id) && state.leader().is_none(), Situation::CandidatesMet);
        return refuse_vote(state, from);
    }
    if !is_up_to_date(state, message.last) {
        sometimes(Situation::VoteRefusedForItsLog);
        return refuse_vote(state, from);
    }
    sometimes_if(!state.log.configuration().is_voter(state.id), Situation::OutsiderVoted);
    state.vote_for(from);
    state.restart_election_timer();
    state.send(from, Message::RequestVoteResponse(RequestVoteResponse { term: state.term(), granted: true }));
    Transition::Follow
}

pub(super) fn refuse_vote(state: &mut State, candidate: NodeId) -> Transition {
    state.send(candidate, Message::RequestVoteResponse(RequestVoteResponse { term: state.term(), granted: false }));
    Transition::Stay
}

/// The leader steps down. Its successor starts an election immediately, without pre-votes. The other nodes wait.
pub(super) fn on_resign(state: &mut State, from: NodeId, message: &Resign) -> Transition {
    if state.leader().is_some_and(|leader| leader != from) {
        state.count_drop(DropReason::Unexpected);
        return Transition::Stay;
    }
    // The leader has ended its leader tasks, so the next leader need not wait before it starts its own.
    if message.ends_tenure {
        state.tenure_ended = Some(message.term);
    }
    // This forgets the leader, and restarts the election timer with a head start for the successor.
    state.await_successor();
    if message.successor && state.may_campaign() {
        sometimes(Situation::SuccessorCampaigned);
        return Transition::Campaign { released: true };
    }
    Transition::Follow
}

pub(super) fn on_timeout(state: &mut State) -> Transition {
    // Until the term is durable, no message leaves. So the election of that term has not even begun.
    if state.may_campaign() && (state.is_hard_state_durable() || mutant!(ElectionOutrunsDisk)) {
        mutant!(PreVoteSkipped => return Transition::Campaign { released: false });
        return Transition::AskPreVotes;
    }
    // This node must not campaign. It still forgets the leader, so that it does not report a leader that is gone.
    state.forget_leader();
    mutant!(TimerNotRestarted skips state.restart_election_timer());
    Transition::Stay
}

/// Paper 5.4.1: the log whose last entry has the higher term wins. If the terms are equal, the longer log wins. All
/// accepted entries count, durable or not.
fn is_up_to_date(state: &State, last: LogId) -> bool {
    let own = if mutant!(VoteComparesDurable) { state.log.id_at(state.durable()) } else { state.log.last() };
    mutant!(VoteTermNotCompared => return last.index >= own.index);
    (last.term, last.index) >= (own.term, own.index)
}
