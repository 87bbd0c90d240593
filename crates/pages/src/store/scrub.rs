//! Scrubbing: finds damaged or deleted files of an open store early, while a good copy still exists (rule 60 in
//! `RULES.md`).
//!
//! Each *upkeep*, the node's call for background work about once per second, verifies a small part. A damaged block is
//! repaired from another node. A damaged manifest or journal is replaced by a checkpoint, from the memory of this
//! process.

use slimcluster_core::machine::disk::DiskError;

use super::files::{Folder, JOURNAL, MAIN_FILE, MANIFEST};
use super::records::RecordWriter;
use super::version::Version;
use crate::block::{ZEROS, offset_of};

/// The page cache hides damage on the disk. But commands wait during an upkeep, and a node may have a hundred
/// databases. So a pass goes past the cache only after this many upkeeps, which take about an hour.
const CACHED_UPKEEPS: u32 = 3_600;
/// A pass counts as at least this many upkeeps. Otherwise a node would read all its small databases each second.
const PASS_UPKEEPS_MIN: u32 = 10;

/// The file with the progress of the pass: the next block (4 bytes), and 1 if it goes past the cache. A pass over a
/// large database takes days, so it must outlast restarts. The file is only a hint: it is not synced, and may have any
/// content.
const NOTE: &str = "scrub.note";
/// The note is written after this many steps. A database whose pass is shorter has none.
const NOTE_EVERY_STEPS: u32 = 16;

/// The progress of the pass over all blocks.
#[derive(Default)]
pub(super) struct BlockScrub {
    /// The block at which the next step begins.
    next: u32,
    /// This pass reads from the disk, and not from the kernel's page cache.
    is_uncached: bool,
    /// The upkeeps since the last such pass.
    cached_upkeeps: u32,
    /// The next block, as the note has it.
    noted: u32,
    /// The upkeeps until the next pass may begin.
    rest: u32,
}

impl BlockScrub {
    /// Continues the pass of an earlier process. `names` lists the folder.
    pub fn resume(folder: &dyn Folder, names: &[String]) -> Self {
        let mut bytes = [0; 5];
        if names.iter().any(|name| name == NOTE) {
            let _ = folder.open(NOTE).and_then(|note| note.read(0, &mut bytes));
        }
        let [next @ .., is_uncached] = bytes;
        let next = u32::from_le_bytes(next);
        BlockScrub { next, is_uncached: is_uncached == 1, cached_upkeeps: 0, noted: next, rest: 0 }
    }

    /// Counts upkeeps that have not happened, so that the passes keep their times.
    pub fn skip(&mut self, upkeeps: u32) {
        self.rest = self.rest.saturating_sub(upkeeps);
        self.cached_upkeeps = self.cached_upkeeps.saturating_add(upkeeps).min(CACHED_UPKEEPS);
    }

    /// Verifies the next `blocks` blocks. After the last one, a new pass begins.
    pub fn step(&mut self, version: &Version, blocks: usize) -> Result<(), DiskError> {
        let first = self.next.min(version.count());
        self.rest = self.rest.saturating_sub(1);
        if first == 0 && self.rest > 0 {
            self.cached_upkeeps += 1;
            return Ok(());
        }
        let end = version.count().min(first.saturating_add(blocks as u32));
        self.next = if end < version.count() { end } else { 0 };
        if first == 0 {
            self.is_uncached = self.cached_upkeeps >= CACHED_UPKEEPS;
            self.rest = PASS_UPKEEPS_MIN;
        }
        if self.is_uncached {
            self.cached_upkeeps = 0;
            // The reads below bring the blocks back, so queries do not miss them.
            version.main.file.drop_cached(offset_of(first)..offset_of(end));
        }
        self.cached_upkeeps += 1;
        let mut block = ZEROS;
        (first..end).try_for_each(|number| version.read(number, &mut block))?;
        if self.next.checked_sub(self.noted).is_none_or(|ahead| ahead >= NOTE_EVERY_STEPS * blocks as u32) {
            self.noted = self.next;
            // A failure only makes the next process repeat some steps.
            let _ = self.write_note(&*version.main.folder);
        }
        Ok(())
    }

    fn write_note(&self, folder: &dyn Folder) -> Result<(), DiskError> {
        let note = folder.open(NOTE).or_else(|_| folder.create(NOTE))?;
        note.write(0, &[&self.next.to_le_bytes()[..], &[self.is_uncached.into()]].concat())
    }
}

/// The progress in one file of records.
#[derive(Default)]
pub(super) struct RecordScrub {
    offset: u64,
    /// The bytes that were read ahead of the rate limit. Later upkeeps skip their work until this is paid off. One
    /// record can be large: the first one of a manifest has a checksum for each block.
    debt: u64,
}

/// The bytes of records that one upkeep verifies, on average. These files are small beside the main file.
const RECORD_BYTES: u64 = 16 << 10;
/// Even a tiny file costs a read from the disk, so each pass ends with a pause.
const PASS_BYTES: u64 = PASS_UPKEEPS_MIN as u64 * RECORD_BYTES;

impl RecordWriter {
    /// Verifies the next records, at a limited rate. Fails at once if the caller has found the file deleted.
    pub fn scrub(&mut self, is_deleted: bool) -> Result<(), DiskError> {
        if is_deleted {
            return Err(DiskError::Damaged(format!("{} was deleted", self.file.name())));
        }
        let RecordScrub { offset, debt } = &mut self.scrub;
        *debt = debt.saturating_sub(RECORD_BYTES);
        if *debt > 0 || self.end == 0 {
            return Ok(());
        }
        // Each pass begins by dropping the file from the kernel's page cache, so that it reads the disk.
        if *offset == 0 {
            self.file.drop_cached(0..self.end);
        }
        let reached = super::records::verify(&*self.file, *offset..self.end.min(*offset + RECORD_BYTES))?;
        // The bytes that were just read become the debt. The end of a pass adds a pause before the next one.
        *debt = reached - *offset + if reached < self.end { 0 } else { PASS_BYTES };
        *offset = if reached < self.end { reached } else { 0 };
        Ok(())
    }
}

/// A deleted file can still be read and written, until the process ends. So only its folder shows the loss.
#[derive(Default)]
pub(super) struct DeletedFiles {
    pub main_file: bool,
    pub manifest: bool,
    pub journal: bool,
}

impl DeletedFiles {
    /// Finds the deleted files. No checkpoint may run meanwhile, because it replaces files.
    pub fn in_folder(folder: &dyn Folder) -> Result<DeletedFiles, DiskError> {
        let names = match folder.list() {
            Ok(names) => names,
            Err(missing @ DiskError::Damaged(_)) => return Err(missing),
            // The list needs a free file descriptor. The next upkeep tries again.
            Err(_) => return Ok(DeletedFiles::default()),
        };
        let [main_file, manifest] = [MAIN_FILE, MANIFEST].map(|wanted| names.iter().all(|name| name != wanted));
        Ok(DeletedFiles { main_file, manifest, journal: names.iter().all(|name| JOURNAL.number(name).is_none()) })
    }
}

/// The buffer of `write_back`.
const COPIED_BYTES: usize = 1 << 20;

/// Restores a deleted main file from its open descriptor. No peer is asked, because one script may have deleted it on
/// all nodes.
pub(super) fn write_back(version: &Version) -> Result<(), DiskError> {
    let (old, folder) = (&version.main.file, &version.main.folder);
    let copy = || {
        let (new, bytes) = (folder.create(MAIN_FILE)?, old.bytes()?);
        let mut buffer = vec![0; COPIED_BYTES];
        for offset in (0..bytes).step_by(COPIED_BYTES) {
            let piece = &mut buffer[..(bytes - offset).min(COPIED_BYTES as u64) as usize];
            old.read(offset, piece)?;
            new.write(offset, piece)?;
        }
        new.sync().and_then(|()| folder.sync())
    };
    // Half a copy would hide the loss from the next upkeep.
    copy().inspect_err(|_| drop(folder.remove(MAIN_FILE)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StdFolder;

    #[test]
    fn the_next_pass_begins_after_a_pause_and_finds_new_damage() {
        // With its head and its length, each record is the work of exactly one upkeep.
        let value = "x".repeat(RECORD_BYTES as usize - 19);
        for damaged in 0..3 {
            let folder = tempfile::tempdir().unwrap();
            let mut records = RecordWriter::new(StdFolder::open(folder.path()).unwrap().create(MANIFEST).unwrap());
            (0..3).for_each(|_| records.append(&value).unwrap());
            (0..3).for_each(|_| records.scrub(false).unwrap());
            records.file.write(damaged * RECORD_BYTES + 100, b"y").unwrap();
            let found_in = (0..100).find(|_| records.scrub(false).is_err());
            assert_eq!(found_in, Some(PASS_BYTES / RECORD_BYTES + damaged));
        }
    }
}
