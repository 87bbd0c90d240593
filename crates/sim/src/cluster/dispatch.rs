//! The loop of a cluster: it moves the clock to the next event, and passes the event to the part that handles it.

use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::{Input, LinkId};

use super::clock::SECOND;
use super::network::{Arrival, Endpoint, Packet};
use super::state::Event;
use super::{Cluster, Moment, Scenario};
use crate::checkers::storage::Store;
use crate::checkers::{Verdict, Violation};
use crate::run::trace::{TraceEvent, digest};

/// If a process is too busy to read from a connection, the packet is tried again after at most this time. Thousands of
/// packets may wait for a process that stands still.
const LINKS_READ: u64 = SECOND;
/// A busy world has about 10,000 events per virtual second. With ten times as many, it is stuck in a loop.
const EVENTS_PER_SECOND_MAX: u64 = 100_000;

impl<S: Scenario> Cluster<S> {
    /// Handles the next event. Returns false if there is none up to the time `until`.
    pub(crate) fn next_event(&mut self, until: u64) -> Result<bool, Violation> {
        for (at, packet) in self.network.take_sent() {
            self.schedule.push(at.max(self.now), Event::Packet(packet));
        }
        let Some((at, event)) = self.schedule.pop(until) else { return Ok(false) };
        self.set_time(at);
        self.stats.events += 1;
        let seconds = 1 + self.now / SECOND;
        if self.stats.events > seconds.saturating_mul(EVENTS_PER_SECOND_MAX) {
            let detail =
                format!("{} events in {seconds} s, more than {EVENTS_PER_SECOND_MAX} a second", self.stats.events);
            return Err(Violation::of("time goes on", detail));
        }
        match event {
            Event::Step(endpoint) => self.step(endpoint)?,
            Event::Packet(packet) => self.on_packet(packet)?,
            Event::Later(next) => next(self)?,
        }
        Ok(true)
    }

    pub(crate) fn has_no_events(&self) -> bool {
        self.schedule.is_empty()
    }

    pub(super) fn set_time(&mut self, now: u64) {
        self.now = now;
        self.checkers.now = now;
        self.network.now = now;
    }

    fn on_packet(&mut self, packet: Packet) -> Verdict {
        let Some(packet) = self.when_there_is_room(packet) else { return Ok(()) };
        let is_from_outside =
            matches!(&packet, Packet::Datagram { from_place, .. } if *from_place == self.places.len());
        let Some((endpoint, arrival)) = self.network.arrive(self.now, packet) else { return Ok(()) };
        S::on_moment(self, endpoint, Moment::Arrives { arrival: &arrival, is_from_outside })?;
        if endpoint.place < self.places.len() { self.on_arrival(endpoint, arrival) } else { Ok(()) }
    }

    /// Returns the packet if its receiver has room for it. A process with too much input stops reading its sockets:
    /// datagrams are then lost, and packets on connections wait.
    fn when_there_is_room(&mut self, packet: Packet) -> Option<Packet> {
        let now = self.now;
        let bytes_max = self.parameters.inbox_bytes_max;
        let reader = self.network.reader(&packet);
        let busy = reader.and_then(|reader| self.process(reader)).filter(|process| process.inbox_bytes >= bytes_max);
        let Some(step_at) = busy.map(|process| process.step_at.unwrap_or(now)) else { return Some(packet) };
        sometimes(Situation::InboxFull);
        if !matches!(packet, Packet::Datagram { .. }) {
            // Try again soon, even if the process is frozen for much longer. The fault may end earlier than planned.
            self.at((step_at.max(now) + 1).min(now + LINKS_READ), Event::Packet(packet));
        }
        None
    }

    fn on_arrival(&mut self, endpoint: Endpoint, arrival: Arrival) -> Verdict {
        let word = match &arrival {
            Arrival::Datagram(_, bytes) => digest(bytes),
            Arrival::Connected(link) | Arrival::Accepted(link, _) | Arrival::Disconnected(link, _) => link.0,
            Arrival::Frame(link, bytes) => digest(bytes) ^ link.0,
        };
        if let Arrival::Frame(link, _) = &arrival {
            self.note_sender(endpoint, *link);
        }
        let input = arrival.into_input();
        self.trace.event(self.now, TraceEvent::Arrival, [endpoint.place as u64, word], || {
            let what = match &input {
                Input::Datagram { from, bytes } => format!("datagram of {} bytes from {from}", bytes.len()),
                Input::Frame { link, bytes } => format!("frame of {} bytes on link {}", bytes.len(), link.0),
                other => format!("{other:?}"),
            };
            format!("n{} <- {what}", endpoint.place + 1)
        });
        self.pass_gate(endpoint, input)
    }

    /// Remembers which node is at the other end of a link on which something arrives.
    fn note_sender(&mut self, endpoint: Endpoint, link: LinkId) {
        let Some(other) = self.network.other_end(endpoint, link) else { return };
        let node = self.checkers.stores.get(other.place).filter(|_| other.place < self.places.len());
        let node = node.and_then(Store::node);
        if let (Some(process), Some(node)) = (self.process(endpoint), node) {
            process.senders.entry(link).or_insert(node);
        }
    }
}
