//! The commands of this process that have no outcome yet, in batches with consecutive numbers.
//!
//! A batch usually stays whole from its submit to its outcomes. It is split only if its commands get their outcomes at
//! different times.
//!
//! A *forward* is the message that takes commands to the leader. After an unknown outcome, a command stays here by
//! itself, so that the application can *resubmit* it: ask for its outcome again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use crate::base::situations::{Situation, sometimes};
use crate::io::RequestId;
use crate::log::proposal::Commands;
use crate::machine::CommandOutcome;
use crate::{Index, Instant, Term};

/// The part that waits for the outcomes of a batch, with its own number for the first command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Application(RequestId),
    Locks(u64),
}

impl Origin {
    /// The origin of the command that comes `count` later.
    pub(super) fn skip(self, count: u64) -> Self {
        match self {
            Origin::Application(RequestId(first)) => Origin::Application(RequestId(first.wrapping_add(count))),
            Origin::Locks(first) => Origin::Locks(first + count),
        }
    }
}

// Invariant: a batch without an origin, or with `done`, has one command.
#[derive(Debug)]
pub(super) struct Batch {
    /// `None` after the outcome was reported as unknown.
    pub(super) origin: Option<Origin>,
    pub(super) commands: Commands,
    /// The batch is refused at this time if it is not on its way to a leader.
    pub(super) leader_deadline: Instant,
    /// When the origin gets its outcomes at the latest. Without an origin: when the command is forgotten.
    pub(super) deadline: Instant,
    /// Set while a leader may have a copy that can still be applied.
    pub(super) sent: Option<Sent>,
    /// The outcome, until a resubmit asks for it. The command is then empty.
    pub(super) done: Option<(Index, CommandOutcome)>,
}

/// The forward that carried a batch to a leader. No other forward can still bring its commands into the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sent {
    pub(super) term: Term,
    pub(super) forward: u64,
}

impl Batch {
    pub(super) fn is_awaited(&self) -> bool {
        self.done.is_none() && self.origin.is_some()
    }

    /// The size of the commands, or of the reply that replaced them.
    pub(super) fn bytes(&self) -> usize {
        let reply = if let Some((_, CommandOutcome::Applied(reply))) = &self.done { reply.len() } else { 0 };
        self.commands.bytes() + reply
    }
}

/// The batches by the number of their first command.
#[derive(Debug)]
pub(super) struct Pending {
    batches: BTreeMap<u64, Batch>,
    /// The number of the next new command.
    next: u64,
    /// No batch from this number on was sent yet.
    never_sent_from: u64,
    /// Earlier batches that need a new forward: they were refused, or sent in a term that is over.
    unsent: BTreeSet<u64>,
}

impl Pending {
    pub(super) fn new() -> Self {
        Pending { batches: BTreeMap::new(), next: 1, never_sent_from: 1, unsent: BTreeSet::new() }
    }

    /// The lowest number without an outcome, or else the next number.
    pub(super) fn lowest(&self) -> u64 {
        self.batches.first_key_value().map_or(self.next, |(first, _)| *first)
    }

    /// How many numbers there are from the lowest one on.
    pub(super) fn span(&self) -> u64 {
        self.next - self.lowest()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// The commands get the next numbers.
    pub(super) fn push(&mut self, batch: Batch) {
        let first = self.next;
        self.next += batch.commands.count();
        self.batches.insert(first, batch);
    }

    /// Puts a single command back under its number.
    pub(super) fn put_back(&mut self, number: u64, batch: Batch) {
        self.batches.insert(number, batch);
    }

    pub(super) fn get(&self, first: u64) -> Option<&Batch> {
        self.batches.get(&first)
    }

    pub(super) fn get_mut(&mut self, first: u64) -> Option<&mut Batch> {
        self.batches.get_mut(&first)
    }

    /// The batch that has this command, with its first number.
    pub(super) fn containing(&self, number: u64) -> Option<(u64, &Batch)> {
        let (&first, batch) = self.batches.range(..=number).next_back()?;
        (number - first < batch.commands.count()).then_some((first, batch))
    }

    pub(super) fn remove(&mut self, first: u64) -> Option<Batch> {
        self.unsent.remove(&first);
        self.batches.remove(&first)
    }

    /// Makes this command the first one of a batch.
    pub(super) fn split_before(&mut self, number: u64) {
        let Some((&first, batch)) = self.batches.range_mut(..number).next_back() else { return };
        let kept = number - first;
        if kept >= batch.commands.count() {
            return;
        }
        sometimes(Situation::BatchSplit);
        let origin = batch.origin.map(|origin| origin.skip(kept));
        let commands = batch.commands.split_off(kept);
        let rest = Batch { origin, commands, done: None, ..*batch };
        self.batches.insert(number, rest);
        if self.unsent.contains(&first) {
            self.unsent.insert(number);
        }
    }

    /// The batches that begin at these numbers.
    pub(super) fn range(&self, numbers: RangeInclusive<u64>) -> impl Iterator<Item = (u64, &Batch)> {
        self.batches.range(numbers).map(|(first, batch)| (*first, batch))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &Batch)> {
        self.range(0..=u64::MAX)
    }

    /// The first numbers of the batches for which `is_wanted` holds.
    pub(super) fn select(&self, is_wanted: impl Fn(&Batch) -> bool) -> Vec<u64> {
        self.iter().filter(|(_, batch)| is_wanted(batch)).map(|(first, _)| first).collect()
    }

    /// No leader can apply a copy of this batch any more, so it needs a new forward.
    pub(super) fn send_again(&mut self, first: u64) {
        if let Some(batch) = self.batches.get_mut(&first) {
            batch.sent = None;
            self.unsent.insert(first);
        }
    }

    /// The first batch that needs a forward.
    pub(super) fn peek_unsent(&self) -> Option<(u64, &Batch)> {
        match self.unsent.first() {
            Some(&first) => Some((first, self.get(first)?)),
            None if self.never_sent_from < self.next => self.range(self.never_sent_from..=u64::MAX).next(),
            None => None,
        }
    }

    /// Moves past the batch that [`Pending::peek_unsent`] has returned. Its commands end before `end`.
    pub(super) fn pass_unsent(&mut self, end: u64) {
        // As in `peek_unsent`, batches that must be sent again come before those that were never sent.
        if self.unsent.pop_first().is_none() {
            self.never_sent_from = end;
        }
    }
}
