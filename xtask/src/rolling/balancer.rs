//! A load balancer that knows the nodes only by `/readyz`. It never repeats a request.

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use super::Result;
use super::http;

const PROBE_EVERY: Duration = Duration::from_millis(100);
/// A node gets no requests after this many failed probes in a row. The default of Kubernetes is the same.
const FAILED_PROBES_MAX: u32 = 3;

pub struct Balancer(Mutex<State>);

struct State {
    backends: Vec<Backend>,
    /// The backend that got the last request.
    last: usize,
    answered: usize,
}

struct Backend {
    address: SocketAddr,
    failed_probes: u32,
    open_requests: usize,
}

impl Backend {
    fn is_used(&self) -> bool {
        self.failed_probes < FAILED_PROBES_MAX
    }
}

impl Balancer {
    /// All nodes must be ready.
    pub fn new(addresses: impl Iterator<Item = SocketAddr>) -> Balancer {
        let backends = addresses.map(|address| Backend { address, failed_probes: 0, open_requests: 0 }).collect();
        Balancer(Mutex::new(State { backends, last: 0, answered: 0 }))
    }

    /// Probes one node once, and waits until the next probe is due.
    pub fn probe(&self, node: usize) {
        let address = self.state().backends[node].address;
        let is_ready = http::call(address, "GET /readyz", "").is_ok();
        {
            let failed = &mut self.state().backends[node].failed_probes;
            *failed = if is_ready { 0 } else { *failed + 1 };
        }
        std::thread::sleep(PROBE_EVERY);
    }

    /// Sends a request to the next node that is ready.
    pub fn call(&self, request: &str, body: &str) -> Result<String> {
        self.with_node(|node| http::call(node, request, body))
    }

    /// Chooses the next node that is ready. The request counts as open until `send` returns.
    pub fn with_node<T>(&self, send: impl FnOnce(SocketAddr) -> Result<T>) -> Result<T> {
        let (node, address) = {
            let mut state = self.state();
            let count = state.backends.len();
            let next = (1..=count).map(|step| (state.last + step) % count).find(|at| state.backends[*at].is_used());
            let node = next.ok_or("a request found no node that is ready")?;
            state.last = node;
            state.backends[node].open_requests += 1;
            (node, state.backends[node].address)
        };
        let answer = send(address);
        let mut state = self.state();
        state.backends[node].open_requests -= 1;
        state.answered += usize::from(answer.is_ok());
        answer
    }

    /// Whether the node gets no new requests, and has answered all others.
    pub fn has_left(&self, node: usize) -> bool {
        let backend = &self.state().backends[node];
        !backend.is_used() && backend.open_requests == 0
    }

    /// The number of requests that have succeeded.
    pub fn answered(&self) -> usize {
        self.state().answered
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no thread panics")
    }
}
