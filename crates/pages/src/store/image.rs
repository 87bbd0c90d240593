//! An *image*: a snapshot of the whole store as one file, for another node or a backup. It contains, in this order:
//!
//! 1. the blocks of the database;
//! 2. the *staged* blocks, which `Stage` commands have sent for a transaction that is not committed yet;
//! 3. a record (see `store/records.rs`) with the format version;
//! 4. a record with the `Summary`: the position in the Raft log, and all block checksums;
//! 5. the offset of the first of these two records (8 bytes);
//! 6. the magic bytes `SLIMPAGE`.
//!
//! The receiver needs the staged blocks, because the rest of that commit follows in the log. An image begins like the
//! main file, so an import renames it and cuts off the rest.
//!
//! An image taken during the conversion of a database of release 0.1.2 (see `store/mod.rs`) contains the old database
//! file, the image of the new files, the size of the old file (8 bytes), and the magic bytes `SLIMBOTH`.

use serde::{Deserialize, Serialize};
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::machine::disk::{DiskError, Image};

use super::ReadSource;
use super::block_file::{BlockFile, Entry, GrowingFile};
use super::files::{File, Folder, JOURNAL, MANIFEST, number_of, read_block};
use super::manifest::{Manifest, Plan};
use super::records::{self, FORMAT, RecordReader};
use super::version::{Position, Version};
use super::versions::Pin;
use crate::block::{Block, ZEROS, count_of, offset_of, read_bytes};
use crate::mutants::mutant;
use crate::{Limits, PageError};

const MAGIC: [u8; 8] = *b"SLIMPAGE";
/// Ends the image of a database that the conversion is moving from the engine of release 0.1.2 to this store.
/// Such an image begins with the old engine's file, whose size stands just before these bytes.
pub const CONVERTING_MAGIC: [u8; 8] = *b"SLIMBOTH";

/// All that a store needs beside the blocks.
#[derive(Serialize, Deserialize)]
pub(super) struct Summary {
    /// The position in the Raft log, the last commit, and the size of the file.
    position: Position,
    /// One for each block of the replicated file.
    checksums: Vec<u32>,
    staged: Option<Vec<Entry>>,
}

/// An image that is read from a pinned version on demand, so it takes no copy of the database.
pub(super) struct ExportedImage {
    pin: Pin,
    staged: Option<BlockFile>,
    /// The bytes after all blocks, and their offset.
    tail: Vec<u8>,
    tail_at: u64,
}

impl ExportedImage {
    pub fn new(version: &Version, pin: Pin) -> Result<Self, DiskError> {
        let staged = match &version.staged {
            Some(staged) if !mutant!(StagedBlocksNotExported) => Some(staged.complete()),
            _ => None,
        };
        let entries = staged.as_ref().map(|staged| staged.listing.entries.clone());
        // The tail follows the blocks of the file and the staged ones.
        let tail_at = offset_of(version.count()) + offset_of(entries.as_ref().map_or(0, Vec::len) as u32);
        // Each node counts its own batches. With that count, the images of two nodes would differ, and a backup would
        // upload the last chunk of each database again. An import deletes all journals, so it can count from zero.
        let position = Position { batches: 0, ..version.position.clone() };
        let summary = Summary { position, checksums: version.checksums(), staged: entries };
        let mut tail = records::encode(tail_at, &FORMAT)?;
        tail.extend(records::encode(tail_at + tail.len() as u64, &summary)?);
        tail.extend([tail_at.to_le_bytes(), MAGIC].as_flattened());
        Ok(ExportedImage { pin, staged, tail, tail_at })
    }

    /// Reads a block of the image. Those beyond the end of the replicated file are the staged ones.
    fn read_block(&self, number: u32, block: &mut Block) -> Result<(), DiskError> {
        match (number.checked_sub(count_of(self.pin.bytes)), &self.staged) {
            (Some(place), Some(staged)) => staged.read(place as usize, block),
            _ => self.pin.read(ReadSource::Disk, number, block).map_err(|error| match error {
                PageError::Disk(error) => error,
                expired => DiskError::Failed(expired.to_string()),
            }),
        }
    }
}

impl Image for ExportedImage {
    fn bytes(&self) -> u64 {
        self.tail_at + self.tail.len() as u64
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        // The part of the read before `tail_at` comes from blocks, and the rest from `tail`.
        let (blocks, tail) = buffer.split_at_mut(self.tail_at.saturating_sub(offset).min(buffer.len() as u64) as usize);
        tail.copy_from_slice(&self.tail[offset.saturating_sub(self.tail_at) as usize..][..tail.len()]);
        read_bytes(offset, blocks, |number, block| self.read_block(number, block))
    }

    fn has_random_access(&self) -> bool {
        true
    }
}

/// The size of the replicated file, with which `image` begins. Returns `None` for the image of another kind of state
/// machine.
pub fn bytes_in_image(image: &dyn File) -> Result<Option<u64>, DiskError> {
    Ok(Summary::read(image)?.map(|summary| summary.position.ledger.bytes))
}

/// The size of the old file, with which an image from the middle of a conversion begins.
pub fn old_bytes_in_image(image: &dyn File) -> Result<Option<u64>, DiskError> {
    number_before(image, CONVERTING_MAGIC)
}

/// The number before the last eight bytes, if those are `magic`.
fn number_before(image: &dyn File, magic: [u8; 8]) -> Result<Option<u64>, DiskError> {
    let mut end = [[0; 8]; 2];
    image.read(image.bytes()?.saturating_sub(size_of_val(&end) as u64), end.as_flattened_mut())?;
    Ok((end[1] == magic).then_some(u64::from_le_bytes(end[0])))
}

impl Summary {
    /// Returns `None` if the file is no image of this store.
    pub fn read(image: &dyn File) -> Result<Option<Self>, DiskError> {
        let Some(offset) = number_before(image, MAGIC)? else { return Ok(None) };
        let mut records = RecordReader::new(image, offset)?;
        records.expect_format()?;
        let summary: Summary = records.expect()?;
        // Refuses a file size that exceeds the number of checksums, and counters that could overflow.
        summary.position.check(summary.checksums.len(), image)?;
        Ok(Some(summary))
    }

    /// Durably replaces all files but the main one by those that this summary describes.
    pub fn unpack(self, image: &dyn File, folder: &dyn Folder, limits: &Limits) -> Result<(), DiskError> {
        let is_old = |name: &&String| *name == MANIFEST || number_of(name).is_some();
        folder.list()?.iter().filter(is_old).try_for_each(|name| folder.remove(name))?;
        folder.sync()?;
        // The staged blocks follow those of the replicated file. They move to `blocks-0`, and `journal-1` comes next.
        let mut places = count_of(self.position.ledger.bytes)..;
        let mut plan = Plan { position: self.position, journal: 1, layers: Vec::new(), staged: None };
        if let Some(entries) = self.staged {
            sometimes(Situation::StagedBlocksImported);
            let mut staged = GrowingFile::create(folder, 0)?;
            for part in entries.chunks(limits.step_blocks) {
                let mut blocks = vec![ZEROS; part.len()];
                for ((entry, block), place) in part.iter().zip(&mut blocks).zip(&mut places) {
                    read_block(image, place, entry.checksum, block)?;
                }
                staged.append(&part.iter().map(|entry| entry.number).collect::<Vec<_>>(), &blocks)?;
            }
            plan.staged = Some(staged.complete().listing);
        }
        folder.create(&JOURNAL.name(plan.journal))?;
        Manifest::create(folder, &self.checksums, &plan).map(drop)
    }
}
