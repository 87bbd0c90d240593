//! A *rewrite* is a transaction that writes the whole database: an import or `VACUUM`. This file checks beforehand
//! whether it can fit, and estimates its progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use slimcluster::log;
use slimcluster_pages::{BLOCK_BYTES, Connection};

use super::Replica;
use crate::Failure;
use crate::base::lock;
use crate::session::Header;

/// The progress when SQLite has written all pages to a temporary file. Sending them to the nodes takes the rest.
const WRITTEN_PERCENT: u64 = 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RewriteKind {
    Import,
    Vacuum,
}

/// The node shows the rewrite until this value is dropped.
pub(crate) struct Rewrite {
    kind: RewriteKind,
    expected_blocks: u64,
    spilled_before: u64,
    /// The highest estimate so far, so that the progress never goes back.
    percent: AtomicU64,
}

impl Replica {
    /// Fails if the import of a SQLite file with this size cannot fit. `needs_upload` adds a temporary copy of it.
    pub fn check_import(&self, bytes: u64, needs_upload: bool) -> Result<(), Failure> {
        let upload = if needs_upload && self.has_temporary_files_beside_data() { bytes } else { 0 };
        let growth = bytes.saturating_sub(self.pages.figures().bytes);
        self.pages.check_room(bytes, growth.saturating_add(upload)).map_err(Failure::of)
    }

    /// Says why a `VACUUM` may fail. It can still fit, because half-empty pages count as full here.
    pub fn vacuum_warning(&self) -> Option<String> {
        let bytes = self.used_bytes();
        // SQLite builds the new database in a temporary file. Its journal and its write set each take another.
        let temporary = if self.has_temporary_files_beside_data() { 3 * bytes } else { 0 };
        let error = self.pages.check_room(bytes, temporary).err()?;
        Some(format!("VACUUM may fail, unless it makes the database smaller: {error}"))
    }

    pub fn begin_import(&self, bytes: u64) -> Arc<Rewrite> {
        self.begin_rewrite(RewriteKind::Import, bytes)
    }

    pub fn begin_vacuum(&self) -> Arc<Rewrite> {
        if let Some(warning) = self.vacuum_warning() {
            log!(WARN, node = self.cluster().node_name(), database = self.name(), "{warning}");
        }
        self.begin_rewrite(RewriteKind::Vacuum, self.used_bytes())
    }

    /// The progress of such a rewrite on this node, from 1 to 99.
    pub fn percent_of(&self, kind: RewriteKind) -> Option<u64> {
        let rewrite = lock(&self.rewrite).upgrade().filter(|rewrite| rewrite.kind == kind)?;
        let share = |percent: u64, done: u64, all: u64| percent * done.min(all) / all.max(1);
        let percent = match self.pages.figures().staging {
            Some((staged, all)) => WRITTEN_PERCENT + share(99 - WRITTEN_PERCENT, staged, all),
            None => {
                share(WRITTEN_PERCENT, self.pages.spilled_blocks() - rewrite.spilled_before, rewrite.expected_blocks)
            }
        };
        Some(rewrite.percent.fetch_max(percent, Ordering::Relaxed).max(percent))
    }

    fn begin_rewrite(&self, kind: RewriteKind, bytes: u64) -> Arc<Rewrite> {
        let expected_blocks = bytes / BLOCK_BYTES as u64;
        let spilled_before = self.pages.spilled_blocks();
        let rewrite = Arc::new(Rewrite { kind, expected_blocks, spilled_before, percent: 1.into() });
        *lock(&self.rewrite) = Arc::downgrade(&rewrite);
        rewrite
    }

    /// The size of the database without its free pages, or 0 if it cannot be read.
    fn used_bytes(&self) -> u64 {
        let reader = Connection::reader(Arc::clone(&self.pages)).ok();
        reader.and_then(|reader| Header::of(&reader).ok()).map_or(0, |header| header.used_bytes())
    }

    fn has_temporary_files_beside_data(&self) -> bool {
        self.pages.scratch_file().is_ok_and(|file| file.borrows_space())
    }
}
