//! Revisions never go back, although the log does when a cluster is recovered or restored from a backup.
//!
//! A revision is the index of a log entry plus a base. The base is 0 until the first recovery. After that, it is
//! computed from the time of the latest recovery, which is part of the cluster's uuid. So the revisions of lost entries
//! are never used again, even if one backup is restored twice.

use crate::ClusterUuid;

/// A recovery adds this to the seconds in the uuid. A recovery by release 4a616ad0 did not, so its base stays 0.
const RAISES_REVISIONS: u64 = 1 << 36;
/// Each second between two recoveries leaves room for a million entries. Revisions stay below 2^53, where the whole
/// numbers of JavaScript end.
const ENTRIES_PER_SECOND: u64 = 1 << 20;

/// The time for the uuid of a cluster that is recovered now.
pub fn time_of_recovery(unix_seconds: u64) -> u64 {
    RAISES_REVISIONS + unix_seconds
}

/// The base of the revisions in the cluster `uuid`. `founding` is the uuid that it had before all recoveries.
pub fn revision_base(uuid: ClusterUuid, founding: ClusterUuid) -> u64 {
    uuid.seconds_after(founding).saturating_sub(RAISES_REVISIONS) * ENTRIES_PER_SECOND
}

#[cfg(test)]
mod tests {
    use super::*;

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
