//! Invariants that must hold after every input. The checks must be cheap, because the simulator always runs them.

use super::io::{Fatal, Role};
use super::raft::Raft;
use crate::{HardState, Index, LogId, Term};

/// The state of a group before an input, for [`check_step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observed {
    hard_state: HardState,
    role: Role,
    last: LogId,
    commit: Index,
    commit_term: Option<Term>,
    applied: Index,
}

impl Observed {
    pub fn new(raft: &Raft) -> Self {
        Observed {
            hard_state: raft.hard_state(),
            role: raft.role(),
            last: raft.last(),
            commit: raft.commit_index(),
            commit_term: raft.term_at(raft.commit_index()),
            applied: raft.applied_index(),
        }
    }
}

/// Checks one state. The applied index is at most the commit index, which is at most the last index. No pending write
/// has entries that were removed from the log. On a leader, each peer's match index is within the log.
pub fn check_state(raft: &Raft) -> Result<(), Fatal> {
    if raft.fatal().is_some() { Ok(()) } else { raft.check() }
}

/// Compares the states before and after one input. The term, the commit index and the applied index never decrease, and
/// a committed entry never changes, but it may leave the log. Within a term, a vote never changes, and a leader's log
/// never gets shorter. The exception is a group that stops: it drops the proposals that are not in its log yet.
pub fn check_step(before: &Observed, after: &Raft) -> Result<(), Fatal> {
    let was = before.hard_state;
    let is = after.hard_state();
    let same_term = was.term == is.term;
    let broken = if is.term < was.term {
        "the term went back"
    } else if same_term && was.vote.is_some() && is.vote != was.vote {
        "the vote changed within a term"
    } else if after.commit_index() < before.commit || after.applied_index() < before.applied {
        "the commit or applied index went back"
    } else if after.term_at(before.commit).is_some_and(|term| Some(term) != before.commit_term) {
        "a committed entry changed"
    } else if same_term && before.role == Role::Leader && after.last() < before.last && after.fatal().is_none() {
        "a leader's log became shorter"
    } else if same_term && before.role != Role::Leader && after.role() == Role::Leader && is.vote != Some(after.id()) {
        "a leader did not vote for itself"
    } else {
        return Ok(());
    };
    Err(Fatal::bug(format!("{broken}: {before:?}, then {is:?}")))
}
