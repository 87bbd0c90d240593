//! Keeps a large commit from taking the last space of the data volume.
//!
//! Each node collects the chunks of such a commit in a file, and only a later command deletes that. If the chunks fill
//! all volumes, no node can store that command. So the writer checks its own volume before the first chunk. This is no
//! rule of the log: a node with less space waits until it has some.

use slimcluster_core::situations::{Situation, sometimes};

use crate::changes::{Blocks, Changes};
use crate::{BLOCK_BYTES, PageError, Pages};

impl Pages {
    /// Fails unless a transaction may change `bytes`, and the volume has room for its commit and for `further` bytes.
    pub fn check_room(&self, bytes: u64, further: u64) -> Result<(), PageError> {
        if bytes > self.transaction_bytes_max() {
            return Err(PageError::TooLarge(self.transaction_bytes_max()));
        }
        let needed = bytes.saturating_add(further).saturating_add(bytes.min(self.limits.log_bytes));
        match self.versions.current().ok().and_then(|version| version.main.folder.available_bytes()) {
            Some(available) if available < needed => Err(PageError::NoRoom { needed, available }),
            _ => Ok(()),
        }
    }
}

impl Changes {
    /// `bytes_before` is the size of the file without these changes. A small commit always passes.
    pub fn check_room(&self, pages: &Pages, bytes_before: u64) -> Result<(), PageError> {
        let Blocks::Large(spill) = &self.blocks else { return Ok(()) };
        // The file grows after the commit. By then, a spill file on the same volume gives at least as much back.
        let growth = if spill.borrows_space() { 0 } else { self.bytes.saturating_sub(bytes_before) };
        let bytes = self.count() as u64 * BLOCK_BYTES as u64;
        pages.check_room(bytes, growth).inspect_err(|_| sometimes(Situation::LargeCommitWithoutRoom))
    }
}
