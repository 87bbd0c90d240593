//! The log of `slimcluster::Wal` on a disk that can fail, with one flaw or none.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use slimcluster::contract::storage::Fault;
use slimcluster::internal::open_log_on;
use slimcluster::storage::{
    Baseline, Fetched, Generation, GroupId, KnownPeer, LogId, OpenOptions, Opened, Phase, Run, RunHeader, Storage,
    StorageError, StorageReader, StorageWriter, Stored, Write,
};
use slimcluster::{Durability, Index, Memory, WallTime};
use slimcluster_core::log::snapshots::MemorySnapshots;
use slimcluster_wal::Options;
use tempfile::TempDir;

use super::faulty_disk::{Faulty, SharedFault};

/// `storage.rs` lists the test that finds each flaw.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    // Flaws when the storage is opened.
    Prefilled,
    SameGeneration,
    TakesNewIds,
    AnyCluster,
    NoLock,
    NoTail,
    LosesTheTwentiethRestart,
    RemembersThoughEphemeral,
    // Flaws when the storage is read.
    GarblesRuns,
    ReadsReplacedEntries,
    IgnoresTheLastIndex,
    IgnoresBytes,
    NothingIfTooLarge,
    ErrorIfMissing,
    DropsLargeRuns,
    // Flaws when the storage is written.
    BackwardBatches,
    ForgetsThePhase,
    ForgetsVotes,
    ForgetsAbandoned,
    ForgetsPeers,
    ForgetsSnapshots,
    SnapshotsStayOpen,
    FreesTheWholeLog,
    KeepsTheOldLog,
    AlwaysNeedsIdle,
    HidesItsSize,
    AcceptsHoles,
    LosesReplacements,
    LosesTheFifthReplacement,
    // Flaws when the medium fails.
    /// Writes a batch only with the next batch, or when the storage is closed.
    WritesLater,
    NeverSyncs,
    ContinuesAfterFailure,
    RunsFirst,
    FullIsFailure,
    StaysFull,
}

pub struct FlawedStorage {
    flaw: Option<Flaw>,
    directory: TempDir,
    fault: SharedFault,
    opens: AtomicU64,
}

impl FlawedStorage {
    /// A new storage, and the function that sets the fault of its medium.
    pub fn new(flaw: Option<Flaw>) -> (Self, impl Fn(Option<Fault>) + Send + 'static) {
        let (directory, fault) = (tempfile::tempdir().unwrap(), SharedFault::default());
        let storage = FlawedStorage { flaw, directory, fault: Arc::clone(&fault), opens: AtomicU64::new(0) };
        let set_fault = move |new: Option<Fault>| {
            // A storage that never syncs does not notice that syncs fail.
            let is_unnoticed = flaw == Some(Flaw::NeverSyncs) && new == Some(Fault::FailSyncs);
            *fault.lock().unwrap() = new.filter(|_| !is_unnoticed);
        };
        (storage, set_fault)
    }
}

impl Storage for FlawedStorage {
    fn open(&self, options: &OpenOptions) -> Result<Opened, StorageError> {
        let flaw = self.flaw;
        let mut known = options.clone();
        if flaw == Some(Flaw::AnyCluster) {
            known.cluster_id = "any".to_owned();
        }
        let disk = Faulty::open(self.directory.path(), &self.fault).unwrap();
        // Use small segments, so that the log often begins a new one.
        let sizes = Options { segment_bytes: 1 << 20, ..Options::default() };
        let opened = match open_log_on(Arc::new(disk), sizes, &known) {
            Err(_) if flaw == Some(Flaw::NoLock) => Memory.open(options),
            opened => opened,
        };
        let Opened { mut recovered, writer, reader, mut snapshots } = opened?;
        let opens = self.opens.fetch_add(1, Ordering::Relaxed) + 1;
        match flaw {
            Some(Flaw::Prefilled) => recovered.hard_state.term.0 = 5,
            Some(Flaw::SameGeneration) => recovered.identity.generation = Generation(1),
            Some(Flaw::TakesNewIds) => recovered.identity.node = options.node,
            Some(Flaw::AnyCluster) => recovered.identity.cluster_id.clone_from(&options.cluster_id),
            Some(Flaw::SnapshotsStayOpen) => snapshots = Arc::new(MemorySnapshots::default()),
            Some(Flaw::NoTail) => recovered.tail.clear(),
            Some(Flaw::LosesTheTwentiethRestart) if opens == 20 => drop(recovered.tail.pop()),
            _ => {}
        }
        let end = recovered.log.last().index;
        let writer = Writer { inner: writer, flaw, end, replacements: 0, held: Vec::new(), has_failed: false };
        let reader = Reader { inner: reader, flaw, cache: Mutex::default() };
        Ok(Opened { recovered, writer: Box::new(writer), reader: Arc::new(reader), snapshots })
    }

    fn durability(&self) -> Durability {
        let pretends = self.flaw == Some(Flaw::RemembersThoughEphemeral);
        if pretends { Durability::Ephemeral } else { Durability::Fsync }
    }

    fn describe(&self) -> String {
        "a log on a faulty disk".to_owned()
    }
}

struct Writer {
    inner: Box<dyn StorageWriter>,
    flaw: Option<Flaw>,
    end: Index,
    replacements: u64,
    held: Vec<Write>,
    has_failed: bool,
}

impl StorageWriter for Writer {
    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        let mut batch = batch.to_vec();
        for run in batch.iter().flat_map(|write| &write.runs) {
            self.replacements += u64::from(run.first() <= self.end);
            self.end = run.last();
        }
        match self.flaw {
            Some(Flaw::BackwardBatches) => batch.reverse(),
            Some(Flaw::LosesReplacements) if self.replacements > 0 => return Ok(()),
            Some(Flaw::LosesTheFifthReplacement) if self.replacements == 5 => return Ok(()),
            Some(Flaw::ContinuesAfterFailure) if self.has_failed => return Ok(()),
            Some(Flaw::WritesLater) => std::mem::swap(&mut batch, &mut self.held),
            Some(Flaw::RunsFirst) => {
                let runs_only = |write: &Write| Write { hard_state: None, ..write.clone() };
                self.inner.write(&batch.iter().map(runs_only).collect::<Vec<_>>())?;
                batch.iter_mut().for_each(|write| write.runs.clear());
            }
            _ => {}
        }
        for write in &mut batch {
            write.begins_after.take_if(|_| self.flaw == Some(Flaw::KeepsTheOldLog));
            match (self.flaw, &mut write.identity, &mut write.hard_state) {
                (Some(Flaw::ForgetsThePhase), Some(identity), _) => identity.phase = Phase::Fresh,
                (Some(Flaw::ForgetsAbandoned), Some(identity), _) => identity.abandoned.clear(),
                (Some(Flaw::ForgetsVotes), _, Some(hard_state)) => hard_state.vote = None,
                _ => {}
            }
        }
        let result = self.inner.write(&batch);
        self.has_failed |= result.is_err();
        match result {
            Err(StorageError::Full(why)) if self.flaw == Some(Flaw::FullIsFailure) => Err(StorageError::Failed(why)),
            Err(_) if self.flaw == Some(Flaw::AcceptsHoles) => Ok(()),
            result => result,
        }
    }

    fn prepare(&mut self) -> Result<(), StorageError> {
        self.inner.prepare()
    }

    fn needs_idle(&self) -> bool {
        self.flaw == Some(Flaw::AlwaysNeedsIdle) || self.inner.needs_idle()
    }

    fn idle(&mut self) -> Result<(), StorageError> {
        self.inner.idle()
    }

    fn full(&self) -> Option<String> {
        let stays_full = self.flaw == Some(Flaw::StaysFull) && self.has_failed;
        if stays_full { Some("there was no space".to_owned()) } else { self.inner.full() }
    }

    fn stored(&self) -> Stored {
        if self.flaw == Some(Flaw::HidesItsSize) { Stored::default() } else { self.inner.stored() }
    }

    fn keep_snapshot(&mut self, baseline: &Baseline) -> Result<(), StorageError> {
        if self.flaw == Some(Flaw::ForgetsSnapshots) { Ok(()) } else { self.inner.keep_snapshot(baseline) }
    }

    fn free_log(&mut self, baseline: &Baseline) -> Result<bool, StorageError> {
        let last = LogId::new(baseline.last.term, self.end);
        let whole = Baseline { last, ..baseline.clone() };
        self.inner.free_log(if self.flaw == Some(Flaw::FreesTheWholeLog) { &whole } else { baseline })
    }

    fn remember_peers(&mut self, peers: &[KnownPeer]) -> Result<(), StorageError> {
        if self.flaw == Some(Flaw::ForgetsPeers) { Ok(()) } else { self.inner.remember_peers(peers) }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if !self.held.is_empty() {
            let _ = self.inner.write(&self.held);
        }
    }
}

struct Reader {
    inner: Arc<dyn StorageReader>,
    flaw: Option<Flaw>,
    cache: Mutex<BTreeMap<Index, Fetched>>,
}

impl StorageReader for Reader {
    fn fetch(&self, group: GroupId, first: Index, last: Index, bytes_max: usize) -> Result<Fetched, StorageError> {
        let mut fetched = match self.flaw {
            Some(Flaw::IgnoresTheLastIndex) => self.inner.fetch(group, first, Index(u64::MAX), bytes_max),
            Some(Flaw::IgnoresBytes) => self.inner.fetch(group, first, last, usize::MAX),
            _ => self.inner.fetch(group, first, last, bytes_max),
        }?;
        let is_too_large = fetched.runs.iter().map(Run::encoded_len).sum::<usize>() > bytes_max;
        match self.flaw {
            Some(Flaw::GarblesRuns) => fetched.runs.iter_mut().for_each(garble),
            Some(Flaw::NothingIfTooLarge) if is_too_large => fetched.runs.clear(),
            Some(Flaw::ErrorIfMissing) if fetched.runs.is_empty() => {
                return Err(StorageError::Failed(format!("there is no entry {first}")));
            }
            Some(Flaw::DropsLargeRuns) => fetched.runs.retain(|run| run.encoded_len() < 2 << 20),
            Some(Flaw::ReadsReplacedEntries) if !fetched.runs.is_empty() => {
                return Ok(self.cache.lock().unwrap().entry(first).or_insert(fetched).clone());
            }
            _ => {}
        }
        Ok(fetched)
    }
}

fn garble(run: &mut Run) {
    let header = RunHeader { wall_time: WallTime(1), ..*run.header() };
    let commands: Vec<_> = run.entries().map(|entry| entry.payload).collect();
    *run = Run::commands(header, run.blocks().to_vec(), commands).unwrap();
}
