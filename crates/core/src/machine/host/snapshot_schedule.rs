//! Decides when the log has grown enough for a snapshot, and staggers the snapshots of the nodes, so that they do not
//! all pause at the same time.
//!
//! The *interval* is the number of bytes by which the log grows between two snapshots. The staggering needs no
//! messages, because all nodes see the same log indices. The indices are divided into slots, which belong to the nodes
//! in rotation. A node whose interval is over waits for its *turn*: the beginning of its next slot.

use crate::Index;
use crate::log::snapshots::interval;

/// A node waits for its turn for at most the interval divided by this number. One rotation through all slots is no
/// longer than that.
const WAIT_DIVISOR: u64 = 4;

pub(super) struct SnapshotSchedule {
    /// The bounds of the [`interval`]. Between them, it grows with the size of the state.
    pub(super) bytes_min: u64,
    pub(super) bytes_max: u64,
    /// The size of the last snapshot.
    pub(super) state_bytes: u64,
    /// The log since the last snapshot began.
    bytes: u64,
    entries: u64,
    stage: ScheduleStage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ScheduleStage {
    /// The interval is not over.
    Growing,
    /// The interval is over, and this node's next slot begins at this index.
    AwaitingTurn(Index),
    Due,
}

/// The position of a node among the nodes of its configuration.
#[derive(Clone, Copy)]
pub(super) struct Rank {
    pub(super) position: u64,
    pub(super) nodes: u64,
}

impl SnapshotSchedule {
    pub(super) fn new(bytes: u64) -> Self {
        SnapshotSchedule {
            bytes_min: bytes,
            bytes_max: bytes,
            state_bytes: 0,
            bytes: 0,
            entries: 0,
            stage: ScheduleStage::Growing,
        }
    }

    pub(super) fn is_due(&self) -> bool {
        self.stage == ScheduleStage::Due
    }

    pub(super) fn restart(&mut self) {
        self.bytes = 0;
        self.entries = 0;
        self.stage = ScheduleStage::Growing;
    }

    /// Counts applied entries, which end at `last`.
    pub(super) fn add(&mut self, last: Index, entries: u64, bytes: u64, rank: impl FnOnce() -> Rank) {
        self.entries += entries;
        self.bytes += bytes;
        if self.bytes <= self.bytes_min {
            return;
        }
        let interval = interval(self.state_bytes, self.bytes_min, self.bytes_max);
        self.stage = match self.stage {
            // The size of a snapshot is known only when it has ended, so the interval may have grown.
            _ if self.bytes <= interval => ScheduleStage::Growing,
            // Larger entries must not stretch the wait.
            _ if self.bytes - interval > interval / WAIT_DIVISOR => ScheduleStage::Due,
            ScheduleStage::Growing => ScheduleStage::AwaitingTurn(self.next_turn(last, rank())),
            ScheduleStage::AwaitingTurn(turn) if turn <= last => ScheduleStage::Due,
            stage => stage,
        };
    }

    /// The first index from `last` on at which a slot of this node begins.
    fn next_turn(&self, last: Index, Rank { position, nodes }: Rank) -> Index {
        let entries_per_interval = self.entries;
        // Rounding to a power of two gives the nodes the same slots, although their counts differ a little.
        // One rotation through all nodes fits into the longest wait.
        let slot = 1 << (entries_per_interval / WAIT_DIVISOR / nodes).max(1).ilog2();
        let rotation = slot * nodes;
        // The slot of this node begins at `position * slot` in each rotation. Add the distance from `last` to there.
        Index(last.0.saturating_add((position * slot + rotation - last.0 % rotation) % rotation))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Applies entries from `first` on, and returns the one after which a snapshot is due.
    fn due_at(state_mib: u64, position: u64, first: u64, bytes: impl Fn(u64) -> u64) -> u64 {
        let mut snapshot_schedule =
            SnapshotSchedule { bytes_max: 128 * MIB, state_bytes: state_mib * MIB, ..SnapshotSchedule::new(64 * MIB) };
        let is_due = |index: &u64| {
            snapshot_schedule.add(Index(*index), 1, bytes(*index), || Rank { position, nodes: 3 });
            snapshot_schedule.is_due()
        };
        (first..u64::MAX).find(is_due).unwrap()
    }

    #[test]
    fn the_interval_follows_the_size_of_the_state() {
        for (state, interval) in [(0, 64), (16, 64), (30, 120), (100, 128), (1_000, 1_000)] {
            let mib = due_at(state, 0, 1, |_| MIB);
            assert!((interval..=interval * 5 / 4 + 1).contains(&mib), "{state} MiB are saved after {mib} MiB");
        }
    }

    #[test]
    fn nodes_take_turns_even_if_their_intervals_end_together() {
        for first in (1..4_000).step_by(37) {
            let mut turns = [0, 1, 2].map(|position| due_at(0, position, first, |_| 4_096));
            turns.sort_unstable();
            assert!(turns.windows(2).all(|pair| pair[1] - pair[0] > 1_000), "{turns:?}");
        }
    }

    #[test]
    fn larger_entries_do_not_stretch_the_wait_for_a_turn() {
        assert_eq!(due_at(0, 0, 1, |index| if index <= 16_384 { 4_096 } else { MIB }), 16_384 + 17);
    }
}
