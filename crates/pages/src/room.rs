//! Keeps a large commit from taking the last space of the data volume.
//!
//! Each node collects the chunks of such a commit in a file, and only a later command deletes that. If the chunks fill
//! all volumes, no node can store that command. So the writer checks its own volume before the first chunk. This is no
//! rule of the log: a node with less space waits until it has some.
//!
//! The log's share is only an estimate, because the log grows by whole segments, and other programs write too. So the
//! writer checks again before each chunk, and gives up unless the rest still fits.

use slimcluster_core::base::situations::{Situation, sometimes};

use crate::block::offset_of;
use crate::changes::{Blocks, Changes};
use crate::{PageError, Pages};

/// This part of a commit's size stays free, for its checksums and for the command that ends it.
const MARGIN_DIVISOR: u64 = 16;

impl Pages {
    /// Fails unless a transaction may change `bytes`, and the volume has room for its commit and for `further` bytes.
    pub fn check_room(&self, bytes: u64, further: u64) -> Result<(), PageError> {
        if bytes > self.transaction_bytes_max() {
            return Err(PageError::TooLarge(self.transaction_bytes_max()));
        }
        self.require(bytes.saturating_add(further).saturating_add(bytes.min(self.limits.log_bytes)))
    }

    fn require(&self, needed: u64) -> Result<(), PageError> {
        match self.versions.current().ok().and_then(|version| version.main.folder.available_bytes()) {
            Some(available) if available < needed => Err(PageError::NoRoom { needed, available }),
            _ => Ok(()),
        }
    }
}

impl Changes {
    /// `bytes_before` is the size of the file without these changes. A small commit always passes.
    pub fn check_room(&self, pages: &Pages, bytes_before: u64) -> Result<(), PageError> {
        let Some((bytes, growth)) = self.sizes(bytes_before) else { return Ok(()) };
        pages.check_room(bytes, growth).inspect_err(|_| sometimes(Situation::LargeCommitWithoutRoom))
    }

    /// The same once the volume has the first `staged` blocks.
    pub fn check_room_for_rest(&self, pages: &Pages, bytes_before: u64, staged: u32) -> Result<(), PageError> {
        let Some((bytes, growth)) = self.sizes(bytes_before) else { return Ok(()) };
        pages.require(bytes - offset_of(staged) + growth + bytes.min(pages.limits.log_bytes) / MARGIN_DIVISOR)
    }

    /// The space for the blocks of a large commit, and for the growth of the file.
    fn sizes(&self, bytes_before: u64) -> Option<(u64, u64)> {
        let Blocks::Large(spill) = &self.blocks else { return None };
        // The file grows after the commit. By then, a spill file on the same volume gives at least as much back.
        let growth = if spill.borrows_space() { 0 } else { self.bytes.saturating_sub(bytes_before) };
        Some((offset_of(self.count() as u32), growth))
    }
}
