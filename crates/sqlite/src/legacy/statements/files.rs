//! Manages the main file and the WAL of the statement engine (release 0.1.2): checkpoints, syncs, images and scrubbing.
//!
//! An *image* is the copy of the database for another node or a backup. It is simply the main file after a full
//! checkpoint, and no further checkpoint runs while it is in use. *Scrubbing* reads the file in the background, to find
//! damaged pages.

use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use slimcluster::disk::{Bookmark, DiskError, Image, disk_error};

use super::vfs::{self, PAGE_BYTES};
use super::writer::Writer;
use crate::machine::folder::sync;
use crate::readers::Pool;
use crate::sql::fault::node_error;

pub(crate) const WAL: &str = "database.sqlite-wal";
pub(crate) const SHARED_MEMORY: &str = "database.sqlite-shm";

const PAGE: u64 = PAGE_BYTES as u64;
/// A checkpoint follows after this many pages: 8 MiB. It syncs twice, and commands wait meanwhile.
const CHECKPOINT_AFTER_PAGES: u64 = 2_048;
/// The WAL may grow to this size, or to that of the database. Beyond both, long queries and the image are cancelled,
/// because they block checkpoints.
const WAL_BYTES_MAX: u64 = 1 << 30;
/// Long queries end if they have prevented an image for this time.
const IMAGE_WITHIN: Duration = Duration::from_secs(10);
/// Each step of scrubbing verifies this much of the file.
const VERIFIED_BYTES: u64 = 4 << 20;
/// The pause between two scrubbing passes over the file.
const PASS_EVERY: Duration = Duration::from_secs(600);
/// SQLite never writes the page at this offset.
const LOCK_PAGE_OFFSET: u64 = 1 << 30;

pub(super) struct Files {
    main: Arc<MainFile>,
    pool: Pool,
    image: Weak<MainFileImage>,
    /// The pages in the WAL at the last checkpoint.
    checkpointed_at: u64,
    /// The times of the first and the last export that a query has blocked, since the last success.
    export_blocked: Option<(Instant, Instant)>,
    /// The offset up to which the current scrubbing pass has come.
    verified: u64,
    next_pass: Instant,
}

/// Where the first scrubbing pass of a process begins. A long pass begins anywhere, or regular restarts would keep it
/// from the end of the file.
fn first_offset(bytes: u64) -> u64 {
    let steps = bytes / VERIFIED_BYTES;
    if steps > PASS_EVERY.as_secs() { RandomState::new().hash_one(0) % steps * VERIFIED_BYTES } else { 0 }
}

struct MainFile {
    file: File,
    path: PathBuf,
}

/// An image: the main file while no checkpoint changes it.
struct MainFileImage {
    main: Arc<MainFile>,
    bytes: u64,
    has_ended: AtomicBool,
}

impl Files {
    pub(super) fn open(path: &Path, pool: Pool) -> Result<Self, DiskError> {
        let file = File::open(path).map_err(|error| disk_error(path, &error))?;
        let verified = first_offset(file.metadata().map_or(0, |file| file.len()));
        let main = Arc::new(MainFile { file, path: path.to_owned() });
        let next_pass = Instant::now();
        Ok(Files { main, pool, image: Weak::new(), checkpointed_at: 0, export_blocked: None, verified, next_pass })
    }

    /// Detects a WAL that was cut short by damage. `shown` is the bookmark (the last applied entry) that SQLite reads.
    ///
    /// SQLite ends a WAL at its first damaged frame. If a checkpoint has already copied later frames, the earlier ones
    /// hide only some of their pages, and the database is a mix of two states. The main file then has a later bookmark
    /// than `shown`.
    pub(super) fn check_wal(&self, shown: Bookmark) -> Result<(), DiskError> {
        // Page 2 has the one row with the bookmark, and a checkpoint writes it first.
        // Bytes 8 and 9 of the page point to that row. In its header, 3 is the header's length, and 60 stands for a
        // blob of 24 bytes.
        let stored = self.main.pages(PAGE, PAGE).ok().and_then(|page| {
            let cell = page.get(usize::from(u16::from_be_bytes([page[8], page[9]]))..)?;
            let [_size, _rowid, 3, 60, _import, row @ ..] = cell else { return None };
            Bookmark::from_bytes(row.get(..24)?).ok()
        });
        if stored.is_some_and(|stored| stored.index() > shown.index()) {
            return Err(DiskError::Damaged(format!("the WAL of {} ends too early", self.main.path.display())));
        }
        Ok(())
    }

    /// Syncs the WAL and the folder. A checkpoint syncs the main file itself, before SQLite reuses the WAL.
    pub(super) fn sync(&self) -> Result<(), DiskError> {
        let wal = self.main.path.with_file_name(WAL);
        sync(&wal)?;
        wal.parent().map_or(Ok(()), sync)
    }

    /// Moves the pages of the WAL into the main file, if it is time for that.
    pub(super) fn limit_wal(&mut self, writer: &Writer) -> Result<(), DiskError> {
        let pages = writer.wal_pages();
        // The WAL has shrunk, so SQLite has started it anew.
        if pages < self.checkpointed_at {
            self.checkpointed_at = 0;
        }
        if pages < self.checkpointed_at + CHECKPOINT_AFTER_PAGES {
            return Ok(());
        }
        if pages * PAGE > WAL_BYTES_MAX.max(self.main.bytes()?) {
            self.end_image();
            self.pool.evict_queries();
        }
        // SQLite reuses the WAL only while no query reads it. After some checkpoints in vain, it waits for the queries.
        let mode = if pages >= 3 * CHECKPOINT_AFTER_PAGES { "RESTART" } else { "PASSIVE" };
        self.checkpoint(writer, mode).map(drop)
    }

    /// Returns whether the main file now has the whole state.
    fn checkpoint(&mut self, writer: &Writer, mode: &str) -> Result<bool, DiskError> {
        self.checkpointed_at = writer.wal_pages();
        if self.has_image() {
            return Ok(false);
        }
        // The pragma returns the frames in the WAL (column 1), and those of them that are in the main file (column 2).
        let is_whole =
            |row: &rusqlite::Row<'_>| Ok(row.get::<_, i64>(1)? >= 0 && row.get::<_, i64>(1)? == row.get::<_, i64>(2)?);
        writer.connection.query_row(&format!("PRAGMA wal_checkpoint({mode})"), [], is_whole).map_err(node_error)
    }

    /// Returns an image, or `None` if a query blocks the full checkpoint. The caller then tries again.
    pub(super) fn export(&mut self, writer: &Writer) -> Result<Option<Arc<dyn Image>>, DiskError> {
        self.end_image();
        if !self.checkpoint(writer, "FULL")? {
            let now = Instant::now();
            // Count from the first blocked export, unless the last one was so long ago that this is a new request.
            let since =
                self.export_blocked.filter(|(_, last)| now - *last < IMAGE_WITHIN).map_or(now, |(first, _)| first);
            self.export_blocked = Some((since, now));
            if now - since >= IMAGE_WITHIN {
                self.pool.evict_queries();
            }
            return Ok(None);
        }
        let bytes = writer.query_number("PRAGMA page_count")? * PAGE;
        let image = Arc::new(MainFileImage { main: Arc::clone(&self.main), bytes, has_ended: AtomicBool::new(false) });
        self.image = Arc::downgrade(&image);
        self.export_blocked = None;
        Ok(Some(image))
    }

    pub(super) fn has_image(&self) -> bool {
        self.image.strong_count() > 0
    }

    /// Empties the WAL. Another program would discard it, because it does not know the checksums that `vfs.rs` adds to
    /// each page.
    pub(super) fn close(&mut self, writer: &Writer) -> Result<(), DiskError> {
        self.end_image();
        // `DiskError::Full` stands for any failure that may pass, here and below.
        let held = || DiskError::Full("another program reads it".to_owned());
        if self.checkpoint(writer, "TRUNCATE")? { Ok(()) } else { Err(held()) }
    }

    fn end_image(&mut self) {
        if let Some(image) = std::mem::take(&mut self.image).upgrade() {
            image.has_ended.store(true, Ordering::SeqCst);
        }
    }

    /// Finds damage in pages that no query reads, while the other nodes still have them.
    pub(super) fn scrub_next_pages(&mut self, writer: &Writer) -> Result<(), DiskError> {
        // An interrupted checkpoint may have left torn pages, which the WAL covers.
        if Instant::now() < self.next_pass || !self.checkpoint(writer, "PASSIVE")? {
            return Ok(());
        }
        let bytes = writer.query_number("PRAGMA page_count")? * PAGE;
        let length = bytes.saturating_sub(self.verified).min(VERIFIED_BYTES);
        self.main.pages(self.verified, length)?;
        self.verified += length;
        if self.verified >= bytes {
            self.verified = 0;
            self.next_pass = Instant::now() + PASS_EVERY;
        }
        Ok(())
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        self.end_image();
    }
}

impl MainFile {
    fn bytes(&self) -> Result<u64, DiskError> {
        Ok(self.file.metadata().map_err(|error| disk_error(&self.path, &error))?.len())
    }

    /// Reads whole pages, and verifies them.
    fn pages(&self, offset: u64, length: u64) -> Result<Vec<u8>, DiskError> {
        let mut bytes = vec![0; length as usize];
        let path = self.path.display();
        let read = crate::os::read_exact_at(&self.file, &mut bytes, offset);
        read.map_err(|error| DiskError::Damaged(format!("{path} cannot be read at offset {offset}: {error}")))?;
        let mut pages = (offset..).step_by(PAGE_BYTES).zip(bytes.chunks(PAGE_BYTES));
        match pages.find(|(offset, page)| *offset != LOCK_PAGE_OFFSET && !vfs::has_valid_checksum(*offset, page)) {
            Some((offset, _)) => Err(DiskError::Damaged(format!("the page at offset {offset} of {path} is damaged"))),
            None => Ok(bytes),
        }
    }
}

impl Image for MainFileImage {
    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        // Checksums cover whole pages, so read from the start of the first page to the end of the last one.
        let skipped = offset % PAGE;
        let pages = self.main.pages(offset - skipped, (skipped + buffer.len() as u64).next_multiple_of(PAGE));
        // This comes after the read, because a checkpoint may have begun meanwhile.
        if self.has_ended.load(Ordering::SeqCst) {
            return Err(DiskError::Full(
                "the copy of the database was cancelled, because too much has changed since it began".to_owned(),
            ));
        }
        buffer.copy_from_slice(&pages?[skipped as usize..][..buffer.len()]);
        Ok(())
    }

    fn has_random_access(&self) -> bool {
        true
    }
}
