//! One node with a host, a replica and a machine whose files are a value, and a log made by hand.

use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use bytes::Bytes;
use serde::Serialize;

use crate::log::snapshots::MemorySnapshots;
use crate::log::storage::{Baseline, Reply};
use crate::machine::disk::*;
use crate::machine::*;
use crate::*;

pub const NAME: &str = "list";
pub const OWNER: NodeId = NodeId(1);
pub const ALL: Budget = Budget { entries_max: usize::MAX, bytes_max: usize::MAX };
const MACHINE: MachineId = MachineId(3);
const SESSION: SessionId = SessionId(2);

#[derive(Serialize, Debug, PartialEq)]
pub struct Added(pub u8);

impl StateEvent for Added {}

/// The state of the machine, and the orders of the test.
#[derive(Default)]
pub struct Files {
    pub upkeep_error: Option<DiskError>,
    pub list: Vec<u8>,
    pub bookmark: Bookmark,
    /// The next batch fails with this error after its last command.
    pub error: Option<DiskError>,
    pub rewinds: bool,
    pub panics: bool,
    /// The machine adds this to each value, so it is not deterministic.
    pub bias: u8,
    /// The next image calls this when it is dropped.
    pub on_drop: Option<Box<dyn Fn() + Send + Sync>>,
}

struct List(Arc<Mutex<Files>>);

impl DiskMachine for List {
    fn open(&mut self) -> Result<Bookmark, DiskError> {
        Ok(self.0.lock().unwrap().bookmark)
    }

    fn apply(&mut self, batch: &mut RawBatch<'_>) -> Result<(), DiskError> {
        let panics = self.0.lock().unwrap().panics;
        assert!(!panics, "told to");
        let mut files = self.0.lock().unwrap();
        let (mut added, bias) = (Vec::new(), files.bias);
        for _ in 0..=u8::from(files.rewinds) {
            batch.rewind();
            added.clear();
            while batch.apply_next(|cx, command, digest| {
                let value = command[0] + bias;
                added.push(value);
                digest.add(&[value]);
                cx.emit(Added(value));
                Ok(Reply::from([&[value][..], &cx.rng().next().to_le_bytes()].concat()))
            })? {}
        }
        files.error.take().map_or(Ok(()), Err)?;
        files.list.extend(added);
        files.bookmark = batch.bookmark();
        Ok(())
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        Ok(())
    }

    fn export(&mut self) -> Result<Option<Arc<dyn Image>>, DiskError> {
        let mut files = self.0.lock().unwrap();
        Ok(Some(Arc::new(Copied(files.list.clone(), files.on_drop.take()))))
    }

    fn import(&mut self) -> Result<(), DiskError> {
        unreachable!("the simulator tests transfers")
    }

    fn upkeep(&mut self) -> Result<(), DiskError> {
        self.0.lock().unwrap().upkeep_error.clone().map_or(Ok(()), Err)
    }
}

struct Copied(Vec<u8>, Option<Box<dyn Fn() + Send + Sync>>);

impl Image for Copied {
    fn bytes(&self) -> u64 {
        self.0.len() as u64
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        buffer.copy_from_slice(&self.0[offset as usize..][..buffer.len()]);
        Ok(())
    }
}

impl Drop for Copied {
    fn drop(&mut self) {
        self.1.iter().for_each(|on_drop| on_drop());
    }
}

pub struct Rig {
    pub host: Host,
    pub snapshots: Arc<MemorySnapshots>,
    pub backlog: Arc<Backlog>,
    pub replica: Replica,
    pub journal: Arc<RwLock<Journal>>,
    pub now: Instant,
    files: Arc<Mutex<Files>>,
    /// The last entry of the log.
    last: Index,
}

impl Rig {
    /// A node whose log has a session, and names the machine. The machine is not registered yet.
    pub fn unregistered(snapshots: Arc<MemorySnapshots>) -> Self {
        let mut host = Host::new(OWNER, Generation(1), snapshots.clone(), u64::MAX);
        host.restore(Baseline { last: id(1), ..Baseline::default() }).unwrap();
        let (backlog, files) = (Arc::new(Backlog::new(1 << 20, Box::new(|| {}))), Arc::<Mutex<Files>>::default());
        backlog.on_durable(Index(u64::MAX));
        let journal = Arc::default();
        let replica = Replica::new(Box::new(List(Arc::clone(&files))), Arc::clone(&backlog), Arc::clone(&journal), 0);
        let mut rig = Rig { host, snapshots, backlog, replica, journal, now: Instant::ZERO, files, last: Index(1) };
        rig.single(RunKind::Session, SessionEntry::Open { node: OWNER, generation: Generation(1) }.encode());
        rig.announce(OWNER, on_disk(""));
        rig
    }

    pub fn new() -> Self {
        let mut rig = Rig::unregistered(Arc::default());
        rig.register().unwrap();
        rig
    }

    pub fn register(&mut self) -> Result<(), MachineError> {
        self.host.register(NAME, Box::new(Deferred::new(Arc::clone(&self.backlog), in_memory(), "")))
    }

    pub fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock().unwrap()
    }

    pub fn announce(&mut self, node: NodeId, readable: ReadableCommands) {
        let entry = MachineEntry { name: NAME.to_owned(), node, readable: Some(readable), format: None };
        self.single(RunKind::Machine, entry.encode());
    }

    fn single(&mut self, kind: RunKind, payload: Bytes) {
        self.last = self.last.next();
        let header = RunHeader { first: self.last, ..RunHeader::unplaced(GroupId::DEFAULT, kind, Term(1)) };
        self.host.apply(vec![Run::single(header, payload)]);
    }

    /// Lets the host take a command.
    pub fn submit(&mut self, codec: u8, value: u8) -> Applied {
        self.submit_bytes(codec, &[value])
    }

    pub fn submit_bytes(&mut self, codec: u8, bytes: &[u8]) -> Applied {
        self.last = self.last.next();
        self.host.apply(vec![command(self.last, codec, bytes)]);
        self.host.step(ALL).unwrap()
    }

    pub fn add(&mut self, values: &[u8]) {
        values.iter().for_each(|value| drop(self.submit(CODEC_DISK, *value)));
    }

    /// Lets the replica work until it has nothing to do.
    pub fn work(&mut self) -> Vec<Answer> {
        std::iter::from_fn(|| self.replica.step(self.now)).flat_map(|step| step.answers).collect()
    }

    /// Writes a snapshot, which counts once the replica has synced.
    pub fn snapshot(&mut self) -> Baseline {
        self.host.demand_snapshot(None);
        let written = self.host.begin_snapshot().unwrap().write();
        self.host.end_snapshot(written).map(Result::unwrap).unwrap_or_else(|| {
            self.work();
            match self.host.poll_disks() {
                Some(Unblocked::Taken(Ok(baseline))) => baseline,
                other => panic!("{other:?}"),
            }
        })
    }

    pub fn events(&self) -> Vec<u8> {
        let (journal, mut seen) = (self.journal.read().unwrap(), Place::default());
        std::iter::from_fn(|| journal.next::<Added>(&mut seen).unwrap()).map(|added| added.0).collect()
    }
}

pub fn command(index: Index, codec: u8, bytes: &[u8]) -> Run {
    let unplaced = RunHeader::unplaced(GroupId::DEFAULT, RunKind::Command, Term(1));
    let header = RunHeader { first: index, machine: MACHINE, codec, command_version: 1, ..unplaced };
    let block = Block { session: SESSION, first_number: index.0, count: 1, acked_below: 1 };
    Run::commands(header, vec![block], [bytes]).unwrap()
}

pub fn id(index: u64) -> LogId {
    LogId::new(Term(1), Index(index))
}

pub fn in_memory() -> ReadableCommands {
    ReadableCommands::of::<u8>(1)
}

pub fn on_disk(engine: &str) -> ReadableCommands {
    with_variants(engine, &[])
}

pub fn with_variants(engine: &str, variants: &[&str]) -> ReadableCommands {
    let readable = ReadableCommands { variants: variants.iter().map(ToString::to_string).collect(), ..in_memory() };
    Deferred::new(Arc::new(Backlog::new(1, Box::new(|| {}))), readable, engine).readable()
}
