//! The log: how it grows, and which entries are committed, durable and applied.

use std::collections::{BTreeMap, BTreeSet};

use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::{CommandId, Index, LogId, LogTime, NodeId, Run, Term};

use super::configurations::check_quorum;
use super::storage::{ShadowLog, Store};
use super::{Verdict, Violation};

/// A leader only appends entries of its own term to its log. It never replaces or removes entries.
pub fn check_append(term: Term, (last, chain): (LogId, u64), run: &Run) -> Verdict {
    if run.first() == last.index.next() && run.term() == term && run.header().chain == chain {
        return Ok(());
    }
    let detail = format!("the leader of term {term} writes {run:?} into a log that ends in {last}");
    Err(Violation::of("leader append-only", detail))
}

/// Log matching: two logs with an entry of equal index and term are equal up to this entry, and so are their hashes.
#[derive(Debug, Default)]
pub struct LogMatching {
    /// For every entry that any node has accepted: the hash of the log up to it.
    chains: BTreeMap<LogId, u64>,
}

/// The entries of a run, each with the hash of the log up to and including it.
pub fn chained(run: &Run) -> impl Iterator<Item = (LogId, u64)> + '_ {
    run.chains().map(|(index, chain)| (LogId::new(run.term(), index), chain))
}

impl LogMatching {
    pub fn on_run(&mut self, run: &Run) -> Verdict {
        for (id, chain) in chained(run) {
            let first = *self.chains.entry(id).or_insert(chain);
            if first != chain {
                return Err(Violation::of("log matching", format!("two histories end in entry {id}")));
            }
        }
        Ok(())
    }
}

/// An entry that some node has applied, which proves that it is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Committed {
    pub id: LogId,
    /// The hash of the log up to and including the entry.
    pub chain: u64,
    /// The term in which the entry was committed, or a later one.
    pub by: Term,
}

/// State machine safety: no two nodes apply different entries at one index, and no node skips an entry.
///
/// The result is the committed log, which the checks of durability and leader completeness use.
#[derive(Debug)]
pub struct CommittedLog {
    first: Index,
    entries: Vec<Committed>,
}

impl Default for CommittedLog {
    /// The founding configuration is entry 1, and is never applied.
    fn default() -> Self {
        CommittedLog::beginning_at(Index(2))
    }
}

impl CommittedLog {
    pub fn beginning_at(first: Index) -> Self {
        CommittedLog { first, entries: Vec::new() }
    }

    /// `node`, in `term`, applies `run` after everything below `next`. Returns how many entries were known before.
    pub fn on_apply(&mut self, node: NodeId, term: Term, next: Index, run: &Run) -> Result<usize, Violation> {
        let known = self.entries.len();
        if run.first() != next || next > self.last().next() {
            let detail = format!("node {node:?} applies {run:?} where {next} is next");
            return Err(Violation::of("contiguous apply", detail));
        }
        for (id, chain) in chained(run) {
            match self.at(id.index) {
                None => self.entries.push(Committed { id, chain, by: term }),
                Some(first) => same(node, (id, chain), first)?,
            }
        }
        Ok(known)
    }

    pub fn at(&self, index: Index) -> Option<&Committed> {
        index.0.checked_sub(self.first.0).and_then(|at| self.entries.get(at as usize))
    }

    pub fn after(&self, known: usize) -> &[Committed] {
        self.entries.get(known..).unwrap_or_default()
    }

    /// The last entry that was certainly committed in a term below `term`.
    pub fn last_before(&self, term: Term) -> Option<&Committed> {
        // `by` is an upper bound, because the first node to apply an entry may have done so late.
        self.entries.iter().rev().find(|entry| entry.by < term)
    }

    pub fn last(&self) -> Index {
        Index(self.first.0 - 1 + self.entries.len() as u64)
    }
}

fn same(node: NodeId, (id, chain): (LogId, u64), first: &Committed) -> Verdict {
    if (id, chain) == (first.id, first.chain) {
        return Ok(());
    }
    let detail = format!("node {node:?} applies {id} where {} was applied", first.id);
    Err(Violation::of("state machine safety", detail))
}

/// The commit rule: a leader commits up to an entry of its own term.
pub fn check_commit(term: Term, commit: Index, log: &ShadowLog) -> Verdict {
    match log.term_at(commit) {
        Some(entry) if entry == term => Ok(()),
        entry => {
            let detail = format!("the leader of term {term} committed {commit}, an entry of term {entry:?}");
            Err(Violation::of("own-term commit", detail))
        }
    }
}

/// Durability: when a client learns that its command was committed, the entry is on the disks of a quorum. At the end
/// of the run, every node of the cluster still has it.
#[derive(Debug, Default)]
pub struct Durability {
    /// The highest acknowledged index, with the hash of the log up to there.
    acknowledged: Option<(Index, u64)>,
}

impl Durability {
    /// A client learns that its command was committed at `index`. Returns the hash of the log up to that entry.
    pub fn on_acknowledged(
        &mut self,
        index: Index,
        committed: &CommittedLog,
        configuration: &Configuration,
        stores: &[Store],
    ) -> Result<u64, Violation> {
        let Some(entry) = committed.at(index) else {
            let detail = format!("{index} was acknowledged, nobody applied it");
            return Err(Violation::of("acknowledged is applied", detail));
        };
        on_quorum(index, entry.chain, configuration, stores)?;
        if self.acknowledged.is_none_or(|(highest, _)| highest < index) {
            self.acknowledged = Some((index, entry.chain));
        }
        Ok(entry.chain)
    }

    pub fn acknowledged(&self) -> Option<(Index, u64)> {
        self.acknowledged
    }
}

/// Leader completeness: the log of `node`, which won `term`, holds everything that was committed in earlier terms.
pub fn check_leader(node: NodeId, term: Term, log: &ShadowLog, committed: &CommittedLog) -> Verdict {
    let Some(last) = committed.last_before(term) else { return Ok(()) };
    if log.holds(last.id.index, last.chain) {
        return Ok(());
    }
    let detail = format!(
        "node {node:?} leads in term {term} with a log that ends in {} and lacks {}, committed in term {}",
        log.last().0,
        last.id,
        last.by
    );
    Err(Violation::of("leader completeness", detail))
}

/// Checks that a majority of the voters' disks holds the entry at `index`. `chain` is the hash of the log up to it.
pub fn on_quorum(index: Index, chain: u64, configuration: &Configuration, stores: &[Store]) -> Verdict {
    let holds = |store: &&Store| store.durable_log().holds(index, chain);
    let holders: Vec<NodeId> = stores.iter().filter(holds).filter_map(Store::node).collect();
    check_quorum(
        configuration,
        |node| holders.contains(&node),
        |count| Violation::of("quorum durability", format!("{index} was committed when the disks of {count} held it")),
    )
}

/// The committed log holds each command only once.
///
/// A second copy of a command has no effect, so no other checker notices it. But copies fill the log, and a full log
/// refuses every command. They also slow down the disk, and a slow disk may cause more copies.
#[derive(Debug, Default)]
pub struct Growth {
    commands: BTreeSet<CommandId>,
}

impl Growth {
    pub fn on_committed(&mut self, run: &Run) -> Verdict {
        for command in run.entries().filter_map(|entry| entry.command) {
            if !self.commands.insert(command) {
                let detail = format!("{command:?} stands in the log again, in {run:?}");
                return Err(Violation::of("a log of what was submitted", detail));
            }
        }
        Ok(())
    }
}

/// Log time never decreases along the log, and is never ahead of the fastest monotonic clock. A time from a wall clock
/// would be far ahead.
#[derive(Debug, Default)]
pub struct LogTimes {
    last: (Index, LogTime),
}

impl LogTimes {
    /// A node applies `run`. No monotonic clock has counted more than `counted` microseconds so far.
    pub fn on_apply(&mut self, counted: u64, run: &Run) -> Verdict {
        let (index, before) = self.last;
        if run.last() <= index {
            return Ok(());
        }
        let stamp = run.header().log_time;
        if stamp < before || stamp.0 > counted {
            let detail =
                format!("{run:?} is stamped {stamp:?} after {before:?}, when no clock had counted beyond {counted}");
            return Err(Violation::of("log time", detail));
        }
        self.last = (run.last(), stamp);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use slimcluster_core::{RunHeader, RunKind};

    use super::super::sample::{self, founded, run, write};
    use super::*;

    #[test]
    fn a_leader_that_replaces_or_speaks_for_another_term_is_found() {
        let log = (LogId::new(Term(1), Index(3)), 7);
        check_append(Term(2), log, &run(4, 2, 7)).unwrap();
        for wrong in [run(3, 2, 7), run(5, 2, 7), run(4, 1, 7), run(4, 3, 7), run(4, 2, 8)] {
            assert!(check_append(Term(2), log, &wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn one_entry_with_two_histories_is_found() {
        let mut log_matching = LogMatching::default();
        log_matching.on_run(&run(2, 1, 7)).unwrap();
        log_matching.on_run(&run(2, 1, 7)).unwrap();
        log_matching.on_run(&run(2, 2, 8)).unwrap();
        assert!(log_matching.on_run(&run(2, 1, 8)).is_err());
    }

    #[test]
    fn another_entry_and_a_hole_are_found() {
        let (node, term) = (NodeId(1), Term(1));
        let mut log = CommittedLog::default();
        assert_eq!(log.on_apply(node, term, Index(2), &run(2, 1, 7)), Ok(0));
        assert_eq!(log.on_apply(NodeId(2), term, Index(2), &run(2, 1, 7)), Ok(1));
        assert_eq!(log.last(), Index(2));
        assert!(log.on_apply(node, term, Index(2), &run(2, 1, 8)).is_err(), "another history");
        assert!(log.on_apply(node, term, Index(2), &run(2, 2, 7)).is_err(), "another term");
        assert!(log.on_apply(node, term, Index(3), &run(4, 1, 7)).is_err(), "not what is next");
        assert!(log.on_apply(node, term, Index(4), &run(4, 1, 7)).is_err(), "a hole");
    }

    #[test]
    fn a_commit_up_to_an_entry_of_an_earlier_term_is_found() {
        let mut store = founded(NodeId(1));
        let old = run(2, 1, sample::base_chain());
        let own = run(3, 2, old.chain_end());
        write(&mut store, &[old, own], true);
        assert!(check_commit(Term(2), Index(2), store.accepted_log()).is_err());
        check_commit(Term(2), Index(3), store.accepted_log()).unwrap();
    }

    #[test]
    fn an_entry_on_too_few_disks_and_a_leader_that_lacks_it_are_found() {
        let mut stores: Vec<Store> = (1..=3).map(|node| founded(NodeId(node))).collect();
        let voters = sample::founders();
        let entry = run(2, 1, sample::base_chain());
        let mut committed = CommittedLog::default();
        let mut durability = Durability::default();
        assert!(durability.on_acknowledged(Index(2), &committed, &voters, &stores).is_err(), "nobody applied it");
        committed.on_apply(NodeId(1), Term(1), Index(2), &entry).unwrap();
        write(&mut stores[0], std::slice::from_ref(&entry), true);
        write(&mut stores[1], std::slice::from_ref(&entry), false);
        assert!(on_quorum(Index(2), entry.chain_end(), &voters, &stores).is_err(), "one disk, one that was only told");
        assert!(durability.on_acknowledged(Index(2), &committed, &voters, &stores).is_err());
        write(&mut stores[2], std::slice::from_ref(&entry), true);
        assert_eq!(durability.on_acknowledged(Index(2), &committed, &voters, &stores), Ok(entry.chain_end()));
        assert_eq!(durability.acknowledged(), Some((Index(2), entry.chain_end())));

        check_leader(NodeId(1), Term(2), stores[0].accepted_log(), &committed).unwrap();
        let empty = founded(NodeId(4));
        check_leader(NodeId(4), Term(1), empty.accepted_log(), &committed).unwrap();
        assert!(check_leader(NodeId(4), Term(2), empty.accepted_log(), &committed).is_err());
    }

    #[test]
    fn a_command_that_is_appended_again_is_found() {
        let mut growth = Growth::default();
        growth.on_committed(&sample::command(3)).unwrap();
        assert!(growth.on_committed(&sample::command(4)).is_err());
    }

    fn stamped(first: u64, log_time: u64) -> Run {
        let header = RunHeader { log_time: LogTime(log_time), ..sample::header(RunKind::Noop, first, 1, 0) };
        Run::single(header, Bytes::new())
    }

    #[test]
    fn a_stamp_that_goes_back_and_one_from_a_wall_clock_are_found() {
        let mut times = LogTimes::default();
        times.on_apply(2_000, &stamped(2, 1_100)).unwrap();
        assert!(times.on_apply(2_000, &stamped(3, 1_099)).is_err());
        assert!(times.on_apply(2_000, &stamped(3, 1_750_000_000_000_000)).is_err());
        times.on_apply(3_000, &stamped(3, 2_200)).unwrap();
        // Another replica applies the same entry.
        times.on_apply(2_000, &stamped(2, 1_100)).unwrap();
    }
}
