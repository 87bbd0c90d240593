//! The statistics of requests.

use std::ops::Range;
use std::time::Instant;

pub struct Call {
    pub node: usize,
    pub time: Range<Instant>,
    pub succeeded: bool,
}

pub struct Summary {
    pub p99_millis: f64,
    pub per_second: f64,
    pub failed: f64,
}

/// Each call that overlaps `span` counts with its whole time. A failed one counts as infinite, so that quick refusals
/// do not look like quick writes.
pub fn summary(calls: &[Call], nodes: &[usize], span: &Range<Instant>) -> Summary {
    let counts = |call: &&Call| nodes.contains(&call.node) && call.time.end >= span.start && call.time.start < span.end;
    let calls = || calls.iter().filter(counts);
    let mut times: Vec<f64> = calls().map(|it| if it.succeeded { millis(&it.time) } else { f64::INFINITY }).collect();
    times.sort_by(f64::total_cmp);
    Summary {
        p99_millis: times.get(times.len() * 99 / 100).copied().unwrap_or(f64::INFINITY),
        per_second: calls().filter(|it| it.succeeded && it.time.end < span.end).count() as f64 * 1e3 / millis(span),
        failed: calls().filter(|it| !it.succeeded).count() as f64,
    }
}

/// The longest time after `since` in which `node` has acknowledged no write, up to its last acknowledgement.
pub fn longest_gap_millis(calls: &[Call], node: usize, since: Instant) -> f64 {
    let mut ends: Vec<Instant> = successes(calls, node).map(|call| call.time.end).filter(|end| *end > since).collect();
    ends.push(since);
    ends.sort_unstable();
    ends.windows(2).map(|pair| millis(&(pair[0]..pair[1]))).reduce(f64::max).unwrap_or(f64::INFINITY)
}

/// An answer that was already on its way does not count.
pub fn has_served(calls: &[Call], node: usize, since: Instant) -> bool {
    successes(calls, node).next_back().is_some_and(|call| call.time.start >= since)
}

fn successes(calls: &[Call], node: usize) -> impl DoubleEndedIterator<Item = &Call> {
    calls.iter().filter(move |call| call.node == node && call.succeeded)
}

fn millis(time: &Range<Instant>) -> f64 {
    (time.end - time.start).as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn stalls_and_failures_stay_visible() {
        let zero = Instant::now();
        let at = |seconds| zero + Duration::from_secs(seconds);
        let call = |node, start, end, succeeded| Call { node, time: at(start)..at(end), succeeded };
        let calls = [call(0, 0, 2, true), call(0, 2, 9, true), call(1, 2, 3, false), call(1, 3, 5, true)];
        let stalled = summary(&calls, &[0], &(at(1)..at(5)));
        assert_eq!((stalled.p99_millis, stalled.per_second, stalled.failed), (7_000.0, 0.25, 0.0));
        assert_eq!(summary(&calls, &[1], &(at(1)..at(6))).p99_millis, f64::INFINITY);
        assert_eq!([0, 1, 2].map(|node| longest_gap_millis(&calls, node, at(1))), [7_000.0, 4_000.0, f64::INFINITY]);
        assert_eq!([0, 1].map(|node| has_served(&calls, node, at(3))), [false, true]);
    }
}
