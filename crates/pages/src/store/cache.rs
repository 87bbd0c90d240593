//! The block cache: verified blocks of the databases' main files (`database.sqlite`), which all connections share.
//!
//! SQLite drops the whole cache of a connection after each commit of another one. Without this cache, each block would
//! then cost a system call and a checksum again.
//!
//! Each block has exactly one slot, and neighbouring blocks have neighbouring slots. So a file that fits has no
//! conflicts, and readers of different blocks share no lock. A list by recent use would need one lock for all.
//!
//! When memory is short, the node lets the cache fill only some of its slots. A new block then evicts another one by
//! the CLOCK algorithm: the oldest block goes, unless it was read again since its last turn. Only a miss takes the lock
//! of that list, and never while it holds a slot.
//!
//! The cache needs no versions. No reader takes a block from the main file while a checkpoint overwrites it: a newer
//! reader finds it among the blocks that the checkpoint is copying, and an older one has its own copy (invariant 2 of
//! the store).

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use crate::answer::lock;
use crate::block::Block;

/// The slots themselves are allocated in groups of this many, so that a large cache costs nothing until it fills.
const SLOTS_PER_GROUP: usize = 1_024;
/// A limited cache that is full takes only one of this many new blocks. Otherwise a scan that is a little larger than
/// the cache would evict each block before its next visit. A block in frequent use gets in after some misses.
const ADMITS_ONE_OF: u64 = 16;
const ENTRY_BYTES: u64 = size_of::<CachedBlock>() as u64;

type Slot = Mutex<Option<Entry>>;

/// Any number of files can share one cache. A slot takes its memory when it gets its first block.
pub struct BlockCache {
    groups: Box<[OnceLock<Box<[Slot]>>]>,
    slot_count: usize,
    clock: Mutex<Clock>,
    /// Counts the openings of files, and so gives each an id.
    opened: AtomicU64,
}

/// The list of the CLOCK algorithm.
struct Clock {
    /// The slots that have a block. The next one to be evicted comes first.
    filled: VecDeque<usize>,
    filled_max: usize,
    /// The new blocks that have found the cache full.
    applicants: u64,
}

/// The reads of one file since the start of the process.
#[derive(Default)]
pub(crate) struct CacheCounts {
    pub hits: AtomicU64,
    pub misses: AtomicU64,
}

#[derive(PartialEq)]
struct BlockKey {
    /// The id of the `CachedFile`.
    file: u64,
    number: u32,
}

struct Entry {
    key: BlockKey,
    /// A block that was read again survives one conflict, in which another block wants its slot. So a scan does not
    /// evict the roots of all indexes.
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
        let slot_count = (bytes_max / size_of::<CachedBlock>()).max(1);
        let groups = (0..slot_count.div_ceil(SLOTS_PER_GROUP)).map(|_| OnceLock::new()).collect();
        let clock = Mutex::new(Clock { filled: VecDeque::new(), filled_max: slot_count, applicants: 0 });
        Arc::new(BlockCache { groups, slot_count, clock, opened: AtomicU64::new(0) })
    }

    /// The memory of the cached blocks.
    pub fn bytes(&self) -> u64 {
        lock(&self.clock).filled.len() as u64 * ENTRY_BYTES
    }

    /// Evicts blocks until the cache has at most this size, and keeps it there. It never exceeds its first size.
    pub fn set_bytes_max(&self, bytes: u64) {
        lock(&self.clock).filled_max = usize::try_from(bytes / ENTRY_BYTES).unwrap_or(usize::MAX);
        // Readers that miss can take the lock between two steps.
        while self.evict_excess(&mut lock(&self.clock)) {}
    }

    /// Each opening of a file has its own blocks, because a snapshot from another node may have replaced the file in
    /// between.
    pub(super) fn open(self: Arc<Self>, counts: Arc<CacheCounts>) -> CachedFile {
        CachedFile { id: self.opened.fetch_add(1, Ordering::Relaxed), cache: self, counts }
    }

    /// Puts a block into a slot that was empty. If the cache is at its limit, another block goes.
    fn fill(&self, index: usize, entry: impl FnOnce() -> Entry) {
        let mut clock = lock(&self.clock);
        if clock.filled.len() >= clock.filled_max {
            clock.applicants += 1;
            if !clock.applicants.is_multiple_of(ADMITS_ONE_OF) {
                return;
            }
        }
        drop(clock);
        // The memory is allocated outside all locks. Another reader may fill the slot meanwhile.
        let entry = entry();
        let was_empty = self.slot(index).replace(entry).is_none();
        if was_empty {
            let mut clock = lock(&self.clock);
            clock.filled.push_back(index);
            self.evict_excess(&mut clock);
        }
    }

    /// Evicts one block if there are too many. Returns whether it has.
    fn evict_excess(&self, Clock { filled, filled_max, .. }: &mut Clock) -> bool {
        // Busy readers could otherwise mark the blocks again endlessly.
        let mut second_chances = filled.len();
        while filled.len() > *filled_max
            && let Some(index) = filled.pop_front()
        {
            match &mut *self.slot(index) {
                Some(entry) if entry.is_reused && second_chances > 0 => {
                    entry.is_reused = false;
                    second_chances -= 1;
                    filled.push_back(index);
                }
                slot => {
                    *slot = None;
                    return true;
                }
            }
        }
        false
    }

    fn slot(&self, index: usize) -> MutexGuard<'_, Option<Entry>> {
        let new_group = || (0..SLOTS_PER_GROUP.min(self.slot_count)).map(|_| Slot::default()).collect();
        lock(&self.groups[index / SLOTS_PER_GROUP].get_or_init(new_group)[index % SLOTS_PER_GROUP])
    }
}

/// One opened file's access to the cache.
pub(super) struct CachedFile {
    cache: Arc<BlockCache>,
    id: u64,
    counts: Arc<CacheCounts>,
}

impl CachedFile {
    pub fn get(&self, number: u32) -> Option<Arc<CachedBlock>> {
        let mut slot = self.slot(number);
        let entry = slot.as_mut().filter(|entry| entry.key == self.key(number))?;
        entry.is_reused = true;
        self.counts.hits.fetch_add(1, Ordering::Relaxed);
        Some(Arc::clone(&entry.cached))
    }

    /// The block was just read from the file, and verified.
    pub fn offer(&self, number: u32, block: &Block) {
        self.counts.misses.fetch_add(1, Ordering::Relaxed);
        let key = self.key(number);
        let mut slot = self.slot(number);
        match &mut *slot {
            // The present block uses up its second chance, and the new one is not cached.
            Some(entry) if entry.is_reused => entry.is_reused = false,
            Some(entry) => {
                entry.key = key;
                // `make_mut` allocates a new block if a reader still holds the old one.
                Arc::make_mut(&mut entry.cached).bytes = *block;
            }
            None => {
                // `fill` locks the list and then slots, so this slot must be free first.
                drop(slot);
                let cached = || Arc::new(CachedBlock { bytes: *block, margin: [0; 256] });
                self.cache.fill(self.index(number), || Entry { key, is_reused: false, cached: cached() });
            }
        }
    }

    /// A checkpoint writes this block to the file. A cached copy must change with it.
    pub fn on_overwrite(&self, number: u32, block: &Block) {
        if let Some(entry) = &mut *self.slot(number)
            && entry.key == self.key(number)
        {
            Arc::make_mut(&mut entry.cached).bytes = *block;
        }
    }

    fn key(&self, number: u32) -> BlockKey {
        BlockKey { file: self.id, number }
    }

    fn slot(&self, number: u32) -> MutexGuard<'_, Option<Entry>> {
        self.cache.slot(self.index(number))
    }

    fn index(&self, number: u32) -> usize {
        let count = self.cache.slot_count as u64;
        // Steps of the golden ratio spread the beginnings of the files evenly, however many there are.
        let first = self.id * (count * 618 / 1_000);
        ((first + u64::from(number)) % count) as usize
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
        let file = BlockCache::new(2 * size_of::<CachedBlock>()).open(Arc::default());
        let offer = |number: u32| file.offer(number, &[number as u8; BLOCK_BYTES]);
        (0..2).for_each(offer);
        assert_eq!(first_byte(&file, 0), Some(0));
        (2..4).for_each(offer);
        assert_eq!([0, 1, 2, 3].map(|number| first_byte(&file, number)), [Some(0), None, None, Some(3)]);
    }

    #[test]
    fn a_shrunk_cache_keeps_the_blocks_in_use_and_can_grow_again() {
        let cache = BlockCache::new(3_000 * size_of::<CachedBlock>());
        let file = Arc::clone(&cache).open(Arc::default());
        let offer = |number: u32| file.offer(number, &[number as u8; BLOCK_BYTES]);
        (0..3_000).for_each(offer);
        assert_eq!(first_byte(&file, 1), Some(1));
        cache.set_bytes_max(2 * ENTRY_BYTES);
        assert_eq!((cache.bytes(), first_byte(&file, 1)), (2 * ENTRY_BYTES, Some(1)));
        (0..ADMITS_ONE_OF).for_each(|_| offer(7));
        assert_eq!([1, 7, 2_999].map(|number| first_byte(&file, number)), [Some(1), Some(7), None]);
        cache.set_bytes_max(0);
        (0..ADMITS_ONE_OF).for_each(|_| offer(8));
        assert_eq!((cache.bytes(), first_byte(&file, 8)), (0, None));
        cache.set_bytes_max(u64::MAX);
        (0..6_000).for_each(offer);
        assert_eq!(cache.bytes(), 3_000 * ENTRY_BYTES);
    }

    #[test]
    fn a_scan_that_exceeds_a_shrunk_cache_finds_most_of_its_blocks() {
        let cache = BlockCache::new(2_000 * size_of::<CachedBlock>());
        cache.set_bytes_max(900 * ENTRY_BYTES);
        let file = cache.open(Arc::default());
        let misses_of_a_scan = |_| {
            let missed = (0..1_000).filter(|number| file.get(*number).is_none());
            missed.map(|number| file.offer(number, &[0; BLOCK_BYTES])).count()
        };
        let misses: Vec<usize> = (0..20).map(misses_of_a_scan).collect();
        assert!(misses[1..].iter().all(|count| *count < 150), "{misses:?}");
    }

    #[test]
    fn files_that_share_a_slot_never_see_each_other() {
        let cache = BlockCache::new(0);
        let (first, second) = (Arc::clone(&cache).open(Arc::default()), cache.open(Arc::default()));
        first.offer(7, &[1; BLOCK_BYTES]);
        first.on_overwrite(7, &[2; BLOCK_BYTES]);
        second.on_overwrite(7, &[3; BLOCK_BYTES]);
        assert_eq!([first_byte(&first, 7), first_byte(&second, 7)], [Some(2), None]);
    }
}
