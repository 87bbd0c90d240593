//! Linearizable reads (ReadIndex, thesis 6.4). After a read has arrived, the leader sends a numbered round of messages.
//! Answers from a quorum prove that no newer leader existed at that time, so the commit index was recent enough.
//!
//! Answers to earlier rounds or leaders confirm nothing. Rounds overlap, and each serves all reads that waited when it
//! began.
//!
//! Such a round goes only to the voters that were the first to answer the last one. That saves half of the messages.
//! The other peers get it if the quorum is still missing after [`BROADCAST_AFTER`].
//!
//! The ReadIndex request of a follower states its term, and so proves as much as its response to a round. With three
//! voters, the leader and that follower are a quorum, and need no round. The request promises nothing about the future,
//! so it renews no lease.

use std::collections::VecDeque;
use std::time::Duration;

use super::io::ReadId;
use super::leader::Leader;
use super::state::State;
use crate::base::mutants::mutant;
use crate::log::quorum;
use crate::{Index, Instant, NodeId, Term};

/// A round goes to all peers this long after its responses were expected. So a failed peer delays reads only once.
const BROADCAST_AFTER: Duration = Duration::from_millis(1);
/// The most unconfirmed rounds. Nodes limit the rate of their requests, so only a large cluster or a silent quorum
/// reaches this.
const ROUNDS_MAX: usize = 64;

/// The progress of a leadership at one moment, for optimistic reads. Such a read runs *before* its round: it takes a
/// mark, reads at that index, and returns its result only once a later mark confirms the first one. The commit of an
/// entry that was appended after the mark confirms it, too, because that also needs a quorum.
///
/// The driver must publish each new mark before it carries out the next output. Otherwise a read could use an index
/// below a commit that a peer or a caller has already seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadMark {
    /// The commit index. `None` if a read must wait for its round.
    pub index: Option<Index>,
    pub term: Term,
    /// When the last round began that a quorum has answered.
    pub heard: Instant,
    /// The end of the leader's lease (`lease.rs`).
    pub(crate) leased_until: Instant,
    /// The last index of the log.
    pub(super) appended: Index,
    pub(super) committed: Index,
    /// The latest round, and the latest one that a quorum has answered.
    pub(super) round_begun: u64,
    pub(super) round_answered: u64,
}

impl ReadMark {
    /// The index for a leased read, which needs no confirmation. Take the mark and the time after the read has begun.
    pub fn leased_index(&self, now: Instant) -> Option<Index> {
        if now < self.leased_until { self.index } else { None }
    }

    /// Whether `later` proves that this node still led after this mark was taken.
    pub fn is_confirmed_by(&self, later: &ReadMark) -> bool {
        // This is `round_begun + 1`: the first round that begins after the mark. An earlier one proves nothing.
        let round = self.round_begun + u64::from(!mutant!(MarkJoinsEarlierRound));
        later.term == self.term && (later.round_answered >= round || later.committed > self.appended)
    }
}

impl Leader {
    /// The index for the reads that waited at `asker` while it was in `term`, if they need no round.
    pub(super) fn index_for(&self, state: &State, asker: NodeId, term: Term) -> Option<Index> {
        let configuration = state.log.configuration();
        let is_quorum = quorum::reached(configuration, |id| id == state.id || id == asker)
            || mutant!(AskingLearnerCounted) && !configuration.is_voter(asker)
            || mutant!(AskerSufficesWhileJoint) && configuration.is_joint();
        let is_current = term == state.term() || mutant!(AskerTermIgnored);
        // Until its first entry is committed, a leader may not know all commits of earlier terms.
        let has_committed_noop = state.commit() >= self.noop_index || mutant!(AskerBeforeOwnCommit);
        (is_quorum && is_current && has_committed_noop).then(|| state.commit())
    }
}

/// The reads that wait on the leader.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// The reads whose round has not begun.
    waiting: Vec<ReadId>,
    /// By rising round.
    batches: VecDeque<ReadBatch>,
}

/// Reads that wait until a quorum has answered `round` or a later one.
#[derive(Debug)]
struct ReadBatch {
    round: u64,
    index: Index,
    reads: Vec<ReadId>,
    /// When all peers must get the round, unless they have it.
    broadcast_at: Option<Instant>,
}

impl Reads {
    pub(super) fn len(&self) -> usize {
        self.waiting.len() + self.batches.iter().map(|batch| batch.reads.len()).sum::<usize>()
    }

    pub(super) fn push(&mut self, id: ReadId) {
        self.waiting.push(id);
    }

    pub(super) fn wants_round(&self) -> bool {
        self.batches.len() < ROUNDS_MAX && !self.waiting.is_empty()
    }

    /// Begins a round for all waiting reads. `index` is the commit index, and the answers are `expected` at that time.
    pub(super) fn begin(&mut self, expected: Instant, round: u64, index: Index) {
        let reads = std::mem::take(&mut self.waiting);
        self.batches.push_back(ReadBatch { round, index, reads, broadcast_at: Some(expected + BROADCAST_AFTER) });
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.batches.iter().filter_map(|batch| batch.broadcast_at).min()
    }

    /// Returns true once, when the latest round must go to all peers.
    pub(super) fn take_broadcast_due(&mut self, now: Instant) -> bool {
        let is_due = self.deadline().is_some_and(|at| at <= now);
        if is_due {
            self.batches.iter_mut().for_each(|batch| batch.broadcast_at = None);
        }
        is_due
    }

    /// The next reads that a round up to `answered` has confirmed, and their index.
    pub(super) fn confirmed(&mut self, answered: u64) -> Option<(Vec<ReadId>, Index)> {
        if self.batches.front()?.round > answered {
            return None;
        }
        self.batches.pop_front().map(|batch| (batch.reads, batch.index))
    }

    pub(super) fn drain(&mut self) -> Vec<ReadId> {
        self.batches.drain(..).flat_map(|batch| batch.reads).chain(self.waiting.drain(..)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_joins_the_round_that_begins_after_it() {
        let mut reads = Reads::default();
        reads.push(ReadId(1));
        assert!(reads.wants_round());
        reads.begin(Instant::ZERO, 7, Index(3));
        reads.push(ReadId(2));
        assert!(reads.wants_round());
        reads.begin(Instant::ZERO, 8, Index(4));
        assert_eq!(reads.confirmed(6), None);
        assert_eq!(reads.confirmed(7), Some((vec![ReadId(1)], Index(3))));
        assert_eq!(reads.confirmed(7), None);
        reads.push(ReadId(3));
        assert_eq!(reads.len(), 2);
        assert_eq!(reads.drain(), [ReadId(2), ReadId(3)]);
        assert_eq!(reads.len(), 0);
    }
}
