//! Delays the claims of long-polling HTTP workers by up to 5 ms while jobs arrive steadily, so that each claim gets a
//! larger batch.
//!
//! A claim and its finish are two commits, however few jobs they have. Without the delay, fast workers would cause both
//! commits for nearly every job, and pushes would wait behind those fsyncs.
//!
//! A claim that gets a small batch opens a *window* for its queue. The next claims wait until the window ends.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::Queue;
use crate::state::Backlogs;

const WINDOW: Duration = Duration::from_millis(5);
/// A client skips the window unless it is willing to wait at least this much longer.
const TIME_LEFT_MIN: Duration = Duration::from_millis(100);

/// The end of the open window of each queue.
#[derive(Default)]
pub(super) struct BatchWindows(Mutex<HashMap<Arc<str>, Instant>>);

impl BatchWindows {
    /// Opens a window if a claim has got `jobs` that fill at most half of its `max`. A single job opens none, because
    /// it is no sign of a steady flow.
    pub fn on_claimed(&self, queue: &Arc<str>, now: Instant, jobs: usize, max: usize) {
        if (2..=max / 2).contains(&jobs) {
            let mut ends = self.ends();
            // Forget the windows that have ended. An open one is not extended.
            ends.retain(|_, end| now < *end);
            ends.entry(Arc::clone(queue)).or_insert(now + WINDOW);
        }
    }

    /// Waits for the end of the window, unless `max` jobs are ready already. The client wants its response by `until`.
    pub async fn wait(&self, queue: &Queue<()>, max: usize, until: Instant) {
        // A local read is enough: a stale count only adds or skips a delay of a few milliseconds.
        let mut has_few = |queues: &dyn Backlogs| queues.get(&queue.name).is_some_and(|it| it.count_ready() < max);
        if let Some(end) = self.end(&queue.name, Instant::now(), max, until)
            && queue.service.store.read_local(&mut has_few) == Ok(true)
        {
            sleep_until(end).await;
        }
    }

    /// The end of the window, if one is open and this client should wait for it.
    fn end(&self, queue: &str, now: Instant, max: usize, until: Instant) -> Option<Instant> {
        // A client that takes one job at a time gains nothing from a larger batch.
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
        let batch_windows = BatchWindows::default();
        for jobs in [0, 1, 6, 10] {
            batch_windows.on_claimed(&"mail".into(), now, jobs, 10);
            assert_eq!(batch_windows.end("mail", now, 10, later), None, "{jobs} jobs");
        }
        batch_windows.on_claimed(&"mail".into(), now, 2, 10);
        batch_windows.on_claimed(&"mail".into(), now + WINDOW / 2, 2, 10);
        assert_eq!(batch_windows.end("mail", now, 10, later), Some(now + WINDOW));
        assert_eq!(batch_windows.end("mail", now + WINDOW, 10, later), None);
        assert_eq!(batch_windows.end("mail", now, 1, later), None);
        assert_eq!(batch_windows.end("mail", now, 10, now), None);
        assert_eq!(batch_windows.end("other", now, 10, later), None);
        batch_windows.on_claimed(&"other".into(), later, 2, 10);
        assert_eq!(batch_windows.ends().len(), 1);
    }
}
