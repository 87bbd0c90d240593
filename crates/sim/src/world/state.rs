//! The simulated world: a network, clients, and a *place* for each node. A place is a machine with a disk, clocks, and
//! at most one process.
//!
//! A world runs on one thread and handles its events in order of time. Each part has its own random generator, derived
//! from the seed. Nothing here reads a real clock or depends on a memory address or a hash order. So the same seed
//! gives the same world, event by event.
//!
//! This module keeps the time and dispatches events. Their effects are in [`crate::world::node::event_loop`] (one step of a node and
//! its outputs), [`crate::world::node::threads`] (log, apply and fetch), [`crate::world::node::lifecycle`] (starts and crashes),
//! [`crate::faults::inject`], [`crate::load::clients`] (clients), [`crate::run::phases`], [`crate::faults::majority`] and [`crate::checkers::audit`].

use std::net::{Ipv4Addr, SocketAddr};

use slimcluster_core::node::io::{Input, LinkId};
use slimcluster_core::random::Random;
use slimcluster_core::situations::{Situation, sometimes};
use slimcluster_core::{Index, NodeId, Term};

use super::clock::{Clock, Schedule};
use super::disk::SimDisk;
use super::network::{Arrival, Endpoint, Network, Packet};
use super::node::process::Process;
use crate::checkers::liveness::{Served, Stability};
use crate::checkers::storage::Store;
use crate::checkers::{Checkers, Verdict, Violation};
use crate::faults::attacker::Attacker;
use crate::faults::damage::Budget;
use crate::faults::inject::Trouble;
use crate::faults::one_fault::OneFault;
use crate::faults::strangers::Strangers;
use crate::faults::upgrades::Build;
use crate::load::coordination::Records;
use crate::load::workload::{Client, Workload};
use crate::run::parameters::Parameters;
use crate::run::phases::{Phase, replay_time};
use crate::run::plan::{Concern, Plan, stream};
use crate::run::report::Stats;
use crate::run::runner::{RunOptions, Simulation};
use crate::run::trace::{Trace, digest};

/// Virtual time is in microseconds.
pub const SECOND: u64 = 1_000_000;
pub const MILLISECOND: u64 = 1_000;
/// Without faults, the nodes must form a cluster within this time after the last start. A tenth of it is normal.
const FORMS_WITHIN: u64 = 30 * SECOND;
/// After the faults, a run must end within this time plus four replays of the log. Less than half of that is normal.
const ENDS_WITHIN: u64 = 600 * SECOND;
/// If a process is too busy to read from a connection, the packet is tried again after at most this time. Thousands of
/// packets may wait for a process that stands still.
const LINKS_READ: u64 = SECOND;
/// A busy world has about 10,000 events per virtual second. With ten times as many, it is stuck in a loop.
const EVENTS_PER_SECOND_MAX: u64 = 100_000;

pub enum Event {
    Start(usize),
    /// Runs the event loop of a process, if its next step is due.
    Step(Endpoint),
    Packet(Packet),
    Client(usize),
    /// Anything else that was planned, such as the end of a fault.
    Later(Box<dyn FnOnce(&mut World) -> Verdict>),
    Phase,
}

/// The machine of a node, with everything that outlives its processes.
pub struct Place {
    pub name: String,
    pub disk: SimDisk,
    /// The node of the last store that was found damaged.
    pub damaged: Option<NodeId>,
    pub address: SocketAddr,
    pub starts: u64,
    /// Failed starts in a row.
    pub failed_starts: u32,
    pub process: Option<Process>,
    /// The build of the state machine on this node.
    pub build: Build,
    /// How many steps of key changes this node has taken.
    pub key_steps: u64,
    /// The build with which this node was last ready.
    pub announced: Option<Build>,
    /// Whether this node has ever had the new build.
    pub was_upgraded: bool,
    pub clock: Clock,
    pub trouble: Trouble,
    pub start_planned: bool,
    /// Makes random choices about the current process, and about the pause before the next one.
    pub rng: Random,
    /// Draws durations, such as that of a disk write.
    pub timing: Random,
}

impl Place {
    /// The term that the node leads, as of its last step.
    pub fn leads(&self) -> Option<Term> {
        self.process.as_ref()?.leads
    }
}

pub struct World {
    /// All random generators of the world are derived from this number.
    pub seed: u64,
    pub parameters: Parameters,
    #[cfg(feature = "mutants")]
    pub options: RunOptions,
    pub now: u64,
    pub trace: Trace,
    pub stats: Stats,
    pub(crate) network: Network,
    pub(crate) places: Vec<Place>,
    pub(crate) checkers: Checkers,
    pub(crate) clients: Vec<Client>,
    pub(crate) phase: Phase,
    pub(crate) phase_began: u64,
    /// `Phase::Quiet`, the minute without load, is over.
    pub(crate) was_quiet: bool,
    /// The value of `applied` when the phase began.
    pub(crate) applied_before: Index,
    /// How often the configuration had changed when the present phase began.
    pub(crate) changes_before: u64,
    /// What the callers that use coordination have seen.
    pub(crate) records: Records,
    /// Whether the state machines had a deadline then.
    pub(crate) had_deadline: bool,
    /// For each place: whether it has served a write and a read in this phase.
    pub(crate) served: Vec<Served>,
    /// At some moment, all nodes knew that the cluster is formed.
    pub(crate) has_formed: bool,
    /// The highest index that any replica has applied.
    pub(crate) applied: Index,
    /// A run that lasts beyond this time counts as stuck.
    ends_before: u64,
    /// The disks are checked again when this many entries have been acknowledged.
    pub(crate) next_media_check: u64,
    /// The first command at or after this index makes every replica panic.
    pub(crate) poison_from: Option<Index>,
    /// For each place: whether it belongs to the healthy majority of `Phase::Majority`.
    pub(crate) is_core: Vec<bool>,
    /// The least number of voters that commits in `Phase::Majority`.
    pub(crate) quorum: usize,
    pub(crate) majority_until: u64,
    pub(crate) stability: Stability,
    /// Places that will not hear the leader of the majority. True: the leader will not hear them either.
    pub(crate) cut_from_leader: Vec<(usize, bool)>,
    pub(crate) workload: Box<dyn Workload>,
    pub(crate) budget: Budget,
    pub(crate) attacker: Option<Box<Attacker>>,
    pub(crate) strangers: Option<Box<Strangers>>,
    schedule: Schedule<Event>,
    /// Faults that are not scheduled yet.
    planned_faults: Vec<OneFault>,
    pub(crate) faults_until: u64,
}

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
            stats.faults.add(&place.disk.injected());
        }
        stats.time = self.now;
        stats.applied = self.workload.applied();
        stats
    }

    fn describe(&self) -> (String, Vec<String>) {
        let describe = |(at, place): (usize, &Place)| {
            let store = &self.checkers.stores[at];
            let (durable, accepted) = (store.durable_log().last().0, store.accepted_log().last().0);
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
    pub fn new(plan: Plan, workload: Box<dyn Workload>, options: RunOptions) -> Self {
        let (attacker, strangers) = (Attacker::of(&plan), Strangers::of(&plan));
        let Plan { seed, swarm: parameters, strikes: faults } = plan;
        // The attacker has a place in the network, too, and so has each node of the second cluster.
        let network_places = parameters.nodes + 1 + strangers.as_ref().map_or(0, |strangers| strangers.places());
        let network = Network::new(network_places, stream(seed, Concern::Network, 0), parameters.network);
        let places = (0..parameters.nodes)
            .map(|place| {
                let disk = SimDisk::new(stream(seed, Concern::Disk, place as u64));
                disk.set_faults(parameters.disk);
                Place {
                    name: format!("n{}", place + 1),
                    disk,
                    address: SocketAddr::from((Ipv4Addr::new(10, 0, 0, place as u8 + 1), 7_000)),
                    starts: 0,
                    failed_starts: 0,
                    damaged: None,
                    process: None,
                    build: Build::Old,
                    key_steps: 0,
                    announced: None,
                    was_upgraded: false,
                    clock: Clock::new(
                        &mut stream(seed, Concern::Clock, place as u64),
                        parameters.clock_drift,
                        parameters.clock_grain,
                        parameters.wall_apart,
                    ),
                    trouble: Trouble::default(),
                    start_planned: true,
                    rng: stream(seed, Concern::Start, (place as u64) << 32),
                    timing: stream(seed, Concern::Timing, place as u64),
                }
            })
            .collect();
        let mut world = World {
            seed,
            #[cfg(feature = "mutants")]
            options,
            now: 0,
            trace: Trace::new(options.detail),
            stats: Stats::default(),
            network,
            places,
            checkers: Checkers::new(parameters.nodes),
            // Besides the clients of the load, each node has one client that checks whether the node works.
            clients: (0..parameters.clients + parameters.nodes)
                .map(|client| Client::new(stream(seed, Concern::Client, client as u64)))
                .collect(),
            phase: Phase::Faults,
            phase_began: 0,
            was_quiet: false,
            applied_before: Index(0),
            changes_before: 0,
            records: Records::default(),
            had_deadline: false,
            next_media_check: 0,
            ends_before: u64::MAX,
            served: vec![Served::default(); parameters.nodes],
            has_formed: false,
            applied: Index(0),
            poison_from: None,
            is_core: vec![true; parameters.nodes],
            quorum: 0,
            majority_until: 0,
            stability: Stability::default(),
            cut_from_leader: Vec::new(),
            workload,
            budget: Budget::new(parameters.nodes, parameters.destroyed_max),
            attacker,
            strangers,
            schedule: Schedule::default(),
            planned_faults: Vec::new(),
            faults_until: u64::MAX,
            parameters,
        };
        world.network.faults = world.network_faults();
        world.plan(faults);
        world
    }

    fn plan(&mut self, faults: Vec<OneFault>) {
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
        let (now, bytes_max) = (self.now, self.parameters.inbox_bytes_max);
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
            self.at(at, Event::Packet(packet));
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

    pub(crate) fn at(&mut self, at: u64, event: Event) {
        self.schedule.push(at.max(self.now), event);
    }

    pub(crate) fn after(&mut self, delay: u64, event: Event) {
        self.at(self.now + delay, event);
    }

    /// Calls `next` after `delay`. The run fails if `next` finds a violation.
    pub(crate) fn try_later(&mut self, delay: u64, next: impl FnOnce(&mut World) -> Verdict + 'static) {
        self.after(delay, Event::Later(Box::new(next)));
    }

    /// Calls `next` after `delay`. Most faults end this way.
    pub(crate) fn later(&mut self, delay: u64, next: impl FnOnce(&mut World) + 'static) {
        self.try_later(delay, |world| {
            next(world);
            Ok(())
        });
    }

    /// Queues an input for the next step of a process, if it still runs.
    pub(crate) fn deliver(&mut self, endpoint: Endpoint, input: Input) {
        if let Some(process) = self.process(endpoint) {
            process.inbox_bytes += input.waiting_bytes();
            process.inbox.push_back(input);
            let at = process.busy_until;
            self.wake(endpoint, at);
        }
    }

    /// Plans a step at `at`, or later if the process is still busy then.
    pub(crate) fn wake(&mut self, endpoint: Endpoint, at: u64) {
        let now = self.now;
        let Some(process) = self.process(endpoint) else { return };
        let at = at.max(process.busy_until).max(now);
        if process.step_at.is_none_or(|planned| at < planned) {
            process.step_at = Some(at);
            self.set_alarm(endpoint);
        }
    }

    /// Schedules an event that checks whether the next step is due, unless an earlier event will do so. Most deadlines
    /// are postponed before they pass, so an event for each deadline would be wasted.
    pub(crate) fn set_alarm(&mut self, endpoint: Endpoint) {
        let Some(process) = self.process(endpoint) else { return };
        let Some(at) = process.step_at else { return };
        if process.alarms.first().is_none_or(|first| at < *first) {
            process.alarms.insert(at);
            self.at(at, Event::Step(endpoint));
        }
    }

    /// The process, if it still runs.
    pub(crate) fn process(&mut self, endpoint: Endpoint) -> Option<&mut Process> {
        self.places.get_mut(endpoint.place)?.process.as_mut().filter(|process| process.endpoint == endpoint)
    }

    /// Draws a duration in `low..=low + span`, uniformly.
    pub(crate) fn draw(&mut self, place: usize, (low, span): (u64, u64)) -> u64 {
        low + self.places[place].timing.below(span + 1)
    }
}
