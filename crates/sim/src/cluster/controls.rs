//! The controls of a cluster: add places, start and end processes, cut the network, and let time pass.

use std::net::{Ipv4Addr, SocketAddr};

use slimcluster_core::io::{Input, Status};
use slimcluster_core::log::storage::Recovered;
use slimcluster_core::node::Node;
use slimcluster_wal::Wal;

use super::clock::{Clock, MILLISECOND};
use super::disk::SimDisk;
use super::network::Endpoint;
use super::trouble::Trouble;
use super::{Cluster, Place, Scenario, Settings};
use crate::checkers::{Verdict, Violation};
use crate::run::plan::{Concern, stream};
use crate::run::stats::Stats;

impl<S: Scenario> Cluster<S> {
    /// Adds a place with empty disks and without a process, and returns its index.
    pub(crate) fn add_place(&mut self, settings: Settings) -> usize {
        let place = self.places.len();
        let number = place as u64;
        let stream = |concern, number| stream(self.seed, concern, number);
        let (drift, grain) = (self.parameters.clock_drift, self.parameters.clock_grain);
        self.places.push(Place {
            name: format!("n{}", place + 1),
            settings,
            disk: SimDisk::new(stream(Concern::Disk, number)),
            state_disk: SimDisk::new(stream(Concern::Disk, 1 << 32 | number)),
            address: SocketAddr::from((Ipv4Addr::new(10, 0, 0, place as u8 + 1), 7_000)),
            starts: 0,
            process: None,
            key_steps: 0,
            clock: Clock::new(&mut stream(Concern::Clock, number), drift, grain, self.parameters.wall_apart),
            trouble: Trouble::default(),
            rng: stream(Concern::Start, number << 32),
            timing: stream(Concern::Timing, number),
            notes: S::Notes::default(),
        });
        place
    }

    /// Starts a process, unless one runs. Its store must open.
    pub(crate) fn start_now(&mut self, place: usize) -> Verdict {
        if self.places[place].process.is_some() {
            return Ok(());
        }
        let endpoint = self.next_endpoint(place);
        let opened = self.open_store(place)?;
        let rng_seed = self.places[place].rng.next();
        self.launch(endpoint, opened, rng_seed)
    }

    /// Opens the store of a place without a process.
    pub(crate) fn open_store(&mut self, place: usize) -> Result<(Wal, Recovered), Violation> {
        let fresh = self.fresh_ids(place);
        let Place { disk, settings, .. } = &self.places[place];
        let opened = Wal::open(disk.mount(), self.wal_options(), settings.cluster_id, fresh);
        opened.map_err(|error| Violation::of("recovery", format!("n{} cannot open its store: {error}", place + 1)))
    }

    /// Gives a place without a process empty disks.
    pub(crate) fn empty_disks(&mut self, place: usize) {
        self.places[place].disks().into_iter().for_each(SimDisk::replace);
        self.checkers.on_replaced(place);
    }

    /// Hands an input to the process at `place`. Returns false if there is none.
    pub(crate) fn tell(&mut self, place: usize, input: Input) -> bool {
        let Some(process) = &mut self.places[place].process else { return false };
        process.is_stopping |= matches!(input, Input::Shutdown);
        process.changes +=
            u32::from(matches!(input, Input::Change { .. } | Input::HandOver { .. } | Input::Leave { .. }));
        let endpoint = process.endpoint;
        self.deliver(endpoint, input);
        true
    }

    /// Pauses the event loop of a process, and its other threads too if `whole`.
    pub(crate) fn pause_until(&mut self, place: usize, until: u64, whole: bool) {
        if let Some(process) = self.places[place].process.as_mut() {
            process.busy_until = process.busy_until.max(until);
            process.was_paused = true;
            if whole {
                process.frozen_until = process.frozen_until.max(until);
            }
        }
    }

    /// Ends a pause. Disk writes and apply work that are under way end now, too. Wake the process after this.
    pub(crate) fn thaw(&mut self, place: usize) {
        let now = self.now;
        let Some(process) = self.places[place].process.as_mut() else { return };
        let endpoint = process.endpoint;
        process.busy_until = process.busy_until.min(now);
        process.frozen_until = process.frozen_until.min(now);
        let writes = process.writing_until.is_some();
        let applies = process.applying_until.is_some();
        process.writing_until = process.writing_until.map(|_| now);
        process.applying_until = process.applying_until.map(|_| now);
        if writes {
            self.try_later(0, move |cluster| cluster.on_written(endpoint));
        }
        if applies {
            self.try_later(0, move |cluster| cluster.on_slice(endpoint));
        }
    }

    /// Ends all trouble of a place, and a pause of its process.
    pub(crate) fn cure(&mut self, place: usize) {
        self.places[place].trouble = Trouble::default();
        self.thaw(place);
        self.wake_now(place);
    }

    /// Lets the process at `place` take a step, for example because its clock has changed.
    pub(crate) fn wake_now(&mut self, place: usize) {
        self.wake(Endpoint { place, start: self.places[place].starts }, self.now);
    }

    /// Cuts the places of `side` off from the rest of `all`.
    pub(crate) fn partition(&mut self, side: &[usize], all: &[usize]) {
        for &other in all.iter().filter(|place| !side.contains(place)) {
            for &place in side {
                self.network.cut(place, other, true);
                self.network.cut(other, place, true);
            }
        }
    }

    pub(crate) fn run_for(&mut self, time: u64) -> Verdict {
        let end = self.now + time;
        while self.next_event(end)? {}
        self.set_time(end);
        Ok(())
    }

    /// Runs in steps of `every` until `is_done`. Returns the time that this took, or `None` after `limit`.
    pub(crate) fn run_until(
        &mut self,
        limit: u64,
        every: u64,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<Option<u64>, Violation> {
        let began = self.now;
        while !is_done(self) {
            if self.now >= began + limit {
                return Ok(None);
            }
            self.run_for(every)?;
        }
        Ok(Some(self.now - began))
    }

    /// Runs until nothing is `missing`. After the time `limit`, the missing thing is a violation of `goal`.
    pub(crate) fn wait(
        &mut self,
        goal: &'static str,
        limit: u64,
        missing: impl Fn(&Self) -> Option<String>,
    ) -> Verdict {
        self.run_until(limit, 100 * MILLISECOND, |cluster| missing(cluster).is_none())?;
        missing(self).map_or(Ok(()), |missing| Err(Violation::of(goal, missing)))
    }

    /// `None` while the node is down.
    pub(crate) fn node(&self, place: usize) -> Option<&Node> {
        self.places[place].process.as_ref().map(|process| &process.node)
    }

    pub(crate) fn status(&self, place: usize) -> Option<Status> {
        self.node(place).map(Node::status)
    }

    pub(crate) fn stats_so_far(&self) -> Stats {
        let mut stats = Stats { time: self.now, ..self.stats.clone() };
        stats.faults.add(self.network.injected.counts());
        self.places.iter().flat_map(Place::disks).for_each(|disk| stats.faults.add(&disk.injected()));
        stats
    }

    /// One line about each place, for the report of a failure.
    pub(crate) fn describe_places(&self) -> Vec<String> {
        let describe = |(at, place): (usize, &Place<S>)| {
            let store = &self.checkers.stores[at];
            let durable = store.durable_log().last().0;
            let accepted = store.accepted_log().last().0;
            let disk = format!("log to {accepted}, durable to {durable}, {:?}", store.durable_hard_state());
            let name = format!("n{} ({:?}, node {:?})", at + 1, place.name, store.node());
            let Some(process) = &place.process else { return format!("{name} is down; {disk}") };
            let status = process.node.status();
            let configuration = process.node.raft().map(|raft| raft.configuration());
            let drops: Vec<_> = process.node.drops().collect();
            let (address, start) = (process.address, process.endpoint.start);
            format!("{name} at {address}, start {start}: {status:?}; {configuration:?}; {disk}; dropped {drops:?}")
        };
        self.places.iter().enumerate().map(describe).collect()
    }
}
