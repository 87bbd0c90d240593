//! Closed-loop load: each client sends its next command when it has the answer to the last one.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Once, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub const KEYS: u32 = 10_000;
/// The largest value.
pub const VALUE: &[u8] = &[b'x'; 64 << 10];
/// A client waits for this time after an error.
const PAUSE: Duration = Duration::from_millis(10);
const WARM_UP: Duration = Duration::from_secs(1);

/// The command that all systems execute.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Put {
    pub key: u32,
    pub value: Bytes,
}

/// The state of SlimCluster and openraft.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Store(pub BTreeMap<u32, Bytes>);

impl Store {
    pub fn put(&mut self, put: Put) {
        self.0.insert(put.key, put.value);
    }
}

pub trait Client: Send + 'static {
    /// Returns when a majority has the command on disk.
    fn put(&mut self, put: Put) -> impl Future<Output = Result<(), String>> + Send;
}

/// The command that each client repeats.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Workload {
    /// The size of a value.
    pub bytes: usize,
    pub keys: u32,
}

impl Workload {
    pub const USUAL: Workload = Workload { bytes: 256, keys: KEYS };

    /// Each command owns its value, like one from a network. A static value would cost the leader of openraft no
    /// memory, because its log and its map would only point to it.
    fn command(self, number: u32) -> Put {
        Put { key: number % self.keys, value: Bytes::copy_from_slice(&VALUE[..self.bytes]) }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Figures {
    pub per_second: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub errors: u64,
    /// All requests that succeeded, also before and after the measured time.
    pub answered: u64,
}

#[derive(Default)]
struct Tally {
    micros: Vec<u32>,
    in_time: usize,
    errors: u64,
    answered: u64,
}

pub async fn run<C: Client>(clients: Vec<C>, work: Workload, seconds: u64) -> Figures {
    measure(WARM_UP, async { tokio::time::sleep(Duration::from_secs(seconds)).await }, clients, work).await.1
}

/// Keeps the clients busy until `event` ends. It begins after a warm-up.
pub async fn run_during<T, C: Client>(event: impl Future<Output = T>, clients: Vec<C>) -> (T, Figures) {
    measure(WARM_UP, event, clients, Workload::USUAL).await
}

/// The clients share a fixed number of commands, which set the keys in order. Returns how many have failed.
pub async fn run_counted<C: Client>(clients: Vec<C>, work: Workload, commands: u32) -> u64 {
    let (next, mut tasks) = (Arc::new(AtomicU32::new(0)), tokio::task::JoinSet::new());
    for mut client in clients {
        let next = Arc::clone(&next);
        tasks.spawn(async move {
            let mut errors = 0;
            while let number = next.fetch_add(1, Ordering::Relaxed)
                && number < commands
            {
                errors += u64::from(client.put(work.command(number)).await.inspect_err(|it| report_first(it)).is_err());
            }
            errors
        });
    }
    tasks.join_all().await.into_iter().sum()
}

pub async fn measure<T, C: Client>(
    warm_up: Duration,
    event: impl Future<Output = T>,
    clients: Vec<C>,
    work: Workload,
) -> (T, Figures) {
    let begin = Instant::now() + warm_up;
    let end = Arc::new(OnceLock::new());
    let each = clients.into_iter().enumerate().map(|(number, client)| {
        let first_key = number as u32 % KEYS * 7919;
        tokio::spawn(keep_busy(client, work, first_key, begin, Arc::clone(&end)))
    });
    let tasks = each.collect::<Vec<_>>();
    tokio::time::sleep_until(begin.into()).await;
    let result = event.await;
    let seconds = end.get_or_init(Instant::now).duration_since(begin).as_secs_f64();
    let Tally { mut micros, mut in_time, mut errors, mut answered } = Tally::default();
    for task in tasks {
        let tally = task.await.expect("a client does not panic");
        micros.extend(tally.micros);
        in_time += tally.in_time;
        errors += tally.errors;
        answered += tally.answered;
    }
    micros.sort_unstable();
    let [p50_ms, p99_ms] =
        [50, 99].map(|percent| micros.get(micros.len() * percent / 100).map_or(0.0, |at| f64::from(*at) / 1e3));
    let per_second = in_time as f64 / seconds;
    (result, Figures { per_second, p50_ms, p99_ms, errors, answered })
}

/// Notes the latencies of the requests that succeed between `begin` and `end`.
async fn keep_busy(
    mut client: impl Client,
    work: Workload,
    first_key: u32,
    begin: Instant,
    end: Arc<OnceLock<Instant>>,
) -> Tally {
    let (mut tally, mut sent) = (Tally::default(), Instant::now());
    for number in first_key.. {
        let result = client.put(work.command(number)).await;
        if let Err(error) = &result {
            report_first(error);
            tally.errors += 1;
            tokio::time::sleep(PAUSE).await;
        } else {
            tally.answered += 1;
        }
        let now = Instant::now();
        // The last request counts, too. Otherwise a stall at the end would be missing from the latencies.
        if result.is_ok() && now >= begin {
            tally.micros.push((now - sent).as_micros() as u32);
        }
        if end.get().is_some_and(|end| now >= *end) {
            break;
        }
        tally.in_time = tally.micros.len();
        sent = now;
    }
    tally
}

/// The figures only count the errors.
fn report_first(error: &str) {
    static FIRST: Once = Once::new();
    FIRST.call_once(|| eprintln!("the first failed command of this process: {error}"));
}
