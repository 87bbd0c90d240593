//! The commits of this process that the log has not decided yet. Each builds on the one before.

use std::collections::VecDeque;
use std::sync::Arc;

use slimcluster_core::Instant;
use slimcluster_core::situations::{Situation, sometimes_if};

use super::Answers;
use super::outgoing::{Group, Planned};
use crate::answer::{Answer, Outcome};
use crate::block::BlockMap;
use crate::changes::{Blocks, Changes};
use crate::command::CommitId;
use crate::mutants::mutant;
use crate::{Kind, PageError};

/// No transaction begins while the pending ones fill this many commands.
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
pub(super) struct Pending {
    /// The committed version that the first transaction builds on.
    pub base: CommitId,
    pub tip: Tip,
    transactions: VecDeque<Transaction>,
    blocks: usize,
    command_blocks_max: usize,
    /// The first transaction is a large one, and the log has this many of its blocks, all below this number.
    staged: (u32, u32),
    pub commits: u64,
    pub failures: u64,
    /// How often commits with readers have failed.
    pub lost_reads: u64,
}

struct Transaction {
    id: CommitId,
    changes: Arc<Changes>,
    kind: Kind,
    queued: Instant,
    /// Its own caller, and those whose answers rest on it.
    callers: Vec<Answer>,
    /// The transactions that have read it, and have not committed after it.
    readers: u32,
}

/// The part of the pending commits that one command carries.
#[derive(Clone, Copy)]
pub(super) enum Load {
    Nothing,
    Chunk { count: u32, end: u32 },
    Transactions(usize),
}

impl Pending {
    pub fn new(command_blocks_max: usize) -> Self {
        Pending { command_blocks_max, ..Pending::default() }
    }

    pub fn count(&self) -> usize {
        self.transactions.len()
    }

    /// Since when the next transaction has waited, if it may follow the `sent` ones. A hidden one travels alone.
    pub fn next_since(&self, sent: usize) -> Option<Instant> {
        self.transactions.get(sent).filter(|next| sent == 0 || next.is_visible()).map(|next| next.queued)
    }

    /// Whether another transaction may build on these.
    pub fn has_room(&self) -> bool {
        self.transactions.back().is_none_or(Transaction::is_visible)
            && self.blocks < COMMANDS_MAX * self.command_blocks_max
    }

    pub fn push(&mut self, now: Instant, id: CommitId, changes: Arc<Changes>, kind: Kind) -> Answer {
        for (number, block) in changes.in_memory() {
            self.tip.blocks.insert_mut(*number, Arc::clone(block));
        }
        self.tip.id = id;
        self.tip.bytes = changes.bytes;
        self.blocks += changes.count();
        // The outcome of its own commit tells the writer whether its reads count.
        self.transactions.back_mut().into_iter().for_each(|last| last.readers = last.readers.saturating_sub(1));
        let mut transaction = Transaction { id, changes, kind, queued: now, callers: Vec::new(), readers: 0 };
        let answer = transaction.watch();
        self.transactions.push_back(transaction);
        answer
    }

    /// A transaction begins to read the tip. Returns `None` if that is committed.
    pub fn add_reader(&mut self) -> Option<Answer> {
        let last = self.transactions.back_mut().filter(|last| last.id != self.base)?;
        last.readers += 1;
        Some(last.watch())
    }

    /// The outcome of the last commit with readers.
    pub fn watch_reads(&mut self) -> Option<Answer> {
        self.transactions.iter_mut().rfind(|transaction| transaction.readers > 0).map(Transaction::watch)
    }

    /// The content of the next command, after the `sent` transactions.
    pub fn next(&self, sent: usize) -> Option<(Planned, Load)> {
        let first = self.transactions.get(sent)?;
        let (before, from) = self.staged;
        if let Blocks::Large(spill) = &first.changes.blocks {
            let numbers: Vec<u32> = spill.numbers_from(from).take(self.command_blocks_max).collect();
            if let Some(last) = numbers.last() {
                let load = Load::Chunk { count: before + numbers.len() as u32, end: last + 1 };
                return Some((
                    Planned::Chunk { id: first.id, before, numbers, changes: Arc::clone(&first.changes) },
                    load,
                ));
            }
        }
        let mut group = Group::new(self.base, before);
        self.transactions.range(..sent).for_each(|earlier| group.follow(earlier.id, &earlier.changes));
        let mut count = 0;
        for transaction in self.transactions.range(sent..) {
            let fits = group.count() + transaction.changes.count() <= self.command_blocks_max;
            if count > 0 && !(fits && transaction.is_visible()) {
                break;
            }
            group.add(transaction.id, &transaction.changes, transaction.kind);
            count += 1;
        }
        Some((Planned::Commit(group), Load::Transactions(count)))
    }

    pub fn on_accepted(&mut self, load: Load, answers: &mut Answers) {
        match load {
            Load::Nothing => {}
            Load::Chunk { count, end } => self.staged = (count, end),
            Load::Transactions(count) => {
                sometimes_if(count > 1, Situation::CommitsGrouped);
                self.base = self.transactions[count - 1].id;
                self.finish(count, &Ok(()), answers);
                self.commits += count as u64;
            }
        }
    }

    /// Fails all transactions. Only those of `load` may have reached the log.
    pub fn fail(&mut self, load: Load, error: &PageError, answers: &mut Answers) {
        self.failures += self.count() as u64;
        let has_readers = self.transactions.iter().any(|transaction| transaction.readers > 0);
        self.lost_reads += u64::from(has_readers && !mutant!(LostReadsUncounted));
        if let Load::Transactions(count) = load {
            mutant!(UnknownIsNotCommitted skips self.finish(count, &Err(error.clone()), answers));
        }
        self.finish(self.count(), &Err(error.for_unsent()), answers);
    }

    fn finish(&mut self, count: usize, outcome: &Outcome, answers: &mut Answers) {
        self.staged = (0, 0);
        if count == self.count() {
            self.tip.blocks = BlockMap::default();
        }
        for Transaction { changes, callers, .. } in self.transactions.drain(..count) {
            for (number, block) in changes.in_memory() {
                if self.tip.blocks.get(number).is_some_and(|latest| Arc::ptr_eq(latest, block)) {
                    self.tip.blocks.remove_mut(number);
                }
            }
            self.blocks -= changes.count();
            answers.extend(callers.into_iter().map(|caller| (caller, outcome.clone())));
        }
    }
}

impl Transaction {
    fn watch(&mut self) -> Answer {
        let answer = Answer::default();
        self.callers.push(answer.clone());
        answer
    }

    fn is_visible(&self) -> bool {
        let is_ordinary = self.kind == Kind::Ordinary && self.changes.mark.is_none();
        (is_ordinary || mutant!(HiddenCommitSeen)) && matches!(self.changes.blocks, Blocks::Small(_))
    }
}
