//! The queue of *pending* commits: those of this process that the log has not decided yet.
//!
//! ```text
//! base (committed) ◄─ sent ◄─ sent ◄─ unsent ◄─ unsent = tip, which the next writer reads
//! ```
//!
//! Each commit builds on the one before, so they succeed in order, and a failure ends all later ones. The queue is only
//! in memory. A crash loses it, but no caller has been told of a success yet.
//!
//! Most commits are visible to the next writer while they are pending, and can share a command. The others are
//! *hidden*: a change of the schema, an import, a commit that needs its own command for added data or a fencing token
//! (a [`Mark`](crate::Mark)), and a large commit. No transaction begins until a hidden commit is decided. A *large*
//! commit exceeds one command, so its blocks are *staged* first: sent in chunks, which a final command commits.

use std::collections::VecDeque;
use std::sync::Arc;

use slimcluster_core::Instant;
use slimcluster_core::base::situations::{Situation, sometimes_if};

use super::Answers;
use super::outgoing::{CommitGroup, PlannedCommand};
use crate::answer::{Answer, Outcome};
use crate::block::BlockMap;
use crate::changes::{Blocks, Changes};
use crate::command::CommitId;
use crate::mutants::mutant;
use crate::{Kind, PageError};

/// No writer begins while the pending commits fill this many commands.
const COMMANDS_MAX: usize = 8;

/// The file after all pending commits.
#[derive(Clone, Default)]
pub(crate) struct Tip {
    pub id: CommitId,
    pub bytes: u64,
    /// The blocks that differ from the committed version.
    pub blocks: BlockMap,
}

impl Tip {
    pub fn at(id: CommitId, bytes: u64) -> Self {
        Tip { id, bytes, blocks: BlockMap::default() }
    }
}

#[derive(Default)]
pub(super) struct PendingCommits {
    /// The committed version that the first pending transaction builds on.
    pub base: CommitId,
    pub tip: Tip,
    transactions: VecDeque<PendingTransaction>,
    /// The number of changed blocks in all `transactions`.
    blocks: usize,
    /// The most blocks in one command.
    command_blocks_max: usize,
    /// The progress of the first transaction, if that is a large one.
    staged: StagedProgress,
    /// This counter and the next one are for the metrics.
    pub commits: u64,
    pub failures: u64,
    /// How often a failure has discarded a commit that another transaction had already read.
    pub lost_reads: u64,
}

/// The part of a large commit that the ledger has accepted.
#[derive(Clone, Copy, Default)]
struct StagedProgress {
    /// The number of accepted blocks.
    count: u32,
    /// The next chunk begins at this block number.
    end: u32,
}

struct PendingTransaction {
    id: CommitId,
    changes: Arc<Changes>,
    kind: Kind,
    queued: Instant,
    /// The one-shot channels of all who wait for its outcome: its own caller, and transactions that have read its
    /// changes.
    callers: Vec<Answer>,
    /// The transactions that have read it, and have not committed after it.
    readers: u32,
}

/// The part of the pending commits that one command carries.
#[derive(Clone, Copy)]
pub(super) enum Payload {
    /// The command concerns only the write token.
    Nothing,
    /// Blocks of a large commit. With them, `count` blocks are staged, all with numbers below `end`.
    Chunk { count: u32, end: u32 },
    /// This many whole transactions.
    Transactions(usize),
}

impl PendingCommits {
    pub fn new(command_blocks_max: usize) -> Self {
        PendingCommits { command_blocks_max, ..PendingCommits::default() }
    }

    pub fn count(&self) -> usize {
        self.transactions.len()
    }

    /// The staged blocks and all blocks of the first transaction, if that is a large one.
    pub fn staging(&self) -> Option<(u64, u64)> {
        let first = self.transactions.front().filter(|first| matches!(first.changes.blocks, Blocks::Large(_)))?;
        Some((self.staged.count.into(), first.changes.count() as u64))
    }

    /// When the first unsent transaction was queued. The first `sent` ones are in flight. `None` if there is none, or
    /// if it is hidden and must wait for those.
    pub fn next_queued_at(&self, sent: usize) -> Option<Instant> {
        self.transactions.get(sent).filter(|next| sent == 0 || next.is_visible_while_pending()).map(|next| next.queued)
    }

    /// Whether another transaction may build on these.
    pub fn has_room(&self) -> bool {
        self.transactions.back().is_none_or(PendingTransaction::is_visible_while_pending)
            && self.blocks < COMMANDS_MAX * self.command_blocks_max
    }

    /// Queues a commit, and makes it the tip. Returns its future outcome.
    pub fn push(&mut self, now: Instant, id: CommitId, changes: Arc<Changes>, kind: Kind) -> Answer {
        for (number, block) in changes.in_memory() {
            self.tip.blocks.insert_mut(*number, Arc::clone(block));
        }
        self.tip.id = id;
        self.tip.bytes = changes.bytes;
        self.blocks += changes.count();
        // This writer no longer counts as a reader of its predecessor: if that is lost, its own commit fails too.
        if let Some(last) = self.transactions.back_mut() {
            last.readers = last.readers.saturating_sub(1);
        }
        let mut transaction = PendingTransaction { id, changes, kind, queued: now, callers: Vec::new(), readers: 0 };
        let answer = transaction.watch();
        self.transactions.push_back(transaction);
        self.check();
        answer
    }

    /// A transaction begins to read the tip. Returns the future outcome of the tip, or `None` if it is committed.
    pub fn add_reader(&mut self) -> Option<Answer> {
        // Commits without changes keep the id of `base`. If only those are pending, the reader sees committed data.
        let last = self.transactions.back_mut().filter(|last| last.id != self.base)?;
        last.readers += 1;
        Some(last.watch())
    }

    /// The outcome of the last commit with readers.
    pub fn watch_reads(&mut self) -> Option<Answer> {
        self.transactions.iter_mut().rfind(|transaction| transaction.readers > 0).map(PendingTransaction::watch)
    }

    /// Plans the command after the first `sent` transactions: the next chunk of a large commit, or as many whole
    /// transactions as fit.
    pub fn next(&self, sent: usize) -> Option<(PlannedCommand, Payload)> {
        let first = self.transactions.get(sent)?;
        let StagedProgress { count: staged_count, end: from } = self.staged;
        if let Blocks::Large(spill) = &first.changes.blocks {
            let numbers: Vec<u32> = spill.numbers_from(from).take(self.command_blocks_max).collect();
            if let Some(last) = numbers.last() {
                let payload = Payload::Chunk { count: staged_count + numbers.len() as u32, end: last + 1 };
                return Some((
                    PlannedCommand::Chunk {
                        id: first.id,
                        before: staged_count,
                        numbers,
                        changes: Arc::clone(&first.changes),
                    },
                    payload,
                ));
            }
        }
        // Blocks are staged only if this group commits a large transaction. `follow` makes the last transaction in
        // flight the predecessor of the group.
        let mut group = CommitGroup::new(self.base, staged_count);
        self.transactions.range(..sent).for_each(|earlier| group.follow(earlier.id, &earlier.changes));
        let mut count = 0;
        for transaction in self.transactions.range(sent..) {
            let fits = group.count() + transaction.changes.count() <= self.command_blocks_max;
            // The first transaction always joins. A hidden one shares no command with earlier ones, and none is queued
            // behind it.
            if count > 0 && !(fits && transaction.is_visible_while_pending()) {
                break;
            }
            group.add(transaction.id, &transaction.changes, transaction.kind);
            count += 1;
        }
        Some((PlannedCommand::Commit(group), Payload::Transactions(count)))
    }

    /// The ledger has accepted the oldest command in flight. Its callers get `Ok`.
    pub fn on_accepted(&mut self, payload: Payload, answers: &mut Answers) {
        match payload {
            Payload::Nothing => {}
            Payload::Chunk { count, end } => self.staged = StagedProgress { count, end },
            Payload::Transactions(count) => {
                sometimes_if(count > 1, Situation::CommitsGrouped);
                // The last transaction of the group is the new committed version.
                self.base = self.transactions[count - 1].id;
                self.finish(count, &Ok(()), answers);
                self.commits += count as u64;
            }
        }
    }

    /// Fails all transactions. Only those of `payload` may have reached the log, so only they can end as unknown.
    pub fn fail(&mut self, payload: Payload, error: &PageError, answers: &mut Answers) {
        self.failures += self.count() as u64;
        let has_readers = self.transactions.iter().any(|transaction| transaction.readers > 0);
        self.lost_reads += u64::from(has_readers && !mutant!(LostReadsUncounted));
        if let Payload::Transactions(count) = payload {
            mutant!(UnknownIsNotCommitted skips self.finish(count, &Err(error.clone()), answers));
        }
        // The remaining commits were never sent, so `for_unsent` turns `Unknown` into `Unavailable`.
        self.finish(self.count(), &Err(error.for_unsent()), answers);
    }

    /// Removes the first `count` transactions, and gives `outcome` to their callers.
    fn finish(&mut self, count: usize, outcome: &Outcome, answers: &mut Answers) {
        self.staged = StagedProgress::default();
        if count == self.count() {
            self.tip.blocks = BlockMap::default();
        }
        for PendingTransaction { changes, callers, .. } in self.transactions.drain(..count) {
            for (number, block) in changes.in_memory() {
                // The tip keeps a block that a later pending commit has written again.
                if self.tip.blocks.get(number).is_some_and(|latest| Arc::ptr_eq(latest, block)) {
                    self.tip.blocks.remove_mut(number);
                }
            }
            self.blocks -= changes.count();
            answers.extend(callers.into_iter().map(|caller| (caller, outcome.clone())));
        }
        self.check();
    }

    fn check(&self) {
        let counts = self.transactions.iter().map(|transaction| transaction.changes.count());
        debug_assert_eq!(self.blocks, counts.sum::<usize>(), "`blocks` must count all pending blocks");
    }
}

impl PendingTransaction {
    /// Returns the future outcome of this transaction.
    fn watch(&mut self) -> Answer {
        let answer = Answer::default();
        self.callers.push(answer.clone());
        answer
    }

    /// Whether the next transaction may read this one before the log has decided it.
    fn is_visible_while_pending(&self) -> bool {
        let is_ordinary = self.kind == Kind::Ordinary && self.changes.mark.is_none();
        (is_ordinary || mutant!(HiddenCommitSeen)) && matches!(self.changes.blocks, Blocks::Small(_))
    }
}

#[cfg(test)]
#[cfg(debug_assertions)]
mod tests {
    use super::*;

    #[test]
    #[should_panic = "must count all pending blocks"]
    fn a_wrong_count_of_blocks_is_found() {
        let mut pending = PendingCommits { blocks: 1, ..PendingCommits::new(8) };
        pending.push(Instant::ZERO, CommitId::default(), Arc::new(Changes::new(0)), Kind::Ordinary);
    }
}
