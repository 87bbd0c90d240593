//! Lets the batches of waiting clients fill while jobs arrive in a steady flow.
//!
//! A claim and its finish are two commits, however few jobs they have. Without a pause, quick workers would cause both
//! for nearly each job, and the pushes would wait for their syncs.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::Queue;
use crate::state::Backlogs;

const PAUSE: Duration = Duration::from_millis(5);
/// A client with less time left is in a hurry.
const TIME_LEFT_MIN: Duration = Duration::from_millis(100);

/// The end of the pause of each queue.
#[derive(Default)]
pub(super) struct Pauses(Mutex<HashMap<Arc<str>, Instant>>);

impl Pauses {
    /// A claim has taken `jobs`, and had room for `max`. A single job shows no flow.
    pub fn on_claimed(&self, queue: &Arc<str>, now: Instant, jobs: usize, max: usize) {
        if (2..=max / 2).contains(&jobs) {
            let mut ends = self.ends();
            ends.retain(|_, end| now < *end);
            ends.entry(Arc::clone(queue)).or_insert(now + PAUSE);
        }
    }

    /// Waits for the end of the pause, unless `max` jobs are ready. The client wants its answer by `until`.
    pub async fn wait(&self, queue: &Queue<()>, max: usize, until: Instant) {
        let mut has_few = |queues: &dyn Backlogs| queues.get(&queue.name).is_some_and(|it| it.count_ready() < max);
        if let Some(end) = self.end(&queue.name, Instant::now(), max, until)
            && queue.service.store.read_local(&mut has_few) == Ok(true)
        {
            sleep_until(end).await;
        }
    }

    fn end(&self, queue: &str, now: Instant, max: usize, until: Instant) -> Option<Instant> {
        self.ends().get(queue).copied().filter(|end| now < *end && max > 1 && *end + TIME_LEFT_MIN <= until)
    }

    fn ends(&self) -> MutexGuard<'_, HashMap<Arc<str>, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_small_batch_makes_patient_clients_of_its_queue_pause() {
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        let pauses = Pauses::default();
        for jobs in [0, 1, 6, 10] {
            pauses.on_claimed(&"mail".into(), now, jobs, 10);
            assert_eq!(pauses.end("mail", now, 10, later), None, "{jobs} jobs");
        }
        pauses.on_claimed(&"mail".into(), now, 2, 10);
        pauses.on_claimed(&"mail".into(), now + PAUSE / 2, 2, 10);
        assert_eq!(pauses.end("mail", now, 10, later), Some(now + PAUSE));
        assert_eq!(pauses.end("mail", now + PAUSE, 10, later), None);
        assert_eq!(pauses.end("mail", now, 1, later), None);
        assert_eq!(pauses.end("mail", now, 10, now), None);
        assert_eq!(pauses.end("other", now, 10, later), None);
        pauses.on_claimed(&"other".into(), later, 2, 10);
        assert_eq!(pauses.ends().len(), 1);
    }
}
