//! The queue from the network tasks into the event loop.
//!
//! These tasks run on the event loop's own thread, so this queue needs no mutex. Other threads use `inbox.rs` instead.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use slimcluster_core::io::{Input, LinkEnd, LinkId};

use super::shared::Shared;
use crate::transport::Stream;

/// Clones share the queue.
#[derive(Clone)]
pub(crate) struct Arrivals(Rc<ArrivalsInner>);

struct ArrivalsInner {
    waiting: RefCell<Vec<Arrival>>,
    /// The size of the inputs in `waiting`.
    bytes: Cell<usize>,
    /// Counts the datagrams that were too long, or found the queue full.
    dropped: Cell<u64>,
    shared: Arc<Shared>,
}

/// An event from the network.
pub(super) enum Arrival {
    /// An input for the core (the pure Raft and SWIM logic), such as a received message.
    Input(Input),
    /// An accepted connection, before its handshake.
    Stream(Box<dyn Stream>, SocketAddr),
    /// A connection has ended: its id, the reason, and whether the dialled host refused the connection.
    Ended(LinkId, String, LinkEnd),
}

// Backpressure: if this many bytes wait for the event loop, stream readers pause and datagrams are dropped.
const ARRIVED_BYTES_MAX: usize = 16 << 20;

impl Arrivals {
    pub fn new(shared: Arc<Shared>) -> Self {
        let inner = ArrivalsInner { waiting: RefCell::default(), bytes: Cell::new(0), dropped: Cell::new(0), shared };
        Arrivals(Rc::new(inner))
    }

    pub fn shared(&self) -> &Arc<Shared> {
        &self.0.shared
    }

    /// Never refuses, because a stream must lose no message. Its reader calls `wait_for_room` instead.
    pub fn push(&self, input: Input) {
        self.0.bytes.set(self.0.bytes.get() + input.waiting_bytes());
        self.add(Arrival::Input(input));
    }

    pub fn push_stream(&self, stream: Box<dyn Stream>, from: SocketAddr) {
        self.add(Arrival::Stream(stream, from));
    }

    pub fn push_ended(&self, link: LinkId, reason: String, end: LinkEnd) {
        self.add(Arrival::Ended(link, reason, end));
    }

    pub fn push_datagram(&self, input: Input) {
        if self.0.bytes.get() < ARRIVED_BYTES_MAX {
            self.push(input);
        } else {
            self.drop_datagram();
        }
    }

    pub fn drop_datagram(&self) {
        self.0.dropped.set(self.0.dropped.get() + 1);
    }

    pub fn dropped(&self) -> u64 {
        self.0.dropped.get()
    }

    /// Waits while the queue is full.
    pub async fn wait_for_room(&self) {
        while self.0.bytes.get() >= ARRIVED_BYTES_MAX {
            // The event loop runs on this thread, and empties the queue once it gets its turn.
            tokio::task::yield_now().await;
        }
    }

    fn add(&self, arrival: Arrival) {
        let mut waiting = self.0.waiting.borrow_mut();
        // The loop takes the whole queue at once, so only the first arrival must wake it.
        if waiting.is_empty() {
            self.0.shared.inbox.wake();
        }
        waiting.push(arrival);
    }

    pub(super) fn take(&self) -> Vec<Arrival> {
        self.0.bytes.set(0);
        self.0.waiting.take()
    }
}
