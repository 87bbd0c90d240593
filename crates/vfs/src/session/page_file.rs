//! Presents the replicated file to SQLite as a database file, and controls when SQLite drops its page cache.
//!
//! At the start of each transaction, SQLite reads the change counters in the header, and keeps its cache if they are
//! unchanged. That test is not enough here: a commit that a failover has lost and the one that replaces it have the
//! same counters. So this file answers that read itself, with counters that differ whenever the version does.

use std::ops::Range;
use std::sync::Arc;

use slimcluster_pages::{CachedBlock, CommitId, Connection, Pages};

use super::preload::Preload;
use super::zero_copy::ZeroCopyPolicy;
use crate::replica::{Replica, Rewrite, TransactionStart};
use crate::{Cause, Failure};

// Parts of the header of a database: <https://www.sqlite.org/fileformat.html#the_database_header>.
const HEADER_BYTES: usize = 100;
const MAGIC: &[u8] = b"SQLite format 3\0";
const PAGE_SIZE: Range<usize> = 16..18;
const JOURNAL_MODE: Range<usize> = 18..20;
const CHANGE_COUNTERS: Range<usize> = 24..40;
const PAGE_COUNT: usize = 28;
const FREE_PAGES: usize = 36;
const SCHEMA_COOKIE: Range<usize> = 40..44;
/// Not zero with `auto_vacuum`.
const LAST_ROOT_PAGE: usize = 52;
const IS_VACUUM_INCREMENTAL: usize = 64;
const ALWAYS_ZERO: Range<usize> = 72..92;
/// SQLite changes these bytes in each of its commits.
const COMMIT_STAMPS: [Range<usize>; 2] = [24..28, 92..100];
const ROLLBACK_JOURNAL: [u8; 2] = [1, 1];

pub(crate) struct PageFile {
    pub connection: Connection,
    /// SQLite must drop its page cache at the start of its next transaction.
    pub is_cache_outdated: bool,
    /// For the metric of the oldest open transaction.
    pub start: TransactionStart,
    /// Set while the transaction is an import or a `VACUUM`.
    pub rewrite: Option<Arc<Rewrite>>,
    /// Empty, except within `sqlite3_serialize`.
    pub(super) preload: Preload,
    /// Decides which blocks SQLite borrows from the shared cache, instead of copying them.
    zero_copy: ZeroCopyPolicy,
    /// The header that SQLite has last read or written.
    header: Option<[u8; HEADER_BYTES]>,
}

impl PageFile {
    pub fn new(replica: &Replica) -> Self {
        let connection = Connection::new(Arc::clone(&replica.pages));
        PageFile {
            connection,
            is_cache_outdated: false,
            start: replica.gauges.add_connection(),
            rewrite: None,
            preload: Preload::default(),
            zero_copy: ZeroCopyPolicy::NONE,
            header: None,
        }
    }

    /// Returns how many bytes lie within the file. The rest of `buffer` gets zeros.
    pub fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<usize, Failure> {
        // This exact read is SQLite's test of its cache. It gets the counters of the header that it knows, and keeps
        // the cache, unless the version has changed.
        if (offset, buffer.len()) == (CHANGE_COUNTERS.start as u64, CHANGE_COUNTERS.len()) {
            if self.header.is_some() && std::mem::take(&mut self.is_cache_outdated) {
                self.header = None;
                // The counts of visits describe the cache that SQLite will now drop.
                self.zero_copy.forget();
            }
            // No database has the counters of this filler, so SQLite drops its cache.
            buffer.copy_from_slice(&self.header.unwrap_or([0xfe; HEADER_BYTES])[CHANGE_COUNTERS]);
            return Ok(buffer.len());
        }
        // Each commit changes the first page. Its only rows are those of the schema, whose changes are hidden.
        if offset > 0 {
            self.connection.note_rows(offset..offset + buffer.len() as u64);
        }
        let length = match self.preload.read(offset, buffer) {
            true => buffer.len(),
            false => self.connection.read(offset, buffer).map_err(Failure::of)?,
        };
        if offset == 0 {
            self.header = buffer.first_chunk().copied();
        }
        Ok(length)
    }

    /// A block of the shared cache that SQLite may use without a copy, if there is one.
    pub fn lend(&mut self, number: u32) -> Option<Arc<CachedBlock>> {
        if self.zero_copy.allow(number) { self.connection.cached(number) } else { None }
    }

    /// Whether this write brings another schema or page size.
    pub fn changes_schema(&self, offset: u64, bytes: &[u8]) -> bool {
        let old = self.header.unwrap_or([0; HEADER_BYTES]);
        header_in(offset, bytes)
            .is_some_and(|new| [PAGE_SIZE, SCHEMA_COOKIE].into_iter().any(|field| old[field.clone()] != new[field]))
    }

    /// Whether the file already has these bytes, apart from the `COMMIT_STAMPS`.
    pub fn has(&self, offset: u64, bytes: &[u8]) -> bool {
        let mut stored = vec![0; bytes.len()];
        let is_within = self.connection.read(offset, &mut stored) == Ok(bytes.len());
        if header_in(offset, bytes).is_some() {
            COMMIT_STAMPS.into_iter().for_each(|field| stored[field.clone()].copy_from_slice(&bytes[field]));
        }
        is_within && stored == bytes
    }

    /// Remembers the header of a write that was skipped, because the file already had its bytes. SQLite believes that
    /// it has made the write.
    pub fn note_header(&mut self, offset: u64, bytes: &[u8]) {
        self.header = header_in(offset, bytes).copied().or(self.header);
    }

    /// Gives the file the size that its header states, for a commit ahead of SQLite's own, as with `RETURNING`. SQLite
    /// would do this only in its own commit.
    pub fn resize_as_in_header(&mut self) -> Result<(), Failure> {
        let header = Header::of(&self.connection)?;
        self.connection.resize(u64::from(header.number(PAGE_COUNT)) * header.page_bytes()).map_err(Failure::of)
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), Failure> {
        if offset == 0 && !bytes.starts_with(MAGIC) {
            let reason = "a shared database cannot be encrypted, as with SQLCipher: give no key, and encrypt the disks";
            return Err(Failure::new(Cause::Refused, reason));
        }
        self.preload = Preload::default();
        self.connection.write(offset, bytes).map_err(Failure::of)?;
        let Some(new) = header_in(offset, bytes) else { return Ok(()) };
        self.header = Some(*new);
        // The copy of a file in WAL mode has this mode, too. No connection could open it here, so the header is changed
        // to the rollback journal.
        if new[JOURNAL_MODE] != ROLLBACK_JOURNAL {
            // SQLite's cached first page still says WAL.
            self.is_cache_outdated = true;
            self.connection.write(JOURNAL_MODE.start as u64, &ROLLBACK_JOURNAL).map_err(Failure::of)?;
        }
        Ok(())
    }
}

/// The header as a transaction sees it.
pub(crate) struct Header([u8; HEADER_BYTES]);

impl Header {
    pub fn of(connection: &Connection) -> Result<Self, Failure> {
        let mut bytes = [0; HEADER_BYTES];
        connection.read(0, &mut bytes).map(|_| Header(bytes)).map_err(Failure::of)
    }

    /// The last commit and the header of the current version, if it is in memory.
    pub fn peek(pages: &Pages) -> Option<(CommitId, Self)> {
        let mut bytes = [0; HEADER_BYTES];
        pages.peek(&mut bytes).map(|head| (head, Header(bytes)))
    }

    pub fn schema_cookie(&self) -> u32 {
        self.number(SCHEMA_COOKIE.start)
    }

    /// Whether the header is unencrypted. SQLCipher can leave the first bytes readable, and encrypt the rest.
    pub fn is_unencrypted(&self) -> bool {
        self.0.starts_with(MAGIC) && self.0[ALWAYS_ZERO].iter().all(|byte| *byte == 0)
    }

    /// Whether SQLite's commit will move pages.
    pub fn will_vacuum(&self) -> bool {
        // That is so with `auto_vacuum = FULL`, if the file has free pages.
        self.number(LAST_ROOT_PAGE) > 0 && self.number(IS_VACUUM_INCREMENTAL) == 0 && self.number(FREE_PAGES) > 0
    }

    /// The size of the pages that are not free.
    pub fn used_bytes(&self) -> u64 {
        u64::from(self.number(PAGE_COUNT).saturating_sub(self.number(FREE_PAGES))) * self.page_bytes()
    }

    /// The page size. It is stored big-endian, and the value 1 stands for 65,536. The shifts decode both forms.
    pub fn page_bytes(&self) -> u64 {
        u64::from(self.0[PAGE_SIZE.start]) << 8 | u64::from(self.0[PAGE_SIZE.start + 1]) << 16
    }

    fn number(&self, at: usize) -> u32 {
        u32::from_be_bytes(std::array::from_fn(|byte| self.0[at + byte]))
    }
}

/// The header, if this write includes it.
fn header_in(offset: u64, bytes: &[u8]) -> Option<&[u8; HEADER_BYTES]> {
    if offset == 0 { bytes.first_chunk() } else { None }
}
