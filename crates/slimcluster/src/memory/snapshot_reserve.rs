//! Estimates how much memory must stay free for snapshots.
//!
//! A node that restores the leader's snapshot holds two states for a moment. A storage in memory also keeps up to three
//! snapshots. So the reserve is one or three times the size of the state. Only a snapshot reveals that size, so the
//! growth since the last snapshot is estimated from the memory usage and from the log.

use std::ops::RangeInclusive;

use slimcluster_core::log::snapshots::interval;
use slimcluster_core::log::storage::StoredSnapshot;

pub(crate) struct SnapshotReserve {
    /// How many copies of the state the reserve must hold.
    count: u64,
    /// The least and the most log bytes between two snapshots.
    spacing: RangeInclusive<u64>,
    /// The newest snapshot at the last call.
    snapshot: Option<StoredSnapshot>,
    /// The lowest memory usage since that snapshot.
    used_min: u64,
}

impl SnapshotReserve {
    pub fn new(is_in_memory: bool, spacing: RangeInclusive<u64>) -> Self {
        // Only on a disk does the interval of snapshots grow with the state.
        let spacing = if is_in_memory { *spacing.start()..=*spacing.start() } else { spacing };
        SnapshotReserve { count: if is_in_memory { 3 } else { 1 }, spacing, snapshot: None, used_min: 0 }
    }

    /// The size of the reserve, given the newest snapshot, the size of the log, and the memory in use.
    pub fn bytes(&mut self, snapshot: Option<StoredSnapshot>, log_bytes: u64, used: u64) -> u64 {
        // A new snapshot has the true size of the state, so the growth counts from the present usage again.
        self.used_min = if snapshot == self.snapshot { self.used_min.min(used) } else { used };
        self.snapshot = snapshot;
        let saved = snapshot.map_or(0, |saved| saved.bytes);
        // The state grows only through the log. So any growth beyond the log since the snapshot belongs to the
        // application, and needs no reserve. That log is at most one `interval`, which is the number of log bytes
        // between two snapshots.
        let grown =
            (used - self.used_min).min(log_bytes).min(interval(saved, *self.spacing.start(), *self.spacing.end()));
        saved.saturating_add(grown).saturating_mul(self.count)
    }
}

#[cfg(test)]
mod tests {
    use slimcluster_core::Index;

    use super::*;

    #[test]
    fn a_small_state_grows_by_at_most_the_shortest_interval() {
        let mut snapshot_reserve = SnapshotReserve::new(false, 64..=128);
        let saved = Some(StoredSnapshot { index: Index(9), bytes: 1 });
        assert_eq!([10, 210].map(|used| snapshot_reserve.bytes(saved, 190, used)), [1, 65]);
    }

    #[test]
    fn only_growth_that_came_through_the_log_needs_a_copy() {
        let mut snapshot_reserve = SnapshotReserve::new(false, 64..=64);
        for (step, saved, log, used, expected) in [
            ("the application fills a cache", None, 4, 500, 4),
            ("data arrives", None, 50, 550, 50),
            ("a snapshot tells the size", Some(60), 64, 570, 60),
            ("data is overwritten", Some(60), 100, 560, 60),
            ("more data arrives", Some(60), 120, 580, 80),
            ("the cache grows again", Some(60), 120, 900, 124),
        ] {
            let snapshot = saved.map(|bytes| StoredSnapshot { index: Index(1), bytes });
            assert_eq!(snapshot_reserve.bytes(snapshot, log, used), expected, "{step}");
        }
        assert_eq!(SnapshotReserve::new(true, 64..=64).bytes(None, 10, 20), 30);
    }
}
