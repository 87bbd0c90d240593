//! A version: the whole replicated file after one batch of commands. A clone shares all blocks, so readers keep one.
//!
//! A read looks for a block from the newest place to the oldest:
//!
//! ```text
//! recent blocks (memory) ─► layers, newest first (memory or files) ─► block cache ─► main file
//! ```
//!
//! A *layer* is an immutable set of blocks that no checkpoint has moved into the main file yet. Each block from a file
//! is verified against its checksum.

use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use slimcluster_core::machine::disk::{Bookmark, DiskError};

use super::block_file::{BlockFile, Entry, GrowingFile};
use super::cache::{CachedBlock, CachedFile};
use super::files::{File, Folder, read_block};
use crate::answer::lock;
use crate::block::{BLOCK_BYTES, Block, BlockMap, ZEROS, checksum, count_of, offset_of};
use crate::ledger::Ledger;
use crate::mutants::mutant;
use crate::patch;

pub(super) const STAGED_BLOCKS_MISSING: &str = "this node lacks the earlier parts of a large transaction";

#[derive(Clone)]
pub(crate) struct Version {
    pub position: Position,
    pub main: Arc<MainFile>,
    /// The oldest layer comes first.
    pub(super) layers: Vec<Layer>,
    /// The blocks that were committed since the last layer was made.
    pub(super) recent: BlockMap,
    /// The chunks of a large commit, which no reader sees yet.
    pub(super) staged: Option<GrowingFile>,
}

/// The state apart from its blocks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The number of applied batches. It orders the versions of one node.
    pub batches: u64,
    /// The position in the Raft log after the last batch, as an encoded `Bookmark`.
    pub bookmark: Bytes,
    /// The last commit, the size of the file, and the queue for the write token.
    pub ledger: Ledger,
}

impl Position {
    /// Refuses numbers that no store writes. They come from `file`, and `blocks` blocks have a checksum.
    pub(super) fn check(&self, blocks: usize, file: &dyn File) -> Result<(), DiskError> {
        // Both counters only rise. A value in the upper half comes from damage, and could overflow.
        let counters_have_room = i64::try_from(self.batches.max(self.ledger.activity)).is_ok();
        if counters_have_room && self.ledger.bytes.div_ceil(BLOCK_BYTES as u64) <= blocks as u64 {
            return Ok(());
        }
        Err(DiskError::Damaged(format!(
            "{} is damaged: it describes a database that cannot exist with the {blocks} stored blocks: {self:?}",
            file.name()
        )))
    }
}

impl Default for Position {
    fn default() -> Self {
        Position { batches: 0, bookmark: Bookmark::default().to_bytes().into(), ledger: Ledger::default() }
    }
}

/// `database.sqlite`: the file as of the last checkpoint. All versions share it.
pub(crate) struct MainFile {
    pub folder: Arc<dyn Folder>,
    pub(super) file: Arc<dyn File>,
    /// One for each block.
    pub(super) checksums: Mutex<Vec<u32>>,
    /// `None` in command-line tools.
    pub(super) cache: Option<CachedFile>,
    /// The first error of any reader. The store reports it to the node.
    pub(super) damage: OnceLock<DiskError>,
}

/// Where a read looks for the blocks of the main file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadSource {
    /// Transactions use the cache, and fill it.
    Cache,
    /// The background check must find damage, and a backup must not evict the blocks of the queries.
    Disk,
}

#[derive(Clone)]
pub(super) enum Layer {
    Memory(BlockMap),
    File(Arc<BlockFile>),
}

impl Version {
    /// The numbers of all blocks. With each, `progress` gets the bytes so far, and the total.
    pub(super) fn numbers(&self, progress: impl Fn(u64, u64)) -> impl Iterator<Item = u32> {
        (0..self.count()).inspect(move |number| progress(offset_of(number + 1), offset_of(self.count())))
    }

    /// The size of the file, in blocks.
    pub fn count(&self) -> u32 {
        count_of(self.position.ledger.bytes)
    }

    /// A block beyond the end has zeros.
    pub(super) fn read(&self, number: u32, block: &mut Block) -> Result<(), DiskError> {
        self.read_within(ReadSource::Disk, self.count(), number, block)
    }

    /// The block from the shared cache, unless this version has a newer one.
    pub(super) fn cached(&self, number: u32) -> Option<Arc<CachedBlock>> {
        let is_replaced = self.recent.contains_key(&number) || self.layers.iter().any(|layer| layer.has(number));
        if is_replaced || number >= self.count() { None } else { self.main.cache.as_ref()?.get(number) }
    }

    /// Copies the beginning of the first block, if that needs no disk.
    pub(crate) fn peek(&self, start: &mut [u8]) -> Option<()> {
        match self.recent.get(&0) {
            Some(recent) if self.count() > 0 => start.copy_from_slice(recent.get(..start.len())?),
            _ => start.copy_from_slice(self.cached(0)?.bytes.get(..start.len())?),
        }
        Some(())
    }

    /// Applies a patch, the binary diff of a commit, to a file that had `count` blocks.
    pub(super) fn patch(&mut self, count: u32, bytes: &[u8]) -> Result<(), DiskError> {
        for patch in patch::parse(bytes).ok_or_else(|| DiskError::Damaged("a patch is malformed".to_owned()))? {
            let mut block = Arc::new(ZEROS);
            let content = Arc::make_mut(&mut block);
            // The patch has only the changed bytes, so it needs the old block. `apply` then checks the result's
            // checksum.
            self.read_within(ReadSource::Disk, count, patch.number, content)?;
            if !patch.apply(content) {
                return Err(DiskError::Damaged(format!("block {} differs from that of the writer", patch.number)));
            }
            self.recent.insert_mut(patch.number, block);
        }
        Ok(())
    }

    /// Makes the staged blocks the newest layer.
    pub(super) fn commit_staged(&mut self) -> Result<(), DiskError> {
        let staged = self.staged.take().ok_or_else(|| DiskError::Damaged(STAGED_BLOCKS_MISSING.to_owned()))?;
        // The recent blocks are older than this commit, so they must become a layer below it.
        self.freeze();
        self.layers.push(Layer::File(Arc::new(staged.complete())));
        Ok(())
    }

    /// Makes the recent blocks a layer.
    pub(super) fn freeze(&mut self) {
        if !self.recent.is_empty() {
            self.layers.push(Layer::Memory(std::mem::take(&mut self.recent)));
        }
    }

    /// Ends a batch. Drops the staged blocks if the ledger has abandoned their commit.
    pub(super) fn move_to(&mut self, position: Position) {
        if position.ledger.staged.is_none() {
            self.staged = None;
        }
        self.position = position;
    }

    /// Counts the blocks of all layers, also those that a later one has replaced.
    pub(super) fn stored_blocks(&self) -> usize {
        let in_layers: usize = self.layers.iter().map(|layer| layer.entries().len()).sum();
        lock(&self.main.checksums).len() + in_layers + self.recent.size()
    }

    /// The checksums of all blocks.
    pub(super) fn checksums(&self) -> Vec<u32> {
        let mut checksums = lock(&self.main.checksums).clone();
        let recent = Layer::Memory(self.recent.clone());
        overlay(&mut checksums, self.count(), self.layers.iter().chain([&recent]).flat_map(Layer::entries));
        checksums
    }

    /// Reads a block as if the file had `count` blocks. Remembers the first error, so that the store reports it.
    pub(super) fn read_within(
        &self,
        source: ReadSource,
        count: u32,
        number: u32,
        block: &mut Block,
    ) -> Result<(), DiskError> {
        if number >= count {
            *block = ZEROS;
        } else if let Some(recent) = self.recent.get(&number) {
            *block = **recent;
        } else {
            let read = self.layers.iter().rev().find_map(|layer| layer.read(number, block));
            let read = read.unwrap_or_else(|| self.main.read(source, number, block));
            read.map_err(|error| match error {
                // The file could not be opened, because the process has no free descriptor.
                DiskError::Full(_) => error,
                _ => self.main.damage.get_or_init(|| error).clone(),
            })?;
        }
        Ok(())
    }
}

impl MainFile {
    fn read(&self, source: ReadSource, number: u32, block: &mut Block) -> Result<(), DiskError> {
        let cache = if source == ReadSource::Cache { self.cache.as_ref() } else { None };
        if let Some(cached) = cache.and_then(|cache| cache.get(number)) {
            *block = cached.bytes;
            return Ok(());
        }
        let expected = lock(&self.checksums).get(number as usize).copied().unwrap_or_default();
        read_block(&*self.file, number, expected, block)?;
        if let Some(cache) = cache {
            cache.offer(number, block);
        }
        Ok(())
    }

    /// Overwrites blocks from the number `first` on, in the cache and in the file.
    pub(super) fn write(&self, first: u32, blocks: &[Block]) -> Result<(), DiskError> {
        if let Some(cache) = &self.cache
            && !mutant!(CachedBlockKept)
        {
            blocks.iter().zip(first..).for_each(|(block, number)| cache.on_overwrite(number, block));
        }
        self.file.write(offset_of(first), blocks.as_flattened())
    }
}

impl Layer {
    fn has(&self, number: u32) -> bool {
        match self {
            Layer::Memory(blocks) => blocks.contains_key(&number),
            Layer::File(file) => file.place_of(number).is_some(),
        }
    }

    /// Returns `None` if the block is not here.
    fn read(&self, number: u32, block: &mut Block) -> Option<Result<(), DiskError>> {
        match self {
            Layer::Memory(blocks) => {
                *block = **blocks.get(&number)?;
                Some(Ok(()))
            }
            Layer::File(file) => Some(file.read(file.place_of(number)?, block)),
        }
    }

    fn entries(&self) -> Vec<Entry> {
        match self {
            Layer::Memory(blocks) => {
                blocks.iter().map(|(&number, block)| Entry { number, checksum: checksum(block) }).collect()
            }
            Layer::File(file) => file.listing.entries.clone(),
        }
    }
}

/// Updates the checksums of a file that now has `count` blocks. Later entries win.
pub(super) fn overlay(checksums: &mut Vec<u32>, count: u32, entries: impl Iterator<Item = Entry>) {
    checksums.resize(count as usize, 0);
    for entry in entries.filter(|entry| entry.number < count) {
        checksums[entry.number as usize] = entry.checksum;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StdFile;

    #[test]
    fn a_position_needs_all_its_blocks_and_room_to_count() {
        let file = StdFile::open(tempfile::NamedTempFile::new().unwrap().path()).unwrap();
        let position = Position { ledger: Ledger { bytes: 4_097, ..Ledger::default() }, ..Position::default() };
        assert!(position.check(2, &file).is_ok() && position.check(1, &file).is_err());
        assert!(Position { batches: u64::MAX, ..position }.check(2, &file).is_err());
    }

    #[test]
    fn a_block_that_was_cut_off_has_no_checksum() {
        let mut checksums = vec![1, 1, 1];
        overlay(&mut checksums, 2, [1, 2].map(|number| Entry { number, checksum: 7 }).into_iter());
        assert_eq!(checksums, [1, 7]);
    }
}
