//! The data that a node keeps across a restart, and the two traits of a storage for this data.
//!
//! All writes of a node form one ordered stream.
//!
//! A *run* is consecutive log entries of one term. A *group* is one Raft log, and a node has only the default one. The
//! *configuration* is the list of voters and learners. A *store* is one identity with its vote, log and snapshots. A
//! storage has more than one only after corruption: it then begins a new store, and keeps the damaged one until the
//! cluster no longer needs it.

use std::net::SocketAddr;

use prost::Message as _;

use super::configuration::Configuration;
use crate::base::invariant::{Broken, require};
use crate::base::types::{COUNTER_MAX, StoreId};
use crate::{
    ClusterUuid, Generation, GroupId, HardState, Index, LogId, LogTime, MachineId, NodeId, Nonce, Run, RunHeader,
    RunKind, Term, WallTime, WriteSeq,
};

/// The contents of the identity file. They are durable before the node sends any packet that depends on them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The node's id.
    pub node: NodeId,
    /// Identifies the data directory.
    pub store: StoreId,
    /// The cluster id for which the directory was created. A start with another cluster id is refused.
    pub cluster_id: String,
    /// The number of the current process start. It rises each time the storage is opened.
    pub generation: Generation,
    /// How far the node has come in forming or joining a cluster.
    pub phase: Phase,
    /// The ids that this node gave up, oldest first.
    pub abandoned: Vec<Abandoned>,
}

/// How far a node has come in forming or joining a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The node has neither promised to form a cluster nor met one.
    Fresh,
    /// The node has promised to form a cluster with exactly this set of nodes, and with no other.
    Promised(Configuration),
    /// The node is part of a cluster.
    Formed {
        /// The cluster's identity.
        uuid: ClusterUuid,
        /// The first configuration: entry 1 of term 1, which is committed.
        founders: Configuration,
    },
    /// The node has met a cluster that was formed without it. The node may only join this cluster.
    JoinOnly {
        /// The cluster that the node has met.
        uuid: ClusterUuid,
    },
}

/// A node id that was given up because its cluster did not form. It is never used again.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Abandoned {
    /// The id.
    pub node: NodeId,
    /// The members of the cluster that this id had promised to form, sorted. Empty if it had promised nothing.
    pub set: Vec<NodeId>,
}

/// One write. Writes are carried out in order, and an acknowledgement covers all earlier writes too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The number of the write.
    pub seq: WriteSeq,
    /// The group that `hard_state` and `runs` belong to.
    pub group: GroupId,
    /// The new contents of the identity file.
    pub identity: Option<Identity>,
    /// The new term and vote. They must be durable before the runs of the same write.
    pub hard_state: Option<HardState>,
    /// The log begins anew after this baseline, and all entries written before are void. The storage has kept a
    /// snapshot at this baseline.
    pub begins_after: Option<Box<Baseline>>,
    /// New log entries. Each run replaces all entries from its first index on.
    pub runs: Vec<Run>,
}

/// The last known address of a peer. With it, a node that restarts without seeds finds its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownPeer {
    /// The peer's id.
    pub id: NodeId,
    /// The peer's name for people.
    pub name: String,
    /// The address at which the peer listened.
    pub address: SocketAddr,
    /// The number of the peer's last known process start.
    pub generation: Generation,
    /// The random number that identifies this process of the peer, or 0 if unknown.
    pub nonce: Nonce,
}

/// The state that a storage found when it was opened. The new generation in the identity is already durable.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The identity file; created at the first open.
    pub identity: Identity,
    /// Term and vote of the default group.
    pub hard_state: HardState,
    /// The log of the default group.
    pub log: LogSummary,
    /// The newest runs, without a gap up to the end of the log. The caller limits their bytes.
    pub tail: Vec<Run>,
    /// The newest two snapshots, the newest one last. The state machines begin with that one. Its last entry is in the
    /// log, or is the log's baseline.
    pub snapshots: Vec<Baseline>,
    /// The last known addresses of the peers.
    pub peers: Vec<KnownPeer>,
    /// The damage that the storage has found, and can do without.
    pub damaged: Vec<Damaged>,
}

/// Damage in a storage that could still be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Damaged {
    /// Other files have the same data, or the node does not need it.
    File {
        /// The file and the problem.
        reason: String,
    },
    /// The storage has begun a new store with a new identity. It keeps the old one as it is, and reports it at each
    /// open, until [`StorageWriter::give_up_damaged`].
    Store {
        /// The file and the problem.
        reason: String,
        /// The node of the old store, if its identity can be read.
        node: Option<NodeId>,
        /// The place of the old store once it is given up, for people.
        kept_in: String,
    },
}

/// Damage that [`StorageWriter::verify`] has found in a storage that still works.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LatentDamage {
    /// The file and the problem.
    pub reason: String,
    /// The repair needs a new snapshot that covers this entry. It is 0 if the storage has repaired the damage by
    /// itself.
    pub through: Index,
}

impl LatentDamage {
    /// Describes damage.
    pub fn new(reason: impl Into<String>, through: Index) -> Self {
        LatentDamage { reason: reason.into(), through }
    }
}

/// The metadata of a snapshot: everything that a node must know to continue after the entry `last` without the entries
/// before it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(alias = "SnapshotMeta")]
pub struct Baseline {
    /// A committed entry.
    pub last: LogId,
    /// The hash of the log up to and including `last`.
    pub chain: u64,
    /// The log time of `last`.
    pub log_time: LogTime,
    /// The configuration that is in force at `last`.
    pub configuration: Configuration,
}

impl Baseline {
    /// The encoding that is used in files and messages.
    pub fn encode(&self) -> Vec<u8> {
        BaselineRecord {
            term: self.last.term.0,
            index: self.last.index.0,
            chain: self.chain,
            log_time: self.log_time.0,
            configuration: self.configuration.encode().to_vec(),
        }
        .encode_to_vec()
    }

    /// Decodes the form that `encode` returns. Returns `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let record = BaselineRecord::decode(bytes).ok()?;
        if record.term.max(record.index) > COUNTER_MAX {
            return None;
        }
        Some(Baseline {
            last: LogId::new(Term(record.term), Index(record.index)),
            chain: record.chain,
            log_time: LogTime(record.log_time),
            configuration: Configuration::decode(&record.configuration).ok()?,
        })
    }

    /// Moves the baseline to the end of `run`, which is committed. The caller may skip runs, but none that has a
    /// configuration.
    pub fn advance(&mut self, run: &Run) -> Result<(), SpliceError> {
        if run.kind() == RunKind::Configuration {
            self.configuration =
                Configuration::decode(&run.payload()).map_err(|_| SpliceError::Configuration(run.first()))?;
        }
        self.last = run.last_id();
        self.chain = run.chain_end();
        self.log_time = run.header().log_time;
        Ok(())
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct BaselineRecord {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(fixed64, tag = "3")]
    chain: u64,
    #[prost(uint64, tag = "4")]
    log_time: u64,
    #[prost(bytes = "vec", tag = "5")]
    configuration: Vec<u8>,
}

/// The terms and configurations of all log entries, in memory, so that no check has to read the log.
///
/// The storage builds the summary during recovery. After that, the core keeps it up to date.
// Invariant: `terms` is sorted by `first` and by `term`; `configurations` is sorted by index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSummary {
    baseline: Baseline,
    terms: Vec<TermStart>,
    last: LogId,
    chain: u64,
    log_time: LogTime,
    configurations: Vec<(Index, Configuration)>,
}

/// Entries from `first` on have this `term`, up to the next `TermStart`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TermStart {
    pub term: Term,
    pub first: Index,
}

/// Why a run does not fit into the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpliceError {
    /// The run would leave a gap, or would replace entries before the start of the log.
    #[error("entries that start at index {first} do not fit a log that starts after {base} and ends at {last}")]
    NotContiguous {
        first: Index,
        /// The log starts after this index.
        base: Index,
        last: Index,
    },
    #[error("term {term} at {first} is below the term of the entry before it")]
    TermDecreases {
        first: Index,
        /// The term of the run.
        term: Term,
    },
    #[error("the configuration at {0} cannot be read")]
    Configuration(Index),
}

impl Default for LogSummary {
    fn default() -> Self {
        LogSummary::new(Baseline::default())
    }
}

impl LogSummary {
    /// An empty log that starts after `baseline`.
    pub fn new(baseline: Baseline) -> Self {
        let Baseline { last, chain, log_time, .. } = baseline;
        let terms = Vec::new();
        let configurations = Vec::new();
        LogSummary { baseline, terms, last, chain, log_time, configurations }
    }

    /// Removes all entries from the first index of `run` on, then adds `run`.
    pub fn splice(&mut self, run: &Run) -> Result<(), SpliceError> {
        let first = run.first();
        let base = self.base();
        if first > self.last.index.next() || first <= base.index {
            return Err(SpliceError::NotContiguous { first, base: base.index, last: self.last.index });
        }
        let before = self.term_at(first.prev()).unwrap_or(base.term);
        if run.term() < before {
            return Err(SpliceError::TermDecreases { first, term: run.term() });
        }
        let configuration = (run.kind() == RunKind::Configuration)
            .then(|| Configuration::decode(&run.payload()))
            .transpose()
            .map_err(|_| SpliceError::Configuration(first))?;
        while self.terms.last().is_some_and(|start| start.first >= first) {
            self.terms.pop();
        }
        while self.configurations.last().is_some_and(|(index, _)| *index >= first) {
            self.configurations.pop();
        }
        if self.terms.last().is_none_or(|start| start.term != run.term()) {
            self.terms.push(TermStart { term: run.term(), first });
        }
        if let Some(configuration) = configuration {
            self.configurations.push((first, configuration));
        }
        self.last = run.last_id();
        self.chain = run.chain_end();
        self.log_time = run.header().log_time;
        Ok(())
    }

    /// Forgets all entries up to `baseline`, which is in this log.
    pub fn forget(&mut self, baseline: Baseline) {
        let first = baseline.last.index.next();
        // Keep the term that contains `first`, which is the last one that starts at or before it.
        let kept = self.terms.partition_point(|start| start.first <= first).saturating_sub(1);
        self.terms.drain(..kept);
        if baseline.last.index == self.last.index {
            self.terms.clear();
        }
        if let Some(start) = self.terms.first_mut() {
            start.first = start.first.max(first);
        }
        self.configurations.retain(|(index, _)| *index >= first);
        self.baseline = baseline;
    }

    /// Checks only the newest two items of each list, because both grow at their ends.
    pub(crate) fn check(&self) -> Result<(), Broken> {
        let terms_rise = self.terms.last_chunk().is_none_or(|[old, new]| old.first < new.first && old.term < new.term);
        require(terms_rise, "the terms of the log are sorted")?;
        let indexes_rise = self.configurations.last_chunk().is_none_or(|[(old, _), (new, _)]| old < new);
        require(indexes_rise, "the configurations of the log are sorted")
    }

    /// The baseline after which the log starts.
    pub fn baseline(&self) -> &Baseline {
        &self.baseline
    }

    /// The entry after which the log starts.
    pub fn base(&self) -> LogId {
        self.baseline.last
    }

    /// The last entry; the base if the log is empty.
    pub fn last(&self) -> LogId {
        self.last
    }

    /// The hash of everything up to and including the last entry.
    pub fn chain(&self) -> u64 {
        self.chain
    }

    /// The log time of the last run.
    pub fn log_time(&self) -> LogTime {
        self.log_time
    }

    /// The term of the entry at `index`; `None` below the base and beyond the end.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        let base = self.base();
        if index == base.index {
            return Some(base.term);
        }
        if index < base.index || index > self.last.index {
            return None;
        }
        let at = self.terms.partition_point(|start| start.first <= index);
        at.checked_sub(1).map(|at| self.terms[at].term)
    }

    /// The ranges of terms, in order.
    pub fn terms(&self) -> &[TermStart] {
        &self.terms
    }

    /// The entry with the latest configuration, or the base if it is not in the log any more.
    pub fn configured_at(&self) -> Index {
        self.configurations.last().map_or(self.base().index, |(index, _)| *index)
    }

    /// The configuration that is in force at `index`.
    pub fn configuration_at(&self, index: Index) -> &Configuration {
        let newest = self.configurations.iter().rev().find(|(at, _)| *at <= index);
        newest.map_or(&self.baseline.configuration, |(_, configuration)| configuration)
    }
}

/// What a storage holds, for people.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// The log.
    pub log: StoredLog,
    /// The newest snapshot, if there is one.
    pub snapshot: Option<StoredSnapshot>,
}

/// The entries that a node keeps in its log. If there are none, `last` is before `first`, or both are 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredLog {
    /// The first entry that was not deleted.
    pub first: Index,
    /// The last entry.
    pub last: Index,
    /// The space that the log takes. It may still hold some deleted entries.
    pub bytes: u64,
}

/// A snapshot that a node keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredSnapshot {
    /// The snapshot has the state after this entry.
    pub index: Index,
    /// The space that the snapshot takes.
    pub bytes: u64,
}

impl StoredLog {
    /// The log that `summary` describes.
    pub fn new(summary: &LogSummary, bytes: u64) -> Self {
        StoredLog { first: summary.base().index.next(), last: summary.last().index, bytes }
    }
}

/// Runs that were read back from storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// The requested group.
    pub group: GroupId,
    /// The first requested index.
    pub first: Index,
    /// Contiguous runs from `first` on. Empty if the entries are no longer in the log or cannot be read.
    pub runs: Vec<Run>,
}

/// The writing half of a storage. [`WriteQueue`](crate::WriteQueue) calls its methods, which block.
pub trait StorageWriter: Send {
    /// Writes `batch` in order. In each write, term and vote come before the runs. When this call returns, the whole
    /// batch is as durable as the [`Durability`](crate::Durability) of the storage promises.
    ///
    /// # Errors
    /// [`StorageError::Full`]: nothing of the batch counts as durable. The caller tries the same batch again later,
    /// perhaps with further writes at its end.
    ///
    /// [`StorageError::Failed`]: a run would leave a gap in the log, or the state of the batch is unknown. Nothing may
    /// be written any more, and the node stops its consensus.
    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError>;

    /// Whether [`StorageWriter::write`] and [`StorageWriter::prepare`] never wait for a device. The node's event loop
    /// may then call them itself, which saves two wake-ups of a thread. A panic there stops the whole node.
    fn is_quick(&self) -> bool {
        false
    }

    /// Prepares some space for the next writes. The caller does this after each acknowledged write, and about once a
    /// second while the storage is full.
    ///
    /// # Errors
    /// As [`StorageWriter::write`].
    fn prepare(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Whether [`StorageWriter::idle`] has something to do.
    fn needs_idle(&self) -> bool {
        false
    }

    /// Marks the end of the log, for example with an empty last batch, so that later damage to the last entries does
    /// not look like an interrupted write. The caller does this if [`StorageWriter::needs_idle`] is true and nothing
    /// was written for 100 ms (1 s if the storage is full).
    ///
    /// # Errors
    /// As [`StorageWriter::write`].
    fn idle(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Verifies a small part of the stored data. The caller does this about once a second, unless the storage is quick,
    /// and writes wait meanwhile. The default verifies nothing.
    ///
    /// Each call returns the damage that is not repaired yet. The node then keeps a new snapshot, perhaps at the index
    /// of the newest one, and frees the log up to it.
    ///
    /// # Errors
    /// The node calls again after a second. Meanwhile it reports a [`StorageError::Failed`] as the problem
    /// `verify_failed`. If the storage itself has failed, so must its later writes.
    fn verify(&mut self) -> Result<Option<LatentDamage>, StorageError> {
        Ok(None)
    }

    /// Why there is no space for more runs; `None` if there is space. A full storage is not a failure.
    fn full(&self) -> Option<String>;

    /// What the storage holds now. The caller asks after each call that may change this.
    fn stored(&self) -> Stored;

    /// Keeps a snapshot whose pieces were written through [`SnapshotStore`](crate::log::snapshots::SnapshotStore). The
    /// next open returns it, unless a later one is kept.
    ///
    /// The log is durable up to the last entry of the snapshot, or it lacks that entry, because another node sent the
    /// snapshot. Then a write with [`Write::begins_after`] follows, unless the missing entries arrive first. If the
    /// process ends before either, the next open returns a log that begins after the snapshot.
    ///
    /// # Errors
    /// [`StorageError::Full`]: the caller tries again later.
    ///
    /// [`StorageError::Failed`]: the snapshot is lost. If the storage itself has failed, so do its later writes.
    fn keep_snapshot(&mut self, baseline: &Baseline) -> Result<(), StorageError>;

    /// Frees some space of the entries up to `baseline`. The storage has kept a snapshot at `baseline` or later.
    /// Returns whether there is more to free. Then the caller calls again after the next batch. The next open may still
    /// return these entries. The default frees nothing.
    ///
    /// # Errors
    /// As [`StorageWriter::remember_peers`].
    fn free_log(&mut self, baseline: &Baseline) -> Result<bool, StorageError> {
        let _ = baseline;
        Ok(false)
    }

    /// Saves the addresses of the peers, so that a restarted node finds its cluster without seeds.
    ///
    /// # Errors
    /// [`StorageError::Full`]: the addresses were not kept. The caller tries again later.
    ///
    /// [`StorageError::Failed`]: as [`StorageWriter::write`].
    fn remember_peers(&mut self, peers: &[KnownPeer]) -> Result<(), StorageError>;

    /// The cluster no longer needs the stores that were reported as [`Damaged::Store`]. They must not be deleted.
    ///
    /// # Errors
    /// As [`StorageWriter::remember_peers`].
    fn give_up_damaged(&mut self) -> Result<(), StorageError> {
        Ok(())
    }
}

/// The reading half of a storage.
pub trait StorageReader: Send + Sync {
    /// Reads contiguous runs from `first` to at most `last`. Stops after `bytes_max` bytes, but returns at least one
    /// entry. The result is empty if the group is unknown, `first` is not in the log, or `first` is after `last`.
    ///
    /// # Errors
    /// The entries cannot be read back. If the node has applied them, it replaces them by a snapshot. Otherwise it
    /// stops its consensus.
    fn fetch(&self, group: GroupId, first: Index, last: Index, bytes_max: usize) -> Result<Fetched, StorageError>;
}

/// Why a storage call failed. The text is one sentence that names the problem and the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// There is no space, and nothing of the batch counts as durable. The caller may try again later.
    #[error("{0}")]
    Full(String),
    /// Any other failure. After a failed write the storage must not be used any more.
    #[error("{0}")]
    Failed(String),
}

/// The encoded reply of a state machine.
/// Most replies are short, and then need no allocation.
pub type Reply = smallvec::SmallVec<u8, 24>;

impl Phase {
    /// The initial log of a node in this phase. In a formed cluster, the log starts after the first configuration,
    /// which is entry 1 of term 1. This entry is in the identity file, not in the log.
    pub fn founding_log(&self, group: GroupId) -> LogSummary {
        match self {
            Phase::Formed { founders, .. } => {
                let run = founding_run(group, founders);
                let log_time = run.header().log_time;
                let configuration = founders.clone();
                LogSummary::new(Baseline { last: run.last_id(), chain: run.chain_end(), log_time, configuration })
            }
            _ => LogSummary::default(),
        }
    }
}

/// The first configuration of a cluster as a log entry.
fn founding_run(group: GroupId, founders: &Configuration) -> Run {
    let header = RunHeader {
        group,
        kind: RunKind::Configuration,
        codec: 0,
        command_version: 0,
        term: Term(1),
        first: Index(1),
        machine: MachineId(0),
        log_time: LogTime(0),
        wall_time: WallTime(0),
        chain: 0,
    };
    Run::single(header, founders.encode())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsorted_summary_is_found() {
        let check = |terms: [(u64, u64); 2], configurations: [u64; 2]| {
            let terms = terms.map(|(term, first)| TermStart { term: Term(term), first: Index(first) }).into();
            let configurations = configurations.map(|index| (Index(index), Configuration::default())).into();
            LogSummary { terms, configurations, ..LogSummary::default() }.check()
        };
        assert_eq!(check([(1, 1), (2, 5)], [1, 6]), Ok(()));
        assert!(check([(2, 1), (1, 5)], [1, 6]).is_err());
        assert!(check([(1, 5), (2, 5)], [1, 6]).is_err());
        assert!(check([(1, 1), (2, 5)], [6, 6]).is_err());
    }
}
