//! The ledger: the replicated state that decides which commits count. It is everything apart from the blocks.
//!
//! It holds the id of the last commit, the *head*, and the queue for the write token. Every node applies each command
//! of the log to its ledger, and accepts or refuses it in the same way. No clock is involved.
//!
//! A commit is accepted only if all of this holds:
//! 1. Its sender holds the write token. This fences a writer from which the token was taken.
//! 2. Its predecessor is the head, as in a compare-and-swap. This keeps out a commit that builds on a lost or an
//!    outdated version, and a second copy of a commit that has moved the head.
//! 3. It is whole: it has each block by which the file grows, and none beyond the new end.
//!
//! A commit that is too large for one command is *staged*: its blocks come in chunks, and a last command commits them.

use serde::{Deserialize, Serialize};
use slimcluster_core::base::situations::{Situation, sometimes, sometimes_if};

use crate::block::{BLOCK_BYTES, FILE_BYTES_MAX, count_of};
use crate::command::{Action, Command, Commit, CommitId, Content, Pass, WriterId};
use crate::mutants::mutant;
use crate::patch;

/// Twice the nodes of the largest cluster. Beyond that, the first waiter loses its place, and asks again if it lives.
const QUEUE_MAX: usize = 128;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// The last commit.
    pub head: CommitId,
    /// The size of the file.
    pub bytes: u64,
    /// The file began as the copy of an existing one.
    pub is_imported: bool,
    /// The first writer holds the token. The others wait for it.
    pub queue: Vec<WriterId>,
    /// Rises with each new holder, and with each command of the holder. While it stays the same, the holder is silent.
    pub activity: u64,
    /// The large commit that the holder is sending, and the blocks that have arrived so far.
    pub staged: Option<(CommitId, Coverage)>,
}

/// A summary of the blocks that one commit has, enough to check that it is whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Coverage {
    /// The number of blocks.
    count: u32,
    /// How many of them lie beyond the present end of the file.
    added: u32,
    /// All block numbers are below this one.
    end: u32,
}

impl Ledger {
    pub fn holder(&self) -> Option<WriterId> {
        self.queue.first().copied()
    }

    /// Returns whether the command is accepted.
    pub fn apply(&mut self, command: &Command) -> bool {
        // A ledger from a disk or a peer may be wrong, which must cause no panic.
        let was_consistent = cfg!(debug_assertions) && self.is_consistent();
        let writer = command.writer;
        let holder = self.holder();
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
        // The former holder can no longer finish its large commit.
        if self.holder() != holder {
            self.staged = None;
        }
        // Even a refused command shows that the holder lives, and so defeats a `Take` that is under way.
        self.activity += u64::from(is_holder || self.holder() != holder);
        debug_assert!(!was_consistent || self.is_consistent(), "{self:?}");
        is_accepted
    }

    /// No writer is in the queue twice, and only a holder has staged blocks.
    fn is_consistent(&self) -> bool {
        let is_queued_once = self.queue.iter().enumerate().all(|(at, writer)| !self.queue[..at].contains(writer));
        is_queued_once && (self.staged.is_none() || self.holder().is_some())
    }

    /// Queues a writer for the token, unless it is queued already.
    fn ask(&mut self, writer: WriterId) {
        if !self.queue.contains(&writer) {
            self.queue.push(writer);
        }
        if self.queue.len() > QUEUE_MAX {
            // Place 0 is the holder, so this drops the first waiter.
            self.queue.remove(1);
        }
    }

    /// Takes the token from a holder that has sent nothing since the ledger had this `activity`.
    fn take(&mut self, writer: WriterId, activity: u64) -> bool {
        let is_silent = activity == self.activity;
        if is_silent {
            sometimes(Situation::TokenTaken);
            // The other waiters are dropped too, because each dead one would stall writes for another second when its
            // turn came. The living ones ask again.
            self.queue = vec![writer];
        }
        is_silent
    }

    /// Takes a writer out of the queue, which passes the token on if it is the holder.
    fn pass(&mut self, writer: WriterId, pass: Pass) {
        self.queue.retain(|other| *other != writer);
        if pass == Pass::AskAgain {
            self.ask(writer);
        }
    }

    /// Adds a chunk to the staged blocks. Returns `None` unless it is a first chunk, or continues the earlier ones,
    /// which had `before` blocks.
    fn stage(&mut self, id: CommitId, before: u32, numbers: &[u32]) -> Option<()> {
        let earlier = if before == 0 { Coverage::default() } else { self.staged_with(id, before)? };
        self.staged = Some((id, self.cover(earlier, numbers.iter().copied())?));
        Some(())
    }

    fn commit(&mut self, writer: WriterId, commit: &Commit) -> bool {
        sometimes_if(commit.after != self.head, Situation::PredecessorRefused);
        if (commit.after != self.head && !mutant!(PredecessorIgnored)) || !self.is_whole(commit) {
            return false;
        }
        self.head = commit.id;
        self.bytes = commit.bytes;
        self.staged = None;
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
        let old = count_of(self.bytes);
        let new = count_of(commit.bytes);
        // Block numbers cannot repeat, so the right count of added blocks proves that no new block is missing.
        commit.bytes <= FILE_BYTES_MAX
            && coverage.is_some_and(|coverage| coverage.end <= new && coverage.added == new.saturating_sub(old))
    }

    /// The staged blocks, if they belong to the commit `id`, and are exactly `count`.
    fn staged_with(&self, id: CommitId, count: u32) -> Option<Coverage> {
        self.staged.and_then(|(staged, coverage)| (staged == id && coverage.count == count).then_some(coverage))
    }

    /// Adds blocks to a summary. Returns `None` unless their numbers rise.
    fn cover(&self, earlier: Coverage, mut numbers: impl Iterator<Item = u32>) -> Option<Coverage> {
        numbers.try_fold(earlier, |Coverage { count, added, end }, number| {
            if number < end {
                return None;
            }
            let end = number.checked_add(1)?;
            let is_new = number >= count_of(self.bytes);
            Some(Coverage { count: count.checked_add(1)?, added: added.checked_add(is_new.into())?, end })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block::{ZEROS, offset_of};

    const HEAD: CommitId = CommitId(WriterId(1), 1);
    const NEXT: CommitId = CommitId(WriterId(1), 2);

    /// The file has two blocks. Writer 1 holds the token, and has staged the blocks 0 and 2. Writers 2 and 3 wait.
    fn ledger() -> Ledger {
        let queue = [1, 2, 3].map(WriterId).into();
        let staged = Some((NEXT, Coverage { count: 2, added: 1, end: 3 }));
        Ledger { head: HEAD, bytes: offset_of(2), is_imported: false, queue, activity: 7, staged }
    }

    fn after(writer: u64, action: Action) -> (bool, Ledger) {
        let mut ledger = ledger();
        (ledger.apply(&Command::new(WriterId(writer), 1, action)), ledger)
    }

    fn commit(count: u32, numbers: &[u32]) -> Commit {
        let mut bytes = Vec::new();
        numbers.iter().for_each(|number| patch::append(&mut bytes, *number, &ZEROS, &ZEROS));
        let content = Content::Patch(bytes.into());
        Commit { after: HEAD, id: NEXT, bytes: offset_of(count), content, is_import: false, pass: None }
    }

    #[test]
    fn the_token_follows_the_queue() {
        for (writer, action, is_accepted, queue, activity) in [
            (1, Action::Ask, true, &[1, 2, 3][..], 8),
            (2, Action::Ask, true, &[1, 2, 3], 7),
            (4, Action::Ask, true, &[1, 2, 3, 4], 7),
            (1, Action::Pass(Pass::Leave), true, &[2, 3], 8),
            (1, Action::Pass(Pass::AskAgain), true, &[2, 3, 1], 8),
            (2, Action::Pass(Pass::Leave), true, &[1, 3], 7),
            (3, Action::Take { activity: 7 }, true, &[3], 8),
            (3, Action::Take { activity: 6 }, false, &[1, 2, 3], 7),
            (1, Action::Commit(Commit { pass: Some(Pass::Leave), ..commit(2, &[]) }), true, &[2, 3], 8),
            (2, Action::Commit(commit(2, &[])), false, &[1, 2, 3], 7),
        ] {
            let (verdict, ledger) = after(writer, action.clone());
            let writers: Vec<u64> = ledger.queue.iter().map(|writer| writer.0).collect();
            assert_eq!((verdict, &writers[..], ledger.activity), (is_accepted, queue, activity), "{action:?}");
            assert_eq!(ledger.staged.is_some(), queue[0] == 1, "{action:?}");
        }
    }

    #[test]
    fn a_full_queue_keeps_its_holder() {
        let mut ledger = ledger();
        (4..1_000).for_each(|writer| ledger.ask(WriterId(writer)));
        assert_eq!((ledger.holder(), ledger.queue.len()), (Some(WriterId(1)), QUEUE_MAX));
    }

    #[test]
    fn a_commit_must_be_whole_and_follow_the_head() {
        let staged = |blocks, count| Commit { content: Content::Staged { count }, ..commit(blocks, &[]) };
        for (case, commit, is_accepted) in [
            ("a change", commit(2, &[1]), true),
            ("growth", commit(4, &[0, 2, 3]), true),
            ("truncation", commit(0, &[]), true),
            ("staged blocks", staged(3, 2), true),
            ("another predecessor", Commit { after: NEXT, ..commit(2, &[1]) }, false),
            ("a hole", commit(4, &[3]), false),
            ("a block beyond the end", commit(1, &[1]), false),
            ("a block twice", commit(4, &[2, 2]), false),
            ("falling numbers", commit(2, &[1, 0]), false),
            ("the highest number", commit(3, &[u32::MAX]), false),
            ("a size that wraps", Commit { bytes: 1 << 44, ..commit(0, &[]) }, false),
            ("a cut patch", Commit { content: Content::Patch(vec![0; 9].into()), ..commit(2, &[]) }, false),
            ("a missing chunk", staged(3, 3), false),
            ("a hole after staged blocks", staged(4, 2), false),
            ("the blocks of another commit", Commit { id: HEAD, ..staged(3, 2) }, false),
        ] {
            let refused = Ledger { activity: 8, ..ledger() };
            let accepted = Ledger { head: NEXT, bytes: commit.bytes, staged: None, ..refused.clone() };
            let expected = (is_accepted, if is_accepted { accepted } else { refused });
            assert_eq!(after(1, Action::Commit(commit)), expected, "{case}");
        }
    }

    #[test]
    fn an_import_in_chunks_stays_an_import() {
        let chunk = Action::Stage { id: NEXT, before: 2, numbers: vec![3], blocks: ZEROS.to_vec().into() };
        let (_, mut ledger) = after(1, chunk);
        let import = Commit { content: Content::Staged { count: 3 }, is_import: true, ..commit(4, &[]) };
        for commit in [import, Commit { after: NEXT, ..commit(4, &[]) }] {
            assert!(ledger.commit(WriterId(1), &commit) && ledger.is_imported);
        }
    }

    #[test]
    fn a_chunk_must_continue_the_staged_blocks_or_begin_anew() {
        for (case, writer, id, before, number, bytes, is_accepted) in [
            ("the next chunk", 1, NEXT, 2, 3, BLOCK_BYTES, true),
            ("a new beginning", 1, HEAD, 0, 0, BLOCK_BYTES, true),
            ("another writer", 2, NEXT, 2, 3, BLOCK_BYTES, false),
            ("another commit", 1, HEAD, 2, 3, BLOCK_BYTES, false),
            ("a gap", 1, NEXT, 3, 4, BLOCK_BYTES, false),
            ("a block twice", 1, NEXT, 2, 2, BLOCK_BYTES, false),
            ("a short block", 1, NEXT, 2, 3, BLOCK_BYTES - 1, false),
        ] {
            let chunk = Action::Stage { id, before, numbers: vec![number], blocks: vec![0; bytes].into() };
            let (verdict, changed) = after(writer, chunk);
            assert_eq!((verdict, changed.staged != ledger().staged), (is_accepted, is_accepted), "{case}");
        }
    }

    #[test]
    fn an_inconsistent_ledger_is_found_but_causes_no_panic() {
        assert!(ledger().is_consistent());
        for queue in [vec![1, 2, 1], vec![]] {
            let mut wrong = Ledger { queue: queue.into_iter().map(WriterId).collect(), ..ledger() };
            assert!(!wrong.is_consistent());
            assert!(wrong.apply(&Command::new(WriterId(2), 1, Action::Ask)));
        }
    }
}
