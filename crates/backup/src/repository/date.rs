//! The timestamp that the leader puts on a log entry, and the thresholds that detect a jump of its clock.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use slimcluster::storage::Run;

const MICROS: u64 = 1_000_000;

/// Microseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Date(pub u64);

/// How the date has changed from one entry to a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DateStep {
    Steady,
    /// The cluster was down, or a clock has jumped forward. The log does not tell which.
    Pause,
    /// A clock was set back, so some dates occur twice.
    Setback,
}

/// A longer step forward is a [`DateStep::Pause`]. Even an idle cluster uploads new log entries to the backup target
/// within this time.
const PAUSE_MICROS: u64 = 120 * MICROS;
/// The clocks of two leaders may differ by this much.
pub(super) const SKEW_MICROS: u64 = MICROS;
/// Adjacent entries of a running cluster are closer than this: renewing the lock for log shipping alone adds two
/// entries per second.
const SKIP_MICROS: u64 = 3 * MICROS;

impl Date {
    /// Whether two adjacent entries are further apart than in a running cluster. Unlike a [`DateStep::Pause`], this
    /// also catches a forward jump of a few seconds.
    pub(super) fn skips_to(self, next: Date) -> bool {
        next.0.saturating_sub(self.0) > SKIP_MICROS
    }

    pub(super) fn step_to(self, next: Date) -> DateStep {
        if next.0.saturating_sub(self.0) > PAUSE_MICROS {
            DateStep::Pause
        } else if self.0.saturating_sub(next.0) > SKEW_MICROS {
            DateStep::Setback
        } else {
            DateStep::Steady
        }
    }

    /// The timestamp of a run: consecutive log entries that share one header.
    pub fn of(run: &Run) -> Date {
        Date(run.header().wall_time.0)
    }

    pub fn of_seconds(seconds: u64) -> Date {
        Date(seconds.saturating_mul(MICROS))
    }

    pub fn seconds(self) -> u64 {
        self.0 / MICROS
    }

    pub fn timestamp(self) -> Timestamp {
        Timestamp::from_microsecond(self.0.try_into().unwrap_or(i64::MAX)).unwrap_or(Timestamp::MAX)
    }
}

impl From<SystemTime> for Date {
    fn from(time: SystemTime) -> Date {
        Date(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros().try_into().unwrap_or(u64::MAX))
    }
}

impl From<Date> for SystemTime {
    fn from(date: Date) -> SystemTime {
        date.timestamp().try_into().unwrap_or(UNIX_EPOCH)
    }
}

/// RFC 3339, as `slimcluster restore --at` takes it.
impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.timestamp().fmt(f)
    }
}
