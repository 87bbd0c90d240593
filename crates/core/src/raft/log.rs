//! The log in memory: the terms and configurations of all entries, and the newest runs (entries of one term).
//!
//! Votes, commits and the check of an AppendEntries need only terms and configurations, so they never wait for storage.
//! Runs are cached up to a byte limit, and older ones are fetched.
//!
//! The *base* is the last entry that log compaction has removed. The *chain* is a running hash of the whole log, by
//! which nodes detect that their logs differ.

use std::collections::VecDeque;

use super::io::Fatal;
use crate::base::mutants::mutant;
use crate::log::configuration::Configuration;
use crate::log::storage::{Baseline, LogSummary};
use crate::{Index, LogId, LogTime, Run, Term};

const INCONSISTENT_REMEDY: &str =
    "If the other voters work, move the data directory aside, so that this node joins as a new member";

// Invariant: the cache has no gaps and ends where the summary ends.
#[derive(Debug)]
pub(super) struct Log {
    summary: LogSummary,
    cache: VecDeque<Run>,
    cache_bytes: usize,
    cache_bytes_max: usize,
    truncations: u64,
}

pub(super) enum Lookup {
    /// Runs without gaps from the requested index on, with at least one entry.
    Cached(Vec<Run>),
    /// The entries up to this index must be fetched from storage.
    Stored(Index),
}

impl Log {
    /// `tail` must end where `summary` ends.
    pub(super) fn new(summary: LogSummary, tail: Vec<Run>, cache_bytes_max: usize) -> Result<Self, Fatal> {
        let mut chain = tail.first().map_or(summary.chain(), |run| run.header().chain);
        let mut end = tail.first().map_or(summary.last().index, |run| run.first().prev());
        for run in &tail {
            let known = run.first() > summary.base().index && summary.term_at(run.first()) == Some(run.term());
            if !known || run.first() != end.next() || run.header().chain != chain {
                return Err(Fatal::new(format!(
                    "the stored log is inconsistent: the entries {run:?} do not fit the rest. {INCONSISTENT_REMEDY}"
                )));
            }
            end = run.last();
            chain = run.chain_end();
        }
        if end != summary.last().index || chain != summary.chain() {
            return Err(Fatal::new(format!(
                "the stored log is inconsistent: its newest entries, up to {end}, do not match its recorded end, {}. \
                 {INCONSISTENT_REMEDY}",
                summary.last()
            )));
        }
        let cache_bytes = tail.iter().map(memory_of).sum();
        Ok(Log { summary, cache: tail.into(), cache_bytes, cache_bytes_max, truncations: 0 })
    }

    /// The log starts after this entry. Everything up to it is committed.
    pub(super) fn base(&self) -> LogId {
        self.summary.base()
    }

    pub(super) fn last(&self) -> LogId {
        self.summary.last()
    }

    pub(super) fn chain(&self) -> u64 {
        self.summary.chain()
    }

    pub(super) fn log_time(&self) -> LogTime {
        self.summary.log_time()
    }

    /// How often entries were removed. If this number changes during a fetch, the result may be outdated.
    pub(super) fn truncations(&self) -> u64 {
        self.truncations
    }

    pub(super) fn term_at(&self, index: Index) -> Option<Term> {
        self.summary.term_at(index)
    }

    /// The id of the entry at `index`, or `LogId::ZERO` if the log has no such entry.
    pub(super) fn id_at(&self, index: Index) -> LogId {
        self.term_at(index).map_or(LogId::ZERO, |term| LogId::new(term, index))
    }

    /// The last entry with at most this term and index, or the base if there is none. After a refusal, leader and
    /// follower both use this to skip entries that the other log cannot have (paper 5.3).
    pub(super) fn last_not_above(&self, term: Term, index: Index) -> LogId {
        let index = index.min(self.last().index);
        if let Some(at) = self.term_at(index).filter(|at| *at <= term) {
            return LogId::new(at, index);
        }
        // The entry at `index` has too high a term. Find the last term that is low enough, and take its last entry.
        let term_starts = self.summary.terms();
        let next = term_starts.partition_point(|start| start.term <= term);
        match (next.checked_sub(1).and_then(|at| term_starts.get(at)), term_starts.get(next)) {
            (Some(start), Some(after)) if start.first <= index => LogId::new(start.term, after.first.prev().min(index)),
            _ => self.base(),
        }
    }

    /// The last entry of `run` that this log already holds. Entries with the same index and term are equal.
    pub(super) fn last_matching(&self, run: &Run) -> Option<Index> {
        if self.term_at(run.first()) != Some(run.term()) {
            return None;
        }
        // The logs match until the run ends, or until the next term begins in this log.
        let starts = self.summary.terms();
        let next = starts.partition_point(|start| start.term <= run.term());
        let end = starts.get(next).map_or(self.last().index, |after| after.first.prev());
        Some(end.min(run.last()))
    }

    /// The hash of everything up to and including `index`, if it is in memory.
    pub(super) fn chain_at(&self, index: Index) -> Option<u64> {
        if index == self.last().index {
            return Some(self.chain());
        }
        if index == self.base().index {
            return Some(self.summary.baseline().chain);
        }
        self.cache.get(self.position(index)).and_then(|run| run.chain_at(index))
    }

    /// The place of the first cached run that reaches `index`. Usually that is the newest one.
    fn position(&self, index: Index) -> usize {
        match self.cache.back() {
            Some(newest) if newest.first() <= index && index <= newest.last() => self.cache.len() - 1,
            _ => self.cache.partition_point(|run| run.last() < index),
        }
    }

    /// The latest configuration, committed or not (thesis 4.1).
    pub(super) fn configuration(&self) -> &Configuration {
        // With this deliberate bug, a configuration takes effect only when the next one follows.
        let until = if mutant!(ConfigurationLate) { self.configured_at().index.prev() } else { self.last().index };
        self.configuration_at(until)
    }

    /// The entry with this configuration, or the base.
    pub(super) fn configured_at(&self) -> LogId {
        self.id_at(self.summary.configured_at())
    }

    pub(super) fn configuration_at(&self, index: Index) -> &Configuration {
        self.summary.configuration_at(index)
    }

    /// The entries from `first` to `last` that fit into `bytes_max`; at least one.
    pub(super) fn read(&self, first: Index, last: Index, bytes_max: usize) -> Lookup {
        let cached_from = self.cache.front().map_or(self.last().index.next(), Run::first);
        if first < cached_from {
            return Lookup::Stored(last.min(cached_from.prev()));
        }
        let wanted = self.cache.range(self.position(first)..).map_while(|run| run.slice(first, last));
        Lookup::Cached(take_within_bytes(wanted, bytes_max))
    }

    /// Whether a run that was read from storage is still in this log.
    pub(super) fn holds(&self, run: &Run) -> bool {
        run.first() > self.base().index && self.last_matching(run) == Some(run.last())
    }

    /// Removes all entries from the first index of `run` on, then adds `run`. The caller checks that none is committed.
    pub(super) fn splice(&mut self, run: Run) -> Result<(), Fatal> {
        let first = run.first();
        if self.chain_at(first.prev()).is_some_and(|chain| chain != run.header().chain) {
            return Err(Fatal::bug(format!("the hash in the entries {run:?} does not match the log before them")));
        }
        let is_truncation = first <= self.last().index;
        self.summary
            .splice(&run)
            .map_err(|error| Fatal::bug(format!("the entries {run:?} cannot be appended to the log: {error}")))?;
        if is_truncation {
            self.truncations += 1;
            while let Some(cached) = self.cache.back().filter(|cached| cached.last() >= first).cloned() {
                self.cache.pop_back();
                self.cache_bytes -= memory_of(&cached);
                if let Some(kept) = cached.slice(cached.first(), first.prev()) {
                    self.cache_bytes += memory_of(&kept);
                    self.cache.push_back(kept);
                }
            }
        }
        self.cache_bytes += memory_of(&run);
        self.cache.push_back(run);
        Ok(())
    }

    /// Log compaction: removes all entries up to `baseline`, which a snapshot covers.
    pub(super) fn forget(&mut self, baseline: Baseline) {
        let forgotten = self.cache.partition_point(|run| run.last() <= baseline.last.index);
        self.cache_bytes -= self.cache.drain(..forgotten).map(|run| memory_of(&run)).sum::<usize>();
        // A pending fetch may ask for the removed entries, so this counts as a truncation, too.
        self.summary.forget(baseline);
        self.truncations += 1;
    }

    /// Removes all entries and continues after `baseline`.
    pub(super) fn begin_after(&mut self, baseline: Baseline) {
        self.summary = LogSummary::new(baseline);
        self.cache.clear();
        self.cache_bytes = 0;
        self.truncations += 1;
    }

    /// Shrinks the cache to its limit. Drops only durable runs, because storage can return those.
    pub(super) fn evict(&mut self, durable: Index) {
        while self.cache_bytes > self.cache_bytes_max
            && let Some(oldest) = self.cache.front()
            && oldest.last() <= durable
        {
            self.cache_bytes -= memory_of(oldest);
            self.cache.pop_front();
        }
    }

    pub(super) fn check(&self) -> Result<(), Fatal> {
        self.summary.check()?;
        // Only the newest two runs are checked, because debug builds do this after every input.
        let mut runs = self.cache.iter().rev();
        let newest = runs.next();
        let before = runs.next();
        let ends_well = newest.is_none_or(|run| run.last_id() == self.last() && run.chain_end() == self.chain());
        let is_contiguous = before.zip(newest).is_none_or(|(before, newest)| before.last().next() == newest.first());
        if ends_well && is_contiguous {
            return Ok(());
        }
        Err(Fatal::bug(format!(
            "the cached entries {before:?}, {newest:?} do not end with the last log entry, {}",
            self.last()
        )))
    }
}

/// The memory of a cached run. With one small command in each run, the encoded bytes are only a third of it.
fn memory_of(run: &Run) -> usize {
    // The run has 160 bytes in a queue that may be half empty, and three allocations with their counters. A fixed
    // number keeps the simulator's runs equal on all platforms.
    const OVERHEAD_BYTES: usize = 320;
    run.encoded_len() + OVERHEAD_BYTES
}

/// The first entries that fit into `bytes_max`; at least one.
pub(super) fn take_within_bytes(wanted: impl IntoIterator<Item = Run>, bytes_max: usize) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::with_capacity(1);
    let mut room = bytes_max;
    for run in wanted {
        if let Some(left) = room.checked_sub(run.encoded_len()) {
            room = left;
            runs.push(run);
            continue;
        }
        let head = run.head_within(room);
        if head.encoded_len() <= room || runs.is_empty() {
            runs.push(head);
        }
        break;
    }
    runs
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::log::configuration::{ConfiguredNode, Standing};
    use crate::{Block, Durability, GroupId, MachineId, NodeId, RunHeader, RunKind, SessionId, WallTime};

    fn run(log: &Log, term: u64, first: u64, count: u32) -> Run {
        let header = RunHeader {
            group: GroupId::DEFAULT,
            kind: RunKind::Command,
            codec: 1,
            command_version: 1,
            term: Term(term),
            first: Index(first),
            machine: MachineId(1),
            log_time: LogTime(0),
            wall_time: WallTime(0),
            chain: log.chain_at(Index(first - 1)).unwrap_or(0),
        };
        let block = Block { session: SessionId(1), first_number: first, count, acked_below: 0 };
        let commands: Vec<Bytes> = (0..count).map(|_| Bytes::from_static(b"0123456789")).collect();
        Run::commands(header, vec![block], commands.iter().map(|c| c.as_ref())).unwrap()
    }

    /// A log with one run for each (term, number of entries).
    fn filled(runs: &[(u64, u32)]) -> Log {
        let mut log = Log::new(LogSummary::default(), Vec::new(), 1 << 20).unwrap();
        for &(term, count) in runs {
            let next = run(&log, term, log.last().index.0 + 1, count);
            log.splice(next).unwrap();
        }
        log
    }

    fn cached(lookup: Lookup) -> Vec<(u64, u64)> {
        match lookup {
            Lookup::Cached(runs) => runs.iter().map(|run| (run.first().0, run.last().0)).collect(),
            Lookup::Stored(last) => panic!("stored up to {last}"),
        }
    }

    #[test]
    fn hints_skip_the_terms_that_the_other_side_cannot_hold() {
        // 1..=3 in term 1, 4..=5 in term 4, 6..=9 in term 6.
        let log = filled(&[(1, 3), (4, 2), (6, 4)]);
        let cases = [
            ((9, 9), (6, 9)),
            ((6, 9), (6, 9)),
            ((6, 7), (6, 7)),
            ((5, 9), (4, 5)),
            ((4, 4), (4, 4)),
            ((3, 9), (1, 3)),
            ((1, 2), (1, 2)),
            ((0, 9), (0, 0)),
            ((9, 99), (6, 9)),
        ];
        for ((term, index), (at, expected)) in cases {
            let found = log.last_not_above(Term(term), Index(index));
            assert_eq!(found, LogId::new(Term(at), Index(expected)), "term {term} index {index}");
        }
    }

    #[test]
    fn reading_is_bounded_by_bytes_but_gives_one_entry() {
        let log = filled(&[(1, 3), (2, 3)]);
        assert_eq!(cached(log.read(Index(1), Index(6), 1 << 20)), [(1, 3), (4, 6)]);
        assert_eq!(cached(log.read(Index(2), Index(5), 1 << 20)), [(2, 3), (4, 5)]);
        assert_eq!(cached(log.read(Index(2), Index(6), 1)), [(2, 2)]);
        let one_run = log.cache[0].encoded_len();
        assert_eq!(cached(log.read(Index(1), Index(6), one_run + 1)), [(1, 3)]);
    }

    #[test]
    fn only_durable_runs_are_evicted_and_the_rest_is_still_read() {
        let mut log = filled(&[(1, 3), (1, 3), (2, 3)]);
        log.cache_bytes_max = 1;
        log.evict(Index(4));
        assert!(matches!(log.read(Index(3), Index(9), 1 << 20), Lookup::Stored(Index(3))));
        assert_eq!(cached(log.read(Index(4), Index(9), 1 << 20)), [(4, 6), (7, 9)]);
        log.evict(Index(9));
        assert!(matches!(log.read(Index(9), Index(9), 1 << 20), Lookup::Stored(Index(9))));
        // The cache is empty, but a new run can still continue the hash chain.
        let next = run(&log, 2, 10, 2);
        log.splice(next).unwrap();
        assert_eq!(cached(log.read(Index(10), Index(11), 1 << 20)), [(10, 11)]);
        log.check().unwrap();
    }

    #[test]
    fn a_splice_cuts_runs_in_the_middle() {
        let mut log = filled(&[(1, 3), (2, 4)]);
        let replacement = run(&log, 3, 5, 1);
        log.splice(replacement).unwrap();
        assert_eq!(log.last(), LogId::new(Term(3), Index(5)));
        assert_eq!(log.truncations(), 1);
        assert_eq!(cached(log.read(Index(1), Index(5), 1 << 20)), [(1, 3), (4, 4), (5, 5)]);
        log.check().unwrap();
        let bytes: usize = log.cache.iter().map(memory_of).sum();
        assert_eq!(log.cache_bytes, bytes);
    }

    #[test]
    fn what_stands_in_the_log_is_recognised_by_its_terms() {
        let log = filled(&[(1, 3), (2, 4)]);
        let mut other = filled(&[(1, 2)]);
        let longer = run(&other, 1, 3, 4);
        assert_eq!(log.last_matching(&longer), Some(Index(3)));
        assert!(!log.holds(&longer));
        other.splice(longer).unwrap();
        let foreign = run(&other, 9, 5, 1);
        assert_eq!(log.last_matching(&foreign), None);
        let Lookup::Cached(own) = log.read(Index(4), Index(6), 1 << 20) else { panic!() };
        assert!(own.iter().all(|run| log.holds(run)));
    }

    #[test]
    fn a_log_that_begins_anew_forgets_a_configuration_that_was_not_committed() {
        let voters = |ids: &[u128]| {
            let voter = |&id| {
                let (name, durability) = (format!("n{id}"), Durability::Fsync);
                ConfiguredNode { id: NodeId(id), name, durability, standing: Standing::Voter }
            };
            Configuration::new(ids.iter().map(voter).collect()).unwrap()
        };
        let mut log = filled(&[(1, 3)]);
        let header = RunHeader { kind: RunKind::Configuration, ..*run(&log, 2, 9, 1).header() };
        let header = RunHeader { first: Index(4), chain: log.chain(), ..header };
        log.splice(Run::single(header, voters(&[1, 2]).encode())).unwrap();
        assert_eq!(log.configuration(), &voters(&[1, 2]));
        let last = LogId::new(Term(3), Index(3));
        log.begin_after(Baseline { last, configuration: voters(&[3]), ..Baseline::default() });
        assert_eq!((log.configuration(), log.configured_at()), (&voters(&[3]), last));
    }

    #[test]
    fn a_run_with_another_history_is_refused() {
        let mut log = filled(&[(1, 3)]);
        let next = run(&log, 2, 4, 1);
        let forked = Run::single(RunHeader { chain: next.header().chain ^ 1, ..*next.header() }, Bytes::new());
        assert!(log.splice(forked).is_err());
        assert!(log.splice(next).is_ok());
    }
}
