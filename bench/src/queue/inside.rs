//! The pushers and workers that run inside a node. The benchmark directs them with orders.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use slimcluster::prelude::*;
use slimcluster_queue::{Job, JobFilter, NewJob, Queue, Queues};
use tokio::time::sleep;

use super::flow::Flow;
use crate::cluster::Result;
use crate::load::{Client, Put, Store, VALUE};

pub const PAYLOAD_BYTES: usize = 256;
/// The slots of the worker on each node.
const SLOTS: u32 = 256;
const JOBS_PER_CALL: u32 = 1_000;
/// The busy key runs this many jobs at a time, and each takes [`SLOW_JOB`]. That is at most 800 jobs per second.
const BUSY_SLOTS: u32 = 8;
const SLOW_JOB: Duration = Duration::from_millis(10);
/// A probe waits for this time, so that the finish of the last one is in the log.
const REST: Duration = Duration::from_millis(3);

/// The first letter of a payload tells the handler what to do. Other jobs end at once.
const PROBE: char = 'p';
const SLOW: char = 's';

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Order {
    /// Starts the worker of this node.
    Workload,
    /// Creates the queue with a first job, and waits for all three workers. They do nothing before it exists.
    Open,
    /// The answer is the [`super::Rate`].
    Flow {
        clients: usize,
        seconds: u64,
    },
    /// Pushes one job at a time, in turns with a command if `submits`. The answer has the milliseconds of each command.
    Probe {
        seconds: u64,
        submits: bool,
    },
    /// The answer has the milliseconds from push to start, for each probe that ran here since the last such order.
    TakeDelays,
    /// Pushes many jobs. The answer is the time in seconds.
    Fill {
        jobs: u32,
        keys: Keys,
    },
    Pause,
    /// Resumes the queue, and waits until it is empty. The answer is the time in seconds.
    Drain,
    /// Clears the queue. The answer has the time in seconds, and the milliseconds of each command meanwhile.
    Clear,
    /// The answer is the number of unfinished jobs.
    Count,
    /// Gives free memory back to the system.
    Trim,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Keys {
    One,
    Each,
    /// One key with slow jobs, of which only a few run at a time.
    Busy,
}

/// The queue of one node.
pub struct Jobs {
    pub queues: Queues,
    queue: Queue<String>,
    delays_ms: Arc<Mutex<Vec<f64>>>,
}

impl Jobs {
    pub async fn attach(cluster: &Cluster) -> Result<Jobs> {
        let queues = Queues::attach(cluster).await?;
        Ok(Jobs { queue: queues.queue("inside")?.with_bytes_max(1 << 30), queues, delays_ms: Arc::default() })
    }

    pub async fn obey(&self, order: Order, store: &Replicated<Store>) -> Result<Value> {
        let began = Instant::now();
        Ok(match order {
            Order::Workload => json!(self.work()?),
            Order::Open => {
                self.queue.push(payload("")).await?;
                while self.queue.counts().await?.slots < u64::from(3 * SLOTS) || self.unfinished().await? > 0 {
                    sleep(Duration::from_millis(5)).await;
                }
                Value::Null
            }
            Order::Flow { clients, seconds } => {
                let flow = Flow::new();
                let finished = self.queue.counts().await?.finished;
                tokio::select! {
                    rate = flow.measure(vec![Pusher(self.queue.clone()); clients], seconds) => json!(rate?),
                    Err(error) = self.follow(&flow, finished) => return Err(error),
                }
            }
            Order::Probe { seconds, submits } => json!(self.probe(seconds, submits.then_some(store)).await?),
            Order::TakeDelays => json!(std::mem::take(&mut *self.delays_ms.lock().expect("no holder panics"))),
            Order::Fill { jobs, keys } => {
                self.fill(jobs, keys).await?;
                json!(began.elapsed().as_secs_f64())
            }
            Order::Pause => json!(self.queue.pause().await?),
            Order::Drain => {
                self.queue.resume().await?;
                while self.unfinished().await? > 0 {
                    sleep(Duration::from_millis(5)).await;
                }
                json!(began.elapsed().as_secs_f64())
            }
            Order::Clear => {
                let (queue, mut submits_ms) = (self.queue.clone(), Vec::new());
                let clearing = tokio::spawn(async move { queue.clear(&JobFilter::default()).await });
                while !clearing.is_finished() {
                    submits_ms.push(submit_and_rest(store).await?);
                }
                clearing.await??;
                json!((began.elapsed().as_secs_f64(), submits_ms))
            }
            Order::Count => json!(self.unfinished().await?),
            Order::Trim => json!(trim()),
        })
    }

    fn work(&self) -> Result<()> {
        let delays_ms = Arc::clone(&self.delays_ms);
        let worker = self.queue.work(SLOTS, move |job: Job<String>| {
            let delays_ms = Arc::clone(&delays_ms);
            async move {
                if let Some(pushed) = job.payload.strip_prefix(PROBE) {
                    let pushed: u128 = pushed.trim_end().parse().expect("a probe has its time");
                    delays_ms.lock().expect("no holder panics").push(now_micros().saturating_sub(pushed) as f64 / 1e3);
                } else if job.payload.starts_with(SLOW) {
                    sleep(SLOW_JOB).await;
                }
                Ok(())
            }
        })?;
        // The worker runs until the process ends.
        std::mem::forget(worker);
        Ok(())
    }

    /// Tells `flow` of the jobs that are finished in the log.
    async fn follow(&self, flow: &Flow, mut known: u64) -> Result<Infallible> {
        loop {
            sleep(Duration::from_millis(10)).await;
            let finished = self.queue.counts().await?.finished;
            flow.note_finished((finished - known) as usize);
            known = finished;
        }
    }

    async fn probe(&self, seconds: u64, store: Option<&Replicated<Store>>) -> Result<Vec<f64>> {
        let (began, mut submits_ms) = (Instant::now(), Vec::new());
        while began.elapsed().as_secs() < seconds {
            self.queue.push(NewJob::new(payload(&format!("{PROBE}{}", now_micros()))).key("probe")).await?;
            sleep(REST).await;
            if let Some(store) = store {
                submits_ms.push(submit_and_rest(store).await?);
            }
        }
        Ok(submits_ms)
    }

    async fn fill(&self, jobs: u32, keys: Keys) -> Result<()> {
        let job = move |number: u32| match keys {
            Keys::One => NewJob::new(payload("")).key("customer-0000000"),
            Keys::Each => NewJob::new(payload("")).key(format!("customer-{number:07}")),
            Keys::Busy => NewJob::new(payload(&SLOW.to_string())).key("busy").concurrency(BUSY_SLOTS),
        };
        for first in (0..jobs).step_by(JOBS_PER_CALL as usize) {
            for outcome in self.queue.push_all((first..jobs.min(first + JOBS_PER_CALL)).map(job)).await {
                outcome?;
            }
        }
        Ok(())
    }

    async fn unfinished(&self) -> Result<u64> {
        let counts = self.queue.counts().await?;
        if counts.dead > 0 {
            return Err("a job of the benchmark is dead".into());
        }
        Ok(counts.delayed + counts.ready + counts.running)
    }
}

/// Returns the milliseconds of the command.
async fn submit_and_rest(store: &Replicated<Store>) -> Result<f64> {
    let sent = Instant::now();
    store.submit(Put { key: 0, value: Bytes::from_static(&VALUE[..PAYLOAD_BYTES]) }).await?;
    let millis = sent.elapsed().as_secs_f64() * 1e3;
    sleep(REST).await;
    Ok(millis)
}

#[derive(Clone)]
struct Pusher(Queue<String>);

impl Client for Pusher {
    async fn put(&mut self, _: Put) -> std::result::Result<(), String> {
        self.0.push(payload("")).await.map(drop).map_err(|error| error.to_string())
    }
}

/// The queue stores a payload as JSON, which adds two quotes.
fn payload(start: &str) -> String {
    let mut text = " ".repeat(PAYLOAD_BYTES - 2);
    text.replace_range(..start.len(), start);
    text
}

/// All processes share this clock, because they run on one machine.
fn now_micros() -> u128 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()
}

/// The allocator of glibc keeps freed pages, such as those of the last snapshot. Returns whether it had any.
fn trim() -> bool {
    #[cfg(target_env = "gnu")]
    {
        unsafe extern "C" {
            safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
        }
        malloc_trim(0) == 1
    }
    #[cfg(not(target_env = "gnu"))]
    false
}
