//! A lock-free latency histogram, for the metrics of commits and fsyncs. Any thread may add and read.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The upper bounds of the buckets: from a commit in memory to twice the default `request_timeout`.
const BOUNDS_MICROS: [u64; 16] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    5_000_000, 10_000_000,
];

#[derive(Default)]
pub(crate) struct Timings {
    /// The last bucket has the durations beyond all bounds.
    counts: [AtomicU64; BOUNDS_MICROS.len() + 1],
    sum_micros: AtomicU64,
    last_micros: AtomicU64,
}

impl Timings {
    /// Counts `count` operations that have each taken `time`.
    pub fn add(&self, time: Duration, count: u64) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        // The bucket is the first one whose bound is at least `micros`.
        self.counts[BOUNDS_MICROS.partition_point(|bound| *bound < micros)].fetch_add(count, Ordering::Relaxed);
        self.sum_micros.fetch_add(micros.saturating_mul(count), Ordering::Relaxed);
        self.last_micros.store(micros, Ordering::Relaxed);
    }

    /// The duration that was added last.
    pub fn last(&self) -> Duration {
        Duration::from_micros(self.last_micros.load(Ordering::Relaxed))
    }

    /// Each bound in seconds, with the number of durations up to it. The last bound is infinite.
    pub fn buckets(&self) -> Vec<(f64, u64)> {
        let bounds = BOUNDS_MICROS.iter().map(|micros| *micros as f64 / 1e6).chain([f64::INFINITY]);
        let totals = self.counts.iter().scan(0, |total, count| {
            *total += count.load(Ordering::Relaxed);
            Some(*total)
        });
        bounds.zip(totals).collect()
    }

    pub fn sum_seconds(&self) -> f64 {
        self.sum_micros.load(Ordering::Relaxed) as f64 / 1e6
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_counts_all_durations_up_to_its_bound() {
        let timings = Timings::default();
        for (micros, count) in [(100, 3), (101, 1), (60_000_000, 1)] {
            timings.add(Duration::from_micros(micros), count);
        }
        let buckets = timings.buckets();
        assert_eq!(buckets[..2], [(0.0001, 3), (0.00025, 4)]);
        assert_eq!(buckets[15..], [(10.0, 4), (f64::INFINITY, 5)]);
        assert_eq!(timings.sum_seconds(), 60.000_401);
    }
}
