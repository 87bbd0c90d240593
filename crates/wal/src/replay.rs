//! Rebuilds the log's state in memory when a node starts, from the records that `scan.rs` finds: the summary of its
//! terms, the index of its entries, and its newest entries.
//!
//! The *baseline* is the position after which the log begins. After a compaction, the oldest remaining segment may
//! still have entries from before it, which are skipped. Each run of entries carries a hash of all entries before it
//! (the *chain*), which proves that it continues the log.
//!
//! A *segment* is one file of the log. Its first record is a *checkpoint*, which repeats the end of the log before it.
//! A *splice* record holds entries, and replaces all entries from its first index on. The *founding* is the cluster's
//! first entry.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use slimcluster_core::log::format::FORMAT_MAX;
use slimcluster_core::log::storage::LogSummary;
use slimcluster_core::{GroupId, Index, Run, RunError};

use crate::error::WalError;
use crate::index::{Location, RunIndex};
use crate::mutants::mutant;
use crate::record::RecordKind;
use crate::scan::ScannedRecord;
use crate::segment::Checkpoint;

pub(crate) struct Replay {
    pub log: LogSummary,
    /// Whether the records so far continue the baseline of `log`. If the log does not begin with the founding, the
    /// first segments may have entries before the baseline, and entries that were later replaced.
    pub continues_baseline: bool,
    /// The log was never compacted, so it begins with the cluster's first entry.
    is_whole: bool,
    /// For each segment, the end of the log when it was begun.
    pub ends: BTreeMap<u64, Index>,
    /// For each segment, the offset after its last record.
    pub used: BTreeMap<u64, u64>,
    pub index: RunIndex,
    pub tail: Tail,
    /// The highest number of a write to `hardstate` that any record names.
    pub hard_state_number: u64,
    /// The last record is an empty one. An idle writer appends such a record, so that damage to the data before it
    /// cannot look like a torn write.
    pub ends_empty: bool,
}

impl Replay {
    /// `log` is the empty log before the first record. `is_whole` means that it begins with the founding.
    pub fn new(log: LogSummary, is_whole: bool, tail_bytes_max: usize) -> Self {
        let tail = Tail { runs: VecDeque::new(), bytes: 0, bytes_max: tail_bytes_max };
        Replay {
            log,
            continues_baseline: is_whole,
            is_whole,
            ends: BTreeMap::new(),
            used: BTreeMap::new(),
            index: RunIndex::default(),
            tail,
            hard_state_number: 0,
            ends_empty: false,
        }
    }

    /// The part of `run` after the baseline. Nothing if the run does not continue the baseline.
    fn after_baseline(&mut self, run: Run) -> Option<Run> {
        let base = self.log.base().index;
        if run.first() > base.next() {
            return if self.continues_baseline { Some(run) } else { None };
        }
        // The run replaces everything after the baseline, and perhaps more.
        // The header of a run has the hash of the entries before it. Inside a run, the hash must be computed.
        let chain = if run.first() == base.next() { Some(run.header().chain) } else { run.chain_at(base) };
        self.continues_baseline = chain == Some(self.log.baseline().chain);
        self.log = LogSummary::new(self.log.baseline().clone());
        self.index.clear();
        self.tail.clear();
        if self.continues_baseline { run.slice(base.next(), run.last()) } else { None }
    }

    /// Adds a record. A record that contradicts earlier records counts as damage, even if its checksum is valid.
    pub fn record(&mut self, found: &ScannedRecord<'_>) -> Result<(), WalError> {
        let damaged = |what: String| Err(found.file.damaged(found.header.offset, what));
        self.used.insert(found.segment, found.header.end());
        self.ends_empty = found.kind == RecordKind::Empty;
        self.hard_state_number = self.hard_state_number.max(found.header.hard_state_number);
        match found.kind {
            RecordKind::Checkpoint => {
                let Some(checkpoint) = Checkpoint::decode(found.body) else {
                    return damaged("the checkpoint cannot be read".to_owned());
                };
                let log = &self.log;
                // A segment that begins exactly at the baseline proves the continuation by its checkpoint.
                if !self.continues_baseline {
                    self.continues_baseline = (checkpoint.last, checkpoint.chain) == (log.last(), log.chain());
                }
                self.ends.insert(found.segment, checkpoint.last.index);
                // Compare only a log with entries. The start of an empty log may have changed since the checkpoint.
                if log.last() != log.base() && (checkpoint.last, checkpoint.chain) != (log.last(), log.chain()) {
                    return damaged(format!(
                        "the previous log file ends with entry {}, but this one continues another history, after \
                         entry {}",
                        log.last(),
                        checkpoint.last
                    ));
                }
            }
            RecordKind::Empty => {
                if !found.body.is_empty() {
                    return damaged("a log record that must be empty has contents".to_owned());
                }
            }
            RecordKind::Splice => {
                let run = match Run::decode(Bytes::copy_from_slice(found.body)) {
                    Ok(run) => run,
                    Err(RunError::Version(version)) if u32::from(version) > FORMAT_MAX => {
                        return Err(found.file.unknown_version(version.into()));
                    }
                    Err(error) => return damaged(error.to_string()),
                };
                let Some(run) = (if self.is_whole { Some(run) } else { self.after_baseline(run) }) else {
                    return Ok(());
                };
                if let Err(reason) = splice(&mut self.log, &run) {
                    return damaged(reason);
                }
                self.index.splice(Location {
                    segment: found.segment,
                    offset: found.header.offset,
                    end: found.header.end(),
                    first: run.first(),
                    last: run.last(),
                });
                if mutant!(found.file.planted, SpliceDoesNotCut) {
                    self.tail.runs.push_back(run);
                } else {
                    self.tail.splice(run);
                }
            }
            RecordKind::Relocated => {
                return damaged("a log record is of the kind `Relocated`, which no release writes".to_owned());
            }
        }
        Ok(())
    }
}

/// Adds `run` to `log` in place of all entries from its first index on. The run must continue the log's hash chain.
pub(crate) fn splice(log: &mut LogSummary, run: &Run) -> Result<(), String> {
    if run.group() != GroupId::DEFAULT {
        return Err(format!("it has entries of Raft group {}, which this build does not support", run.group()));
    }
    if run.first() == log.last().index.next() && run.header().chain != log.chain() {
        return Err(format!("{run:?} does not continue the history of the log before it"));
    }
    log.splice(run).map_err(|error| error.to_string())
}

/// The newest runs, up to `bytes_max` bytes, but always the last one.
// Invariant: the runs are contiguous and reach the end of the log.
pub(crate) struct Tail {
    runs: VecDeque<Run>,
    bytes: usize,
    bytes_max: usize,
}

impl Tail {
    fn splice(&mut self, run: Run) {
        while self.runs.back().is_some_and(|last| last.last() >= run.first()) {
            let Some(last) = self.runs.pop_back() else { break };
            self.bytes -= last.encoded_len();
            // Keep the part of that run before the new one, if there is any.
            if let Some(kept) = last.slice(Index(0), run.first().prev()) {
                self.bytes += kept.encoded_len();
                self.runs.push_back(kept);
            }
        }
        self.bytes += run.encoded_len();
        self.runs.push_back(run);
        while self.bytes > self.bytes_max && self.runs.len() > 1 {
            if let Some(oldest) = self.runs.pop_front() {
                self.bytes -= oldest.encoded_len();
            }
        }
    }

    fn clear(&mut self) {
        self.runs.clear();
        self.bytes = 0;
    }

    pub fn last(&self) -> Option<&Run> {
        self.runs.back()
    }

    pub fn into_runs(self) -> Vec<Run> {
        self.runs.into()
    }
}
