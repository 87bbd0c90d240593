//! The scenario of the scripted worlds: clients that append all the time, and discovery. A *pod* is a place of theirs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use slimcluster_core::io::{CommandKind, Commands, Event, Input, Outcome, Output, RequestId, Unchanged};
use slimcluster_core::log::storage::Identity;
use slimcluster_core::machine::disk::{Fetched, is_deferred};
use slimcluster_core::machine::{CODEC_MESSAGE_PACK, Codec as _, Host, MessagePack, Typed};
use slimcluster_core::raft::Role;
use slimcluster_core::{ClusterUuid, Durability, Index, MachineId};

use super::dns::Dns;
use super::numbers::Numbers;
use super::operator::{Faults, SwapCheck};
use super::recorder::Recorder;
use crate::checkers::Verdict;
use crate::cluster::clock::{MILLISECOND, SECOND};
use crate::cluster::network::Endpoint;
use crate::cluster::{Cluster, Discovery, Moment, Place, Scenario, Settings};
use crate::faults::sabotage::{Orders, Sabotaged};
use crate::load::on_disk::DiskCopy;
use crate::load::register_machine::{Append, Appended, Change, MACHINE, Registers};
use crate::load::workload::machine_id;
use crate::run::options::RunOptions;
use crate::run::parameters::Parameters;

/// The wall clock at the start of a script. A recovery needs a date after 2025.
pub(super) const EPOCH: u64 = 1_800_000_000 * SECOND;
const PODS_MAX: usize = 48;
/// The mean time between two writes of the clients.
const WRITE_EVERY: u64 = 100 * MILLISECOND;
/// A command does not fit into one packet.
const PADDING_BYTES: usize = 1_500;

pub(crate) type Fleet = Cluster<Script>;

#[derive(Default)]
pub(crate) struct Script {
    /// The appends that each cluster has acknowledged.
    pub(super) acknowledged: BTreeMap<ClusterUuid, BTreeSet<u64>>,
    pub(super) numbers: Numbers,
    /// The clients send nothing.
    pub(super) is_quiet: bool,
    pub(super) warnings: Vec<String>,
    /// The latest answer to a request of the operator.
    pub(super) answer: Option<Result<(), Unchanged>>,
    pub(super) recorder: Option<Recorder>,
    /// The cuts and the trouble that the random operator has caused.
    pub(super) faults: Faults,
    pub(super) swaps: Option<SwapCheck>,
    /// On a platform, this answers the pods that have no seeds.
    pub(super) dns: Option<Dns>,
    /// Each datagram counts as one packet, and each frame as two, because TCP acknowledges it.
    pub(super) packets: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Pod {
    /// Discovery returns the addresses of these pods.
    pub seeds: Vec<usize>,
    /// Discovery returns only running pods, as the DNS name of a Kubernetes service does.
    pub follows_pods: bool,
    /// The state machine of this pod has another name.
    pub runs_another_program: bool,
    /// The greatest error of a date that this pod has given an entry.
    pub worst_date: u64,
}

pub(crate) struct App {
    state: Typed<Registers>,
    machine: Option<MachineId>,
    pub orders: Arc<Orders>,
    /// The number that state machines add to their ids and tokens.
    pub recovery_base: u64,
    pub on_disk: Option<DiskCopy>,
    /// The last append that this process has acknowledged.
    pub served: u64,
    /// The read that a script waits for, its beginning, and its index once it is confirmed.
    pub read: Option<(RequestId, u64, Option<Index>)>,
}

impl Fleet {
    pub fn new(seed: u64, parameters: &Parameters, options: RunOptions) -> Self {
        // Small segments suit small logs. The other time is the default of the library.
        let parameters = Parameters { segment_bytes: 32 << 10, replace_after: 60 * SECOND, ..parameters.clone() };
        let mut fleet = Cluster::empty(seed, parameters, options, PODS_MAX, Script::default());
        fleet.later(0, Fleet::keep_writing);
        fleet
    }

    /// Adds pods that do not run yet.
    pub(super) fn add(&mut self, count: usize, node_count: usize, durability: Durability, pod: &Pod) -> Vec<usize> {
        let discovery = if self.scenario.dns.is_some() { Discovery::Late } else { Discovery::Complete };
        let add = |_| {
            let place = self.add_place(Settings { discovery, ..Settings::new(node_count, durability) });
            self.places[place].name = format!("p{place}");
            self.places[place].notes = pod.clone();
            self.places[place].clock.set_date(EPOCH);
            self.network.idle_hosts.push(self.places[place].address);
            place
        };
        (0..count).map(add).collect()
    }

    /// Adds pods with the settings of `model`.
    pub(super) fn add_like(&mut self, count: usize, model: usize) -> Vec<usize> {
        let Place { settings, notes, .. } = &self.places[model];
        self.add(count, settings.node_count, settings.durability, &notes.clone())
    }

    /// Starts each pod that is down, at a random time within `within`.
    pub(super) fn start(&mut self, pods: &[usize], within: u64) {
        for &pod in pods {
            if self.node(pod).is_none() {
                let delay = self.rng.below(within + 1);
                self.try_later(delay, move |fleet| fleet.start_now(pod));
            }
        }
    }

    /// Ends the process, and deletes its data.
    pub(super) fn wipe(&mut self, pod: usize) -> Verdict {
        self.crash(pod, false).map(|()| self.empty_disks(pod))
    }

    /// Lets a random time of up to `time` pass.
    pub(super) fn pause(&mut self, time: u64) -> Verdict {
        let time = self.rng.below(time);
        self.run_for(time)
    }

    pub(super) fn app(&self, pod: usize) -> Option<&App> {
        self.places[pod].process.as_ref().map(|process| &process.app)
    }

    pub(super) fn uuid(&self, pod: usize) -> Option<ClusterUuid> {
        self.status(pod)?.uuid
    }

    /// The appends that this pod has applied, in their order. The lines of a machine on disk follow.
    pub(super) fn appends(&self, pod: usize) -> Vec<u64> {
        let Some(App { state, on_disk, .. }) = self.app(pod) else { return Vec::new() };
        let appends = state.read(|state| state.order.iter().map(|appended| appended.id).collect::<Vec<_>>());
        appends.into_iter().chain(on_disk.iter().map(DiskCopy::ids)).flatten().collect()
    }

    /// Sends an append, if the pod can take one. The number of the request is that of the append.
    pub(super) fn append(&mut self, pod: usize) {
        let id = self.stats.operations + 1;
        let Some(App { machine: Some(machine), on_disk, .. }) = self.app(pod) else { return };
        let append = Append { appended: Appended { key: 0, id }, padding: vec![0; PADDING_BYTES], note: None };
        let command = MessagePack.encode(&Change::Append(append)).unwrap_or_default();
        let kind = CommandKind { machine: *machine, codec: CODEC_MESSAGE_PACK, version: 1 };
        let line = on_disk.as_ref().filter(|_| id.is_multiple_of(2)).and_then(|copy| copy.command(id));
        self.stats.operations = id;
        self.tell(
            pod,
            Input::Submit { request: RequestId(id), commands: line.unwrap_or(Commands::one(kind, &command)) },
        );
    }

    fn keep_writing(&mut self) {
        let pause = self.rng.below(2 * WRITE_EVERY);
        self.later(pause, Fleet::keep_writing);
        (0..self.places.len()).for_each(|pod| self.fetch_image(pod));
        let is_open = |pod: &usize| !self.scenario.is_quiet && self.app(*pod).is_some_and(|app| app.machine.is_some());
        let open: Vec<usize> = (0..self.places.len()).filter(is_open).collect();
        self.rng.pick(&open).into_iter().for_each(|&pod| self.append(pod));
    }

    /// A machine on disk that needs an image takes all pieces that a random pod of its cluster gives it.
    fn fetch_image(&mut self, pod: usize) {
        if self.app(pod).and_then(|app| app.on_disk.as_ref()?.backlog.wanted()).is_none() {
            return;
        }
        let peer = self.rng.below(self.places.len() as u64) as usize;
        let is_reached = self.uuid(peer) == self.uuid(pod) && !self.network.is_cut_between(pod, peer);
        let Place { process: Some(process), clock, .. } = &self.places[peer] else { return };
        let time = process.time(clock, self.now);
        let sender = process.app.on_disk.as_ref().map(|copy| Arc::clone(&copy.backlog));
        let copy = self.places[pod].process.as_mut().and_then(|process| process.app.on_disk.as_mut());
        let (true, Some(sender), Some(copy)) = (is_reached, sender, copy) else { return };
        while let Ok(Some(request)) = copy.fetch.request(|| time)
            && let Ok(Fetched::Piece { .. }) = copy.fetch.on_response(|| time, &sender.serve(|| time, &request))
        {
        }
    }

    /// The machine on disk takes no time.
    fn step_replica(&mut self, endpoint: Endpoint) {
        let Place { process: Some(process), clock, .. } = &mut self.places[endpoint.place] else { return };
        let time = process.time(clock, self.now);
        let Some(copy) = &mut process.app.on_disk else { return };
        if std::iter::from_fn(|| copy.replica.step(time)).count() > 0 {
            let inputs: Vec<Input> = std::iter::from_fn(|| process.host.poll_disks()).map(Input::from).collect();
            inputs.into_iter().for_each(|input| self.deliver(endpoint, input));
            self.start_applying(endpoint);
        }
    }

    fn answer_discovery(&mut self, endpoint: Endpoint) {
        let Pod { seeds, follows_pods, .. } = &self.places[endpoint.place].notes;
        let listed =
            seeds.iter().map(|seed| &self.places[*seed]).filter(|seed| !follows_pods || seed.process.is_some());
        let found = match &self.scenario.dns {
            Some(dns) if seeds.is_empty() => dns.answer(self.now, &mut self.rng),
            _ => listed.map(|seed| seed.address).collect(),
        };
        self.deliver(endpoint, Input::Discovered(found));
    }

    fn on_submitted(&mut self, endpoint: Endpoint, request: RequestId, outcomes: &[Outcome]) -> Verdict {
        let [Outcome::Committed { id, index, reply }] = outcomes else { return Ok(()) };
        if !is_deferred(reply) {
            self.check_acknowledged(endpoint, (*id, *index), reply)?;
        }
        self.stats.acknowledged += 1;
        let Some(process) = &mut self.places[endpoint.place].process else { return Ok(()) };
        process.app.served = process.app.served.max(request.0);
        let status = process.node.status();
        let Some(uuid) = status.uuid else { return Ok(()) };
        self.scenario.acknowledged.entry(uuid).or_default().insert(request.0);
        let Some(leader) = status.leader else { return Ok(()) };
        let numbers =
            [("term", leader.term.0), ("session", id.session.0), ("token", process.app.recovery_base + index.0)];
        numbers.into_iter().try_for_each(|(kind, number)| self.scenario.numbers.on_seen(uuid, kind, number))
    }
}

impl Scenario for Script {
    type Notes = Pod;
    type App = App;

    fn new_app(fleet: &mut Fleet, at: Endpoint, host: &mut Host, _: &Identity) -> Result<App, String> {
        let Place { notes, address, state_disk, rng, .. } = &mut fleet.places[at.place];
        fleet.scenario.dns.iter_mut().for_each(|dns| dns.on_start(fleet.now, *address));
        let state = Typed::new();
        let orders = Arc::default();
        let machine = Sabotaged::new(Box::new(state.clone()), Arc::clone(&orders), fleet.checkers.effects(at));
        let name = if notes.runs_another_program { "another program" } else { MACHINE };
        host.register(name, Box::new(machine)).map_err(|error| error.to_string())?;
        if notes.runs_another_program {
            fleet.checkers.expect_lone_halt(at);
        }
        let on_disk =
            fleet.parameters.has_disk_machine.then(|| DiskCopy::new(host, state_disk, &fleet.parameters, rng.fork(1)));
        Ok(App { state, machine: None, orders, recovery_base: 0, on_disk: on_disk.transpose()?, served: 0, read: None })
    }

    fn on_output(fleet: &mut Fleet, at: Endpoint, output: &Output) -> Verdict {
        Recorder::on_output(fleet, at, output);
        let Place { process: Some(process), settings, notes, .. } = &mut fleet.places[at.place] else { return Ok(()) };
        match output {
            Output::Datagram { .. } => fleet.scenario.packets += 1,
            Output::Frame { .. } => fleet.scenario.packets += 2,
            Output::Discover => {
                let delay = fleet.rng.below(50 * MILLISECOND);
                fleet.later(delay, move |fleet| fleet.answer_discovery(at));
            }
            Output::Write(write) if process.node.raft().is_some_and(|raft| raft.role() == Role::Leader) => {
                let errors = write.runs.iter().map(|run| run.header().wall_time.0.abs_diff(EPOCH + fleet.now));
                notes.worst_date = errors.fold(notes.worst_date, u64::max);
            }
            Output::Durable(index) => process.app.on_disk.iter().for_each(|copy| copy.backlogs.on_durable(*index)),
            Output::Submitted { request, outcomes } => fleet.on_submitted(at, *request, outcomes)?,
            Output::ReadReady { request, index: Ok(index) } => {
                if let Some((_, began, confirmed)) = process.app.read.as_mut().filter(|read| read.0 == *request) {
                    *confirmed = Some(*index);
                    let began = *began;
                    fleet.check_read_index(at.place, began, *index, false)?;
                }
            }
            Output::Changed { result, .. } => fleet.scenario.answer = Some(result.clone()),
            Output::Tenure(tenure) => {
                process.tenure = *tenure;
                if tenure.is_some_and(|tenure| tenure.is_ending) {
                    fleet.deliver(at, Input::TasksEnded);
                }
            }
            Output::Event(Event::Warning(text)) => fleet.scenario.warnings.push(text.clone()),
            // The process ends, and its supervisor starts it again. On a disk, it would only stop again.
            Output::Event(Event::ConsensusStopped(_)) if settings.durability == Durability::Ephemeral => {
                fleet.try_later(0, move |fleet| {
                    fleet.crash(at.place, false).map(|()| fleet.start(&[at.place], 10 * SECOND))
                });
            }
            Output::Stopped => {
                fleet.try_later(0, move |fleet| fleet.end_writing(at).and_then(|_| fleet.crash(at.place, false)))
            }
            _ => {}
        }
        Ok(())
    }

    fn on_moment(fleet: &mut Fleet, at: Endpoint, moment: Moment<'_>) -> Verdict {
        let Some(process) = &mut fleet.places[at.place].process else { return Ok(()) };
        match moment {
            Moment::Arrives { arrival, .. } => {
                fleet.scenario.recorder.iter_mut().for_each(|recorder| recorder.on_arrival(at.place, arrival));
            }
            Moment::Stepped => {
                fleet.step_replica(at);
                Recorder::on_step(fleet, at.place);
                SwapCheck::on_step(fleet, at.place)?;
            }
            Moment::Applied(applied) => {
                let app = &mut process.app;
                app.machine = machine_id(applied, MACHINE).or(app.machine);
                app.recovery_base = applied.builds.as_ref().map_or(app.recovery_base, |builds| builds.era.base);
                app.on_disk.iter_mut().for_each(|copy| copy.on_applied(applied));
            }
            Moment::Ends => fleet.scenario.dns.iter_mut().for_each(|dns| dns.on_end(fleet.now, process.address)),
            _ => {}
        }
        Ok(())
    }
}
