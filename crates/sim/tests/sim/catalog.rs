//! Seeded runs of the catalog: three hosts follow one log that creates, writes and removes machines, through crashes,
//! snapshots, transfers and hung replicas. No row may be lost, return, or reach a later machine with the same name.
//!
//! Raft is left out, so the log is a list. The files are values, and a crash drops what is not synced.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use slimcluster_core::log::format::FORMAT_CATALOG;
use slimcluster_core::log::snapshots::{MemorySnapshots, SnapshotStore as _};
use slimcluster_core::log::storage::{Baseline, Fetched, Reply, StorageError, StorageReader};
use slimcluster_core::machine::disk::{
    Backlog, Backlogs, Bookmark, CODEC_DISK, Deferred, DiskError, DiskMachine, Fetch, Image, Incoming, Listing,
    RawBatch, Replica, UnknownFiles,
};
use slimcluster_core::machine::{
    Budget, CATALOG, CatalogCommand, CatalogMachine, Codec as _, Host, Machine, MachineEntry, MessagePack,
    ReadableCommands, SessionEntry, Unblocked, Waiting,
};
use slimcluster_core::{
    Block, Generation, GroupId, Index, Instant, LogId, MachineId, NodeId, Run, RunHeader, RunKind, SessionId, Term,
};
use slimcluster_sim::Random;

const NAMES: [&str; 4] = ["adopted", "b", "c", "d"];
const ENGINE: &str = "rows";
const SESSION: SessionId = SessionId(2);
const CATALOG_ID: MachineId = MachineId(3);
const ADOPTED_ID: u64 = 6;
/// A few commands fill a backlog, so that the replicas also read the log.
const BACKLOG_BYTES: usize = 2_000;
const ROW_BYTES: usize = 600;

/// The id of the machine that a command was meant for, and the index of the command.
type Row = (u64, u64);

#[derive(Clone, Default)]
struct State {
    bookmark: Bookmark,
    rows: Vec<Row>,
}

#[derive(Default)]
struct Files {
    label: Option<LogId>,
    state: State,
    synced: State,
    incoming: Vec<u8>,
}

/// The files of one name on one node.
#[derive(Clone, Default)]
struct Folder(Arc<Mutex<Files>>);

impl Folder {
    fn files(&self) -> MutexGuard<'_, Files> {
        self.0.lock().unwrap()
    }
}

impl DiskMachine for Folder {
    fn open(&mut self) -> Result<Bookmark, DiskError> {
        Ok(self.files().state.bookmark)
    }

    fn apply(&mut self, batch: &mut RawBatch<'_>) -> Result<(), DiskError> {
        let state = &mut self.files().state;
        while batch.apply_next(|cx, command, _| {
            assert_eq!(command.len(), ROW_BYTES);
            state.rows.push((u64::from_be_bytes(*command.first_chunk().unwrap()), cx.index().0));
            Ok::<_, DiskError>(Reply::new())
        })? {}
        state.bookmark = batch.bookmark();
        Ok(())
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        let mut files = self.files();
        files.synced = files.state.clone();
        Ok(())
    }

    fn export(&mut self) -> Result<Option<Arc<dyn Image>>, DiskError> {
        let State { bookmark, rows } = &self.files().state;
        Ok(Some(Arc::new(Encoded(serde_json::to_vec(&(bookmark.to_bytes(), rows)).unwrap()))))
    }

    fn import(&mut self) -> Result<(), DiskError> {
        let mut files = self.files();
        let (bookmark, rows): (Vec<u8>, _) = serde_json::from_slice(&std::mem::take(&mut files.incoming)).unwrap();
        files.state = State { bookmark: Bookmark::from_bytes(&bookmark)?, rows };
        files.synced = files.state.clone();
        Ok(())
    }

    fn upkeep(&mut self) -> Result<(), DiskError> {
        Ok(())
    }

    fn before_import(&mut self, last: LogId) -> Result<(), DiskError> {
        self.files().label = Some(last);
        Ok(())
    }

    fn before_first_batch(&mut self, first: LogId) -> Result<(), DiskError> {
        self.files().label = Some(first);
        Ok(())
    }

    fn remove_before(&mut self, entry: LogId, unknown: UnknownFiles) -> Result<bool, DiskError> {
        let mut files = self.files();
        let are_outdated = files.label.map_or(unknown == UnknownFiles::Remove, |known| known < entry);
        if are_outdated {
            *files = Files::default();
        }
        Ok(are_outdated)
    }
}

impl Incoming for Folder {
    fn read(&mut self, _: u64, _: usize) -> Result<Vec<u8>, DiskError> {
        Ok(Vec::new())
    }

    fn read_similar(&mut self, _: u64, _: usize) -> Option<Vec<u8>> {
        Some(Vec::new())
    }

    // An image fits into one piece.
    fn write(&mut self, _: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.files().incoming = bytes.to_vec();
        Ok(())
    }

    fn finish(&mut self, _: u64) -> Result<(), DiskError> {
        Ok(())
    }
}

struct Encoded(Vec<u8>);

impl Image for Encoded {
    fn bytes(&self) -> u64 {
        self.0.len() as u64
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        buffer.copy_from_slice(&self.0[offset as usize..][..buffer.len()]);
        Ok(())
    }
}

/// The committed entries from the index 2 on.
#[derive(Default)]
struct Log {
    runs: Mutex<Vec<Run>>,
    reads: AtomicU64,
}

impl Log {
    fn last(&self) -> u64 {
        self.runs.lock().unwrap().len() as u64 + 1
    }

    fn header(&self, kind: RunKind) -> RunHeader {
        RunHeader { first: Index(self.last() + 1), ..RunHeader::unplaced(GroupId::DEFAULT, kind, Term(1)) }
    }

    fn add(&self, run: Run) {
        self.runs.lock().unwrap().push(run);
    }

    fn announce(&self, name: &str, node: u128, machine: &dyn Machine, format: Option<u32>) {
        let entry =
            MachineEntry { name: name.to_owned(), node: NodeId(node), readable: Some(machine.readable()), format };
        self.add(Run::single(self.header(RunKind::Machine), entry.encode()));
    }

    fn command(&self, machine: MachineId, bytes: &[u8]) -> u64 {
        let header = RunHeader { machine, codec: CODEC_DISK, command_version: 1, ..self.header(RunKind::Command) };
        let block = Block { session: SESSION, first_number: header.first.0, count: 1, acked_below: header.first.0 };
        self.add(Run::commands(header, vec![block], [bytes]).unwrap());
        self.last()
    }

    fn get(&self, index: u64) -> Run {
        self.runs.lock().unwrap()[index as usize - 2].clone()
    }
}

impl StorageReader for Log {
    fn fetch(&self, group: GroupId, first: Index, _: Index, _: usize) -> Result<Fetched, StorageError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        Ok(Fetched { group, first, runs: vec![self.get(first.0)] })
    }
}

fn proxy(backlog: Arc<Backlog>) -> Deferred {
    let readable = ReadableCommands { version: 1, variants: vec!["\u{1}row".to_owned()], codecs: Vec::new() };
    Deferred::new(backlog, readable, ENGINE)
}

fn any_proxy() -> Deferred {
    proxy(Arc::new(Backlog::new(1, Box::new(|| ()))))
}

struct Slot {
    name: Arc<str>,
    backlog: Arc<Backlog>,
    replica: Replica,
    fetch: Fetch,
    /// The creation that a handle of this slot has, from the moment at which the node has caught up.
    bound: Option<u64>,
}

struct Node {
    folders: BTreeMap<Arc<str>, Folder>,
    snapshots: Arc<MemorySnapshots>,
    kept: Baseline,
    process: Process,
}

struct Process {
    host: Host,
    slots: Vec<Slot>,
    queued: u64,
    /// The end of the log at the start.
    began_at: u64,
    receiving: Option<Baseline>,
    hung: Option<&'static str>,
}

impl Process {
    fn new(snapshots: &Arc<MemorySnapshots>, kept: &Baseline, log: &Arc<Log>) -> Self {
        let mut host = Host::new(NodeId(9), Generation(1), Arc::clone(snapshots) as _, u64::MAX);
        host.share_backlogs(Arc::new(Backlogs::new(BACKLOG_BYTES)));
        host.backlogs().set_log(Some(Arc::clone(log) as _));
        host.restore(kept.clone()).unwrap();
        host.register(CATALOG, Box::new(CatalogMachine::new(1, ENGINE))).unwrap();
        Process {
            host,
            slots: Vec::new(),
            queued: kept.last.index.0,
            began_at: log.last(),
            receiving: None,
            hung: None,
        }
    }
}

impl Node {
    fn new(log: &Arc<Log>) -> Self {
        let snapshots = Arc::default();
        let kept = Baseline { last: LogId::new(Term(1), Index(1)), ..Baseline::default() };
        Node { folders: BTreeMap::new(), process: Process::new(&snapshots, &kept, log), snapshots, kept }
    }

    fn restart(&mut self, log: &Arc<Log>, rng: &mut Random) {
        for folder in self.folders.values().filter(|_| rng.chance(1, 2)) {
            let mut files = folder.files();
            files.state = files.synced.clone();
        }
        self.process = Process::new(&self.snapshots, &self.kept, log);
        // The program attaches one machine by its name.
        let name = *rng.pick(&NAMES).unwrap();
        let backlog = self.backlogs().claim(name).unwrap();
        self.attach_ordinary(name, backlog, rng);
    }

    fn backlogs(&self) -> Arc<Backlogs> {
        Arc::clone(self.process.host.backlogs())
    }

    fn attach_ordinary(&mut self, name: &str, backlog: Arc<Backlog>, rng: &mut Random) {
        self.process.host.register(name, Box::new(proxy(Arc::clone(&backlog)))).unwrap();
        self.attach(name.into(), backlog, rng);
    }

    fn attach(&mut self, name: Arc<str>, backlog: Arc<Backlog>, rng: &mut Random) {
        if backlog.set_wake(Box::new(|| ())) {
            let folder = self.folders.entry(Arc::clone(&name)).or_default();
            let replica = Replica::new(Box::new(folder.clone()), Arc::clone(&backlog), Arc::default(), rng.next());
            let fetch = Fetch::new(Arc::clone(&backlog), Box::new(folder.clone()), 1 << 19);
            self.process.slots.push(Slot { name, backlog, replica, fetch, bound: None });
        }
    }

    /// The work of `attach_stored`.
    fn attach_arrivals(&mut self, rng: &mut Random) {
        let backlogs = self.backlogs();
        if let Some(backlog) = backlogs.add_stored(NAMES[0]) {
            self.attach_ordinary(NAMES[0], backlog, rng);
        }
        if let Some(orphans) = backlogs.take_orphan_search() {
            for (name, folder) in &self.folders {
                if backlogs.may_be_orphan(&orphans, name) && folder.files().label.is_some_and(|it| it < orphans.before)
                {
                    backlogs.on_orphan(&orphans, name);
                }
            }
        }
        for (name, backlog) in backlogs.take_arrivals() {
            self.attach(name, backlog, rng);
        }
    }

    fn apply(&mut self, log: &Log, entries: u64) {
        let process = &mut self.process;
        let last = log.last().min(process.queued + entries);
        process.host.apply((process.queued + 1..=last).map(|index| log.get(index)).collect());
        process.queued = last;
        while let Some(applied) = process.host.step(Budget { entries_max: 3, bytes_max: usize::MAX }) {
            assert!(!matches!(applied.waiting, Some(Waiting::Halted(_))), "{:?}", applied.waiting);
        }
        process.host.backlogs().on_durable(Index(last));
        if process.host.applied().0 >= process.began_at {
            process.host.backlogs().on_caught_up();
        }
    }

    fn begin_snapshot(&mut self) {
        self.process.host.demand_snapshot(None);
        if self.process.receiving.is_none()
            && let Some(snapshot) = self.process.host.begin_snapshot()
            && let Some(taken) = self.process.host.end_snapshot(snapshot.write())
        {
            self.keep(taken.unwrap());
        }
    }

    fn keep(&mut self, baseline: Baseline) {
        self.snapshots.keep(baseline.last.index);
        self.kept = baseline;
    }

    fn poll_snapshots(&mut self) {
        while let Some(unblocked) = self.process.host.poll_disks() {
            match unblocked {
                Unblocked::Taken(taken) => self.keep(taken.unwrap()),
                Unblocked::Received(..) => self.install(),
            }
        }
    }

    fn install(&mut self) {
        let host = &self.process.host;
        if let Some(baseline) = self.process.receiving.take().filter(|it| it.last.index > host.applied()) {
            self.keep(baseline.clone());
            self.process.queued = self.process.queued.max(baseline.last.index.0);
            self.process.host.restore(baseline).unwrap();
        }
    }

    /// Steps one replica.
    fn work(&mut self, slot: usize, now: Instant) {
        let backlogs = self.backlogs();
        let Process { slots, hung, .. } = &mut self.process;
        let Slot { name, backlog, replica, .. } = &mut slots[slot];
        if *hung != Some(name) {
            replica.step(now);
        }
        if replica.has_ended() {
            backlogs.on_ended(name, backlog);
            slots.remove(slot);
        }
    }
}

struct World {
    rng: Random,
    log: Arc<Log>,
    nodes: Vec<Node>,
    now: Instant,
    is_in_force: bool,
    /// The id of each machine that exists.
    ids: BTreeMap<&'static str, u64>,
    /// The rows of each machine that ever existed.
    rows: BTreeMap<u64, Vec<Row>>,
    /// The number in the API tokens of each machine. All nodes must agree on it, also after a snapshot.
    identities: BTreeMap<u64, Option<u64>>,
    installed: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        let log = Arc::<Log>::default();
        let open = SessionEntry::Open { node: NodeId(1), generation: Generation(1) };
        log.add(Run::single(log.header(RunKind::Session), open.encode()));
        (1..=3).for_each(|node| log.announce(CATALOG, node, &CatalogMachine::new(1, ENGINE), None));
        (1..=3).for_each(|node| log.announce(NAMES[0], node, &any_proxy(), None));
        World {
            rng: Random::new(seed),
            nodes: (0..3).map(|_| Node::new(&log)).collect(),
            log,
            now: Instant::ZERO,
            is_in_force: false,
            ids: [(NAMES[0], ADOPTED_ID)].into(),
            rows: [(ADOPTED_ID, Vec::new())].into(),
            identities: BTreeMap::new(),
            installed: 0,
        }
    }

    fn commit(&mut self) {
        let name = *self.rng.pick(&NAMES).unwrap();
        let change = |command: CatalogCommand| self.log.command(CATALOG_ID, &MessagePack.encode(&command).unwrap());
        // A late command may name a removed machine.
        let any_id = **self.rng.pick(&Vec::from_iter(self.rows.keys())).unwrap();
        let id = self.ids.get(name).copied().filter(|_| self.rng.chance(9, 10)).unwrap_or(any_id);
        match self.rng.below(12) {
            0 if !self.is_in_force => {
                self.log.announce(CATALOG, 1, &CatalogMachine::new(1, ENGINE), Some(FORMAT_CATALOG));
                self.is_in_force = true;
            }
            0 | 1 if self.is_in_force => {
                let index = change(CatalogCommand::Create { name: name.to_owned() });
                self.rows.entry(*self.ids.entry(name).or_insert(index)).or_default();
            }
            2 if self.is_in_force => {
                change(CatalogCommand::Remove { id });
                self.ids.retain(|_, known| *known != id);
            }
            // A late announcement must not bring a machine back.
            3 if self.is_in_force => self.log.announce(name, 2, &any_proxy(), None),
            _ => {
                let index = self.log.command(MachineId(id), &[&id.to_be_bytes()[..], &[0; ROW_BYTES - 8]].concat());
                if self.ids.values().any(|known| *known == id) {
                    self.rows.get_mut(&id).unwrap().push((id, index));
                }
            }
        }
    }

    /// Offers the snapshot of a peer to a node that is behind it.
    fn send_snapshot(&mut self, to: usize, from: usize) {
        let baseline = self.nodes[from].kept.clone();
        let index = baseline.last.index;
        let Ok(snapshot) = self.nodes[from].snapshots.open(index) else { return };
        let node = &mut self.nodes[to];
        if node.process.queued < index.0 && node.process.receiving.as_ref().is_none_or(|it| it.last < baseline.last) {
            node.process.receiving = Some(baseline);
            match node.process.host.receive(index, Some((0, snapshot.read(0).unwrap()))) {
                Ok(received) if received.awaits_disk => {}
                Ok(_) => node.install(),
                // The node has not attached a machine yet.
                Err(_) => node.process.receiving = None,
            }
            self.installed += 1;
        }
    }

    fn fetch(&mut self, at: usize, slot: usize, from: usize) {
        let now = self.now;
        let Slot { name, fetch, .. } = &mut self.nodes[at].process.slots[slot];
        let (name, Some(request)) = (Arc::clone(name), fetch.request(|| now).unwrap()) else { return };
        let peer = self.nodes[from].backlogs();
        let served = || Some(peer.get(&name)?.serve(|| now, &request));
        if from != at
            && let Some(response) = peer.answer_if_removed(&name, &request).or_else(served)
        {
            self.nodes[at].process.slots[slot].fetch.on_response(|| now, &response).unwrap();
        }
    }

    fn step(&mut self, has_faults: bool) {
        self.now += Duration::from_millis(self.rng.below(200));
        let [at, other] = [(); 2].map(|()| self.rng.below(3) as usize);
        let slots = self.nodes[at].process.slots.len();
        let slot = (slots > 0).then(|| self.rng.below(slots as u64) as usize);
        let (node, rng) = (&mut self.nodes[at], &mut self.rng);
        match (rng.below(200), slot) {
            (0..=1, _) if has_faults => node.restart(&self.log, rng),
            (2..=3, _) => node.process.hung = rng.pick(&NAMES).copied().filter(|_| has_faults && rng.chance(1, 2)),
            (4..=7, _) => node.begin_snapshot(),
            (8..=13, _) if has_faults => self.send_snapshot(at, other),
            (14..=43, _) if has_faults => self.commit(),
            // The last node falls behind, so that it needs snapshots.
            (44..=63, _) if at < 2 || !has_faults || rng.chance(1, 6) => node.apply(&self.log, 1 + rng.below(12)),
            (64..=79, _) => node.attach_arrivals(rng),
            (80..=109, Some(slot)) => self.fetch(at, slot, other),
            (110.., Some(slot)) => node.work(slot, self.now),
            _ => {}
        }
        self.nodes[at].poll_snapshots();
        self.check_readers(at);
    }

    /// A handle keeps its creation, and reads only rows of that, without a gap.
    fn check_readers(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if !node.backlogs().has_caught_up() {
            return;
        }
        for Slot { name, backlog, replica, bound, .. } in &mut node.process.slots {
            let Listing::Listed(MachineId(id)) = backlog.listing() else { continue };
            assert_eq!(*bound.get_or_insert(id), id, "a handle of {name} has reached a later machine");
            let identity = backlog.identity();
            assert_eq!(*self.identities.entry(id).or_insert(identity), identity, "{name} would refuse its API tokens");
            if replica.readable_through().is_some_and(|through| through >= backlog.awaited()) {
                let rows = &node.folders[name].files().state.rows;
                assert!(self.rows[&id].starts_with(rows), "{name} with the id {id} shows {rows:?}");
            }
        }
    }

    /// The names whose files are not those of the log's end.
    fn differences(&self) -> Vec<(usize, &str)> {
        let differs = |node: &Node, name: &str| {
            let files = node.folders.get(name).map(|folder| folder.files().state.rows.clone()).unwrap_or_default();
            let is_listed = node.backlogs().get(name).is_some_and(|it| matches!(it.listing(), Listing::Listed(_)));
            let id = self.ids.get(name);
            files != id.map_or(&[][..], |id| &self.rows[id]) || self.is_in_force && is_listed != id.is_some()
        };
        let all = (0..3).flat_map(|at| NAMES.map(|name| (at, name)));
        all.filter(|(at, name)| differs(&self.nodes[*at], name)).collect()
    }
}

#[test]
fn no_row_is_lost_returns_or_reaches_a_later_machine() {
    let (mut installed, mut reads) = (0, 0);
    for seed in 0..std::env::var("CATALOG_SEEDS").map_or(400, |count| count.parse().unwrap()) {
        println!("seed {seed}");
        let mut world = World::new(seed);
        (0..3_000).for_each(|_| world.step(true));
        (0..6_000).for_each(|_| world.step(false));
        assert_eq!(world.differences(), [], "seed {seed}");
        installed += world.installed;
        reads += world.log.reads.load(Ordering::Relaxed);
    }
    assert!(installed > 100 && reads > 100, "{installed} snapshots were sent, and {reads} commands read from the log");
}

#[test]
fn a_hung_machine_holds_up_snapshots_but_no_other_machine() {
    let mut world = World::new(0);
    world.log.announce(CATALOG, 1, &CatalogMachine::new(1, ENGINE), Some(FORMAT_CATALOG));
    let create = MessagePack.encode(&CatalogCommand::Create { name: "b".to_owned() }).unwrap();
    let other = world.log.command(CATALOG_ID, &create);
    // The hung machine gets six times the size of its backlog.
    for id in [ADOPTED_ID; 20].into_iter().chain([other]) {
        world.log.command(MachineId(id), &[&id.to_be_bytes()[..], &[0; ROW_BYTES - 8]].concat());
    }
    let World { nodes, log, rng, .. } = &mut world;
    let node = &mut nodes[0];
    let mut run = |node: &mut Node| {
        for _ in 0..20 {
            node.attach_arrivals(rng);
            node.apply(log, 100);
            node.begin_snapshot();
            (0..node.process.slots.len()).for_each(|slot| node.work(slot, Instant::ZERO));
            node.poll_snapshots();
        }
        NAMES.map(|name| node.folders.get(name).map_or(0, |folder| folder.files().state.rows.len()))
    };
    node.process.hung = Some(NAMES[0]);
    assert_eq!(run(node), [0, 1, 0, 0]);
    assert!(node.backlogs().get(NAMES[0]).unwrap().has_overflowed());
    assert_eq!(node.kept.last.index, Index(1));
    node.process.hung = None;
    assert_eq!(run(node), [20, 1, 0, 0]);
    assert_eq!(node.kept.last.index.0, log.last());
}
