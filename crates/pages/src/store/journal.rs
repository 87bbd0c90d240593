//! The redo journal: the files `journal-N`, with one record for each batch of commands since the last checkpoint. A
//! start replays them.
//!
//! A record (see `store/records.rs`) is a `Batch`. It has the *bookmark* (the log position of the batch's last
//! command), the state of the write token, and the patches.
//!
//! The Raft log already makes a commit durable. So a journal is synced only before the node deletes old parts of its
//! Raft log. If a power loss tears a journal record, the node applies the lost commands again from the Raft log.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use slimcluster_core::machine::disk::DiskError;

use super::File;
use super::block_file::{GrowingFile, Listing};
use super::records::RecordReader;
use super::version::{Position, Version};

/// One record: the changes of a batch, and the position after it.
#[derive(Serialize, Deserialize)]
pub(super) struct Batch {
    pub position: Position,
    pub effects: Vec<Effect>,
}

/// The change of the blocks by one accepted command.
#[derive(Serialize, Deserialize)]
pub(super) enum Effect {
    /// A binary diff in the format of `patch.rs`. The file had `count` blocks before.
    Patch { count: u32, patch: Bytes },
    /// A chunk of a large commit is in a file of blocks. No reader sees it yet.
    Stage(Listing),
    /// All those chunks become visible.
    CommitStaged,
}

/// Applies the batches that continue `version`, up to a torn record or a gap. The Raft log still has the commands after
/// that point. If it does not, the node notices that the state ends too early, and fetches a snapshot.
pub(super) fn replay(journal: &dyn File, version: &mut Version) -> Result<(), DiskError> {
    let mut records = RecordReader::new(journal, 0)?;
    // Batches are numbered, so a record continues the version only if its number is the next one.
    while let Some(Batch { position, effects }) = records.next()?
        && position.batches.checked_sub(1) == Some(version.position.batches)
    {
        for effect in effects {
            match (effect, &mut version.staged) {
                (Effect::Patch { count, patch }, _) => version.patch(count, &patch)?,
                // The blocks of a chunk are already in their file. A chunk in another file begins a new large commit.
                (Effect::Stage(chunk), Some(staged)) if staged.number == chunk.file => staged.extend(chunk.entries),
                (Effect::Stage(chunk), staged) => *staged = Some(GrowingFile::open(&*version.main.folder, chunk)?),
                (Effect::CommitStaged, _) => version.commit_staged()?,
            }
        }
        version.move_to(position);
    }
    Ok(())
}
