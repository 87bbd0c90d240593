//! Images and bookmarks between nodes. A message is a call after a delay. It is lost if the two nodes are cut off.

use std::time::Duration;

use slimcluster_core::machine::disk::{Fetched, PieceRequest, PieceResponse};
use slimcluster_core::{Index, Instant};

use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::MILLISECOND;
use crate::cluster::network::Endpoint;
use crate::run::trace::TraceEvent;
use crate::world::World;

/// The wait for a response that does not come.
const TIMEOUT: u64 = 300 * MILLISECOND;
/// The pause after a peer has had no image. A node asks it this often before it asks the next one.
const PAUSE: u64 = 30 * MILLISECOND;
const ASKS_MAX: u32 = 3;

/// A clock that moves with each reading, at another pace on each node. So some compare many pieces at a time, and
/// others only one.
fn slow_clock(mut next: Instant, node: Endpoint) -> impl FnMut() -> Instant {
    let step = Duration::from_millis([10, 100, 300][node.place % 3]);
    move || {
        let now = next;
        next = now + step;
        now
    }
}

impl World {
    pub(super) fn maybe_fetch(&mut self, endpoint: Endpoint) {
        let nodes = self.parameters.nodes as u64;
        let Some(copy) = self.copy(endpoint).filter(|copy| !copy.is_fetching) else { return };
        copy.is_fetching = true;
        let peer = copy.rng.below(nodes) as usize;
        self.ask_for_piece(endpoint, peer, 0, None);
    }

    /// `peer` has answered `asks` requests in a row without an image. `begun` is the index of an image in transfer.
    fn ask_for_piece(&mut self, endpoint: Endpoint, peer: usize, asks: u32, begun: Option<Index>) {
        let Some(copy) = self.copy(endpoint) else { return };
        let Ok(Some(request)) = copy.fetch.request(slow_clock(Instant::ZERO, endpoint)) else {
            copy.is_fetching = false;
            return;
        };
        let peer = if peer == endpoint.place { (peer + 1) % self.parameters.nodes } else { peer };
        let delay = self.latency_of(endpoint);
        self.later(delay, move |world| {
            let response = world.serve_piece(endpoint, peer, &request);
            let delay = if response.is_some() { world.latency_of(endpoint) } else { TIMEOUT };
            world.later(delay, move |world| world.on_piece(endpoint, peer, asks, begun, response));
        });
    }

    fn serve_piece(&mut self, from: Endpoint, peer: usize, request: &PieceRequest) -> Option<PieceResponse> {
        let peer = self.reached(from, peer)?;
        let time = self.time_on_disk(peer);
        Some(self.copy(peer)?.backlog.serve(slow_clock(time, peer), request))
    }

    fn on_piece(
        &mut self,
        endpoint: Endpoint,
        peer: usize,
        asks: u32,
        begun: Option<Index>,
        response: Option<PieceResponse>,
    ) {
        let now = self.now;
        let next = (peer + 1) % self.parameters.nodes;
        let is_awake = self.process(endpoint).is_some_and(|process| process.frozen_until <= now);
        let Some(copy) = self.copy(endpoint) else { return };
        let fetched = response
            .filter(|_| is_awake)
            .map(|response| copy.fetch.on_response(slow_clock(Instant::ZERO, endpoint), &response));
        // An image that has begun again may end with its first piece, which names no index.
        let begun = match fetched {
            Some(Ok(Fetched::Piece { index, bytes, .. })) => (bytes > 0).then_some(index),
            Some(Ok(Fetched::Whole)) => {
                copy.fetched = begun;
                None
            }
            Some(Err(_)) => None,
            Some(Ok(Fetched::Nothing)) | None => begun,
        };
        let (pause, peer, asks) = match fetched {
            Some(Ok(Fetched::Piece { .. })) => (0, peer, 0),
            Some(Ok(Fetched::Nothing)) if asks < ASKS_MAX => (PAUSE, peer, asks + 1),
            _ => (PAUSE, next, 0),
        };
        self.trace.event(now, TraceEvent::DiskMachineTransfer, [endpoint.place as u64, peer as u64], || {
            format!("n{} fetches: {fetched:?}, next from n{}", endpoint.place + 1, peer + 1)
        });
        if fetched == Some(Ok(Fetched::Whole)) {
            self.maybe_crash_program(endpoint, 10_000);
        }
        self.later(pause, move |world| world.ask_for_piece(endpoint, peer, asks, begun));
    }

    /// Sends the bookmark of a process to one peer, which compares it with its own.
    pub(super) fn send_bookmark(&mut self, endpoint: Endpoint) {
        let nodes = self.parameters.nodes as u64;
        let delay = self.latency_of(endpoint);
        let Some(process) = self.process(endpoint) else { return };
        let (from, Some(copy)) = (process.node.id(), &mut process.app.on_disk) else { return };
        let (Some(bookmark), peer) = (copy.replica.readable(), copy.rng.below(nodes) as usize) else { return };
        self.try_later(delay, move |world| -> Verdict {
            let Some(peer) = world.reached(endpoint, peer) else { return Ok(()) };
            let time = world.time_on_disk(peer);
            let Some(copy) = world.copy(peer) else { return Ok(()) };
            copy.comparison.on_bookmark(time, &copy.backlog, from, bookmark);
            match copy.comparison.peers(time, false)[..] {
                [] => Ok(()),
                [other, ..] => Err(Violation::of("equal digests", format!("n{} differs from {other}", peer.place + 1))),
            }
        });
    }

    /// The process at `peer`, if it answers now.
    fn reached(&self, from: Endpoint, peer: usize) -> Option<Endpoint> {
        let process = self.places[peer].process.as_ref().filter(|process| process.frozen_until <= self.now)?;
        (peer != from.place && !self.network.is_cut_between(from.place, peer)).then_some(process.endpoint)
    }

    fn latency_of(&mut self, endpoint: Endpoint) -> u64 {
        let latency = self.network.faults.latency;
        let jitter = self.network.faults.jitter;
        latency + self.copy(endpoint).map_or(0, |copy| copy.rng.below(jitter + 1))
    }
}
