//! The members of a simulated cluster that runs only SWIM, the network between them, and the clock.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use slimcluster_core::base::random::Random;
use slimcluster_core::base::types::StoreId;
use slimcluster_core::io::{Input, Meta, Output};
use slimcluster_core::log::storage::{Identity, LogSummary, Phase, Recovered};
use slimcluster_core::node::{Membership, Node, NodeOptions};
use slimcluster_core::wire::cluster_tag;
use slimcluster_core::{Generation, HardState, Instant, NodeId, Nonce, WallTime, swim};

use super::talk::Talk;
use crate::checkers::swim::{Claims, ProcessState, Subject, Verdicts};
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{MILLISECOND, Schedule};
use crate::cluster::network::{Arrival, Endpoint, Network, Packet};
use crate::run::options::RunOptions;
use crate::run::parameters::CLUSTER_ID;
use crate::run::plan::{Concern, Plan, stream};
use crate::run::stats::Stats;
use crate::run::trace::{Trace, TraceEvent, digest};

/// The time that discovery takes.
const DISCOVERY: u64 = MILLISECOND;
/// The number of datagrams that are kept for replays: a few seconds of traffic in the largest cluster.
const RECORDED_MAX: usize = 512;
/// A restarting member announces that it returns within this time.
pub(super) const RESTART_WITHIN: Duration = Duration::from_secs(60);

enum Event {
    Packet(Packet),
    /// The member has reached its deadline, or the end of a pause.
    Wake(Endpoint),
    Discovered(Endpoint),
    /// A member sends messages.
    Talk,
}

/// A member: its identity, its past, and its process if it runs.
pub(super) struct Seat {
    pub(super) id: NodeId,
    pub(super) address: SocketAddr,
    pub(super) process: ProcessState,
    pub(super) meta: Meta,
    pub(super) node: Option<Node>,
    pub(super) started: u64,
    /// The only address that discovery returns to this member.
    seed: Option<SocketAddr>,
    pub(super) starts: u64,
    inbox: VecDeque<Input>,
    wake_at: Option<u64>,
    /// The member is paused until this time. `u64::MAX`: it has stopped and does nothing more.
    pub(super) frozen_until: u64,
    rng: Random,
}

pub struct Cluster {
    pub(super) plan: Plan,
    pub(super) swim: swim::Options,
    /// The virtual time in microseconds.
    pub now: u64,
    pub trace: Trace,
    pub stats: Stats,
    pub(super) network: Network,
    pub(super) seats: Vec<Seat>,
    pub(super) verdicts: Verdicts,
    /// Datagrams that were sent, the oldest first.
    pub(super) recorded: VecDeque<(SocketAddr, Bytes)>,
    pub(super) claims: Claims,
    pub(super) talk: Talk,
    schedule: Schedule<Event>,
}

impl Cluster {
    pub fn new(plan: &Plan, options: RunOptions) -> Self {
        let seed = plan.seed;
        let parameters = &plan.swarm;
        // Seat 0 is for the first member, through which the others join. Each act may add one new member.
        let seats = parameters.members + 1 + parameters.acts.len();
        let network = Network::new(seats, stream(seed, Concern::Network, 0), parameters.network);
        let seats: Vec<Seat> = (0..seats).map(|seat| Seat::new(seed, seat)).collect();
        let mut swim = if parameters.quick_swim { swim::Options::local() } else { swim::Options::lan() };
        swim.suspicion_mult *= if parameters.patient_swim { 2 } else { 1 };
        let mut schedule = Schedule::default();
        if parameters.has_messages {
            schedule.push(0, Event::Talk);
        }
        Cluster {
            swim,
            now: 0,
            trace: Trace::new(options.detail),
            stats: Stats::default(),
            network,
            seats,
            verdicts: Verdicts::default(),
            recorded: VecDeque::new(),
            claims: Claims::default(),
            talk: Talk::new(stream(seed, Concern::Member, u64::MAX)),
            schedule,
            plan: plan.clone(),
        }
    }

    /// Returns every member that has ever started. The checker of views needs them.
    pub(super) fn subjects(&self) -> Vec<Subject<'_>> {
        let seats = self.seats.iter().filter(|seat| seat.starts > 0);
        seats.map(Seat::subject).collect()
    }

    /// Returns the seats of all running members.
    pub(super) fn up(&self) -> Vec<usize> {
        (0..self.seats.len()).filter(|seat| self.seats[*seat].node.is_some()).collect()
    }

    /// Returns the address of the oldest member. Starting members ask it first, because newer ones may know no others.
    fn oldest(&self) -> Option<SocketAddr> {
        let oldest = self.up().into_iter().min_by_key(|seat| self.seats[*seat].started);
        oldest.map(|oldest| self.seats[oldest].address)
    }

    /// From now on, discovery returns a running member.
    pub(super) fn find_each_other(&mut self) {
        let found = self.oldest();
        self.seats.iter_mut().for_each(|seat| seat.seed = found);
    }

    pub(super) fn start(&mut self, seat: usize) -> Verdict {
        let now = self.now;
        let codecs = &self.plan.swarm.codecs;
        let swim = self.swim.clone();
        let found = self.oldest();
        let Seat { id, address, starts, rng, meta, seed, .. } = &mut self.seats[seat];
        *seed = found;
        *starts += 1;
        let endpoint = Endpoint { place: seat, start: *starts };
        let identity = Identity {
            node: *id,
            store: StoreId(1),
            cluster_id: CLUSTER_ID.to_owned(),
            generation: Generation(*starts),
            phase: Phase::Fresh,
            abandoned: Vec::new(),
        };
        let hard_state = HardState::default();
        let log = LogSummary::default();
        let recovered = Recovered {
            identity,
            hard_state,
            log,
            tail: Vec::new(),
            snapshots: Vec::new(),
            damaged: Vec::new(),
            peers: Vec::new(),
        };
        let options = NodeOptions {
            name: format!("m{seat}"),
            address: *address,
            meta: meta.clone(),
            codec: codecs.get(seat).copied().unwrap_or_default(),
            nonce: Nonce(rng.next()),
            membership: Membership::Swim(swim),
            announce: false,
            consensus: None,
            strangers_max: 256,
            returns: true,
            restart_within: RESTART_WITHIN,
            zone: None,
        };
        let rng_seed = rng.next();
        let address = *address;
        self.trace
            .event(now, TraceEvent::Started, [seat as u64, endpoint.start], || format!("m{seat} starts at {address}"));
        let node = Node::new(options, recovered, rng_seed, Instant::ZERO);
        let node = node.map_err(|reason| Violation::of("recovery", reason))?;
        let member = &mut self.seats[seat];
        member.node = Some(node);
        member.started = now;
        member.process = ProcessState::Up;
        member.frozen_until = 0;
        member.wake_at = None;
        member.inbox.clear();
        self.stats.starts += 1;
        self.verdicts.returns(self.seats[seat].id);
        self.network.listen(address, endpoint);
        self.step(endpoint)
    }

    /// Ends the process of a member. The others must learn its new state, `process`.
    pub(super) fn end(&mut self, seat: usize, process: ProcessState) {
        let endpoint = self.endpoint(seat);
        self.trace.event(self.now, TraceEvent::Ended, [seat as u64, 0], || format!("m{seat} ends: {process:?}"));
        self.seats[seat].node = None;
        self.seats[seat].process = process;
        self.stats.crashes += 1;
        self.claims.on_ended(endpoint);
        self.network.process_ended(self.now, endpoint, false);
    }

    /// Hands an input to a member, which takes a step immediately.
    pub(super) fn tell(&mut self, seat: usize, input: Input) -> Verdict {
        let endpoint = self.endpoint(seat);
        self.seats[seat].inbox.push_back(input);
        self.step(endpoint)
    }

    pub(super) fn freeze(&mut self, seat: usize, time: u64) {
        let endpoint = self.endpoint(seat);
        let until = self.now + time;
        self.seats[seat].frozen_until = until;
        self.at(until, Event::Wake(endpoint));
    }

    /// A datagram arrives at a member. It seems to come from `from`.
    pub(super) fn inject(&mut self, from: SocketAddr, seat: usize, bytes: Bytes) {
        let to = self.seats[seat].address;
        self.at(self.now, Event::Packet(Packet::Datagram { from, from_place: seat, to, bytes }));
    }

    pub(super) fn run_until(&mut self, end: u64) -> Verdict {
        while let Some((at, event)) = self.next_event(end) {
            self.now = at;
            self.network.now = at;
            self.stats.events += 1;
            match event {
                Event::Packet(packet) => self.on_packet(packet)?,
                Event::Wake(endpoint) => self.step(endpoint)?,
                Event::Talk => {
                    let pause = self.let_one_talk()?;
                    self.at(at + pause, Event::Talk);
                }
                Event::Discovered(endpoint) => {
                    let seeds = self.seats[endpoint.place].seed.into_iter().collect();
                    self.hand(endpoint, Input::Discovered(seeds))?;
                }
            }
        }
        self.now = end;
        Ok(())
    }

    fn next_event(&mut self, end: u64) -> Option<(u64, Event)> {
        for (at, packet) in self.network.take_sent() {
            self.schedule.push(at.max(self.now), Event::Packet(packet));
        }
        self.schedule.pop(end)
    }

    fn on_packet(&mut self, packet: Packet) -> Verdict {
        let Some((endpoint, arrival)) = self.network.arrive(self.now, packet) else { return Ok(()) };
        if let Arrival::Datagram(from, bytes) = &arrival {
            self.trace.event(self.now, TraceEvent::Arrival, [endpoint.place as u64, digest(bytes)], || {
                format!("m{} <- datagram of {} bytes from {from}", endpoint.place, bytes.len())
            });
        }
        self.hand(endpoint, arrival.into_input())
    }

    fn hand(&mut self, endpoint: Endpoint, input: Input) -> Verdict {
        if self.endpoint(endpoint.place) == endpoint {
            self.seats[endpoint.place].inbox.push_back(input);
        }
        self.step(endpoint)
    }

    /// Executes one step of a member's event loop, unless the member is paused.
    fn step(&mut self, endpoint: Endpoint) -> Verdict {
        let now = self.now;
        if self.endpoint(endpoint.place) != endpoint || self.seats[endpoint.place].frozen_until > now {
            return Ok(());
        }
        let Seat { node, inbox, started, id, .. } = &mut self.seats[endpoint.place];
        let Some(node) = node.as_mut() else { return Ok(()) };
        let time = Instant::from_micros(now - *started);
        node.begin_turn(time, WallTime(0));
        inbox.drain(..).for_each(|input| node.handle(input));
        node.end_turn();
        let id = *id;
        let mut outputs = Vec::new();
        outputs.extend(std::iter::from_fn(|| node.poll_output()));
        outputs.into_iter().try_for_each(|output| self.on_output(endpoint, id, output))?;
        self.plan_wake(endpoint);
        Ok(())
    }

    fn on_output(&mut self, endpoint: Endpoint, id: NodeId, output: Output) -> Verdict {
        let place = endpoint.place;
        match output {
            Output::Datagram { to, bytes } => {
                self.trace.event(self.now, TraceEvent::Datagram, [place as u64, digest(&bytes)], || {
                    format!("m{place} -> datagram of {} bytes to {to}", bytes.len())
                });
                self.claims.on_datagram(endpoint, cluster_tag(CLUSTER_ID), &bytes)?;
                let from = self.seats[place].address;
                if self.recorded.len() == RECORDED_MAX {
                    self.recorded.pop_front();
                }
                self.recorded.push_back((from, bytes.clone()));
                self.stats.datagrams += 1;
                self.network.send_datagram(self.now, place, from, to, bytes);
            }
            Output::Discover => self.at(self.now + DISCOVERY, Event::Discovered(endpoint)),
            Output::Event(event) => {
                self.trace
                    .event(self.now, TraceEvent::OtherOutput, [place as u64, 0], || format!("m{place}: {event:?}"));
                self.verdicts.on_event(id, &event)?;
            }
            Output::Connect { link, to } => self.network.connect(self.now, endpoint, link, to),
            Output::Frame { link, lane, bytes } => self.network.send_frame(self.now, endpoint, link, lane, bytes),
            Output::Close(link) => self.network.close(self.now, endpoint, link),
            Output::Message(output) => {
                if let Some(answer) = self.on_message(endpoint, output)? {
                    self.seats[place].inbox.push_back(Input::Message(answer));
                    self.at(self.now, Event::Wake(endpoint));
                }
            }
            Output::Stopped => self.seats[place].frozen_until = u64::MAX,
            _ => {}
        }
        Ok(())
    }

    fn plan_wake(&mut self, endpoint: Endpoint) {
        let seat = &mut self.seats[endpoint.place];
        let deadline = seat.node.as_ref().and_then(Node::poll_timeout);
        let Some(at) = deadline.map(|deadline| (seat.started + deadline.as_micros()).max(self.now)) else { return };
        if seat.wake_at.is_none_or(|planned| at < planned || planned <= self.now) {
            seat.wake_at = Some(at);
            self.at(at, Event::Wake(endpoint));
        }
    }

    fn at(&mut self, at: u64, event: Event) {
        self.schedule.push(at.max(self.now), event);
    }

    pub(super) fn endpoint(&self, seat: usize) -> Endpoint {
        Endpoint { place: seat, start: self.seats[seat].starts }
    }
}

impl Seat {
    fn new(seed: u64, seat: usize) -> Self {
        let mut rng = stream(seed, Concern::Member, seat as u64);
        Seat {
            id: NodeId(rng.next_u128()),
            address: SocketAddr::from((Ipv4Addr::new(10, 1, 0, seat as u8 + 1), 7_000)),
            process: ProcessState::Up,
            meta: Meta::default(),
            node: None,
            started: 0,
            seed: None,
            starts: 0,
            inbox: VecDeque::new(),
            wake_at: None,
            frozen_until: 0,
            rng,
        }
    }

    /// Whether the process has stopped cleanly and only waits for its end.
    pub(super) fn is_stopped(&self) -> bool {
        self.frozen_until == u64::MAX
    }

    pub(super) fn subject(&self) -> Subject<'_> {
        Subject { id: self.id, process: self.process, node: self.node.as_ref(), started: self.started }
    }
}
