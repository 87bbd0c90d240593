//! The shared file as SQLite must see it. Its header tells SQLite when to drop its cache.

use std::ops::Range;
use std::sync::Arc;

use slimcluster_pages::Connection;

use crate::Failure;
use crate::replica::{Replica, TransactionStart};

// Parts of the header of a database: <https://www.sqlite.org/fileformat.html#the_database_header>.
const HEADER_BYTES: usize = 100;
const PAGE_SIZE: Range<usize> = 16..18;
const JOURNAL_MODE: Range<usize> = 18..20;
const CHANGE_COUNTERS: Range<usize> = 24..40;
const SCHEMA_COOKIE: Range<usize> = 40..44;
const ROLLBACK_JOURNAL: [u8; 2] = [1, 1];

pub(crate) struct PageFile {
    pub connection: Connection,
    pub is_cache_outdated: bool,
    pub start: TransactionStart,
    /// The header that SQLite has last read or written.
    header: Option<[u8; HEADER_BYTES]>,
}

impl PageFile {
    pub fn new(replica: &Replica) -> Self {
        let connection = Connection::new(Arc::clone(&replica.pages));
        PageFile { connection, is_cache_outdated: false, start: replica.gauges.add_connection(), header: None }
    }

    /// Returns how many bytes lie within the file. The rest of `buffer` gets zeros.
    pub fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<usize, Failure> {
        if (offset, buffer.len()) == (CHANGE_COUNTERS.start as u64, CHANGE_COUNTERS.len()) {
            self.header.take_if(|_| std::mem::take(&mut self.is_cache_outdated));
            // No database has the counters of this filler, so SQLite drops its cache.
            buffer.copy_from_slice(&self.header.unwrap_or([0xfe; HEADER_BYTES])[CHANGE_COUNTERS]);
            return Ok(buffer.len());
        }
        let length = self.connection.read(offset, buffer).map_err(Failure::of)?;
        if offset == 0 {
            self.header = buffer.first_chunk().copied();
        }
        Ok(length)
    }

    /// Whether this write brings another schema or page size.
    pub fn changes_schema(&self, offset: u64, bytes: &[u8]) -> bool {
        let old = self.header.unwrap_or([0; HEADER_BYTES]);
        header_in(offset, bytes)
            .is_some_and(|new| [PAGE_SIZE, SCHEMA_COOKIE].into_iter().any(|field| old[field.clone()] != new[field]))
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), Failure> {
        self.connection.write(offset, bytes).map_err(Failure::of)?;
        let Some(new) = header_in(offset, bytes) else { return Ok(()) };
        self.header = Some(*new);
        // The copy of a file in WAL mode has this mode, too. No connection could open it here.
        if new[JOURNAL_MODE] != ROLLBACK_JOURNAL {
            self.is_cache_outdated = true;
            self.connection.write(JOURNAL_MODE.start as u64, &ROLLBACK_JOURNAL).map_err(Failure::of)?;
        }
        Ok(())
    }
}

fn header_in(offset: u64, bytes: &[u8]) -> Option<&[u8; HEADER_BYTES]> {
    bytes.first_chunk().filter(|_| offset == 0)
}
