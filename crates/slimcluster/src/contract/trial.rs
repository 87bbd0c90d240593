//! `Trial`, the fixture of the conformance tests in `storage.rs`: a storage under test, and a model of its expected
//! contents.
//!
//! A test adds votes and *runs* (sequences of log entries) to a batch, which also updates the model. It then writes the
//! batch, and perhaps restarts the storage. Every read is compared with the model.
//!
//! The *identity* has the node's id, its *generation* (the number of starts) and its *phase* (how far it has come in
//! forming or joining a cluster). The *hard state* is Raft's term and vote. A *baseline* describes the entry just
//! before the start of the log. The *tail* is the newest runs, which a storage returns when it is opened.

use std::sync::Arc;

use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::storage::{Baseline, Identity, LogSummary, Phase, Recovered, Write};
use slimcluster_core::{
    Block, Generation, GroupId, HardState, Index, LogTime, MachineId, NodeId, Run, RunHeader, RunKind, SessionId, Term,
    WallTime, WriteSeq,
};

use super::storage::Fault;
use crate::Durability;
use crate::storage::{OpenOptions, Opened, SnapshotStore, Storage, StorageError, StorageReader, StorageWriter};

/// The Raft group of all writes. A node has only this one.
pub(super) const GROUP: GroupId = GroupId::DEFAULT;
/// A limit in bytes that lets a fetch return everything.
pub(super) const ALL: usize = usize::MAX;

/// An open storage under test, and its expected contents.
#[doc(alias = "fixture")]
pub struct Trial {
    pub(super) storage: Box<dyn Storage>,
    pub(super) options: OpenOptions,
    /// The contents after `batch` is written.
    pub(super) expected: Contents,
    pub(super) batch: Vec<Write>,
    /// The contents after the last successful write.
    acknowledged: Contents,
    /// The writer, the reader and the snapshots. `None` while the storage is closed.
    handles: Option<Opened>,
    set_fault: Box<dyn Fn(Option<Fault>) + Send>,
    /// The number of the last write.
    seq: WriteSeq,
}

// Invariant: `runs` have no gaps, begin after the base of `log`, and end where `log` ends.
#[derive(Clone)]
pub(super) struct Contents {
    pub identity: Identity,
    pub hard_state: HardState,
    pub log: LogSummary,
    pub runs: Vec<Run>,
}

impl Trial {
    /// Opens a new storage that must keep everything when it is opened again.
    pub fn durable(storage: impl Storage) -> Self {
        Trial::new(storage, Durability::Fsync, |_| {})
    }

    /// Opens a new storage that must be empty whenever it is opened.
    pub fn ephemeral(storage: impl Storage) -> Self {
        Trial::new(storage, Durability::Ephemeral, |_| {})
    }

    /// Opens a new, durable storage. `set_fault` sets or removes the fault of its medium.
    pub fn failing((storage, set_fault): (impl Storage, impl Fn(Option<Fault>) + Send + 'static)) -> Self {
        Trial::new(storage, Durability::Fsync, set_fault)
    }

    fn new(storage: impl Storage, tested: Durability, set_fault: impl Fn(Option<Fault>) + Send + 'static) -> Self {
        assert_eq!(storage.durability(), tested, "the storage states another durability");
        let options = OpenOptions {
            cluster_id: "contract".to_owned(),
            // Any ids would do. These are easy to recognise in a failure.
            node: NodeId(0xa11ce000 << 96),
            store: StoreId(0x57080000 << 96),
        };
        let expected = Contents::new(&options);
        let mut trial = Trial {
            storage: Box::new(storage),
            options,
            acknowledged: expected.clone(),
            expected,
            batch: Vec::new(),
            handles: None,
            set_fault: Box::new(set_fault),
            seq: WriteSeq(0),
        };
        trial.open_and_check();
        trial
    }

    pub(super) fn set_fault(&self, fault: Option<Fault>) {
        (self.set_fault)(fault);
    }

    pub(super) fn close(&mut self) {
        self.handles = None;
    }

    /// Opens the closed storage, and checks only the generation.
    pub(super) fn open(&mut self) -> Recovered {
        let opened = self.storage.open(&self.options);
        let opened = opened.unwrap_or_else(|error| panic!("cannot be opened: {error}"));
        let recovered = opened.recovered.clone();
        let generation = recovered.identity.generation;
        if self.storage.durability() == Durability::Ephemeral {
            self.expected = Contents::new(&self.options);
        }
        assert!(generation > self.expected.identity.generation, "the generation {generation} was used before");
        self.expected.identity.generation = generation;
        self.acknowledged = self.expected.clone();
        self.handles = Some(opened);
        recovered
    }

    /// Closes the storage, opens it again, and checks everything. An ephemeral storage must be empty then.
    pub(super) fn restart(&mut self) -> Recovered {
        self.close();
        let recovered = self.open_and_check();
        self.check_log();
        recovered
    }

    fn open_and_check(&mut self) -> Recovered {
        let recovered = self.open();
        assert_eq!(recovered.identity, self.expected.identity);
        assert_eq!(recovered.hard_state, self.expected.hard_state);
        assert_eq!(recovered.log, self.expected.log);
        assert_eq!(recovered.tail.is_empty(), self.expected.runs.is_empty(), "the tail is empty only if the log is");
        let mut end = self.expected.log.last().index;
        for run in recovered.tail.iter().rev() {
            assert_eq!(run.last(), end, "the tail has no gaps and ends the log");
            assert!(self.expected.contains(run), "the tail has a run that was never written: {run:?}");
            end = run.first().prev();
        }
        recovered
    }

    pub(super) fn writer(&mut self) -> &mut dyn StorageWriter {
        self.handles.as_mut().expect("the storage is open").writer.as_mut()
    }

    pub(super) fn reader(&self) -> Arc<dyn StorageReader> {
        Arc::clone(&self.handles.as_ref().expect("the storage is open").reader)
    }

    pub(super) fn snapshots(&self) -> Arc<dyn SnapshotStore> {
        Arc::clone(&self.handles.as_ref().expect("the storage is open").snapshots)
    }

    pub(super) fn next_write(&mut self) -> &mut Write {
        self.seq = self.seq.next();
        let write = Write {
            seq: self.seq,
            group: GROUP,
            identity: None,
            hard_state: None,
            begins_after: None,
            runs: Vec::new(),
        };
        self.batch.push(write);
        self.batch.last_mut().expect("it was just added")
    }

    pub(super) fn vote(&mut self, term: u64, vote: Option<u128>) {
        let hard_state = HardState { term: Term(term), vote: vote.map(NodeId) };
        self.expected.hard_state = hard_state;
        self.next_write().hard_state = Some(hard_state);
    }

    /// Adds a phase of the identity to the batch. If the phase contains entry 1, the log must be empty.
    pub(super) fn enter(&mut self, phase: Phase) {
        // In a formed cluster, entry 1 is part of the identity, and the log begins after it.
        if self.expected.runs.is_empty() {
            self.expected.log = phase.founding_log(GROUP);
        }
        self.expected.identity.phase = phase;
        self.next_write().identity = Some(self.expected.identity.clone());
    }

    /// Adds a new beginning of the log to the batch.
    pub(super) fn begin_after(&mut self, baseline: &Baseline) {
        self.expected.log = LogSummary::new(baseline.clone());
        self.expected.runs.clear();
        self.next_write().begins_after = Some(Box::new(baseline.clone()));
    }

    /// Adds a run to the batch, at the end of the log.
    pub(super) fn append(&mut self, commands: &[&[u8]]) {
        let last = self.expected.log.last();
        // An empty log has term 0, but entries begin with term 1.
        self.splice(self.expected.run(last.index.0 + 1, last.term.max(Term(1)), commands));
    }

    /// Adds a run of the next term to the batch. The run replaces everything from `first` on.
    pub(super) fn replace(&mut self, first: u64, commands: &[&[u8]]) {
        self.splice(self.expected.run(first, self.expected.log.last().term.next(), commands));
    }

    fn splice(&mut self, run: Run) {
        self.expected.splice(&run);
        // A vote and the run after it form one write.
        match self.batch.last_mut() {
            Some(write) if write.hard_state.is_some() && write.runs.is_empty() => write.runs.push(run),
            _ => self.next_write().runs.push(run),
        }
    }

    /// Writes the batch, and begins a new one. After an error, the previous contents are expected.
    pub(super) fn try_write(&mut self) -> Result<(), StorageError> {
        let batch = std::mem::take(&mut self.batch);
        let result = self.writer().write(&batch);
        if result.is_ok() {
            self.acknowledged = self.expected.clone();
        } else {
            self.expected = self.acknowledged.clone();
        }
        result
    }

    pub(super) fn write(&mut self) {
        self.try_write().expect("the batch can be written");
    }

    pub(super) fn append_and_write(&mut self, commands: &[&[u8]]) {
        self.append(commands);
        self.write();
    }

    pub(super) fn write_must_fail(&mut self) {
        let result = self.try_write();
        assert!(matches!(result, Err(StorageError::Failed(_))), "`Failed` was expected, not {result:?}");
    }

    /// Reads runs and checks them. Returns the index after them.
    pub(super) fn fetch(&self, first: u64, last: u64, bytes_max: usize) -> u64 {
        let fetched = self.reader().fetch(GROUP, Index(first), Index(last), bytes_max).expect("the log can be read");
        assert_eq!((fetched.group, fetched.first), (GROUP, Index(first)));
        let mut next = first;
        for run in &fetched.runs {
            assert_eq!(run.first(), Index(next), "the runs start at the first index and have no gaps");
            assert!(run.last() <= Index(last), "{run:?} ends after {last}");
            assert!(self.expected.contains(run), "{run:?} was never written");
            next = run.last().next().0;
        }
        let bytes: usize = fetched.runs.iter().map(Run::encoded_len).sum();
        // A single entry may exceed the limit.
        assert!(bytes <= bytes_max || next == first + 1, "{bytes} bytes were read, and {bytes_max} allowed");
        let is_in_log = Index(first) > self.expected.log.base().index && Index(first) <= self.expected.log.last().index;
        assert!(next > first || !is_in_log || first > last, "nothing was read at {first}");
        next
    }

    pub(super) fn check_log(&self) {
        let mut next = self.expected.log.base().index.0 + 1;
        let end = self.expected.log.last().index.0;
        while next <= end {
            // Read so few bytes that even a short log needs several fetches.
            next = self.fetch(next, end, 500);
        }
        assert_eq!(self.fetch(end + 1, end + 9, ALL), end + 1, "the log ends at {end}");
    }
}

impl Contents {
    fn new(options: &OpenOptions) -> Self {
        let identity = Identity {
            node: options.node,
            store: options.store,
            cluster_id: options.cluster_id.clone(),
            generation: Generation(0),
            phase: Phase::Fresh,
            abandoned: Vec::new(),
        };
        Contents { identity, hard_state: HardState::default(), log: LogSummary::default(), runs: Vec::new() }
    }

    fn splice(&mut self, run: &Run) {
        self.log.splice(run).expect("the test writes runs that fit");
        // Truncate the log before the new run. A run that it overlaps keeps only its earlier entries.
        while let Some(last) = self.runs.pop_if(|last| last.last() >= run.first()) {
            self.runs.extend(last.slice(last.first(), run.first().prev()));
        }
        self.runs.push(run.clone());
    }

    /// Whether exactly these entries were written, in one run.
    fn contains(&self, run: &Run) -> bool {
        let at = self.runs.partition_point(|other| other.last() < run.first());
        self.runs.get(at).and_then(|other| other.slice(run.first(), run.last())).as_ref() == Some(run)
    }

    /// Creates a run of commands that begins at `first`.
    pub fn run(&self, first: u64, term: Term, commands: &[&[u8]]) -> Run {
        let before = Index(first).prev();
        // Each run carries the hash of the log before it.
        let chain = self.runs.iter().find_map(|run| run.chain_at(before));
        // A storage does not interpret the codec, the version, the machine and the times, so their values are
        // arbitrary.
        let header = RunHeader {
            group: GROUP,
            kind: RunKind::Command,
            codec: 1,
            command_version: 1,
            term,
            first: Index(first),
            machine: MachineId(3),
            log_time: LogTime(first),
            wall_time: WallTime(1_700_000_000_000_000),
            chain: chain.unwrap_or_else(|| self.log.baseline().chain),
        };
        // Use two sessions, so that a storage that cuts the run must recompute its blocks. A block lists the
        // consecutive commands of one client session.
        let count = commands.len() as u32;
        let half = commands.len() as u32 / 2;
        let block = |session, first_number, count| Block { session, first_number, count, acked_below: 1 };
        let blocks = [block(SessionId(2), first, half), block(SessionId(4), 7, count - half)];
        let blocks = blocks.into_iter().filter(|block| block.count > 0).collect();
        Run::commands(header, blocks, commands.iter().copied()).expect("the commands form a run")
    }
}
