//! Verified blocks of main files, in memory.
//!
//! SQLite drops the whole cache of a connection after each commit of another one. Without this cache, each block would
//! then cost a system call and a checksum again.
//!
//! Each block has exactly one slot, and neighbouring blocks have neighbouring slots. So a file that fits has no
//! conflicts, and readers of different blocks share no lock. A list by recent use would need one lock for all.
//!
//! The cache needs no versions. No reader takes a block from the main file while a checkpoint overwrites it: a newer
//! reader finds it in a layer, and an older one has its own copy (invariant 2 of the store).

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use crate::answer::lock;
use crate::block::Block;

/// Any number of files can share one cache. A slot takes its memory when it gets its first block.
pub struct BlockCache {
    slots: Box<[Mutex<Option<Entry>>]>,
    opened: AtomicU64,
}

struct Entry {
    /// The file, and the number of the block.
    key: (u64, u32),
    /// A block that was read again survives one conflict. So a scan does not evict the roots of all indexes.
    is_reused: bool,
    cached: Arc<CachedBlock>,
}

/// A block that readers can use without a copy. It never changes while one of them holds it.
#[derive(Clone)]
#[repr(C)]
pub struct CachedBlock {
    pub bytes: Block,
    /// SQLite may read this far beyond a corrupt page.
    margin: [u8; 256],
}

impl BlockCache {
    pub fn new(bytes_max: usize) -> Arc<Self> {
        let slots = (0..(bytes_max / size_of::<CachedBlock>()).max(1)).map(|_| Mutex::default()).collect();
        Arc::new(BlockCache { slots, opened: AtomicU64::new(0) })
    }

    /// Each opening of a file has its own blocks, because an image may have replaced the file in between.
    pub(super) fn open(self: Arc<Self>) -> CachedFile {
        CachedFile { id: self.opened.fetch_add(1, Ordering::Relaxed), cache: self }
    }
}

pub(super) struct CachedFile {
    cache: Arc<BlockCache>,
    id: u64,
}

impl CachedFile {
    pub fn get(&self, number: u32) -> Option<Arc<CachedBlock>> {
        let mut slot = self.slot(number);
        let entry = slot.as_mut().filter(|entry| entry.key == (self.id, number))?;
        entry.is_reused = true;
        Some(Arc::clone(&entry.cached))
    }

    /// The block was just read from the file, and verified.
    pub fn offer(&self, number: u32, block: &Block) {
        let key = (self.id, number);
        match &mut *self.slot(number) {
            Some(entry) if entry.is_reused => entry.is_reused = false,
            Some(entry) => {
                entry.key = key;
                Arc::make_mut(&mut entry.cached).bytes = *block;
            }
            empty => {
                let cached = Arc::new(CachedBlock { bytes: *block, margin: [0; 256] });
                *empty = Some(Entry { key, is_reused: false, cached });
            }
        }
    }

    pub fn on_overwrite(&self, number: u32, block: &Block) {
        if let Some(entry) = &mut *self.slot(number)
            && entry.key == (self.id, number)
        {
            Arc::make_mut(&mut entry.cached).bytes = *block;
        }
    }

    fn slot(&self, number: u32) -> MutexGuard<'_, Option<Entry>> {
        let slots = &self.cache.slots;
        // Steps of the golden ratio spread the beginnings of the files evenly, however many there are.
        let first = self.id * (slots.len() as u64 * 618 / 1_000);
        lock(&slots[((first + u64::from(number)) % slots.len() as u64) as usize])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BLOCK_BYTES;

    fn first_byte(file: &CachedFile, number: u32) -> Option<u8> {
        file.get(number).map(|cached| cached.bytes[0])
    }

    #[test]
    fn a_block_that_is_read_again_survives_one_conflict() {
        let file = BlockCache::new(2 * size_of::<CachedBlock>()).open();
        let offer = |number: u32| file.offer(number, &[number as u8; BLOCK_BYTES]);
        (0..2).for_each(offer);
        assert_eq!(first_byte(&file, 0), Some(0));
        (2..4).for_each(offer);
        assert_eq!([0, 1, 2, 3].map(|number| first_byte(&file, number)), [Some(0), None, None, Some(3)]);
    }

    #[test]
    fn files_that_share_a_slot_never_see_each_other() {
        let cache = BlockCache::new(0);
        let (first, second) = (Arc::clone(&cache).open(), cache.open());
        first.offer(7, &[1; BLOCK_BYTES]);
        first.on_overwrite(7, &[2; BLOCK_BYTES]);
        second.on_overwrite(7, &[3; BLOCK_BYTES]);
        assert_eq!([first_byte(&first, 7), first_byte(&second, 7)], [Some(2), None]);
    }
}
