//! The state of a cluster: its places and its planned events. All other files build on the methods here.

use std::net::SocketAddr;

use slimcluster_core::base::random::Random;
use slimcluster_core::io::Input;
use slimcluster_core::{Durability, Term};

use super::Scenario;
use super::clock::{Clock, Schedule};
use super::disk::SimDisk;
use super::network::{Endpoint, Network, Packet};
use super::node::process::Process;
use super::trouble::Trouble;
use crate::checkers::{Checkers, Verdict};
use crate::run::options::RunOptions;
use crate::run::parameters::{CLUSTER_ID, Parameters};
use crate::run::plan::{Concern, stream};
use crate::run::stats::Stats;
use crate::run::trace::Trace;

pub(super) enum Event<S: Scenario> {
    /// Runs the event loop of a process, if its next step is due.
    Step(Endpoint),
    Packet(Packet),
    /// Anything else that was planned, such as the end of a write.
    Later(Action<S>),
}

type Action<S> = Box<dyn FnOnce(&mut Cluster<S>) -> Verdict>;

/// The machine of a node, with everything that outlives its processes.
pub struct Place<S: Scenario> {
    pub name: String,
    pub settings: Settings,
    pub disk: SimDisk,
    /// The files of a state machine on disk.
    pub state_disk: SimDisk,
    pub address: SocketAddr,
    pub starts: u64,
    pub process: Option<Process<S::App>>,
    /// How many steps of key changes this node has taken.
    pub key_steps: u64,
    pub clock: Clock,
    pub trouble: Trouble,
    /// Makes random choices about the current process, and about the pause before the next one.
    pub rng: Random,
    /// Draws durations, such as that of a disk write.
    pub timing: Random,
    pub notes: S::Notes,
}

/// The options in which nodes may differ. [`Parameters`] has the others.
#[derive(Clone, Debug)]
pub struct Settings {
    pub cluster_id: &'static str,
    /// The number of founders. With 0, the node only joins.
    pub node_count: usize,
    /// The names of the founders, if the node knows them in advance.
    pub initial_names: Option<Vec<String>>,
    /// A node in memory loses its data with its process.
    pub durability: Durability,
    /// The node expects to come back with its disk.
    pub returns: bool,
    pub zone: Option<String>,
    /// Raft's timeouts and the interval of its heartbeats are this many times the defaults.
    pub timeout_factor: u32,
    pub discovery: Discovery,
}

/// The assumptions that a node may make about the answers of its discovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Discovery {
    Unknown,
    /// Each answer lists all nodes.
    Complete,
    /// The answers come from the DNS of a platform, which may be late.
    Late,
}

impl Settings {
    pub fn new(node_count: usize, durability: Durability) -> Self {
        Settings {
            cluster_id: CLUSTER_ID,
            node_count,
            initial_names: None,
            durability,
            returns: true,
            zone: None,
            timeout_factor: 1,
            discovery: Discovery::Unknown,
        }
    }
}

impl<S: Scenario> Place<S> {
    pub fn disks(&self) -> [&SimDisk; 2] {
        [&self.disk, &self.state_disk]
    }

    /// The term that the node leads, as of its last step.
    pub fn leads(&self) -> Option<Term> {
        self.process.as_ref()?.leads
    }
}

pub struct Cluster<S: Scenario> {
    /// All random generators are derived from this number.
    pub seed: u64,
    pub parameters: Parameters,
    pub options: RunOptions,
    pub now: u64,
    pub trace: Trace,
    pub stats: Stats,
    /// Draws the choices of a script.
    pub(crate) rng: Random,
    pub(crate) scenario: S,
    pub(crate) network: Network,
    pub(crate) places: Vec<Place<S>>,
    pub(crate) checkers: Checkers,
    /// The size limit for the log of each process that starts from now on.
    pub(crate) log_bytes_max: u64,
    /// The disks are checked again when this many entries have been acknowledged.
    pub(super) next_media_check: u64,
    pub(super) schedule: Schedule<Event<S>>,
}

impl<S: Scenario> Cluster<S> {
    /// The cluster has room for `places_max` places. The network has one more, for an endpoint that is no node.
    pub fn empty(seed: u64, parameters: Parameters, options: RunOptions, places_max: usize, scenario: S) -> Self {
        Cluster {
            seed,
            options,
            now: 0,
            trace: Trace::new(options.detail),
            stats: Stats::default(),
            rng: stream(seed, Concern::Act, 0),
            scenario,
            network: Network::new(places_max + 1, stream(seed, Concern::Network, 0), parameters.network),
            places: Vec::new(),
            checkers: Checkers::new(places_max),
            log_bytes_max: parameters.log_bytes_max,
            next_media_check: 0,
            schedule: Schedule::default(),
            parameters,
        }
    }

    pub(super) fn at(&mut self, at: u64, event: Event<S>) {
        self.schedule.push(at.max(self.now), event);
    }

    /// Calls `next` after `delay`. The run fails if `next` finds a violation.
    pub(crate) fn try_later(&mut self, delay: u64, next: impl FnOnce(&mut Self) -> Verdict + 'static) {
        self.at(self.now + delay, Event::Later(Box::new(next)));
    }

    /// Calls `next` after `delay`. Most faults end this way.
    pub(crate) fn later(&mut self, delay: u64, next: impl FnOnce(&mut Self) + 'static) {
        self.try_later(delay, |cluster| {
            next(cluster);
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
    pub(crate) fn process(&mut self, endpoint: Endpoint) -> Option<&mut Process<S::App>> {
        self.places.get_mut(endpoint.place)?.process.as_mut().filter(|process| process.endpoint == endpoint)
    }

    /// Draws a duration in `low..=low + span`, uniformly.
    pub(crate) fn draw(&mut self, place: usize, (low, span): (u64, u64)) -> u64 {
        low + self.places[place].timing.below(span + 1)
    }
}
