//! The simulated network: it knows all listeners, and decides when and where each packet arrives.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use slimcluster_core::base::random::Random;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::{Input, LinkEnd, LinkId};

use super::connections::{Connection, links_of};
use super::faults::{MILLION, NetworkFaults, Paths, SlowReader};
use crate::run::stats::Bursts;

/// One process, identified by its place and its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The index of the place: the simulated machine on which the process runs.
    pub place: usize,
    /// The number of this start. The first process at a place has number 1.
    pub start: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(pub(super) u64);

/// A datagram, a frame or an event of a connection on its way. The `usize` is the end of the connection that the packet
/// reaches: 0 is the side that dialled, 1 the side that accepted.
#[derive(Clone, Debug)]
pub enum Packet {
    Datagram {
        from: SocketAddr,
        /// The place that sent the datagram. The address in `from` may be forged.
        from_place: usize,
        to: SocketAddr,
        bytes: Bytes,
    },
    Dial(ConnectionId),
    DialAnswered(ConnectionId),
    DialTimeout(ConnectionId),
    Stream(ConnectionId, usize),
    Loose(ConnectionId, usize, Bytes),
    Broken(ConnectionId, usize, &'static str),
}

/// The reason for the end of a dial that has reached a machine without a listener.
pub(super) const REFUSED: &str = "refused";

#[derive(Clone, Debug)]
pub enum Arrival {
    Datagram(SocketAddr, Bytes),
    Connected(LinkId),
    Accepted(LinkId, SocketAddr),
    Frame(LinkId, Bytes),
    Disconnected(LinkId, &'static str),
}

impl Arrival {
    pub fn into_input(self) -> Input {
        match self {
            Arrival::Datagram(from, bytes) => Input::Datagram { from, bytes },
            Arrival::Connected(link) => Input::Connected(link),
            Arrival::Accepted(link, from) => Input::Accepted { link, from },
            Arrival::Frame(link, bytes) => Input::Frame { link, bytes },
            Arrival::Disconnected(link, reason) => {
                let end = match reason {
                    REFUSED => LinkEnd::Refused,
                    "reset by peer" | "closed by peer" => LinkEnd::Closed,
                    _ => LinkEnd::Failed,
                };
                Input::Disconnected { link, reason: reason.to_owned(), end }
            }
        }
    }
}

#[derive(Debug)]
pub struct Network {
    pub(super) rng: Random,
    pub faults: NetworkFaults,
    /// If more bytes than this wait on a link, the network closes the link.
    pub queue_bytes_max: usize,
    /// A cut is a firewall that refuses connections.
    pub rejects: bool,
    pub(super) paths: Paths,
    pub(super) listeners: BTreeMap<SocketAddr, Endpoint>,
    /// The machines that are up, and on which no process has started yet. They refuse every connection.
    pub idle_hosts: Vec<SocketAddr>,
    /// Indexed by place. A machine without power does not even refuse connections.
    pub(super) powered: Vec<bool>,
    pub(super) connections: BTreeMap<ConnectionId, Connection>,
    pub(super) links: BTreeMap<(Endpoint, LinkId), (ConnectionId, usize)>,
    pub(super) next_connection: u64,
    pub(super) next_accepted: u64,
    /// Packets since the last [`Network::take_sent`], with their arrival times.
    pub(super) sent: Vec<(u64, Packet)>,
    /// If set, a connection is cut in the middle of a long message. The number says how many frames still pass without
    /// a cut. The generator decides which ends learn of the cut.
    pub(super) cut_after: Option<(u64, Random)>,
    /// The virtual time in microseconds. The world sets it before each event.
    pub now: u64,
    pub injected: Bursts,
}

impl Network {
    pub fn new(places: usize, mut rng: Random, faults: NetworkFaults) -> Self {
        let paths = Paths::new(places, &mut rng, &faults);
        Network {
            rng,
            faults,
            queue_bytes_max: usize::MAX,
            rejects: false,
            paths,
            listeners: BTreeMap::new(),
            idle_hosts: Vec::new(),
            powered: vec![true; places],
            connections: BTreeMap::new(),
            links: BTreeMap::new(),
            next_connection: 1,
            next_accepted: 1,
            sent: Vec::new(),
            cut_after: None,
            now: 0,
            injected: Bursts::default(),
        }
    }

    pub fn take_sent(&mut self) -> impl Iterator<Item = (u64, Packet)> {
        self.sent.drain(..)
    }

    pub fn listen(&mut self, address: SocketAddr, endpoint: Endpoint) {
        self.powered[endpoint.place] = true;
        self.listeners.retain(|_, listener| listener.place != endpoint.place);
        self.listeners.insert(address, endpoint);
        self.idle_hosts.retain(|idle| *idle != address);
    }

    /// A process has ended. Its kernel resets the connections, unless the power is lost too.
    pub fn process_ended(&mut self, now: u64, endpoint: Endpoint, power_lost: bool) {
        self.listeners.retain(|_, listener| *listener != endpoint);
        self.powered[endpoint.place] = !power_lost;
        let open: Vec<_> = self.links.range(links_of(endpoint)).map(|(_, at)| *at).collect();
        for (id, end) in open {
            self.drop_end(id, end);
            if power_lost {
                self.time_out(now, id, 1 - end);
            } else {
                self.tell(now, id, 1 - end, "reset by peer");
            }
        }
    }

    /// Adds or removes a cut in one direction. A direction works only while it has no cut.
    pub fn cut(&mut self, from: usize, to: usize, cut: bool) {
        self.paths.cut(from, to, cut);
    }

    /// Adds or removes a hole in one direction, which loses every packet of more than `bytes_max` bytes.
    pub fn hole(&mut self, from: usize, to: usize, bytes_max: usize, is_open: bool) {
        self.paths.hole(from, to, bytes_max, is_open);
    }

    /// Adds this time to the round trip between two places.
    pub fn set_distance(&mut self, a: usize, b: usize, round_trip: u64) {
        self.paths.set_delay(a, b, round_trip / 2);
        self.paths.set_delay(b, a, round_trip / 2);
    }

    pub(super) fn delay_to(&self, from: usize, to: SocketAddr) -> u64 {
        self.listeners.get(&to).map_or(0, |listener| self.paths.delay(from, listener.place))
    }

    /// Makes a place read slowly. `None`: the place reads at full speed.
    pub fn set_reader(&mut self, now: u64, place: usize, reader: Option<SlowReader>) {
        self.paths.set_reader(place, reader);
        if reader.is_none() {
            self.hurry(now, place);
        }
    }

    /// Removes all cuts, holes, distances and slow readers.
    pub fn heal(&mut self, now: u64) {
        let slow = |place: &usize| self.paths.slow_reader(*place).is_some();
        let slow: Vec<usize> = (0..self.powered.len()).filter(slow).collect();
        self.paths.heal();
        slow.into_iter().for_each(|place| self.hurry(now, place));
        self.cut_after = None;
    }

    pub fn is_cut_between(&self, a: usize, b: usize) -> bool {
        self.paths.is_cut(a, b) || self.paths.is_cut(b, a)
    }

    pub(super) fn latency(&mut self) -> u64 {
        let faults = self.faults;
        let mut latency = faults.latency + self.rng.below(faults.jitter + 1);
        if faults.tail > 0 && self.rng.chance(faults.tail, MILLION) {
            self.injected.count(self.now, "slow-packet");
            latency += self.rng.below(faults.tail_latency + 1);
        }
        latency
    }

    pub(super) fn happens(&mut self, kind: &'static str, rate: u64) -> bool {
        let happens = rate > 0 && self.rng.chance(rate, MILLION);
        if happens {
            self.injected.count(self.now, kind);
        }
        happens
    }

    pub(super) fn maybe_corrupt(&mut self, bytes: Bytes) -> Bytes {
        let rate = self.faults.corrupt;
        if bytes.is_empty() || !self.happens("corrupt-packet", rate) {
            return bytes;
        }
        let mut changed = bytes.to_vec();
        let at = self.rng.below(changed.len() as u64) as usize;
        changed[at] ^= 1 << self.rng.below(8);
        changed.into()
    }

    pub fn reader(&self, packet: &Packet) -> Option<Endpoint> {
        match packet {
            Packet::Datagram { to, .. } => self.listeners.get(to).copied(),
            Packet::Stream(id, end) | Packet::Loose(id, end, _) => {
                self.connections.get(id)?.ends.get(*end).map(|end| end.endpoint)
            }
            _ => None,
        }
    }

    pub fn arrive(&mut self, now: u64, packet: Packet) -> Option<(Endpoint, Arrival)> {
        match packet {
            Packet::Datagram { from, from_place, to, bytes } => self.on_datagram(from, from_place, to, bytes),
            Packet::Dial(id) => self.on_dial(now, id),
            Packet::DialAnswered(id) => self.on_dial_answered(now, id),
            Packet::DialTimeout(id) => {
                let pending = self.connections.get(&id).is_some_and(|c| !c.established);
                if pending { self.end_told(id, 0, "timed out") } else { None }
            }
            Packet::Stream(id, end) => self.on_stream(now, id, end),
            Packet::Loose(id, end, bytes) => {
                if self.may_pass(id, end) && !self.is_too_large(id, end, bytes.len()) {
                    return self.deliver(now, id, end, bytes);
                }
                None
            }
            Packet::Broken(id, end, reason) => {
                let passes = reason != "reset by peer" && reason != "closed by peer" || self.may_pass(id, end);
                if !passes {
                    self.time_out(now, id, end);
                    return None;
                }
                self.end_told(id, end, reason)
            }
        }
    }
}

/// The largest datagram that all real networks carry. If a node sends a larger one, the run fails.
pub const DATAGRAM_BYTES_MAX: usize = 1_232;

impl Network {
    pub fn send_datagram(&mut self, now: u64, from_place: usize, from: SocketAddr, to: SocketAddr, bytes: Bytes) {
        let faults = self.faults;
        let copies = 1 + u64::from(self.happens("doubled-packet", faults.duplicate));
        for copy in 0..copies {
            if self.happens("lost-packet", faults.loss) {
                continue;
            }
            let bytes = self.maybe_corrupt(bytes.clone());
            let late = if copy == 0 { 0 } else { self.rng.below(faults.duplicate_latency + 1) };
            let at = now + self.latency() + late + self.delay_to(from_place, to);
            self.sent.push((at, Packet::Datagram { from, from_place, to, bytes }));
        }
    }

    pub(super) fn on_datagram(
        &mut self,
        from: SocketAddr,
        from_place: usize,
        to: SocketAddr,
        bytes: Bytes,
    ) -> Option<(Endpoint, Arrival)> {
        let listener = *self.listeners.get(&to)?;
        if self.paths.is_cut(from_place, listener.place) {
            return None;
        }
        if self.paths.is_too_large(from_place, listener.place, bytes.len(), &self.faults) {
            sometimes(Situation::DatagramInHole);
            self.injected.count(self.now, "datagram-in-hole");
            return None;
        }
        Some((listener, Arrival::Datagram(from, bytes)))
    }
}
