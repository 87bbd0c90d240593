//! Tracks the last durable index of the log. A write may complete after its entries were removed from the log.
//!
//! For example, a follower writes entries 3 to 5, and a new leader replaces entry 4 before the fsync ends. The old
//! write then makes only entry 3 durable. Acknowledging 5 would let the leader commit entries that this disk lacks.

use std::collections::VecDeque;

use super::io::Fatal;
use crate::base::invariant::{Broken, require};
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes_if};
use crate::{Index, WriteSeq};

// Invariant: `pending` is sorted by `seq`, with `written < seq <= issued`. No `end` is beyond the end of the log.
#[derive(Debug)]
pub(super) struct Watermark {
    durable: Index,
    /// The last write that is durable, and the last one that was requested.
    written: WriteSeq,
    issued: WriteSeq,
    /// The write with which the log has begun anew after a snapshot.
    snapshot_seq: WriteSeq,
    pending: VecDeque<PendingWrite>,
}

/// A write that is not durable yet. `end` is its last index, lowered when entries are removed from the log.
#[derive(Debug)]
struct PendingWrite {
    seq: WriteSeq,
    end: Option<Index>,
}

impl Watermark {
    /// Recovery ends with a sync, so the whole recovered log is durable.
    pub(super) fn new(durable: Index) -> Self {
        Watermark {
            durable,
            written: WriteSeq(0),
            issued: WriteSeq(0),
            snapshot_seq: WriteSeq(0),
            pending: VecDeque::new(),
        }
    }

    pub(super) fn durable(&self) -> Index {
        self.durable
    }

    /// The index that this node may acknowledge. An installed snapshot counts only once the log durably records it.
    /// Before that, a restart would skip the snapshot if it is damaged, and so lose acknowledged entries.
    pub(super) fn safe_to_acknowledge(&self) -> Index {
        if self.written >= self.snapshot_seq { self.durable } else { Index(0) }
    }

    pub(super) fn written(&self) -> WriteSeq {
        self.written
    }

    /// Numbers the next write. `end` is the last index of its entries, if it has any.
    pub(super) fn issue(&mut self, end: Option<Index>) -> WriteSeq {
        self.issued = self.issued.next();
        self.pending.push_back(PendingWrite { seq: self.issued, end });
        self.issued
    }

    /// Removes the entries after `kept`. They do not count as durable when their pending write completes.
    pub(super) fn truncate(&mut self, kept: Index) {
        self.durable = self.durable.min(kept);
        sometimes_if(self.highest_written_or_pending() > kept, Situation::WriteOutlivedItsEntries);
        for pending in self.pending.iter_mut().filter(|_| !mutant!(PendingWritesNotClipped)) {
            pending.end = pending.end.map(|end| end.min(kept));
        }
    }

    /// A snapshot on disk covers everything up to `index`, where the log now ends. The next write says so.
    pub(super) fn begin_after(&mut self, index: Index) {
        self.truncate(index);
        self.durable = index;
        // Until that write is durable, `safe_to_acknowledge` returns 0.
        self.snapshot_seq = self.issued.next();
    }

    pub(super) fn complete(&mut self, seq: WriteSeq) -> Result<(), Fatal> {
        if seq > self.issued {
            return Err(Fatal::bug(format!("write {seq} was acknowledged, but only {} were asked for", self.issued)));
        }
        while let Some(pending) = self.pending.front()
            && pending.seq <= seq
        {
            self.durable = self.durable.max(pending.end.unwrap_or_default());
            self.pending.pop_front();
        }
        self.written = self.written.max(seq);
        Ok(())
    }

    pub(super) fn check(&self) -> Result<(), Broken> {
        let last = self.pending.iter().try_fold(self.written, |before, it| (before < it.seq).then_some(it.seq));
        require(last.is_some_and(|last| last <= self.issued), "pending writes rise from the durable to the issued one")
    }

    /// The highest index that is durable or in a pending write.
    pub(super) fn highest_written_or_pending(&self) -> Index {
        self.pending.iter().filter_map(|pending| pending.end).fold(self.durable, Index::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_acknowledged_only_after_the_write_that_names_it() {
        let mut mark = Watermark::new(Index(3));
        let earlier = mark.issue(Some(Index(4)));
        mark.begin_after(Index(9));
        let naming = mark.issue(None);
        mark.complete(earlier).unwrap();
        assert_eq!(mark.safe_to_acknowledge(), Index(0));
        mark.complete(naming).unwrap();
        assert_eq!(mark.safe_to_acknowledge(), Index(9));
    }

    #[test]
    fn completions_are_cumulative() {
        let mut watermark = Watermark::new(Index(4));
        assert_eq!(watermark.issue(Some(Index(6))), WriteSeq(1));
        assert_eq!(watermark.issue(None), WriteSeq(2));
        assert_eq!(watermark.issue(Some(Index(9))), WriteSeq(3));
        watermark.complete(WriteSeq(2)).unwrap();
        assert_eq!((watermark.durable(), watermark.written()), (Index(6), WriteSeq(2)));
        watermark.complete(WriteSeq(1)).unwrap();
        assert_eq!((watermark.durable(), watermark.written()), (Index(6), WriteSeq(2)));
        watermark.complete(WriteSeq(3)).unwrap();
        assert_eq!(watermark.durable(), Index(9));
        assert!(watermark.complete(WriteSeq(4)).is_err());
    }

    #[test]
    fn a_late_completion_does_not_cover_what_was_cut_off() {
        // A write of 5..=8 is under way when entry 6 is replaced. The second write has the new entries 6 and 7.
        let mut watermark = Watermark::new(Index(4));
        watermark.issue(Some(Index(8)));
        watermark.truncate(Index(5));
        watermark.issue(Some(Index(7)));
        watermark.complete(WriteSeq(1)).unwrap();
        assert_eq!(watermark.durable(), Index(5));
        watermark.complete(WriteSeq(2)).unwrap();
        assert_eq!(watermark.durable(), Index(7));
    }

    #[test]
    fn truncation_lowers_what_was_durable() {
        let mut watermark = Watermark::new(Index(9));
        watermark.truncate(Index(3));
        assert_eq!(watermark.durable(), Index(3));
        assert_eq!(watermark.highest_written_or_pending(), Index(3));
    }

    #[test]
    fn a_pending_write_out_of_order_is_found() {
        let after = |change: fn(&mut Watermark)| {
            let mut mark = Watermark::new(Index(0));
            mark.issue(None);
            mark.issue(None);
            change(&mut mark);
            mark.check()
        };
        assert_eq!(after(|mark| mark.complete(WriteSeq(1)).unwrap()), Ok(()));
        assert!(after(|mark| mark.pending.swap(0, 1)).is_err());
        assert!(after(|mark| mark.written = WriteSeq(1)).is_err());
        assert!(after(|mark| mark.issued = WriteSeq(1)).is_err());
    }
}
