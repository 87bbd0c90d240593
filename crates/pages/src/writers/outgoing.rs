//! Builds the next command for the log. For commits, it merges their blocks into one patch (see `patch.rs`).
//!
//! `Writers` only plans a command, under its mutex. Building reads the old blocks from the disk, so it happens here,
//! after that mutex is released.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::block::{Block, ZEROS, count_of};
use crate::changes::Changes;
use crate::command::{Action, Commit, CommitId, Content, Pass};
use crate::mutants::mutant;
use crate::store::{Pin, ReadSource};
use crate::{Command, Kind, PageError, Pages, WriterId, patch};

/// A command that is planned, but not built yet.
pub(crate) struct Outgoing {
    pub(super) writer: WriterId,
    pub serial: u64,
    pub(super) planned: PlannedCommand,
}

pub(super) enum PlannedCommand {
    /// Asks for the write token, takes it, or passes it on.
    Token(Action),
    /// The blocks `numbers` of the large commit `id`. Earlier chunks had `before` blocks.
    Chunk {
        id: CommitId,
        before: u32,
        numbers: Vec<u32>,
        changes: Arc<Changes>,
    },
    Commit(CommitGroup),
}

/// Transactions that share one command (group commit). A block that several of them have written is sent once.
#[derive(Default)]
pub(super) struct CommitGroup {
    /// The predecessor. The ledger accepts the group only while this is the last commit.
    after: CommitId,
    /// The transactions in flight, which lead from the committed version to `after`.
    earlier: Vec<Arc<Changes>>,
    /// The id of the last transaction of the group, and the size of the file after it.
    id: CommitId,
    bytes: u64,
    blocks: BTreeMap<u32, Arc<Block>>,
    /// For a large transaction, the number of its blocks, which the log already has. Otherwise 0.
    staged: u32,
    /// The group copies an existing file into the cluster.
    is_import: bool,
    /// The number by which the host recognizes a commit to which it wants to add data or a fencing token.
    mark: Option<u64>,
    /// Passes the write token on with this commit.
    pub pass: Option<Pass>,
}

impl Outgoing {
    /// `committed` is the version that the pending commits build on.
    pub fn build(self, pages: &Pages, committed: &Pin) -> Result<Command, PageError> {
        let mark = if let PlannedCommand::Commit(group) = &self.planned { group.mark } else { None };
        let action = match self.planned {
            PlannedCommand::Token(action) => action,
            PlannedCommand::Chunk { id, before, numbers, changes } => {
                changes.check_room_for_rest(pages, committed.bytes, before)?;
                let mut blocks = vec![ZEROS; numbers.len()];
                for (number, block) in numbers.iter().zip(&mut blocks) {
                    changes.read(*number, block)?;
                }
                Action::Stage { id, before, numbers, blocks: blocks.into_flattened().into() }
            }
            PlannedCommand::Commit(group) => {
                let CommitGroup { after, id, bytes, is_import, pass, .. } = group;
                Action::Commit(Commit { after, id, bytes, content: group.content(committed)?, is_import, pass })
            }
        };
        Ok(Command { mark, ..Command::new(self.writer, self.serial, action) })
    }
}

impl CommitGroup {
    pub fn new(after: CommitId, staged: u32) -> Self {
        CommitGroup { after, staged, ..CommitGroup::default() }
    }

    /// The number of changed blocks.
    pub fn count(&self) -> usize {
        self.blocks.len()
    }

    /// Whether another commit may be sent before the verdict on this one. A commit without changes has the id of its
    /// predecessor, so the ledger could not keep a later one from overtaking it.
    pub fn may_be_followed(&self) -> bool {
        self.id != self.after && self.pass.is_none()
    }

    /// Places the group behind a transaction that is in flight.
    pub fn follow(&mut self, id: CommitId, changes: &Arc<Changes>) {
        self.after = id;
        mutant!(PatchOfOldBlocks skips self.earlier.push(Arc::clone(changes)));
    }

    /// Adds the next transaction to the group.
    pub fn add(&mut self, id: CommitId, changes: &Changes, kind: Kind) {
        self.id = id;
        self.bytes = changes.bytes;
        self.is_import |= kind == Kind::Import;
        self.mark = changes.mark.map(|mark| mark.number);
        // A large transaction adds no blocks here, because its chunks have carried them.
        self.blocks.extend(changes.in_memory().map(|(number, block)| (*number, Arc::clone(block))));
    }

    fn content(&self, committed: &Pin) -> Result<Content, PageError> {
        if self.staged > 0 {
            return Ok(Content::Staged { count: self.staged });
        }
        let mut bytes = Vec::new();
        let mut old = ZEROS;
        // A later transaction of the group may have truncated the file. The ledger refuses blocks beyond its end.
        for (number, new) in self.blocks.range(..count_of(self.bytes)) {
            self.read_old(committed, *number, &mut old)?;
            patch::append(&mut bytes, *number, &old, new);
        }
        Ok(Content::Patch(bytes.into()))
    }

    /// Reads a block as of `after`. Each node will apply the patch to that version, and not to the committed one.
    fn read_old(&self, committed: &Pin, number: u32, block: &mut Block) -> Result<(), PageError> {
        for changes in self.earlier.iter().rev() {
            if changes.read(number, block)? {
                return Ok(());
            }
        }
        committed.read(ReadSource::Cache, number, block)
    }
}
