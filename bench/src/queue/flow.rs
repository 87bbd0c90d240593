//! Jobs per second from push to finish. All systems are measured by this code.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use crate::load::{self, Client, Put};

/// Pushers wait at this many unfinished jobs. Otherwise a system could take pushes at the cost of its workers.
const BACKLOG_MAX: usize = 4_096;

/// Counts the jobs of one queue.
pub struct Flow {
    pushed: AtomicU64,
    finished: AtomicU64,
    room: Semaphore,
}

pub struct Rate {
    pub per_second: f64,
    /// The latencies are those of the pushes.
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub errors: u64,
    /// The unfinished jobs at the end of the measured time.
    pub backlog: u64,
}

impl Flow {
    pub fn new() -> Arc<Flow> {
        Arc::new(Flow { pushed: 0.into(), finished: 0.into(), room: Semaphore::new(BACKLOG_MAX) })
    }

    pub fn note_finished(&self, jobs: usize) {
        self.finished.fetch_add(jobs as u64, Relaxed);
        self.room.add_permits(jobs);
    }

    fn counts(&self) -> (u64, u64) {
        (self.pushed.load(Relaxed), self.finished.load(Relaxed))
    }

    /// Each `put` of a client pushes one job. Returns when the workers have finished all jobs.
    pub async fn measure(self: &Arc<Flow>, clients: Vec<impl Client>, seconds: u64) -> Result<Rate, String> {
        let pushers = clients.into_iter().map(|client| Pusher { client, flow: Arc::clone(self) }).collect();
        let count = async {
            let (began, before) = (Instant::now(), self.counts());
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            let (pushed, finished) = self.counts();
            // The smaller count does not profit from a backlog that grows or shrinks.
            let jobs = (pushed - before.0).min(finished - before.1);
            (jobs as f64 / began.elapsed().as_secs_f64(), pushed.saturating_sub(finished))
        };
        let run = async {
            let ((per_second, backlog), pushes) = load::run_during(count, pushers).await;
            while self.finished.load(Relaxed) < self.pushed.load(Relaxed) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            let load::Figures { p50_ms, p99_ms, errors, .. } = pushes;
            Rate { per_second, p50_ms, p99_ms, errors, backlog }
        };
        let rate = tokio::time::timeout(Duration::from_secs(seconds + 60), run).await;
        rate.map_err(|_| "the workers have not finished all jobs 60 s after the measurement".to_owned())
    }
}

struct Pusher<C> {
    client: C,
    flow: Arc<Flow>,
}

impl<C: Client> Client for Pusher<C> {
    async fn put(&mut self, put: Put) -> Result<(), String> {
        let room = self.flow.room.acquire().await.map_err(|error| error.to_string())?;
        self.client.put(put).await?;
        room.forget();
        self.flow.pushed.fetch_add(1, Relaxed);
        Ok(())
    }
}
