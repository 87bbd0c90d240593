//! The state of a world: its places, its planned events, and the parts that the other folders drive.
//!
//! The methods here create a world and plan events. All other files build on them.

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;

use slimcluster_core::io::Input;
use slimcluster_core::random::Random;
use slimcluster_core::{Index, NodeId, Term};

use super::clock::{Clock, Schedule};
use super::disk::SimDisk;
use super::network::{Endpoint, Network, Packet};
use super::node::process::Process;
use super::phase::Phase;
use crate::checkers::liveness::{Served, Stability};
use crate::checkers::{Checkers, Verdict};
use crate::faults::attacker::Attacker;
use crate::faults::budget::Budget;
use crate::faults::one_fault::OneFault;
use crate::faults::states::Harm;
use crate::faults::strangers::Strangers;
use crate::faults::trouble::Trouble;
use crate::load::coordination::Records;
use crate::load::on_disk::History;
use crate::load::pages::Model;
use crate::load::workload::{Build, Client, Workload};
use crate::run::options::RunOptions;
use crate::run::parameters::Parameters;
use crate::run::plan::{Concern, Plan, stream};
use crate::run::stats::Stats;
use crate::run::trace::Trace;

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
    /// The files of the state machine on disk, and what a fault has done to them.
    pub state_disk: SimDisk,
    pub harm: Option<Harm>,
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
    pub fn disks(&self) -> [&SimDisk; 2] {
        [&self.disk, &self.state_disk]
    }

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
    /// The observations of the callers that use coordination.
    pub(crate) records: Records,
    /// The observations of the machines on disk.
    pub(crate) notebook: History,
    pub(crate) page_model: Rc<RefCell<Model>>,
    /// Whether the state machines had a deadline then.
    pub(crate) had_deadline: bool,
    /// For each place: whether it has served a write and a read in this phase.
    pub(crate) served: Vec<Served>,
    /// At some moment, all nodes knew that the cluster is formed.
    pub(crate) has_formed: bool,
    /// The highest index that any replica has applied.
    pub(crate) applied: Index,
    /// A run that lasts beyond this time counts as stuck.
    pub(super) ends_before: u64,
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
    pub(super) schedule: Schedule<Event>,
    /// Faults that are not scheduled yet.
    pub(super) planned_faults: Vec<OneFault>,
    pub(crate) faults_until: u64,
}

impl World {
    pub fn new(plan: Plan, workload: Box<dyn Workload>, options: RunOptions) -> Self {
        let attacker = Attacker::of(&plan);
        let strangers = Strangers::of(&plan);
        let Plan { seed, swarm: parameters, strikes: faults } = plan;
        // The attacker has a place in the network, too, and so has each node of the second cluster.
        let network_places = parameters.nodes + 1 + strangers.as_ref().map_or(0, |strangers| strangers.places());
        let network = Network::new(network_places, stream(seed, Concern::Network, 0), parameters.network);
        let places = (0..parameters.nodes)
            .map(|place| {
                let disk = SimDisk::new(stream(seed, Concern::Disk, place as u64));
                let state_disk = SimDisk::new(stream(seed, Concern::Disk, 1 << 32 | place as u64));
                disk.set_faults(parameters.disk);
                state_disk.set_faults(parameters.disk);
                Place {
                    name: format!("n{}", place + 1),
                    disk,
                    state_disk,
                    harm: None,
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
            notebook: History::default(),
            page_model: Rc::default(),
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
        if process.alarms.iter().next().is_none_or(|first| at < *first) {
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
