//! Keeps ids and fencing tokens from repeating after `slimcluster recover` or `restore` has rolled the log back (rule
//! 50). A new cluster in memory may follow a lost one, so it begins like a recovered one.
//!
//! Such a number is a count plus the *base*, an offset that on disks is 0 until the first recovery. The lost
//! entries are unknown, and one backup may be restored twice. So only the wall clock can give a base above them.
//!
//! The base is 50,000 times the seconds since the start of 2026. Ids can still repeat in two cases:
//!
//! * A second recovery loses more log entries than the base has grown since the first: for example, more than 3 million
//!   entries if the recoveries are a minute apart. In memory, a cluster loses all entries of its life.
//! * The recovered node's clock shows a time before the previous recovery recorded in its data, before 2026, or
//!   after 2083. The node then ignores the clock, and raises the previous base by one billion. If the same backup is
//!   restored twice in this way, both restores issue the same ids.
//!
//! This module also has the mark by which a restored node knows that it must first check whether its original cluster
//! still works (`node/restore_check.rs`).

use crate::{ClusterUuid, HardState, NodeId, WallTime};

/// All ids and fencing tokens stay below this number. A client in Lua would print larger ones with an exponent, and so
/// round them.
pub const NUMBERS_END: u64 = 100_000_000_000_000;

/// The start of 2026. The base counts from this date.
const FIRST_DATE: WallTime = WallTime(1_767_225_600_000_000);
/// Each second between two recoveries leaves room for 50,000 numbers.
const MICROS_PER_NUMBER: u64 = 20;
/// A clock that gives a higher base counts as wrong. The true date reaches this in 2083.
const BASE_END: u64 = NUMBERS_END / 10 * 9;
/// The base rises by this much if the clock gives no usable value.
const STEP_WITH_A_WRONG_DATE: u64 = 1_000_000_000;

/// The base after a recovery at `now`. It is always above the base `before`.
pub fn next_base(before: u64, now: WallTime) -> u64 {
    let by_date = now.0.saturating_sub(FIRST_DATE.0) / MICROS_PER_NUMBER;
    if before < by_date && by_date < BASE_END { by_date } else { before.saturating_add(STEP_WITH_A_WRONG_DATE) }
}

/// The value that a restore writes in the place of the node's Raft vote. This *mark* tells the node to ask first
/// whether the cluster `original`, which made the backup, still has a leader (rule 46).
///
/// The term of a restore has no election, so its stored vote is unused, and the mark needs no new file format. The
/// node's first election overwrites the mark, and earlier releases treat it as an ordinary vote.
pub fn mark_of(original: ClusterUuid) -> NodeId {
    NodeId(original.0)
}

/// The file in the data directory of a restored node that has found a leader of its original cluster.
pub const REFUSAL_FILE: &str = "restore.refused";

/// The original cluster, if the stored vote is a [`mark_of`] it. A restored cluster `own` keeps 64 bits of the original
/// uuid. The random id in a real vote does not have them, so it cannot pass for a mark.
pub fn original_in(hard_state: HardState, own: ClusterUuid) -> Option<ClusterUuid> {
    hard_state.vote.map(|vote| ClusterUuid(vote.0)).filter(|original| own.succeeds(*original))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    #[test]
    fn a_backup_that_is_restored_twice_gets_two_bases() {
        let now = 1_800_000_000 * SECOND;
        let in_backup = next_base(0, WallTime(now));
        let later = [1, 2].map(|seconds| next_base(in_backup, WallTime(now + seconds * SECOND)) - in_backup);
        assert_eq!((in_backup, later), (1_638_720_000_000, [50_000, 100_000]));
    }

    #[test]
    fn a_wrong_date_gives_neither_a_lower_base_nor_a_huge_one() {
        for date in [0, FIRST_DATE.0 + SECOND, 4_102_444_800 * SECOND, u64::MAX] {
            assert_eq!(next_base(7_000_000, WallTime(date)), 1_007_000_000);
        }
    }
}
