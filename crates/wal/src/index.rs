//! A sparse index in memory, which finds log entries on disk without remembering the position of every record.
//!
//! The index remembers *extents*. An extent is a byte range of one segment (one file of the log) that holds consecutive
//! entries, perhaps followed by truncated entries. The newest extent grows with the log up to a size limit. After a
//! truncation, the last remaining extent never grows again, so it holds no entries after the truncated ones.

use slimcluster_core::Index;

/// An extent stops growing at this size. So a reader skips about 64 KiB at most to reach an entry, and the index of a
/// log of 1 GiB takes less than 1 MiB.
const EXTENT_BYTES: u64 = 64 << 10;

// Invariant: `first <= last`; the records between `offset` and `end` hold `first..=last` in order, perhaps followed by
// truncated entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub first: Index,
    pub last: Index,
    pub segment: u64,
    pub offset: u64,
    pub end: u64,
    /// The extent must not grow, because truncated entries follow its live ones.
    sealed: bool,
}

// Invariant: the extents are sorted by `first`, contiguous and disjoint.
/// The extents of the whole log. Each record holds one *run* of consecutive entries.
#[derive(Debug, Default)]
pub(crate) struct RunIndex {
    extents: Vec<Extent>,
}

/// The position of one record, and the entries in it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Location {
    pub segment: u64,
    pub offset: u64,
    pub end: u64,
    pub first: Index,
    pub last: Index,
}

impl RunIndex {
    /// Adds a record, which replaces all entries from its first index on.
    pub fn splice(&mut self, record: Location) {
        let mut cut = false;
        while self.extents.pop_if(|extent| extent.first >= record.first).is_some() {
            cut = true;
        }
        if let Some(extent) = self.extents.last_mut() {
            if extent.last >= record.first {
                extent.last = record.first.prev();
                cut = true;
            }
            // After a cut, truncated entries follow the live ones in this extent. Nothing may be appended after them.
            extent.sealed |= cut;
            // The summary of the log has refused a gap before the record gets here.
            debug_assert_eq!(extent.last.next(), record.first, "the extents must be contiguous");
            let room = extent.end - extent.offset < EXTENT_BYTES;
            if !extent.sealed && room && extent.segment == record.segment {
                extent.last = record.last;
                extent.end = record.end;
                return;
            }
        }
        let Location { segment, offset, end, first, last } = record;
        self.extents.push(Extent { first, last, segment, offset, end, sealed: false });
    }

    /// Returns the extents that hold the entries `first..=last`. Stops after about `bytes_max` bytes, not counting
    /// the first extent. Returns nothing if `first` is not in the log.
    pub fn covering(&self, first: Index, last: Index, bytes_max: u64) -> &[Extent] {
        // The last extent that begins at or before `first` is the only one that can hold it.
        let after = self.extents.partition_point(|extent| extent.first <= first);
        let Some(from) = after.checked_sub(1) else {
            return &[];
        };
        let found = self.extents.get(from..).unwrap_or_default();
        if found.first().is_none_or(|extent| extent.last < first) {
            return &[];
        }
        let mut bytes = 0u64;
        let count = found.iter().take_while(|extent| {
            let wanted = extent.first <= last && bytes <= bytes_max;
            // A read may start near the end of the first extent, so its bytes do not count.
            if extent.first > first {
                bytes += extent.end - extent.offset;
            }
            wanted
        });
        let count = count.count();
        found.get(..count).unwrap_or_default()
    }

    pub fn clear(&mut self) {
        self.extents.clear();
    }

    /// Forgets the oldest segment.
    pub fn forget(&mut self, segment: u64) {
        self.extents.retain(|extent| extent.segment != segment);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(segment: u64, offset: u64, first: u64, last: u64) -> Location {
        Location { segment, offset, end: offset + 100, first: Index(first), last: Index(last) }
    }

    fn ranges(index: &RunIndex) -> Vec<(u64, u64, u64)> {
        index.extents.iter().map(|s| (s.first.0, s.last.0, s.offset)).collect()
    }

    #[test]
    fn consecutive_records_share_an_extent_within_one_segment() {
        let mut index = RunIndex::default();
        index.splice(record(1, 0, 2, 4));
        index.splice(record(1, 100, 5, 9));
        assert_eq!(ranges(&index), [(2, 9, 0)]);
        index.splice(record(2, 64, 10, 10));
        assert_eq!(ranges(&index), [(2, 9, 0), (10, 10, 64)]);
    }

    #[test]
    fn nothing_is_appended_to_an_extent_that_was_cut() {
        let mut index = RunIndex::default();
        index.splice(record(1, 0, 1, 10));
        index.splice(record(1, 100, 11, 20));
        index.splice(record(1, 200, 15, 15));
        assert_eq!(ranges(&index), [(1, 14, 0), (15, 15, 200)]);
        // This record replaces the whole second extent. The first one must not change.
        index.splice(record(1, 300, 15, 16));
        assert_eq!(ranges(&index), [(1, 14, 0), (15, 16, 300)]);
        index.splice(record(1, 400, 1, 1));
        assert_eq!(ranges(&index), [(1, 1, 400)]);
    }

    #[test]
    fn an_extent_that_lost_its_successor_is_not_extended() {
        let mut index = RunIndex::default();
        index.splice(record(1, 0, 1, 1));
        index.splice(Location { end: 100 + EXTENT_BYTES, ..record(1, 100, 2, 2) });
        index.splice(record(1, 100_000, 3, 3));
        assert_eq!(index.extents.len(), 2);
        index.splice(record(1, 100_100, 3, 3));
        assert_eq!(ranges(&index), [(1, 2, 0), (3, 3, 100_100)]);
        index.splice(record(1, 100_200, 2, 2));
        assert_eq!(ranges(&index), [(1, 1, 0), (2, 2, 100_200)]);
    }

    #[test]
    fn lookups_stop_at_bytes_and_ends() {
        let mut index = RunIndex::default();
        for segment in 1..=4 {
            index.splice(record(segment, 0, segment * 10, segment * 10 + 9));
        }
        let firsts = |first, last, bytes| -> Vec<u64> {
            index.covering(Index(first), Index(last), bytes).iter().map(|s| s.first.0).collect()
        };
        assert_eq!(firsts(15, 100, 1000), [10, 20, 30, 40]);
        assert_eq!(firsts(15, 25, 1000), [10, 20]);
        assert_eq!(firsts(15, 100, 50), [10, 20]);
        assert_eq!(firsts(9, 100, 1000), [0u64; 0]);
        assert_eq!(firsts(50, 100, 1000), [0u64; 0]);
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic = "contiguous"]
    fn a_gap_is_found() {
        let mut index = RunIndex::default();
        index.splice(record(1, 0, 1, 2));
        index.splice(record(1, 100, 4, 5));
    }
}
