//! Linearizable reads (ReadIndex, thesis 6.4). After a read has arrived, the leader sends a numbered round of messages.
//! Answers from a quorum prove that no newer leader existed at that time, so the commit index was recent enough.
//!
//! Answers to earlier rounds or leaders confirm nothing. Only one round for reads is under way at a time. It serves all
//! reads that waited when it began.
//!
//! Such a round goes only to the voters that were the first to answer the last one. That saves half of the messages.
//! The other peers get it if the quorum is still missing after [`WIDEN_AFTER`].

use std::time::Duration;

use super::io::ReadId;
use crate::{Index, Instant};

/// Longer than a round trip in a data centre. A read loses this time once when a peer fails.
const WIDEN_AFTER: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(super) struct Reads {
    waiting: Vec<ReadId>,
    asked: Option<Asked>,
}

/// Reads that wait until a quorum has answered `round` or a later one.
#[derive(Debug)]
struct Asked {
    round: u64,
    index: Index,
    reads: Vec<ReadId>,
    /// When all peers must get the round, unless they have it.
    widen_at: Option<Instant>,
}

impl Reads {
    pub(super) fn len(&self) -> usize {
        self.waiting.len() + self.asked.as_ref().map_or(0, |asked| asked.reads.len())
    }

    pub(super) fn push(&mut self, id: ReadId) {
        self.waiting.push(id);
    }

    pub(super) fn wants_round(&self) -> bool {
        self.asked.is_none() && !self.waiting.is_empty()
    }

    /// Begins a round for all waiting reads. `index` is the commit index.
    pub(super) fn begin(&mut self, now: Instant, round: u64, index: Index) {
        self.asked =
            Some(Asked { round, index, reads: std::mem::take(&mut self.waiting), widen_at: Some(now + WIDEN_AFTER) });
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.asked.as_ref()?.widen_at
    }

    /// Returns true once, when the round must go to all peers.
    pub(super) fn widen(&mut self, now: Instant) -> bool {
        self.asked.as_mut().is_some_and(|asked| asked.widen_at.take_if(|at| *at <= now).is_some())
    }

    /// The confirmed reads and their index. `is_answered(n)` says whether a quorum has answered round n or a later one.
    pub(super) fn confirmed(&mut self, is_answered: impl Fn(u64) -> bool) -> Option<(Vec<ReadId>, Index)> {
        let asked = self.asked.take_if(|asked| is_answered(asked.round))?;
        Some((asked.reads, asked.index))
    }

    pub(super) fn drain(&mut self) -> Vec<ReadId> {
        let mut reads = self.asked.take().map_or_else(Vec::new, |asked| asked.reads);
        reads.append(&mut self.waiting);
        reads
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
        assert!(!reads.wants_round());
        assert_eq!(reads.confirmed(|round| round <= 6), None);
        assert_eq!(reads.confirmed(|round| round <= 7), Some((vec![ReadId(1)], Index(3))));
        assert!(reads.wants_round());
        reads.begin(Instant::ZERO, 8, Index(4));
        reads.push(ReadId(3));
        assert_eq!(reads.len(), 2);
        assert_eq!(reads.drain(), [ReadId(2), ReadId(3)]);
        assert_eq!(reads.len(), 0);
    }
}
