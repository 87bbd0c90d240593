//! The clients send random transactions to all nodes, and record the history.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use fastrand::Rng;

use crate::history::{Begin, Key, Outcome, Step, Transaction};
use crate::http::{Client, Failure};
use crate::service::{Answer, Request};
use crate::{PATIENCE, Result};

const WRITERS_PER_NODE: usize = 4;
/// These clients only read, so they go on while the writers of a node wait for their commits.
const READERS_PER_NODE: usize = 2;
/// Few lists are in use at a time, so most transactions conflict.
const LISTS_IN_USE: Key = 6;
/// A new list replaces the oldest one after this many appends, so the reads stay short.
const APPENDS_PER_LIST: u32 = 32;
/// The pause between two transactions of a client limits the size of the history.
const PAUSE_MICROS_MAX: u64 = 10_000;

pub struct Clients {
    nodes: Vec<SocketAddr>,
    readers_are_local: bool,
    began: Instant,
    next_element: AtomicU32,
    history: Mutex<Vec<Transaction>>,
}

impl Clients {
    pub fn new(nodes: Vec<SocketAddr>, readers_are_local: bool) -> Clients {
        let (next_element, history) = Default::default();
        Clients { nodes, readers_are_local, began: Instant::now(), next_element, history }
    }

    /// Returns when `work` has ended and every client has its last answer.
    pub fn run_during<T>(&self, work: impl FnOnce() -> T) -> T {
        scope(|scope| {
            // The clients end when this value is dropped, also by a panic.
            let running = Arc::new(());
            for number in 0..self.nodes.len() * (WRITERS_PER_NODE + READERS_PER_NODE) {
                let (node, may_write) = (number % self.nodes.len(), number / self.nodes.len() < WRITERS_PER_NODE);
                let (running, mut rng) = (Arc::downgrade(&running), Rng::with_seed(number as u64));
                let mut client = Client::new(self.nodes[node], PATIENCE);
                scope.spawn(move || {
                    while running.strong_count() > 0 {
                        self.send(node, &mut client, self.random_request(&mut rng, may_write));
                        sleep(Duration::from_micros(rng.u64(..PAUSE_MICROS_MAX)));
                    }
                });
            }
            work()
        })
    }

    /// Reads all lists on every node, so that no lost append stays hidden. Also lets SQLite check each copy.
    pub fn read_everything(&self) -> Result<()> {
        let reads: Vec<Step> = (0..self.oldest_list() + LISTS_IN_USE).map(|key| Step::Read(key, Vec::new())).collect();
        for (node, &address) in self.nodes.iter().enumerate() {
            let mut client = Client::new(address, PATIENCE);
            for steps in reads.chunks(100).map(<[Step]>::to_vec) {
                if !self.send(node, &mut client, Request { begin: Begin::Plain, steps, is_local: false }) {
                    return Err(format!("a final read on node {node} has failed").into());
                }
            }
            let verdict = client.call("GET", "/integrity").map_err(|failure| failure.reason())?.body;
            if verdict != "ok" {
                return Err(format!("integrity_check on node {node}: {verdict}").into());
            }
        }
        Ok(())
    }

    /// The length of the history so far.
    pub fn position(&self) -> usize {
        self.history().len()
    }

    /// The transactions with appends that a node has acknowledged after a position.
    pub fn commits_since(&self, position: usize, node: usize) -> usize {
        let counts = |one: &&Transaction| one.node == node && one.outcome == Outcome::Committed && one.writes();
        self.history()[position..].iter().filter(counts).count()
    }

    pub fn into_history(self) -> Vec<Transaction> {
        self.history.into_inner().expect("no holder panics")
    }

    fn random_request(&self, rng: &mut Rng, may_write: bool) -> Request {
        let begin = [Begin::Single, Begin::Plain, Begin::Immediate][rng.usize(..if may_write { 3 } else { 2 })];
        let count = if begin == Begin::Single { 1 } else { rng.usize(2..=5) };
        let step = |_| {
            let key = self.oldest_list() + rng.u32(..LISTS_IN_USE);
            if may_write && rng.bool() {
                Step::Append(key, self.next_element.fetch_add(1, Relaxed))
            } else {
                Step::Read(key, Vec::new())
            }
        };
        Request { begin, steps: (0..count).map(step).collect(), is_local: self.readers_are_local && !may_write }
    }

    /// Records the transaction if it was sent. Returns whether it has committed.
    fn send(&self, node: usize, client: &mut Client, request: Request) -> bool {
        let body = serde_json::to_string(&request).expect("a request is plain data");
        let start = self.began.elapsed();
        let answer: Answer = match client.send("POST", "/transactions", &body) {
            Ok(answer) => serde_json::from_str(&answer.body)
                .unwrap_or_else(|_| Err(Outcome::Unexpected(format!("{} {}", answer.status, answer.body)))),
            Err(Failure::NotSent(_)) => return false,
            Err(_) if self.began.elapsed() - start >= PATIENCE => Err(Outcome::Unexpected("a hang".to_owned())),
            Err(_) => Err(Outcome::Unknown("no answer".to_owned())),
        };
        let (time, has_committed) = (start..self.began.elapsed(), answer.is_ok());
        let (steps, outcome) = match answer {
            Ok(steps) => (steps, Outcome::Committed),
            Err(outcome) => (request.steps, outcome),
        };
        self.history().push(Transaction { node, begin: request.begin, steps, outcome, time });
        has_committed
    }

    fn oldest_list(&self) -> Key {
        self.next_element.load(Relaxed) / APPENDS_PER_LIST
    }

    fn history(&self) -> MutexGuard<'_, Vec<Transaction>> {
        self.history.lock().expect("no holder panics")
    }
}
