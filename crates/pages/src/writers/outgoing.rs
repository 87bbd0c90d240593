//! A command that is decided, but not built yet. Building reads from the disk, so it happens outside all locks.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::block::{Block, ZEROS, count_of};
use crate::changes::Changes;
use crate::command::{Action, Commit, CommitId, Content, Pass};
use crate::mutants::mutant;
use crate::store::{Pin, Source};
use crate::{Command, Kind, PageError, WriterId, patch};

pub(crate) struct Outgoing {
    pub(super) writer: WriterId,
    pub serial: u64,
    pub(super) planned: Planned,
}

pub(super) enum Planned {
    Token(Action),
    Chunk { id: CommitId, before: u32, numbers: Vec<u32>, changes: Arc<Changes> },
    Commit(Group),
}

/// Transactions that commit together. A block that several of them have written is sent once.
#[derive(Default)]
pub(super) struct Group {
    after: CommitId,
    /// The transactions that lead from the committed version to `after`.
    earlier: Vec<Arc<Changes>>,
    id: CommitId,
    bytes: u64,
    blocks: BTreeMap<u32, Arc<Block>>,
    /// The blocks of a large transaction, which the log already has.
    staged: u32,
    is_import: bool,
    mark: Option<u64>,
    pub pass: Option<Pass>,
}

impl Outgoing {
    /// `committed` is the version that the pending commits build on.
    pub fn build(self, committed: &Pin) -> Result<Command, PageError> {
        let mark = if let Planned::Commit(group) = &self.planned { group.mark } else { None };
        let action = match self.planned {
            Planned::Token(action) => action,
            Planned::Chunk { id, before, numbers, changes } => {
                let mut blocks = vec![ZEROS; numbers.len()];
                for (number, block) in numbers.iter().zip(&mut blocks) {
                    changes.read(*number, block)?;
                }
                Action::Stage { id, before, numbers, blocks: blocks.into_flattened().into() }
            }
            Planned::Commit(group) => {
                let Group { after, id, bytes, is_import, pass, .. } = group;
                Action::Commit(Commit { after, id, bytes, content: group.content(committed)?, is_import, pass })
            }
        };
        Ok(Command { mark, ..Command::new(self.writer, self.serial, action) })
    }
}

impl Group {
    pub fn new(after: CommitId, staged: u32) -> Self {
        Group { after, staged, ..Group::default() }
    }

    pub fn count(&self) -> usize {
        self.blocks.len()
    }

    /// An empty commit has the id of its predecessor, so the ledger could not keep a later one behind it.
    pub fn may_be_followed(&self) -> bool {
        self.id != self.after && self.pass.is_none()
    }

    pub fn follow(&mut self, id: CommitId, changes: &Arc<Changes>) {
        self.after = id;
        mutant!(PatchOfOldBlocks skips self.earlier.push(Arc::clone(changes)));
    }

    pub fn add(&mut self, id: CommitId, changes: &Changes, kind: Kind) {
        self.id = id;
        self.bytes = changes.bytes;
        self.is_import |= kind == Kind::Import;
        self.mark = changes.mark.map(|mark| mark.number);
        self.blocks.extend(changes.in_memory().map(|(number, block)| (*number, Arc::clone(block))));
    }

    fn content(&self, committed: &Pin) -> Result<Content, PageError> {
        if self.staged > 0 {
            return Ok(Content::Staged { count: self.staged });
        }
        let mut bytes = Vec::new();
        let mut old = ZEROS;
        for (number, new) in self.blocks.range(..count_of(self.bytes)) {
            self.read_old(committed, *number, &mut old)?;
            patch::append(&mut bytes, *number, &old, new);
        }
        Ok(Content::Patch(bytes.into()))
    }

    fn read_old(&self, committed: &Pin, number: u32, block: &mut Block) -> Result<(), PageError> {
        for changes in self.earlier.iter().rev() {
            if changes.read(number, block)? {
                return Ok(());
            }
        }
        committed.read(Source::Cache, number, block)
    }
}
