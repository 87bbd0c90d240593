//! The files `blocks-N`: whole blocks, by rising number. They hold a large commit, or the copy that a checkpoint syncs
//! before it overwrites the database file (a doublewrite buffer).
//!
//! Such a file has no header. Its [`Listing`], which is stored in the journal or the manifest, says which block is at
//! each *place* (position in the file), and gives its checksum.

use std::sync::Arc;

use rpds::VectorSync;
use serde::{Deserialize, Serialize};
use slimcluster_core::machine::disk::DiskError;

use super::files::{BLOCKS, File, Folder, read_block};
use crate::block::{Block, checksum, offset_of};
use crate::mutants::mutant;

/// One block: its number in the database file, and the checksum of its content.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub number: u32,
    pub checksum: u32,
}

/// The content of a file of blocks, or of a part of one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Listing {
    /// The `N` in the name of the file.
    pub file: u64,
    pub entries: Vec<Entry>,
}

/// A file that is complete.
pub(super) struct BlockFile {
    file: Arc<dyn File>,
    pub listing: Listing,
}

/// A file that still grows. A clone takes constant time, and keeps the present length.
#[derive(Clone)]
pub(super) struct GrowingFile {
    /// The `N` in the name of the file.
    pub number: u64,
    file: Arc<dyn File>,
    /// The entries of each append, in a persistent vector.
    parts: VectorSync<Vec<Entry>>,
    /// The length of the file, in blocks.
    count: u32,
}

impl BlockFile {
    pub fn open(folder: &dyn Folder, listing: Listing) -> Result<Self, DiskError> {
        Ok(BlockFile { file: folder.open(&BLOCKS.name(listing.file))?, listing })
    }

    pub fn place_of(&self, number: u32) -> Option<usize> {
        self.listing.entries.binary_search_by_key(&number, |entry| entry.number).ok()
    }

    pub fn read(&self, place: usize, block: &mut Block) -> Result<(), DiskError> {
        read_block(&*self.file, place as u32, self.listing.entries[place].checksum, block)
    }
}

impl GrowingFile {
    pub fn create(folder: &dyn Folder, number: u64) -> Result<Self, DiskError> {
        let file = folder.create(&BLOCKS.name(number))?;
        // The name must be durable before a journal or the manifest refers to this file.
        folder.sync()?;
        Ok(GrowingFile { number, file, parts: VectorSync::default(), count: 0 })
    }

    pub fn open(folder: &dyn Folder, listing: Listing) -> Result<Self, DiskError> {
        let number = listing.file;
        let file = folder.open(&BLOCKS.name(listing.file))?;
        let mut opened = GrowingFile { number, file, parts: VectorSync::default(), count: 0 };
        opened.extend(listing.entries);
        Ok(opened)
    }

    /// Appends blocks durably, and returns their listing.
    pub fn append(&mut self, numbers: &[u32], blocks: &[Block]) -> Result<Listing, DiskError> {
        self.file.write(offset_of(self.count), blocks.as_flattened())?;
        mutant!(BlocksNotSynced skips self.file.sync()?);
        let entry = |(&number, block)| Entry { number, checksum: checksum(block) };
        let entries: Vec<Entry> = numbers.iter().zip(blocks).map(entry).collect();
        self.extend(entries.clone());
        Ok(Listing { file: self.number, entries })
    }

    /// Notes blocks that the file already has.
    pub fn extend(&mut self, entries: Vec<Entry>) {
        self.count += entries.len() as u32;
        self.parts.push_back_mut(entries);
    }

    /// A view of the blocks that the file has now.
    pub fn complete(&self) -> BlockFile {
        let entries = self.parts.iter().flatten().copied().collect();
        BlockFile { file: Arc::clone(&self.file), listing: Listing { file: self.number, entries } }
    }
}
