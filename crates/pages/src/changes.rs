//! The write set of one transaction: the blocks that it has written, which no other transaction sees before its commit.
//!
//! The blocks stay in memory while they fit into one command of the log. A larger write set spills to a temporary file.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::block::{Block, ZEROS, count_of};
use crate::mutants::mutant;
use crate::store::SpillFile;
use crate::{BLOCK_BYTES, Mark, PageError, Pages};

#[derive(Default)]
pub(crate) struct Changes {
    /// The new size of the file.
    pub bytes: u64,
    /// The smallest size, in blocks, that the file has had during the transaction. Blocks from here on were cut off or
    /// added, so they are zeros unless the transaction has written them.
    kept_blocks: u32,
    pub blocks: Blocks,
    /// Set if the host wants to add data or a fencing token to the commit, which then needs a command of its own.
    pub mark: Option<Mark>,
}

pub(crate) enum Blocks {
    Small(BTreeMap<u32, Arc<Block>>),
    Large(SpillFile),
}

impl Default for Blocks {
    fn default() -> Self {
        Blocks::Small(BTreeMap::new())
    }
}

impl Changes {
    /// An empty write set for a file of this size.
    pub fn new(bytes: u64) -> Self {
        Changes { bytes, kept_blocks: count_of(bytes), ..Changes::default() }
    }

    /// The number of written blocks.
    pub fn count(&self) -> usize {
        match &self.blocks {
            Blocks::Small(blocks) => blocks.len(),
            Blocks::Large(spill) => spill.count(),
        }
    }

    /// The blocks of a small transaction. A large one yields nothing.
    pub fn in_memory(&self) -> impl Iterator<Item = (&u32, &Arc<Block>)> {
        let blocks = if let Blocks::Small(blocks) = &self.blocks { Some(blocks) } else { None };
        blocks.into_iter().flatten()
    }

    /// Reads a block that the transaction has written, cut off or added. Returns false for any other block.
    pub fn read(&self, number: u32, block: &mut Block) -> Result<bool, PageError> {
        let is_written = match &self.blocks {
            Blocks::Small(blocks) => blocks.get(&number).map(|written| *block = **written).is_some(),
            Blocks::Large(spill) => spill.read(number, block)?,
        };
        if !is_written && number >= self.kept_blocks {
            *block = ZEROS;
        }
        Ok(is_written || number >= self.kept_blocks)
    }

    pub fn write(&mut self, pages: &Pages, number: u32, block: &Block) -> Result<(), PageError> {
        match &mut self.blocks {
            // A block that is written again reuses its allocation.
            Blocks::Small(blocks) => match blocks.get_mut(&number).and_then(Arc::get_mut) {
                Some(written) => *written = *block,
                None => drop(blocks.insert(number, Arc::new(*block))),
            },
            Blocks::Large(spill) => {
                spill.write(number, block)?;
                pages.spilled_blocks.fetch_add(1, Ordering::Relaxed);
            }
        }
        if (self.count() * BLOCK_BYTES) as u64 > pages.transaction_bytes_max() {
            return Err(PageError::TooLarge(pages.transaction_bytes_max()));
        }
        self.spill_unless_fits(pages, 0)
    }

    /// Spills the write set to disk, unless one command can hold it and `further_blocks` more.
    pub fn spill_unless_fits(&mut self, pages: &Pages, further_blocks: usize) -> Result<(), PageError> {
        if matches!(self.blocks, Blocks::Small(_)) && self.count() + further_blocks > pages.limits.command_blocks_max {
            let mut spill = SpillFile::new(pages.scratch_file()?);
            self.in_memory().try_for_each(|(number, block)| spill.write(*number, block))?;
            self.blocks = Blocks::Large(spill);
        }
        Ok(())
    }

    /// Sets the size of the file, and forgets the written blocks beyond it.
    pub fn resize(&mut self, bytes: u64) {
        let count = count_of(bytes);
        self.bytes = bytes;
        self.kept_blocks = self.kept_blocks.min(count);
        match &mut self.blocks {
            Blocks::Small(blocks) => drop(blocks.split_off(&count)),
            Blocks::Large(spill) => spill.truncate(count),
        }
    }

    /// Writes zeros into each new block that the transaction has skipped. All nodes refuse a commit that lacks a new
    /// block (see `ledger.rs`), because an old one from before a truncation could otherwise come back.
    pub fn fill_holes(&mut self, pages: &Pages) -> Result<(), PageError> {
        for number in self.kept_blocks..count_of(self.bytes) {
            let is_written = match &self.blocks {
                Blocks::Small(blocks) => blocks.contains_key(&number),
                Blocks::Large(spill) => spill.contains(number),
            };
            if !is_written {
                mutant!(HolesNotFilled skips self.write(pages, number, &ZEROS)?);
            }
        }
        Ok(())
    }
}
