//! Keeps the revisions of keys rising, although the log goes back when a cluster is recovered or restored from a
//! backup.
//!
//! A revision is the index of a log entry plus an offset, the *base*. Each recovery raises the base above all revisions
//! that may have been lost. There are two ways to compute it:
//!
//! * The usual base is that of [`crate::log::recovery`]. It has at most 14 digits: it stays below [`NUMBERS_END`].
//! * Release 0.1.2 derived a larger base, with 16 digits, from the time that a recovery writes into the cluster's uuid.
//!   A cluster that already has such a base must keep that method, or its revisions would go back.

use crate::ClusterUuid;
use crate::log::recovery::NUMBERS_END;

/// A recovery adds this marker to the seconds in the uuid, to say that the revisions need a new base. A recovery by
/// release 0.1.1 did not add it, so its base stays 0.
const NEW_BASE_MARKER: u64 = 1 << 36;
/// Each second between two recoveries leaves room for a million entries. Revisions stay below 2^53, where the whole
/// numbers of JavaScript end.
const ENTRIES_PER_SECOND: u64 = 1 << 20;

/// The value that a recovery stores in the time field of the cluster's new uuid: the time, with the marker.
pub fn time_of_recovery(unix_seconds: u64) -> u64 {
    NEW_BASE_MARKER + unix_seconds
}

/// Chooses the base for revisions whose base is now `present`. `of_recovery` is the usual base, and `of_uuid` the
/// result of [`revision_base`].
pub fn needed_base(present: u64, of_recovery: u64, of_uuid: u64) -> u64 {
    // `of_recovery` is 0 if the log has no usual base. A `present` base from `NUMBERS_END` on is a large one.
    if of_recovery > 0 && present < NUMBERS_END { of_recovery } else { of_uuid }
}

/// The base of release 0.1.2 in the cluster `uuid`. `founding` is the uuid that it had before all recoveries.
pub fn revision_base(uuid: ClusterUuid, founding: ClusterUuid) -> u64 {
    // Without the marker, the subtraction gives 0.
    uuid.seconds_after(founding).saturating_sub(NEW_BASE_MARKER) * ENTRIES_PER_SECOND
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_have_16_digits_only_after_a_recovery_with_release_0_1_2() {
        let (short, long) = (1 << 40, 1 << 50);
        assert_eq!(needed_base(0, short, long), short);
        assert_eq!(needed_base(0, 0, long), long);
        assert_eq!(needed_base(long, short, long + 1), long + 1);
    }

    #[test]
    fn each_recovery_raises_the_base() {
        let (founding, now) = (ClusterUuid(u128::MAX - 7), 1_800_000_000);
        let base = |uuid| revision_base(uuid, founding);
        let by_old_release = founding.recovered(founding, now, 5);
        assert_eq!((base(founding), base(by_old_release)), (0, 0));
        let first = by_old_release.recovered(founding, time_of_recovery(now), 6);
        let same_backup_again = by_old_release.recovered(founding, time_of_recovery(now + 1), 1);
        let with_a_wrong_date = first.recovered(founding, time_of_recovery(0), 1);
        assert!(first.succeeds(by_old_release) && 0 < base(first) && base(first) < 1 << 53);
        assert!(base(same_backup_again) > base(first) && base(with_a_wrong_date) > base(first));
    }
}
