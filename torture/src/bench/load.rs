//! Clients that only write. Each has a thread and one copy, and waits for an answer before its next request.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use serde_json::json;
use torture_node::{Answer, Begin, Request, Step, Way};

use super::calls::Call;
use super::servers::COPIES;
use crate::clients::{Etcd, Http, Registers as _};

const KEYS: u32 = 1_000;
/// A refused client must not spin.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Both systems answer earlier with an error of their own.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Together, the impatient clients of a copy begin a request every 25 ms.
pub const IMPATIENT_CLIENTS: u32 = 16;
const IMPATIENT_PERIOD: Duration = Duration::from_millis(400);
const IMPATIENT_TIMEOUT: Duration = Duration::from_millis(380);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    Keys,
    Database,
    Driver,
    Jobs,
    Etcd,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pace {
    /// A random pause of up to this time follows each answer.
    Moderate(Duration),
    Full,
    /// The client begins a request in each period, and gives it up before the next.
    Impatient,
}

/// The clients of one workload, on all copies.
pub struct Load {
    workload: Workload,
    pace: Pace,
    clients_per_copy: u32,
    is_skipped: [AtomicBool; COPIES],
    calls: Mutex<Vec<Call>>,
}

/// Returns when `work` has ended and every client has its last answer.
pub fn run_during<T>(loads: &[Load], work: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    scope(|scope| {
        // The clients end when this value is dropped, also by a panic.
        let running = Arc::new(());
        for load in loads {
            for node in 0..COPIES {
                for number in 0..load.clients_per_copy {
                    let running = Arc::downgrade(&running);
                    let first = began + IMPATIENT_PERIOD * number / load.clients_per_copy;
                    scope.spawn(move || load.run_client(node, first, || running.strong_count() > 0));
                }
            }
        }
        work()
    })
}

impl Load {
    pub fn new(workload: Workload, pace: Pace, clients_per_copy: u32) -> Load {
        Load { workload, pace, clients_per_copy, is_skipped: Default::default(), calls: Mutex::default() }
    }

    pub fn name(&self) -> &'static str {
        match self.workload {
            Workload::Keys | Workload::Etcd if self.pace == Pace::Impatient => "keys, new requests",
            Workload::Keys | Workload::Etcd => "keys",
            Workload::Database => "SQL, `Database`",
            Workload::Driver => "SQL, driver",
            Workload::Jobs => "jobs",
        }
    }

    /// A skipped copy gets no new requests.
    pub fn set_skipped(&self, node: usize, is_skipped: bool) {
        self.is_skipped[node].store(is_skipped, Relaxed);
    }

    pub fn calls(&self) -> MutexGuard<'_, Vec<Call>> {
        self.calls.lock().expect("no holder panics")
    }

    fn run_client(&self, node: usize, mut due: Instant, is_running: impl Fn() -> bool) {
        let timeout = if self.pace == Pace::Impatient { IMPATIENT_TIMEOUT } else { TIMEOUT };
        let mut write = self.workload.client(node, timeout);
        while is_running() {
            sleep(due.saturating_duration_since(Instant::now()));
            let mut succeeded = false;
            if !self.is_skipped[node].load(Relaxed) {
                let began = Instant::now();
                succeeded = write(fastrand::u32(..KEYS));
                let call = Call { node, time: began..Instant::now(), succeeded };
                self.calls().push(call);
            }
            due = match self.pace {
                Pace::Impatient => due + IMPATIENT_PERIOD,
                Pace::Full if succeeded => due,
                Pace::Full => Instant::now() + RETRY_PAUSE,
                Pace::Moderate(pause_max) => Instant::now() + pause_max.mul_f64(fastrand::f64()),
            };
        }
    }
}

impl Workload {
    /// The client writes a key, and tells whether the write was acknowledged.
    fn client(self, node: usize, timeout: Duration) -> Box<dyn FnMut(u32) -> bool> {
        let mut http = Http::with_timeout(node, timeout);
        match self {
            Workload::Keys => Box::new(move |key| http.put(key, key, None).is_ok()),
            Workload::Database => Box::new(move |key| append(&http, "/database", Way::Database, key)),
            Workload::Driver => Box::new(move |key| append(&http, "/driver", Way::DriverOnFile, key)),
            Workload::Jobs => Box::new(move |key| {
                http.send("POST", "/v1/queues/jobs/jobs", &key.to_string()).is_ok_and(|it| it.status().is_success())
            }),
            Workload::Etcd => {
                let mut etcd = Etcd::with_timeout(node, timeout);
                Box::new(move |key| etcd.put(key, key, None).is_ok())
            }
        }
    }
}

fn append(http: &Http, path: &str, way: Way, key: u32) -> bool {
    let request = json!(Request { way, begin: Begin::Single, steps: vec![Step::Append(key, 0)] });
    let answer = http.send("POST", path, &request.to_string());
    answer.is_ok_and(|answer| matches!(serde_json::from_str::<Answer>(answer.body()), Ok(Ok(_))))
}
