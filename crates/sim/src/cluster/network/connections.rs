//! Connections: from the dial to the moment when both ends know that the connection is over.

use std::collections::VecDeque;
use std::net::SocketAddr;

use bytes::Bytes;
use slimcluster_core::base::random::Random;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::{Lane, LinkId};

use super::network::{Arrival, ConnectionId, Endpoint, Network, Packet, REFUSED};

/// The transport gives a connection up 10 s after the next echo or probe.
const KEEPALIVE: u64 = 15_000_000;

#[derive(Clone, Debug)]
pub(super) struct Queued {
    pub(super) lane: Lane,
    pub(super) bytes: Bytes,
}

#[derive(Clone, Debug)]
pub(super) struct End {
    pub(super) endpoint: Endpoint,
    pub(super) link: LinkId,
    /// The process has the link and has not been told that the link is gone.
    pub(super) open: bool,
    /// Frames on their way to this end.
    pub(super) queue: VecDeque<Queued>,
    pub(super) queue_bytes: usize,
    /// Frames to this end were lost. A stream has no holes, so later frames must not arrive either.
    pub(super) has_hole: bool,
    /// The arrival time of the last frame in `queue`. Later frames must not overtake it.
    pub(super) last_arrival: u64,
    /// The time at which the first frame in `queue` stalled.
    pub(super) stalled: Option<u64>,
}

impl End {
    pub(super) fn clear(&mut self) {
        self.has_hole |= !self.queue.is_empty();
        self.queue.clear();
        self.queue_bytes = 0;
    }

    pub(super) fn new(endpoint: Endpoint, link: LinkId) -> Self {
        End {
            endpoint,
            link,
            open: true,
            queue: VecDeque::new(),
            queue_bytes: 0,
            has_hole: false,
            last_arrival: 0,
            stalled: None,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Connection {
    /// The side that dialled, and then the side that accepted, once there is one.
    pub(super) ends: Vec<End>,
    pub(super) target: SocketAddr,
    pub(super) established: bool,
    /// Nothing passes any more, and neither end is told.
    pub(super) is_silent: bool,
}

impl Network {
    /// Ends a random connection. Possibly only one side learns it. Returns whether there was a connection.
    pub fn break_one(&mut self, now: u64, rng: &mut Random) -> bool {
        let ids: Vec<_> = self.connections.iter().filter(|(_, c)| c.established).map(|(id, _)| *id).collect();
        let Some(id) = rng.pick(&ids).copied() else { return false };
        self.break_connection(now, id, rng);
        true
    }

    /// A firewall before `place` silently drops the packets of its present connections. New ones work.
    pub fn forget_connections(&mut self, place: usize) {
        for connection in self.connections.values_mut() {
            connection.is_silent |= connection.ends.iter().any(|end| end.endpoint.place == place);
        }
    }

    fn break_connection(&mut self, now: u64, id: ConnectionId, rng: &mut Random) {
        let told = rng.below(3);
        for end in 0..2 {
            if told == 2 || told == end as u64 {
                let at = now + rng.below(50_000);
                self.sent.push((at, Packet::Broken(id, end, "connection reset")));
            } else if told != 2 {
                // The connection is half-open. This side finds out when it sends, or by its keep-alive.
                if let Some(end) = self.connections.get_mut(&id).and_then(|connection| connection.ends.get_mut(end)) {
                    end.clear();
                }
                self.time_out(now, id, end);
            }
        }
    }

    /// Cuts a connection in the middle of the next long message, after at most `frames_max` of its frames.
    pub fn cut_in_message(&mut self, frames_max: u64, mut rng: Random) {
        self.cut_after = Some((rng.below(frames_max), rng));
    }

    /// A frame of an unfinished message has arrived at `end`. If it is time for the planned cut, the frames on their
    /// way are lost. Both ends learn of the cut, or only one, or neither.
    pub(super) fn maybe_cut_in_message(&mut self, now: u64, id: ConnectionId, end: usize) {
        let Some((left, mut rng)) = self.cut_after.take() else { return };
        if left > 0 {
            self.cut_after = Some((left - 1, rng));
            return;
        }
        sometimes(Situation::MessageCutInTheMiddle);
        self.injected.count(self.now, "message-in-two");
        let is_silent = rng.chance(1, 2);
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.ends[end].clear();
        connection.is_silent = is_silent;
        if is_silent {
            (0..2).for_each(|end| self.time_out(now, id, end));
        } else {
            self.break_connection(now, id, &mut rng);
        }
    }

    /// Whether `from` has dialled a connection to `to` that both ends hold and that can carry frames.
    pub fn is_linked(&self, from: usize, to: usize) -> bool {
        let stands = |ends: &[End]| match ends {
            [a, b] => a.open && b.open && (a.endpoint.place, b.endpoint.place) == (from, to),
            _ => false,
        };
        self.connections
            .values()
            .any(|connection| connection.established && !connection.is_silent && stands(&connection.ends))
    }

    pub fn other_end(&self, endpoint: Endpoint, link: LinkId) -> Option<Endpoint> {
        let (id, end) = self.links.get(&(endpoint, link))?;
        self.connections.get(id)?.ends.get(1 - end).map(|end| end.endpoint)
    }

    /// Whether the process at the other end still has the link, even if nothing can pass.
    pub fn is_held_by_other(&self, endpoint: Endpoint, link: LinkId) -> bool {
        let Some((id, end)) = self.links.get(&(endpoint, link)) else { return false };
        self.connections.get(id).and_then(|connection| connection.ends.get(1 - end)).is_some_and(|end| end.open)
    }

    /// Closes a link. The other side learns this after it has received the frames that are on their way.
    pub fn close(&mut self, now: u64, endpoint: Endpoint, link: LinkId) {
        if let Some(&(id, end)) = self.links.get(&(endpoint, link)) {
            let connection = self.connections.get(&id);
            if connection.is_some_and(|connection| connection.is_silent && connection.ends.len() == 1) {
                sometimes(Situation::SilentLinkClosed);
            }
            self.drop_end(id, end);
            self.tell(now, id, 1 - end, "closed by peer");
        }
    }

    /// Tells `end` after a delay that the connection is gone, if this end can be reached.
    pub(super) fn tell(&mut self, now: u64, id: ConnectionId, end: usize, reason: &'static str) {
        let mut at = now + self.latency();
        if let Some(told) = self.connections.get(&id).and_then(|c| c.ends.get(end)) {
            at = at.max(told.last_arrival);
            self.sent.push((at, Packet::Broken(id, end, reason)));
        }
    }

    /// The other side is gone without a notice. The kernel at `end` finds out by its keep-alive.
    pub(super) fn time_out(&mut self, now: u64, id: ConnectionId, end: usize) {
        self.sent.push((now + KEEPALIVE, Packet::Broken(id, end, "keepalive timed out")));
    }

    pub(super) fn end_told(
        &mut self,
        id: ConnectionId,
        end: usize,
        reason: &'static str,
    ) -> Option<(Endpoint, Arrival)> {
        let told = self.connections.get(&id)?.ends.get(end)?.clone();
        self.drop_end(id, end);
        told.open.then_some((told.endpoint, Arrival::Disconnected(told.link, reason)))
    }

    /// Takes the link from one end. The connection is removed once neither end has a link.
    pub(super) fn drop_end(&mut self, id: ConnectionId, end: usize) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if let Some(end) = connection.ends.get_mut(end) {
            end.open = false;
            self.links.remove(&(end.endpoint, end.link));
        }
        if connection.ends.iter().all(|end| !end.open) {
            self.connections.remove(&id);
        }
    }
}

pub(super) fn links_of(endpoint: Endpoint) -> std::ops::RangeInclusive<(Endpoint, LinkId)> {
    (endpoint, LinkId(0))..=(endpoint, LinkId(u64::MAX))
}

impl Network {
    pub fn connect(&mut self, now: u64, endpoint: Endpoint, link: LinkId, to: SocketAddr) {
        let id = ConnectionId(self.next_connection);
        self.next_connection += 1;
        let end = End::new(endpoint, link);
        self.connections.insert(id, Connection { ends: vec![end], target: to, established: false, is_silent: false });
        self.links.insert((endpoint, link), (id, 0));
        let black_hole = self.faults.black_hole;
        if !self.happens("black-hole", black_hole) {
            let at = now + self.latency() + self.delay_to(endpoint.place, to);
            self.sent.push((at, Packet::Dial(id)));
        }
        let patience = 1_000_000 + self.rng.below(2_000_000);
        self.sent.push((now + patience, Packet::DialTimeout(id)));
    }

    pub(super) fn on_dial(&mut self, now: u64, id: ConnectionId) -> Option<(Endpoint, Arrival)> {
        let connection = self.connections.get(&id)?;
        let dialler = connection.ends[0].clone();
        let target = connection.target;
        let Some(listener) = self.listeners.get(&target).copied() else {
            // Either a machine at this address refuses, or no machine has the address and nothing answers.
            if self.rng.chance(1, 2) || self.idle_hosts.contains(&target) {
                let at = now + self.latency();
                self.sent.push((at, Packet::Broken(id, 0, REFUSED)));
            }
            return None;
        };
        if self.rejects && self.paths.is_cut(dialler.endpoint.place, listener.place) {
            self.sent.push((now, Packet::Broken(id, 0, REFUSED)));
        }
        if self.paths.is_cut(dialler.endpoint.place, listener.place) || !self.powered[listener.place] {
            return None;
        }
        let silent_accept = self.faults.silent_accept;
        if self.happens("silent-accept", silent_accept) {
            let at = now + self.latency();
            self.connections.get_mut(&id)?.is_silent = true;
            self.sent.push((at, Packet::DialAnswered(id)));
            return None;
        }
        let link = LinkId(2 * self.next_accepted);
        self.next_accepted += 1;
        let at = now + self.latency() + self.paths.delay(listener.place, dialler.endpoint.place);
        let end = End::new(listener, link);
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.ends[0].last_arrival = at;
            connection.ends.push(end);
        }
        self.links.insert((listener, link), (id, 1));
        self.sent.push((at, Packet::DialAnswered(id)));
        // An outgoing connection does not use the port at which its process listens.
        let source = self.listeners.iter().find(|(_, endpoint)| **endpoint == dialler.endpoint);
        let from = SocketAddr::new(source.map_or(target, |(address, _)| *address).ip(), 40_000);
        Some((listener, Arrival::Accepted(link, from)))
    }

    pub(super) fn on_dial_answered(&mut self, now: u64, id: ConnectionId) -> Option<(Endpoint, Arrival)> {
        let (from, to) = {
            let connection = self.connections.get_mut(&id)?;
            let to = connection.ends[0].clone();
            if connection.is_silent {
                // The machine answers, but no process takes the connection or reads its data.
                connection.established = true;
                return Some((to.endpoint, Arrival::Connected(to.link)));
            }
            (connection.ends.get(1)?.endpoint.place, to)
        };
        if self.paths.is_cut(from, to.endpoint.place) {
            return None;
        }
        if !to.open {
            self.tell(now, id, 1, "reset by peer");
            return None;
        }
        self.connections.get_mut(&id)?.established = true;
        Some((to.endpoint, Arrival::Connected(to.link)))
    }
}
