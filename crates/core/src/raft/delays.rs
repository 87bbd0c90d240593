//! The measured delays of a group. They lengthen the waits that span a round trip or a write, so that a slow cluster
//! needs no tuning. No safety depends on them.

use std::time::Duration;

/// Longer delays count as these. So a cluster that has stood still does not wait for minutes afterwards.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
const WRITE_MAX: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delays {
    /// The round trip within which a quorum answers.
    pub round_trip: Duration,
    /// The round trip within which all nodes answer that answer at all.
    pub farthest: Duration,
    /// The time within which a quorum makes a write durable. It includes the wait for the sync before.
    pub write: Duration,
}

impl Delays {
    /// The time from the command of a follower to its outcome.
    pub fn commit(self) -> Duration {
        2 * self.round_trip + self.write
    }

    /// The time that a wait for one commit gets in addition. Commits vary by a factor of two.
    pub fn allowance(self) -> Duration {
        2 * self.commit()
    }

    pub(super) fn bounded(self) -> Self {
        Delays {
            round_trip: self.round_trip.min(ROUND_TRIP_MAX),
            farthest: self.farthest.min(ROUND_TRIP_MAX),
            write: self.write.min(WRITE_MAX),
        }
    }
}
