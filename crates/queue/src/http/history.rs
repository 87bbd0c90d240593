//! The statistics of each queue over the last hour, for the charts of the dashboard. Each node samples its own state,
//! and keeps the samples only in memory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};

pub(super) const SAMPLE_EVERY: Duration = Duration::from_secs(10);
/// The samples of one hour. They take about 8 KiB for each queue.
const SAMPLES_MAX: usize = 360;

/// Three numbers: the total of finished jobs, the total of failed attempts, and the jobs that are ready now.
pub(super) type Sample = [u64; 3];

#[derive(Default)]
pub(super) struct History(Mutex<BTreeMap<String, VecDeque<Sample>>>);

impl History {
    /// Appends one sample for each queue. The history of a queue that is not in the list is dropped.
    pub fn add(&self, queues: Vec<(String, Sample)>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut before = std::mem::take(&mut *all);
        for (name, sample) in queues {
            let mut samples = before.remove(&name).unwrap_or_default();
            if samples.len() == SAMPLES_MAX {
                samples.pop_front();
            }
            samples.push_back(sample);
            all.insert(name, samples);
        }
    }

    pub fn view(&self, queue: &str) -> Value {
        let samples = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(queue).cloned().unwrap_or_default();
        json!({ "every_ms": SAMPLE_EVERY.as_millis() as u64, "samples": samples })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_hour_of_existing_queues_stays() {
        let history = History::default();
        history.add(vec![("removed".to_owned(), [0; 3])]);
        (0..400).for_each(|count| history.add(vec![("mails".to_owned(), [count; 3])]));
        assert_eq!(history.view("mails")["samples"][0], json!([40, 40, 40]));
        assert_eq!(history.view("removed")["samples"], json!([]));
    }
}
