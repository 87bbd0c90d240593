//! Blocks that are spilled to a temporary file: the writes of a large transaction, or the old blocks of a long reader.
//!
//! The index is only in memory, so the file means nothing after a restart.

use std::collections::BTreeMap;
use std::sync::Arc;

use slimcluster_core::machine::disk::DiskError;

use super::files::{File, read_block};
use crate::block::{Block, checksum, offset_of};

pub(crate) struct SpillFile {
    file: Arc<dyn File>,
    /// By the number of the block.
    index: BTreeMap<u32, SpilledBlock>,
    /// The length of the file, in blocks.
    places: u32,
}

#[derive(Clone, Copy)]
struct SpilledBlock {
    /// The position in the temporary file, in blocks.
    place: u32,
    checksum: u32,
}

impl SpillFile {
    pub fn new(file: Arc<dyn File>) -> Self {
        SpillFile { file, index: BTreeMap::new(), places: 0 }
    }

    pub fn borrows_space(&self) -> bool {
        self.file.borrows_space()
    }

    pub fn count(&self) -> usize {
        self.index.len()
    }

    pub fn contains(&self, number: u32) -> bool {
        self.index.contains_key(&number)
    }

    pub fn numbers_from(&self, first: u32) -> impl Iterator<Item = u32> {
        self.index.range(first..).map(|(number, _)| *number)
    }

    /// Returns false if the block is not here.
    pub fn read(&self, number: u32, block: &mut Block) -> Result<bool, DiskError> {
        let Some(&SpilledBlock { place, checksum }) = self.index.get(&number) else { return Ok(false) };
        read_block(&*self.file, place, checksum, block).map(|()| true)
    }

    pub fn write(&mut self, number: u32, block: &Block) -> Result<(), DiskError> {
        // A known block is overwritten in place, and a new one is appended.
        let place = self.index.get(&number).map_or(self.places, |spilled| spilled.place);
        self.file.write(offset_of(place), block)?;
        self.index.insert(number, SpilledBlock { place, checksum: checksum(block) });
        self.places = self.places.max(place + 1);
        Ok(())
    }

    /// Forgets the blocks from this number on.
    pub fn truncate(&mut self, count: u32) {
        self.index.split_off(&count);
    }
}
