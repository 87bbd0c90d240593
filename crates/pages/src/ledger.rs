//! The replicated state apart from the blocks. It accepts or refuses each command, in the same way on every node.

use serde::{Deserialize, Serialize};

use crate::block::{BLOCK_BYTES, FILE_BYTES_MAX, count_of};
use crate::command::{Action, Command, Commit, CommitId, Content, Pass, WriterId};
use crate::patch;

/// Twice the nodes of the largest cluster. Beyond that, the oldest writer loses its place, and asks again if it lives.
const QUEUE_MAX: usize = 128;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// The last commit.
    pub head: CommitId,
    pub bytes: u64,
    /// The file began as the copy of an existing one.
    pub is_imported: bool,
    /// The first writer holds the token. The others wait for it.
    pub queue: Vec<WriterId>,
    /// Rises with each new holder, and with each command of the holder.
    pub activity: u64,
    /// The large commit that the holder is sending.
    pub staged: Option<(CommitId, Coverage)>,
}

/// A summary of the blocks of one commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Coverage {
    count: u32,
    /// The blocks beyond the present end of the file.
    added: u32,
    /// All numbers are below this one.
    end: u32,
}

impl Ledger {
    pub fn holder(&self) -> Option<WriterId> {
        self.queue.first().copied()
    }

    /// Returns whether the command is accepted.
    pub fn apply(&mut self, command: &Command) -> bool {
        let (writer, holder) = (command.writer, self.holder());
        let is_holder = holder == Some(writer);
        let is_accepted = match &command.action {
            Action::Ask => {
                self.ask(writer);
                true
            }
            Action::Take { activity } => self.take(writer, *activity),
            Action::Pass(pass) => {
                self.pass(writer, *pass);
                true
            }
            Action::Stage { id, before, numbers, blocks } => {
                is_holder && blocks.len() == numbers.len() * BLOCK_BYTES && self.stage(*id, *before, numbers).is_some()
            }
            Action::Commit(commit) => is_holder && self.commit(writer, commit),
        };
        if self.holder() != holder {
            self.staged = None;
        }
        self.activity += u64::from(is_holder || self.holder() != holder);
        is_accepted
    }

    fn ask(&mut self, writer: WriterId) {
        if !self.queue.contains(&writer) {
            self.queue.push(writer);
        }
        if self.queue.len() > QUEUE_MAX {
            self.queue.remove(1);
        }
    }

    fn take(&mut self, writer: WriterId, activity: u64) -> bool {
        let (is_silent, holder) = (activity == self.activity, self.holder());
        if is_silent {
            self.queue.retain(|other| *other != writer && Some(*other) != holder);
            self.queue.insert(0, writer);
        }
        is_silent
    }

    fn pass(&mut self, writer: WriterId, pass: Pass) {
        self.queue.retain(|other| *other != writer);
        if pass == Pass::AskAgain {
            self.ask(writer);
        }
    }

    fn stage(&mut self, id: CommitId, before: u32, numbers: &[u32]) -> Option<()> {
        let earlier = if before == 0 { Coverage::default() } else { self.staged_with(id, before)? };
        self.staged = Some((id, self.cover(earlier, numbers.iter().copied())?));
        Some(())
    }

    fn commit(&mut self, writer: WriterId, commit: &Commit) -> bool {
        if commit.after != self.head || !self.is_whole(commit) {
            return false;
        }
        (self.head, self.bytes, self.staged) = (commit.id, commit.bytes, None);
        self.is_imported |= commit.is_import;
        if let Some(pass) = commit.pass {
            self.pass(writer, pass);
        }
        true
    }

    /// Whether the commit has all new blocks of the file, and none beyond its end.
    fn is_whole(&self, commit: &Commit) -> bool {
        let coverage = match &commit.content {
            Content::Patch(bytes) => patch::parse(bytes)
                .and_then(|blocks| self.cover(Coverage::default(), blocks.iter().map(|block| block.number))),
            Content::Staged { count } => self.staged_with(commit.id, *count),
        };
        let (old, new) = (count_of(self.bytes), count_of(commit.bytes));
        commit.bytes <= FILE_BYTES_MAX
            && coverage.is_some_and(|coverage| coverage.end <= new && coverage.added == new.saturating_sub(old))
    }

    fn staged_with(&self, id: CommitId, count: u32) -> Option<Coverage> {
        self.staged.and_then(|(staged, coverage)| (staged == id && coverage.count == count).then_some(coverage))
    }

    /// Returns `None` unless the numbers rise.
    fn cover(&self, earlier: Coverage, mut numbers: impl Iterator<Item = u32>) -> Option<Coverage> {
        numbers.try_fold(earlier, |Coverage { count, added, end }, number| {
            let end = number.checked_add(1).filter(|_| number >= end)?;
            Some(Coverage { count: count + 1, added: added + u32::from(number >= count_of(self.bytes)), end })
        })
    }
}
