//! Counts the ready jobs, grouped by the second in which they became ready. That gives the age of the oldest one, for
//! the metrics, without a scan of all jobs.

use serde::{Deserialize, Serialize};
use slimcluster::WallTime;

use super::sorted::Sorted;

const SECOND_MICROS: u64 = 1_000_000;

/// serde sees this type under its name in earlier releases, because a codec may store or check that name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename = "Census", deny_unknown_fields)]
pub(super) struct ReadyCounts {
    /// For each second since 1970, the number of jobs that became ready in it and still are.
    by_second: Sorted<u64, u64>,
    count: u64,
}

impl ReadyCounts {
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The end of the second in which the oldest job became ready.
    pub fn oldest(&self) -> Option<WallTime> {
        self.by_second.first().map(|(second, _)| WallTime((second + 1).saturating_mul(SECOND_MICROS)))
    }

    pub fn add(&mut self, since: WallTime) {
        self.count += 1;
        match self.by_second.get_mut(&(since.0 / SECOND_MICROS)) {
            Some(count) => *count += 1,
            None => self.by_second.insert(since.0 / SECOND_MICROS, 1),
        }
    }

    pub fn remove(&mut self, since: WallTime) {
        self.count -= 1;
        match self.by_second.get_mut(&(since.0 / SECOND_MICROS)) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(self.by_second.remove(&(since.0 / SECOND_MICROS))),
        }
    }
}
