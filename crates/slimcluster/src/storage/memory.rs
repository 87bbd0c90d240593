//! `Memory`, a storage that keeps the log and the snapshots in memory, and loses them when the process ends.
//!
//! The log is a map of *runs*, which are sequences of consecutive entries. A *baseline* describes the entry just before
//! the start of the log.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use slimcluster_core::log::snapshots::{LOG_PER_SNAPSHOT, MemorySnapshots};
use slimcluster_core::log::storage::{
    Baseline, Fetched, Identity, KnownPeer, LogSummary, Phase, Recovered, Stored, StoredLog, Write,
};
use slimcluster_core::{Durability, Generation, GroupId, HardState, Index, Run};

use super::{OpenOptions, Opened, Storage, StorageError, StorageReader, StorageWriter};

/// Keeps everything in memory. The node gets a new id at each start. Data is lost if a majority stops at the same time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Memory;

// The same limit as for the log on disk.
const LOG_BYTES_MAX: u64 = 1 << 30;

impl Storage for Memory {
    fn open(&self, options: &OpenOptions) -> Result<Opened, StorageError> {
        let log = Arc::new(RwLock::new(Log::default()));
        let identity = Identity {
            node: options.node,
            store: options.store,
            cluster_id: options.cluster_id.clone(),
            generation: Generation(1),
            phase: Phase::Fresh,
            abandoned: Vec::new(),
        };
        // A storage in memory is always new: the first start of a node without a cluster or any data.
        let recovered = Recovered {
            identity,
            hard_state: HardState::default(),
            log: LogSummary::default(),
            tail: Vec::new(),
            snapshots: Vec::new(),
            damaged: Vec::new(),
            peers: Vec::new(),
        };
        let snapshots = Arc::new(MemorySnapshots::default());
        let writer = Writer { log: Arc::clone(&log), snapshots: Arc::clone(&snapshots) };
        Ok(Opened { recovered, writer: Box::new(writer), reader: Arc::new(Reader(log)), snapshots })
    }

    fn durability(&self) -> Durability {
        Durability::Ephemeral
    }

    fn describe(&self) -> String {
        "memory: nothing survives the end of the process".to_owned()
    }
}

// Invariant: the runs are contiguous, do not overlap, start after the base of `summary` and end at its last entry.
#[derive(Default)]
struct Log {
    runs: BTreeMap<Index, Run>,
    bytes: usize,
    /// The baseline and the terms of the log, without the entries.
    summary: LogSummary,
    /// The baseline that the node's identity implies, before any compaction. In a formed cluster, it stands for entry
    /// 1.
    founding: Baseline,
    /// The first failure. After it, all reads and writes fail.
    failed: Option<String>,
}

impl Log {
    /// Executes one write. Returns an error for a write that no correct caller makes.
    fn execute(&mut self, write: &Write) -> Result<(), String> {
        if write.group != GroupId::DEFAULT {
            return Err(format!("a write for Raft group {}, which this build does not support", write.group));
        }
        if let Some(identity) = &write.identity {
            // Entry 1 of a formed cluster is stored in the identity, so a new identity can move the start of the log.
            let founding = identity.phase.founding_log(GroupId::DEFAULT);
            if founding.baseline() != &self.founding {
                if !self.runs.is_empty() {
                    return Err("the node cannot join another cluster, because its log already has entries".to_owned());
                }
                self.founding = founding.baseline().clone();
                self.summary = founding;
            }
        }
        // The leader's snapshot replaces the whole log.
        if let Some(baseline) = &write.begins_after {
            self.summary = LogSummary::new(Baseline::clone(baseline));
            self.runs.clear();
            self.bytes = 0;
        }
        for run in &write.runs {
            // The summary refuses a run that does not continue the log, so it comes first.
            self.summary.splice(run).map_err(|error| error.to_string())?;
            self.splice(run.clone());
        }
        Ok(())
    }

    /// Compacts the log: drops the runs that a snapshot at `baseline` covers.
    fn forget(&mut self, baseline: &Baseline) {
        self.summary.forget(baseline.clone());
        while let Some(oldest) = self.runs.first_entry().filter(|run| run.get().last() <= baseline.last.index) {
            self.bytes -= oldest.remove().encoded_len();
        }
    }

    fn check(&self) -> Result<(), StorageError> {
        let refuse =
            |reason: &String| Err(StorageError::Failed(format!("the storage in memory has stopped: {reason}")));
        self.failed.as_ref().map_or(Ok(()), refuse)
    }

    /// Appends a run, after truncating the entries that it replaces.
    fn splice(&mut self, run: Run) {
        let first = run.first();
        while let Some(last) = self.runs.last_entry().filter(|last| last.get().last() >= first) {
            let before = last.remove();
            self.bytes -= before.encoded_len();
            // The new run may begin in the middle of this one. Keep the entries before it.
            if let Some(kept) = before.slice(before.first(), first.prev()) {
                self.insert(kept);
            }
        }
        self.insert(run);
    }

    fn insert(&mut self, run: Run) {
        self.bytes += run.encoded_len();
        self.runs.insert(run.first(), run);
    }

    /// Like [`StorageReader::fetch`]. Returns nothing if `first` is not in the log.
    fn read(&self, first: Index, last: Index, bytes_max: usize) -> Vec<Run> {
        let mut runs = Vec::new();
        // The run that contains `first` is the last one that begins at or before it.
        let Some((&start, _)) = self.runs.range(..=first).next_back() else { return runs };
        if first > last || first > self.summary.last().index {
            return runs;
        }
        let mut left = bytes_max;
        for run in self.runs.range(start..=last).map(|(_, run)| run) {
            let Some(run) = run.slice(run.first().max(first), run.last().min(last)) else { continue };
            let bytes = run.encoded_len();
            if bytes > left {
                if runs.is_empty() {
                    // Return at least one entry, even if it exceeds the limit.
                    runs.push(run.head_within(left));
                }
                break;
            }
            left -= bytes;
            runs.push(run);
        }
        runs
    }
}

struct Writer {
    log: Arc<RwLock<Log>>,
    snapshots: Arc<MemorySnapshots>,
}

impl Drop for Writer {
    fn drop(&mut self) {
        // Refuse further pieces, so that a thread that still writes a snapshot ends soon.
        self.snapshots.close();
    }
}

impl StorageWriter for Writer {
    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        let mut log = self.log.write().unwrap_or_else(PoisonError::into_inner);
        log.check()?;
        for write in batch {
            if let Err(reason) = log.execute(write) {
                log.failed = Some(reason);
                return log.check();
            }
        }
        Ok(())
    }

    fn is_quick(&self) -> bool {
        true
    }

    fn full(&self) -> Option<String> {
        let log = self.log.read().unwrap_or_else(PoisonError::into_inner);
        let snapshot = self.snapshots.newest().map_or(0, |snapshot| snapshot.bytes);
        // A large state has its snapshots far apart, so its log may be several times the size of a snapshot.
        let bytes_max = LOG_BYTES_MAX.max(LOG_PER_SNAPSHOT * snapshot);
        (log.bytes as u64 >= bytes_max).then(|| format!("the log in memory has reached its limit of {bytes_max} bytes"))
    }

    fn stored(&self) -> Stored {
        let log = self.log.read().unwrap_or_else(PoisonError::into_inner);
        Stored { log: StoredLog::new(&log.summary, log.bytes as u64), snapshot: self.snapshots.newest() }
    }

    fn keep_snapshot(&mut self, baseline: &Baseline) -> Result<(), StorageError> {
        // This also deletes all snapshots before the previous one.
        self.snapshots.keep(baseline.last.index);
        Ok(())
    }

    fn free_log(&mut self, baseline: &Baseline) -> Result<bool, StorageError> {
        self.log.write().unwrap_or_else(PoisonError::into_inner).forget(baseline);
        // No more of the log is left to free.
        Ok(false)
    }

    // The addresses only serve a restart, which this storage does not survive.
    fn remember_peers(&mut self, _: &[KnownPeer]) -> Result<(), StorageError> {
        Ok(())
    }
}

struct Reader(Arc<RwLock<Log>>);

impl StorageReader for Reader {
    fn fetch(&self, group: GroupId, first: Index, last: Index, bytes_max: usize) -> Result<Fetched, StorageError> {
        let log = self.0.read().unwrap_or_else(PoisonError::into_inner);
        log.check()?;
        let runs = if group == GroupId::DEFAULT { log.read(first, last, bytes_max) } else { Vec::new() };
        Ok(Fetched { group, first, runs })
    }
}
