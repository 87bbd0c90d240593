//! Applies one batch of commands from the Raft log to a private copy of the current version, the *draft*.
//!
//! The *ledger*, the replicated record of the last commit and of the write token, accepts or refuses each command, and
//! that decision is its *verdict*. Only an accepted command changes blocks. The store then writes the batch to its
//! journal, and publishes the draft. After an error, it drops the draft, so readers never see half a batch.

use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::machine::disk::{Bookmark, Digest, DiskError};

use super::block_file::GrowingFile;
use super::journal::{Batch, Effect};
use super::version::{Position, STAGED_BLOCKS_MISSING, Version};
use crate::Command;
use crate::command::{Action, Commit, CommitId, Content};
use crate::writers::Verdict;

/// A command of a few bytes can change hundreds of blocks. A batch ends once it has added this many to the memory.
const BLOCKS_MAX: usize = 1_024;

/// The next version, while a batch is applied to it.
pub struct Draft<'a> {
    version: Version,
    /// The highest number that a file of the store has got. A large commit takes the next one.
    last_file: &'a mut u64,
    /// The size of `version.recent`, the newest blocks in memory, before this batch.
    blocks_before: usize,
    /// The changes of the accepted commands, for the journal.
    effects: Vec<Effect>,
    verdicts: Vec<Verdict>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(version: Version, last_file: &'a mut u64) -> Self {
        Draft { blocks_before: version.recent.size(), version, last_file, effects: Vec::new(), verdicts: Vec::new() }
    }

    /// Whether the batch may get another command.
    pub fn has_room(&self) -> bool {
        self.version.recent.size() < self.blocks_before + BLOCKS_MAX
    }

    /// Applies one command. `digest` is the hash by which nodes compare their states.
    pub fn apply(&mut self, command: Command, digest: Option<&mut Digest>) -> Result<(), DiskError> {
        // The size in blocks before the ledger changes it. A patch treats the blocks from here on as zeros.
        let count_before = self.version.count();
        let ledger = &mut self.version.position.ledger;
        let is_accepted = ledger.apply(&command);
        // The digest needs no blocks: the checksums in each patch already show a block that differs between nodes.
        if let Some(digest) = digest {
            let CommitId(writer, number) = ledger.head;
            digest.add([writer.0, number, ledger.activity].map(u64::to_le_bytes).as_flattened());
        }
        self.verdicts.push(Verdict { writer: command.writer, serial: command.serial, is_accepted });
        let effect = match command.action {
            _ if !is_accepted => return Ok(()),
            Action::Ask | Action::Take { .. } | Action::Pass(_) => return Ok(()),
            // A chunk of a large commit goes to a file, and stays invisible (*staged*) until its commit. `before`
            // counts the blocks of its earlier chunks.
            Action::Stage { before, numbers, blocks, .. } => {
                Effect::Stage(self.staged(before == 0)?.append(&numbers, blocks.as_chunks().0)?)
            }
            Action::Commit(Commit { content: Content::Patch(patch), .. }) => {
                self.version.patch(count_before, &patch)?;
                Effect::Patch { count: count_before, patch }
            }
            Action::Commit(Commit { content: Content::Staged { .. }, .. }) => {
                sometimes(Situation::StagedBlocksCommitted);
                self.version.commit_staged()?;
                Effect::CommitStaged
            }
        };
        self.effects.push(effect);
        Ok(())
    }

    /// Takes the place of [`Draft::apply`] for a command that the caller refuses by rules of its own. All nodes must
    /// decide alike.
    pub fn refuse(&mut self, command: &Command) {
        self.verdicts.push(Verdict { writer: command.writer, serial: command.serial, is_accepted: false });
    }

    /// Whether `command` would replace the data of this file, if it is accepted.
    pub fn is_replaced_by(&self, command: &Command) -> bool {
        matches!(command.action, Action::Commit(Commit { is_import: true, .. })) && self.version.count() > 0
    }

    /// The verdict on the last command.
    pub fn has_accepted(&self) -> bool {
        self.verdicts.last().is_some_and(|verdict| verdict.is_accepted)
    }

    /// Returns the new version, its record for the journal, and the verdicts for the writers. `bookmark` is the
    /// position in the Raft log after the batch.
    pub(super) fn finish(mut self, bookmark: Bookmark) -> (Version, Batch, Vec<Verdict>) {
        let Position { batches, ledger, .. } = self.version.position.clone();
        let position = Position { batches: batches + 1, bookmark: bookmark.to_bytes().into(), ledger };
        self.version.move_to(position.clone());
        (self.version, Batch { position, effects: self.effects }, self.verdicts)
    }

    /// The file for the chunks of a large commit. A first chunk begins a new one.
    fn staged(&mut self, is_first_chunk: bool) -> Result<&mut GrowingFile, DiskError> {
        if is_first_chunk {
            *self.last_file += 1;
            self.version.staged = Some(GrowingFile::create(&*self.version.main.folder, *self.last_file)?);
        }
        self.version.staged.as_mut().ok_or_else(|| DiskError::Damaged(STAGED_BLOCKS_MISSING.to_owned()))
    }
}
