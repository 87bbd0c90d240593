//! The log of the restartable variant. Each batch has a length and a checksum, and stays until a snapshot covers it.
//!
//! One ring of 256 MiB would not do: with a large state, the log between two snapshots is longer than that.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::snapshots::Saved;
use crate::ceiling::preallocate;

/// The last batch of a segment may exceed this size.
const SEGMENT_BYTES: u64 = 16 << 20;
/// The length and the checksum of a batch.
pub const HEADER_BYTES: usize = 8;

pub struct Segments {
    folder: PathBuf,
    saved: Arc<Saved>,
    /// The full segments with their last indices, the oldest first.
    full: VecDeque<(File, u64)>,
    current: File,
    at: u64,
}

impl Segments {
    pub fn create(folder: &Path, saved: Arc<Saved>) -> io::Result<Segments> {
        let current = preallocate(folder, "log-0", SEGMENT_BYTES)?;
        Ok(Segments { folder: folder.to_owned(), saved, full: VecDeque::new(), current, at: 0 })
    }

    /// `batch` begins with room for its header.
    pub fn append(&mut self, batch: &mut [u8], last_index: u64) -> io::Result<()> {
        let (header, entries) = batch.split_at_mut(HEADER_BYTES);
        header[..4].copy_from_slice(&(entries.len() as u32).to_le_bytes());
        header[4..].copy_from_slice(&crc32c::crc32c(entries).to_le_bytes());
        self.current.write_all_at(batch, self.at)?;
        self.current.sync_data()?;
        self.at += batch.len() as u64;
        if self.at >= SEGMENT_BYTES {
            let next = self.next_file()?;
            self.full.push_back((std::mem::replace(&mut self.current, next), last_index));
            self.at = 0;
        }
        Ok(())
    }

    /// Files are never deleted. So after the first snapshots, each write goes to blocks that exist, as in the bare log.
    fn next_file(&mut self) -> io::Result<File> {
        let is_covered = self.full.front().is_some_and(|(_, last_index)| *last_index <= self.saved.index());
        if is_covered && let Some((oldest, _)) = self.full.pop_front() {
            return Ok(oldest);
        }
        preallocate(&self.folder, &format!("log-{}", self.full.len() + 1), SEGMENT_BYTES)
    }
}
