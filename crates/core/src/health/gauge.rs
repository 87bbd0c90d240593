//! The latest measurements of one duration, such as a round trip. Single outliers have no effect on its median.

use std::collections::VecDeque;
use std::time::Duration;

use crate::Instant;

/// A node measures about three times per second, so the median follows a change within 2 s.
const SAMPLES: usize = 9;

#[derive(Debug, Default)]
pub(crate) struct Gauge {
    /// The newest comes first.
    samples: VecDeque<(Instant, Duration)>,
}

impl Gauge {
    pub(crate) fn add(&mut self, now: Instant, sample: Duration) {
        self.samples.truncate(SAMPLES - 1);
        self.samples.push_front((now, sample));
    }

    /// Zero without samples.
    pub(crate) fn median(&self) -> Duration {
        self.exceeded_by(self.samples.len() / 2)
    }

    /// A third of the samples reach this value.
    pub(crate) fn upper_third(&self) -> Duration {
        // Of nine samples, this is the third highest.
        self.exceeded_by(SAMPLES / 3 - 1)
    }

    /// Whether enough samples are so young that they decide the median.
    pub(crate) fn is_younger_than(&self, now: Instant, age: Duration) -> bool {
        self.samples.get(SAMPLES / 2).is_some_and(|(at, _)| now.since(*at) < age)
    }

    /// The highest sample after the `count` highest ones. Missing samples count as zero.
    fn exceeded_by(&self, count: usize) -> Duration {
        let mut sorted = [Duration::ZERO; SAMPLES];
        sorted.iter_mut().zip(&self.samples).for_each(|(slot, (_, sample))| *slot = *sample);
        sorted.sort_unstable();
        sorted[SAMPLES - 1 - count]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_figures_ignore_outliers_and_old_samples() {
        for (samples, median, upper_third) in [
            (&[][..], 0, 0),
            (&[7], 7, 0),
            (&[2, 900], 2, 0),
            (&[2, 2, 2, 2, 2, 2, 2, 900, 900], 2, 2),
            (&[2, 2, 2, 2, 2, 2, 80, 900, 900], 2, 80),
            (&[900, 900, 900, 900, 900, 900, 900, 900, 2, 2, 2, 2, 2], 2, 900),
        ] {
            let mut gauge = Gauge::default();
            samples.iter().for_each(|millis| gauge.add(Instant::ZERO, Duration::from_millis(*millis)));
            assert_eq!((gauge.median().as_millis(), gauge.upper_third().as_millis()), (median, upper_third));
        }
    }
}
