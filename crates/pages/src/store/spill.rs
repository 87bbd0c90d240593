//! Blocks in a temporary file: the writes of a large transaction, or the old blocks of a long reader.

use std::collections::BTreeMap;
use std::sync::Arc;

use slimcluster_core::machine::disk::DiskError;

use super::files::{File, read_block};
use crate::block::{Block, checksum, offset_of};

pub(crate) struct Spill {
    file: Arc<dyn File>,
    /// The place and the checksum of each block.
    index: BTreeMap<u32, (u32, u32)>,
    places: u32,
}

impl Spill {
    pub fn new(file: Arc<dyn File>) -> Self {
        Spill { file, index: BTreeMap::new(), places: 0 }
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
        let Some(&(place, checksum)) = self.index.get(&number) else { return Ok(false) };
        read_block(&*self.file, place, checksum, block).map(|()| true)
    }

    pub fn write(&mut self, number: u32, block: &Block) -> Result<(), DiskError> {
        let place = self.index.get(&number).map_or(self.places, |(place, _)| *place);
        self.file.write(offset_of(place), block)?;
        self.index.insert(number, (place, checksum(block)));
        self.places = self.places.max(place + 1);
        Ok(())
    }

    /// Forgets the blocks from this number on.
    pub fn truncate(&mut self, count: u32) {
        self.index.split_off(&count);
    }
}
