//! The messages of Raft, named as in the paper. The module `wire` encodes them.
//!
//! [`Resign`] corresponds to the TimeoutNow of the thesis (3.10). A *run* is consecutive entries of one term, and a
//! *round* is one numbered heartbeat to the peers.

use std::time::Duration;

use crate::base::types::COUNTER_MAX;
use crate::log::configuration::Configuration;
use crate::{GroupId, Index, LogId, Run, RunKind, Term};

/// A message between two nodes of one group. The frame around it names the group.
#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    PreVote(PreVote),
    PreVoteResponse(PreVoteResponse),
    RequestVote(RequestVote),
    RequestVoteResponse(RequestVoteResponse),
    AppendEntries(AppendEntries),
    AppendEntriesResponse(AppendEntriesResponse),
    Resign(Resign),
}

impl Message {
    /// The sender's current term. A receiver with a lower term usually adopts it.
    pub fn term(&self) -> Term {
        match self {
            Message::PreVote(m) => m.term,
            Message::PreVoteResponse(m) => m.term,
            Message::RequestVote(m) => m.term,
            Message::RequestVoteResponse(m) => m.term,
            Message::AppendEntries(m) => m.term,
            Message::AppendEntriesResponse(m) => m.term,
            Message::Resign(m) => m.term,
        }
    }

    /// Whether a correct node can have sent this message.
    pub(super) fn is_well_formed(&self, group: GroupId) -> bool {
        let bounded = |id: &LogId| id.index.0 <= COUNTER_MAX && id.term.0 <= COUNTER_MAX;
        self.term().0 <= COUNTER_MAX
            && match self {
                Message::PreVote(m) => bounded(&m.last) && m.last.term <= m.term,
                Message::RequestVote(m) => bounded(&m.last) && m.last.term <= m.term,
                Message::AppendEntries(m) => m.is_well_formed(group),
                Message::AppendEntriesResponse(m) => {
                    m.match_index <= m.received
                        && m.received.0 <= COUNTER_MAX
                        && m.conflict.as_ref().is_none_or(|c| c.rejected.0 <= COUNTER_MAX && bounded(&c.hint))
                }
                Message::PreVoteResponse(_) | Message::RequestVoteResponse(_) | Message::Resign(_) => true,
            }
    }
}

impl AppendEntries {
    /// Whether two messages of one leader are equal, so that they need to be encoded only once. This does not read the
    /// commands, because a log has only one entry for each id.
    pub(super) fn is_copy_of(&self, other: &AppendEntries) -> bool {
        let AppendEntries { term, prev, prev_chain, leader_commit, round, ref runs } = *self;
        let is_same = |(one, other): (&Run, &Run)| one.header() == other.header() && one.last() == other.last();
        (term, prev, prev_chain, leader_commit, round, runs.len())
            == (other.term, other.prev, other.prev_chain, other.leader_commit, other.round, other.runs.len())
            && runs.iter().zip(&other.runs).all(is_same)
    }

    /// Whether the entries are of this group and continue `prev` without a break in index, term or hash.
    fn is_well_formed(&self, group: GroupId) -> bool {
        if self.prev.index.0 > COUNTER_MAX {
            return false;
        }
        let mut before = self.prev;
        // A hash of 0 is unknown, so the first run is not compared with it.
        let mut chain = self.prev_chain;
        for run in &self.runs {
            let is_configuration = run.kind() == RunKind::Configuration;
            let follows = run.group() == group
                && run.first() == before.index.next()
                && (before.term..=self.term).contains(&run.term())
                && (chain == 0 || run.header().chain == chain)
                && (!is_configuration || Configuration::decode(&run.payload()).is_ok());
            if !follows {
                return false;
            }
            before = run.last_id();
            chain = run.chain_end();
        }
        before.index.0 <= COUNTER_MAX && self.prev.term <= self.term && self.leader_commit.0 <= COUNTER_MAX
    }
}

/// Asks whether the receiver would vote for the sender in a new term, which has not started yet (thesis 9.6).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreVote {
    pub term: Term,
    /// The last entry in the sender's log, durable or not.
    pub last: LogId,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreVoteResponse {
    pub term: Term,
    /// The term of the [`PreVote`]. The candidate recognises late answers by it.
    pub asked: Term,
    pub granted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestVote {
    pub term: Term,
    pub last: LogId,
    /// If true, the previous leader has resigned and chosen this candidate. The receiver may then vote even if it has
    /// just heard from that leader.
    pub released: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestVoteResponse {
    pub term: Term,
    pub granted: bool,
}

/// Replicates the entries after `prev`. Without entries it is a heartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct AppendEntries {
    pub term: Term,
    pub prev: LogId,
    /// The hash of everything up to and including `prev`; 0 if the leader no longer has it in memory.
    pub prev_chain: u64,
    /// The leader's commit index. The receiver may lack some of the entries up to there.
    pub leader_commit: Index,
    /// The leader's latest round of messages. An answer with this number proves contact since the round began.
    pub round: u64,
    pub runs: Vec<Run>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppendEntriesResponse {
    pub term: Term,
    /// The highest round that the follower has received in this term.
    pub round: u64,
    /// Up to this index, the follower's log is durable and equal to the leader's.
    pub match_index: Index,
    /// Up to this index, the follower's log is equal to the leader's, durable or not.
    pub received: Index,
    pub conflict: Option<Conflict>,
    pub fitness: Fitness,
    /// After it received `round`, the follower refuses other candidates for this time. Lease reads rely on that.
    pub promise: Duration,
}

/// How well a node could lead. Every voter campaigns if there is no leader, but the fit ones do so first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// The node is stopping, or its disk or its state machines do not work. No leader hands over to it.
    Unfit,
    /// An operator has drained the node, or it is much slower than the others, or its clock is wrong.
    Reluctant,
    #[default]
    Fit,
}

/// The refusal of an AppendEntries whose `prev` is not in the follower's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The index of the refused `prev`. The leader recognises late refusals by it.
    pub rejected: Index,
    /// The follower's last entry whose index and term are both not higher than those of `prev`. The leader continues
    /// its search there.
    pub hint: LogId,
}

/// The leader of `term` steps down. Its followers may vote for a new leader immediately.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias = "TimeoutNow")]
pub struct Resign {
    pub term: Term,
    /// If true, the receiver is the successor and starts an election immediately. Others start one after a timeout.
    pub successor: bool,
    /// The leader has ended the application's leader tasks, so its successor may start them without a wait.
    pub ends_tenure: bool,
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{LogTime, MachineId, RunHeader, WallTime};

    #[test]
    fn an_index_out_of_bounds_is_malformed() {
        let header = RunHeader {
            group: GroupId::DEFAULT,
            kind: RunKind::Noop,
            codec: 0,
            command_version: 0,
            term: Term(1),
            first: Index(1),
            machine: MachineId(0),
            log_time: LogTime(0),
            wall_time: WallTime(0),
            chain: 0,
        };
        let append = |index: u64| AppendEntries {
            term: Term(1),
            prev: LogId::new(Term(1), Index(index)),
            prev_chain: 0,
            leader_commit: Index(0),
            round: 0,
            runs: vec![Run::single(RunHeader { first: Index(index.wrapping_add(1)), ..header }, Bytes::new())],
        };
        assert!(append(1).is_well_formed(GroupId::DEFAULT));
        for index in [u64::MAX, COUNTER_MAX, COUNTER_MAX + 1] {
            assert!(!append(index).is_well_formed(GroupId::DEFAULT), "{index}");
        }
    }
}
