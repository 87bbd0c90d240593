//! Compares the date of this node with those of the voters (rule 59).
//!
//! The protocols never read a date, but applications do: a leader that is five years ahead runs next month's jobs, and
//! its clean-up deletes today's rows. Unlike with speed, the harm is immediate and permanent. So there is no smoothing
//! here: a node judges in the same turn in which its date jumps.
//!
//! No node knows the true time, so the majority decides. A leader that is outvoted hands over. Until then, it writes
//! the date of the majority into its entries, because Raft may have to elect it for its longer log.
//!
//! For an hour after a voter stops, the others assume that its clock runs on, and still count it in the comparison
//! (`peers/echoes.rs` says why).

use std::time::Duration;

use crate::{Instant, WallTime};

/// A wall clock, as the date that it showed at [`Instant::ZERO`] of this node, in microseconds. This number stays the
/// same while the clock runs, so readings from different moments can be compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClockOffset(i64);

impl ClockOffset {
    pub(crate) fn of(date: WallTime, at: Instant) -> Self {
        ClockOffset(i64::try_from(date.0).unwrap_or(i64::MAX).saturating_sub_unsigned(at.as_micros()))
    }

    /// The clock of a peer, which it has read at some moment between `sent` and `now`. Returns `None` if that is too
    /// vague.
    pub(crate) fn of_answer(date: WallTime, sent: Instant, now: Instant) -> Option<Self> {
        // Assume the middle of the round trip, which is off by at most half of it.
        let error = now.since(sent) / 2;
        if error <= JUMP { Some(ClockOffset::of(date, sent + error)) } else { None }
    }

    pub(crate) fn date_at(self, now: Instant) -> WallTime {
        WallTime(now.as_micros().saturating_add_signed(self.0))
    }

    /// Whether the clock was set between these two readings.
    pub(crate) fn has_jumped_from(self, before: ClockOffset) -> bool {
        self.0.abs_diff(before.0) > JUMP.as_micros() as u64
    }

    pub(crate) fn distance(self, other: ClockOffset) -> Duration {
        Duration::from_micros(self.0.abs_diff(other.0))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DateAgreement {
    #[default]
    Agree,
    Outvoted {
        own: ClockOffset,
        majority: ClockOffset,
    },
    /// No date has a majority. The field is the distance between the earliest and the latest one.
    Differ(Duration),
}

impl DateAgreement {
    /// The verdict that follows this one. `voters` are the clocks of the voters that state a date, also that of this
    /// node. The others abstain.
    pub(crate) fn judge(self, own: ClockOffset, voters: &mut [ClockOffset]) -> DateAgreement {
        voters.sort_unstable();
        let (Some(earliest), Some(latest)) = (voters.first(), voters.last()) else { return DateAgreement::Agree };
        let has_majority = |clock: ClockOffset, tolerance: Duration| {
            2 * voters.iter().filter(|voter| voter.distance(clock) <= tolerance).count() > voters.len()
        };
        // Hysteresis: a clock near the limit must not change the verdict with the jitter of each reading.
        if has_majority(own, if self == DateAgreement::Agree { TOLERANCE } else { TOLERANCE - JUMP }) {
            return DateAgreement::Agree;
        }
        // If a majority of the clocks agrees, the median is one of them.
        let median = voters[voters.len() / 2];
        if has_majority(median, TOLERANCE) && median.distance(own) > TOLERANCE - JUMP {
            DateAgreement::Outvoted { own, majority: median }
        } else {
            DateAgreement::Differ(earliest.distance(*latest))
        }
    }
}

/// Clocks agree within this distance. NTP keeps them within milliseconds, and a leap second moves them by one second. A
/// reading may be off by another one.
const TOLERANCE: Duration = Duration::from_secs(5);
/// The largest error of a reading. A greater change between two readings means that the clock was set.
const JUMP: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn clock(millis: i64) -> ClockOffset {
        ClockOffset(millis * 1_000)
    }

    #[test]
    fn the_majority_of_the_stated_dates_decides() {
        let outvoted = |own, majority| DateAgreement::Outvoted { own: clock(own), majority: clock(majority) };
        let differ = |millis| DateAgreement::Differ(Duration::from_millis(millis));
        for (case, before, own, voters, expected) in [
            ("all others abstain", DateAgreement::Agree, 9_000, &[9_000][..], DateAgreement::Agree),
            ("a learner among older voters", DateAgreement::Agree, 9_000, &[], DateAgreement::Agree),
            ("another node is wrong", DateAgreement::Agree, 0, &[0, 9_000, 10], DateAgreement::Agree),
            ("ahead", DateAgreement::Agree, 9_000, &[9_000, 0, 10], outvoted(9_000, 10)),
            ("behind", DateAgreement::Agree, -9_000, &[-9_000, 0, 10], outvoted(-9_000, 0)),
            ("a learner has no say", DateAgreement::Agree, 9_000, &[0], outvoted(9_000, 0)),
            ("one against one", DateAgreement::Agree, 0, &[0, 9_000], differ(9_000)),
            ("two against two", DateAgreement::Agree, 0, &[0, 0, 9_000, 9_000], differ(9_000)),
            ("three dates", DateAgreement::Agree, 0, &[0, 9_000, -9_000], differ(18_000)),
            ("just within the limit", DateAgreement::Agree, 4_900, &[4_900, 0, 0], DateAgreement::Agree),
            ("no flapping", outvoted(5_100, 0), 4_900, &[4_900, 0, 0], outvoted(4_900, 0)),
            ("corrected", outvoted(5_100, 0), 3_900, &[3_900, 0, 0], DateAgreement::Agree),
        ] {
            let mut voters: Vec<ClockOffset> = voters.iter().copied().map(clock).collect();
            assert_eq!(before.judge(clock(own), &mut voters), expected, "{case}");
        }
    }

    #[test]
    fn a_late_answer_states_no_date() {
        let read = |seconds| {
            ClockOffset::of_answer(WallTime(9_000_000), Instant::ZERO, Instant::ZERO + Duration::from_secs(seconds))
        };
        assert_eq!([read(2), read(3)], [Some(clock(8_000)), None]);
    }
}
