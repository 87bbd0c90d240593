//! Multi-version reads: the current version of the file, and the older ones that open transactions have *pinned*.
//!
//! All versions share one main file, which a checkpoint overwrites in place. So the checkpoint first saves the old
//! blocks for each older reader, in a temporary file of that reader. It never waits for a reader to end. If the copies
//! grow too large, the oldest readers fail with `PageError::Expired`, like "snapshot too old" in other databases.

use std::sync::{Arc, Mutex, Weak};

use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::machine::disk::{Bookmark, DiskError};

use super::{CachedBlock, ReadSource, SpillFile, Version};
use crate::PageError;
use crate::answer::lock;
use crate::block::{Block, BlockMap, ZEROS};
use crate::command::CommitId;

pub(crate) struct Versions(Mutex<VersionsState>);

struct VersionsState {
    /// The error says why the store is closed.
    current: Result<Arc<Version>, PageError>,
    /// The oldest reader comes first.
    readers: Vec<Weak<Reader>>,
}

/// Keeps one version readable.
pub(crate) struct Pin {
    /// The last commit of that version.
    pub head: CommitId,
    /// The size of the file in that version.
    pub bytes: u64,
    reader: Arc<Reader>,
}

/// The error says why the version was given up.
type Reader = Mutex<Result<Pinned, &'static str>>;

struct Pinned {
    version: Arc<Version>,
    /// The blocks that checkpoints have overwritten since.
    saved: Option<SpillFile>,
    /// A backup or another node reads this version. It is no transaction.
    is_image: bool,
}

/// The readers whose blocks a checkpoint overwrites.
pub(super) struct OldReaders(Vec<Weak<Reader>>);

impl Default for Versions {
    fn default() -> Self {
        let closed = PageError::Unavailable("this node has not opened its files yet".to_owned());
        Versions(Mutex::new(VersionsState { current: Err(closed), readers: Vec::new() }))
    }
}

impl Versions {
    pub fn current(&self) -> Result<Arc<Version>, PageError> {
        lock(&self.0).current.clone()
    }

    pub fn pin(&self) -> Result<Pin, PageError> {
        let VersionsState { current, readers } = &mut *lock(&self.0);
        let version = current.clone()?;
        let head = version.position.ledger.head;
        let bytes = version.position.ledger.bytes;
        let reader = Arc::new(Mutex::new(Ok(Pinned { version, saved: None, is_image: false })));
        // Ended readers are removed only when the list is full, which keeps the average cost of a pin constant.
        if readers.len() == readers.capacity() {
            readers.retain(|reader| reader.strong_count() > 0);
            readers.reserve(readers.len());
        }
        readers.push(Arc::downgrade(&reader));
        Ok(Pin { head, bytes, reader })
    }

    pub(super) fn pin_for_image(&self) -> Result<Pin, PageError> {
        let pin = self.pin()?;
        if let Ok(pinned) = &mut *lock(&pin.reader) {
            pinned.is_image = true;
        }
        Ok(pin)
    }

    /// Ends the transactions that read another version than the current one.
    pub fn end_old_transactions(&self, why: &'static str) {
        let head = self.current().ok().map(|version| version.position.ledger.head);
        let readers = lock(&self.0).readers.clone();
        for reader in readers.iter().filter_map(Weak::upgrade) {
            let mut reader = lock(&reader);
            if reader.as_ref().is_ok_and(|it| !it.is_image && Some(it.version.position.ledger.head) != head) {
                *reader = Err(why);
            }
        }
    }

    /// Like `close`, but images stay readable.
    pub fn close_except_images(&self, error: PageError) {
        let _old = std::mem::replace(&mut lock(&self.0).current, Err(error));
        self.end_old_transactions("the database was removed");
    }

    /// Makes `version` the one that new readers get. Returns the version before.
    pub fn publish(&self, version: Arc<Version>) -> Option<Arc<Version>> {
        std::mem::replace(&mut lock(&self.0).current, Ok(version)).ok()
    }

    /// Ends all readers. New ones get this error.
    pub(super) fn close(&self, error: PageError) {
        let old = std::mem::replace(&mut *lock(&self.0), VersionsState { current: Err(error), readers: Vec::new() });
        for reader in old.readers.iter().filter_map(Weak::upgrade) {
            *lock(&reader) = Err("this node has closed its files");
        }
    }

    /// The readers whose content differs from that of `new`, and is older.
    pub(super) fn older_than(&self, new: &Version) -> OldReaders {
        let is_older = |pinned: &Pinned| {
            let old = &pinned.version.position;
            let new = &new.position;
            // A batch may only move the write token. With the same last commit (`head`), the content is the same.
            old.batches < new.batches && old.ledger.head != new.ledger.head
        };
        let mut readers = lock(&self.0).readers.clone();
        readers.retain(|reader| reader.upgrade().is_some_and(|reader| lock(&reader).as_ref().is_ok_and(is_older)));
        OldReaders(readers)
    }
}

impl Pin {
    /// The position of the version in the Raft log.
    pub fn bookmark(&self) -> Result<Bookmark, PageError> {
        let reader = lock(&self.reader);
        let pinned = reader.as_ref().map_err(|why| PageError::Expired(why))?;
        Ok(Bookmark::from_bytes(&pinned.version.position.bookmark)?)
    }

    /// The block from the shared cache, if that has it as of this version.
    pub fn cached(&self, number: u32) -> Option<Arc<CachedBlock>> {
        let reader = lock(&self.reader);
        let Pinned { version, saved, .. } = reader.as_ref().ok()?;
        // The cache follows the main file, so it may have a newer content for a block that was saved.
        if saved.as_ref().is_some_and(|saved| saved.contains(number)) { None } else { version.cached(number) }
    }

    pub fn read(&self, source: ReadSource, number: u32, block: &mut Block) -> Result<(), PageError> {
        let reader = lock(&self.reader);
        let Pinned { version, saved, .. } = reader.as_ref().map_err(|why| PageError::Expired(why))?;
        match saved.as_ref().map_or(Ok(false), |saved| saved.read(number, block)) {
            Ok(true) => {
                sometimes(Situation::SavedBlockRead);
                Ok(())
            }
            Ok(false) => Ok(version.read_within(source, version.count(), number, block)?),
            Err(_) => Err(PageError::Expired("its temporary file is damaged")),
        }
    }
}

impl OldReaders {
    /// The most blocks that any of the versions has.
    pub fn count_max(&self) -> u32 {
        let counts = self.living().filter_map(|reader| Some(lock(&reader).as_ref().ok()?.version.count()));
        counts.max().unwrap_or(0)
    }

    /// Gives each reader a copy of these blocks, from the newest reader to the oldest. A reader fails if all copies so
    /// far exceed both `blocks_max` and the size of its own version. So the limit never ends a single reader.
    pub fn save(&self, numbers: &[u32], blocks_max: usize) {
        let mut total = 0;
        for reader in self.living().rev() {
            let mut reader = lock(&reader);
            let Ok(pinned) = &mut *reader else { continue };
            let blocks_max = blocks_max.max(pinned.version.count() as usize);
            match pinned.save(numbers) {
                Ok(count) if total + count <= blocks_max => total += count,
                Ok(_) => {
                    sometimes(Situation::OldReaderEnded);
                    *reader = Err("too much has changed since it began");
                }
                Err(_) => *reader = Err("the disk cannot hold it"),
            }
        }
    }

    /// Frees the blocks that the readers' versions hold above the main file (their *layers*). The checkpoint is done,
    /// so each of these blocks is saved, or is in the main file.
    pub fn drop_layers(&self) {
        for reader in self.living() {
            if let Ok(Pinned { version, .. }) = &mut *lock(&reader) {
                let version = Arc::make_mut(version);
                version.layers = Vec::new();
                version.recent = BlockMap::default();
                version.staged = None;
            }
        }
    }

    fn living(&self) -> impl DoubleEndedIterator<Item = Arc<Reader>> {
        self.0.iter().filter_map(Weak::upgrade)
    }
}

impl Pinned {
    /// Copies these blocks to the reader's temporary file. Returns how many blocks are saved in all.
    fn save(&mut self, numbers: &[u32]) -> Result<usize, DiskError> {
        let saved = self.saved.take().map_or_else(|| self.version.main.folder.scratch().map(SpillFile::new), Ok)?;
        let saved = self.saved.insert(saved);
        let mut block = ZEROS;
        for &number in numbers {
            // A copy from an earlier checkpoint must stay, because the main file no longer has that content.
            if number < self.version.count() && !saved.contains(number) {
                self.version.read(number, &mut block)?;
                saved.write(number, &block)?;
            }
        }
        Ok(saved.count())
    }
}
