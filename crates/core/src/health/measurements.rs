//! All that a node knows about itself, and the function that turns it into a condition.

use std::time::Duration;

use super::condition::{Cause, Condition};
use super::dates::DateAgreement;
use crate::Instant;
use crate::base::timeouts::Timeouts;

/// The default describes a sound follower.
#[derive(Debug, Default)]
pub(crate) struct Measurements {
    pub(crate) is_leader: bool,
    pub(crate) is_stopping: bool,
    /// This node was asked to give up the leadership, before a drain or a stop.
    pub(crate) is_withdrawn: bool,
    pub(crate) is_full: bool,
    /// A state machine has failed, was not attached in time, or lacks disk space or its files.
    pub(crate) has_halted: bool,
    /// An old file of the log or of a snapshot is corrupt.
    pub(crate) is_damaged: bool,
    pub(crate) dates: DateAgreement,
    /// When this node last began a leadership transfer because it could not lead.
    pub(crate) stepped_down_at: Option<Instant>,
    /// Since when the disk of this leader has lacked one committed entry.
    pub(crate) unwritten_since: Option<Instant>,
    /// The time of a write, as far as recent writes prove it.
    pub(crate) disk: Duration,
    /// The lasting result of the comparison with the other voters.
    pub(crate) is_slow: bool,
    /// This node has not yet applied all that its leader had committed when they met.
    pub(crate) is_catching_up: bool,
    /// The leader reports that the others commit without this node.
    pub(crate) is_left_out: bool,
    /// Committed entries wait for seconds until they are applied.
    pub(crate) applies_late: bool,
    /// Apply has stood still for long, while another voter was further.
    pub(crate) is_apply_stalled: bool,
    pub(crate) is_loading_state: bool,
}

impl Measurements {
    pub(crate) fn condition(&self, now: Instant, timeouts: &Timeouts) -> Condition {
        let is_stuck = self.unwritten_since.is_some_and(|since| now.since(since) >= timeouts.stuck_disk());
        let is_resting = self.stepped_down_at.is_some_and(|at| now.since(at) < COOLDOWN);
        let is_behind = self.is_catching_up || self.is_left_out;
        let has_slow_disk = self.disk >= SLOW_DISK_TIMEOUTS * timeouts.election_max;

        let mut condition = Condition::sound(self.is_leader);
        condition.add_if(self.is_stopping, Cause::Stopping);
        condition.add_if(self.is_withdrawn, Cause::Withdrawn);
        condition.add_if(self.is_full, Cause::StorageFull);
        condition.add_if(self.has_halted, Cause::Halted);
        condition.add_if(self.is_apply_stalled, Cause::ApplyStuck);
        condition.add_if(is_stuck, Cause::DiskStuck);
        condition.add_if(self.is_damaged, Cause::Damaged);
        condition.add_if(is_resting, Cause::Resting);
        condition.add_if(matches!(self.dates, DateAgreement::Outvoted { .. }), Cause::WrongDate);
        condition.add_if(matches!(self.dates, DateAgreement::Differ(_)), Cause::DatesDiffer);
        condition.add_if(self.is_slow, Cause::Slow);
        condition.add_if(is_behind, Cause::Behind);
        // These two are symptoms of causes above, and the operator should get only one remedy.
        condition.add_if(has_slow_disk && !self.is_slow, Cause::SlowDisk);
        condition.add_if(self.applies_late && !is_behind && !self.is_apply_stalled, Cause::SlowApply);
        condition
    }
}

/// Each leadership transfer interrupts the writes, so trouble that comes and goes causes at most one in this time.
const COOLDOWN: Duration = Duration::from_secs(10);
/// A disk that needs this many of the longest election timeouts is reported even if the others are no quicker: 1.2 s.
const SLOW_DISK_TIMEOUTS: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::timeouts::Delays;
    use crate::raft::Options;

    #[test]
    fn the_condition_follows_the_measurements() {
        let (ms, zero, sound) = (Duration::from_millis, Some(Instant::ZERO), Measurements::default);
        // The numbers are the present time and the write of a quorum, in milliseconds.
        for (measurements, now, write, expected) in [
            (sound(), 0, 0, "[]"),
            (Measurements { unwritten_since: zero, ..sound() }, 399, 0, "[]"),
            (Measurements { unwritten_since: zero, ..sound() }, 400, 0, "[DiskStuck]"),
            (Measurements { unwritten_since: zero, ..sound() }, 2_399, 2_000, "[]"),
            (Measurements { stepped_down_at: zero, ..sound() }, 9_999, 0, "[Resting]"),
            (Measurements { stepped_down_at: zero, ..sound() }, 10_000, 0, "[]"),
            (Measurements { disk: ms(1_200), ..sound() }, 0, 1_200, "[SlowDisk]"),
            (Measurements { disk: ms(1_200), is_slow: true, ..sound() }, 0, 0, "[Slow]"),
            (Measurements { applies_late: true, ..sound() }, 0, 0, "[SlowApply]"),
            (Measurements { applies_late: true, is_apply_stalled: true, ..sound() }, 0, 0, "[ApplyStuck]"),
            (Measurements { applies_late: true, is_left_out: true, ..sound() }, 0, 0, "[Behind]"),
        ] {
            let delays = Delays { write: ms(write), ..Delays::default() };
            let timeouts = Timeouts { delays, ..Options::lan().timeouts() };
            let condition = measurements.condition(Instant::ZERO + ms(now), &timeouts);
            assert_eq!(format!("{condition:?}"), expected, "{measurements:?} at {now} ms");
        }
    }
}
