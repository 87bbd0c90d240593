//! The loop of a world: it moves the clock to the next event, and passes the event to the part that handles it.

use slimcluster_core::io::{Input, LinkId};
use slimcluster_core::situations::{Situation, sometimes};

use super::clock::SECOND;
use super::network::{Arrival, Endpoint, Packet};
use super::phase::Phase;
use super::state::{Event, Place, World};
use crate::checkers::storage::Store;
use crate::checkers::{Verdict, Violation};
use crate::faults::one_fault::OneFault;
use crate::run::phases::replay_time;
use crate::run::simulation::Simulation;
use crate::run::stats::Stats;
use crate::run::trace::{Trace, digest};

/// Without faults, the nodes must form a cluster within this time after the last start. A tenth of it is normal.
pub(super) const FORMS_WITHIN: u64 = 30 * SECOND;
/// After the faults, a run must end within this time plus four replays of the log. Less than half of that is normal.
pub(super) const ENDS_WITHIN: u64 = 600 * SECOND;
/// If a process is too busy to read from a connection, the packet is tried again after at most this time. Thousands of
/// packets may wait for a process that stands still.
pub(super) const LINKS_READ: u64 = SECOND;
/// A busy world has about 10,000 events per virtual second. With ten times as many, it is stuck in a loop.
pub(super) const EVENTS_PER_SECOND_MAX: u64 = 100_000;

impl Simulation for World {
    /// Runs the world to its end, or to the virtual time `until`.
    fn run(&mut self, until: u64) -> Verdict {
        while self.phase != Phase::Done {
            let Some((at, event)) = self.schedule.pop(until) else {
                let is_stuck = self.schedule.is_empty();
                return if is_stuck { Err(Violation::of("liveness", "nothing is left to happen")) } else { Ok(()) };
            };
            self.tick(at)?;
            self.happen(event)?;
            if self.parameters.has_disk_machine {
                self.wake_replicas();
            }
            self.note_formed();
            self.post();
        }
        Ok(())
    }

    fn trace(&self) -> &Trace {
        &self.trace
    }

    fn stats(&self) -> Stats {
        let mut stats = self.stats.clone();
        stats.faults.add(self.network.injected.counts());
        for place in &self.places {
            place.disks().iter().for_each(|disk| stats.faults.add(&disk.injected()));
        }
        stats.time = self.now;
        stats.applied = self.workload.applied();
        stats
    }

    fn describe(&self) -> (String, Vec<String>) {
        let describe = |(at, place): (usize, &Place)| {
            let store = &self.checkers.stores[at];
            let durable = store.durable_log().last().0;
            let accepted = store.accepted_log().last().0;
            let disk = format!("log to {accepted}, durable to {durable}, {:?}", store.durable_hard_state());
            match &place.process {
                None => format!("n{} (node {:?}) is down; {disk}", at + 1, store.node()),
                Some(process) => {
                    let status = process.node.status();
                    let drops: Vec<_> = process.node.drops().collect();
                    format!(
                        "n{} (node {:?}) at {}, start {}: {status:?}; {disk}; {} requests; dropped {drops:?}",
                        at + 1,
                        store.node(),
                        process.address,
                        process.endpoint.start,
                        process.requests.len()
                    )
                }
            }
        };
        let world = format!("{:?} in phase {:?}; {:?}", self.parameters, self.phase, self.stats);
        (world, self.places.iter().enumerate().map(describe).collect())
    }
}

impl World {
    pub(super) fn plan(&mut self, faults: Vec<OneFault>) {
        for place in 0..self.parameters.nodes {
            let at = self.parameters.starts.get(place).copied().unwrap_or_default();
            self.at(at, Event::Start(place));
        }
        for client in 0..self.parameters.clients {
            let at = self.clients[client].rng.below(SECOND);
            self.at(at, Event::Client(client));
        }
        self.planned_faults = faults;
        if self.parameters.forms_first {
            let last = self.parameters.starts.iter().take(self.parameters.nodes).max().copied().unwrap_or_default();
            self.at(last + FORMS_WITHIN, Event::Phase);
        } else {
            self.begin_faults();
        }
    }

    fn begin_faults(&mut self) {
        self.network.faults = self.network_faults();
        for fault in std::mem::take(&mut self.planned_faults) {
            self.try_later(fault.at, move |world| world.on_fault(fault));
        }
        self.faults_until = self.now + self.parameters.faults_for;
        self.at(self.faults_until, Event::Phase);
    }

    /// Moves the clock to the next event. Fails if there are too many events per second, or if the run takes too long.
    fn tick(&mut self, at: u64) -> Verdict {
        self.now = at;
        self.checkers.now = at;
        self.network.now = at;
        self.stats.events += 1;
        let seconds = 1 + self.now / SECOND;
        if self.stats.events > seconds.saturating_mul(EVENTS_PER_SECOND_MAX) {
            let detail =
                format!("{} events in {seconds} s, more than {EVENTS_PER_SECOND_MAX} a second", self.stats.events);
            return Err(Violation::of("time goes on", detail));
        }
        if self.now > self.ends_before {
            return Err(Violation::of("a run ends", format!("{seconds} s, and no end of phase {:?}", self.phase)));
        }
        Ok(())
    }

    /// The faults are over. From now on, the run has a time limit.
    pub(crate) fn end_faults(&mut self) {
        self.ends_before = self.now + ENDS_WITHIN + 4 * replay_time(self.applied);
    }

    /// Notes when every node knows that the cluster is formed. Faults that waited for this moment begin now.
    fn note_formed(&mut self) {
        if !self.has_formed && (0..self.parameters.nodes).all(|place| self.checkers.stores[place].is_formed()) {
            self.has_formed = true;
            if self.parameters.forms_first {
                self.begin_faults();
            }
        }
    }

    /// Whether the faults still wait for the cluster to be formed.
    pub(crate) fn is_spared(&self) -> bool {
        self.parameters.forms_first && !self.has_formed
    }

    fn happen(&mut self, event: Event) -> Verdict {
        match event {
            Event::Start(place) => self.start(place),
            Event::Step(endpoint) => self.step(endpoint),
            Event::Packet(packet) => {
                let Some(packet) = self.when_there_is_room(packet) else { return Ok(()) };
                let attacks =
                    matches!(&packet, Packet::Datagram { from_place, .. } if *from_place == self.parameters.nodes);
                let Some((endpoint, arrival)) = self.network.arrive(self.now, packet) else { return Ok(()) };
                if self.is_stranger(endpoint) {
                    return self.on_stranger(endpoint, Some(arrival.into_input()));
                }
                if self.reaches_attacker(endpoint, &arrival)? {
                    return Ok(());
                }
                if attacks {
                    self.note_hostile(endpoint, &arrival);
                }
                self.on_arrival(endpoint, arrival);
                Ok(())
            }
            Event::Client(client) => {
                self.on_client(client);
                Ok(())
            }
            Event::Later(next) => next(self),
            Event::Phase => self.on_phase(),
        }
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

    /// Schedules the packets that were sent during the event.
    fn post(&mut self) {
        for (at, packet) in self.network.take_sent() {
            self.schedule.push(at.max(self.now), Event::Packet(packet));
        }
    }

    fn on_arrival(&mut self, endpoint: Endpoint, arrival: Arrival) {
        let word = match &arrival {
            Arrival::Datagram(_, bytes) => digest(bytes),
            Arrival::Connected(link) | Arrival::Accepted(link, _) | Arrival::Disconnected(link, _) => link.0,
            Arrival::Frame(link, bytes) => digest(bytes) ^ link.0,
        };
        if let Arrival::Frame(link, _) = &arrival {
            self.note_sender(endpoint, *link);
        }
        let input = arrival.into_input();
        self.trace.event(self.now, [1, endpoint.place as u64, word], || {
            let what = match &input {
                Input::Datagram { from, bytes } => format!("datagram of {} bytes from {from}", bytes.len()),
                Input::Frame { link, bytes } => format!("frame of {} bytes on link {}", bytes.len(), link.0),
                other => format!("{other:?}"),
            };
            format!("n{} <- {what}", endpoint.place + 1)
        });
        self.pass_gate(endpoint, input);
    }

    /// Remembers which node is at the other end of a link on which something arrives.
    fn note_sender(&mut self, endpoint: Endpoint, link: LinkId) {
        let Some(other) = self.network.other_end(endpoint, link) else { return };
        let node = self.checkers.stores.get(other.place).filter(|_| other.place < self.parameters.nodes);
        let node = node.and_then(Store::node);
        if let (Some(process), Some(node)) = (self.process(endpoint), node) {
            process.senders.entry(link).or_insert(node);
        }
    }
}
