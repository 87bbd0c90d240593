//! Reads the whole database ahead of `sqlite3_serialize`.
//!
//! Before SQLite 3.55, that function fills a page with zeros if its read fails, and reports no error. A read can fail
//! here at any time, for example when the node stops. So all reads happen first, within the function's
//! `PRAGMA page_count`, whose error it does report.

use std::collections::VecDeque;

use slimcluster_pages::Connection;

use crate::Failure;

/// A multiple of each page size.
const PART_BYTES: u64 = 1 << 20;
/// SQLite cannot allocate a larger copy.
const FILE_BYTES_MAX: u64 = 1 << 31;

/// The parts of the file that the copy has not passed yet, each with its offset. It needs little memory beyond the
/// copy itself, which grows as these shrink.
#[derive(Default)]
pub(super) struct Preload(VecDeque<(u64, Vec<u8>)>);

impl Preload {
    pub fn of(connection: &Connection) -> Result<Self, Failure> {
        let bytes = if connection.bytes() > FILE_BYTES_MAX { 0 } else { connection.bytes() };
        let read = |offset: u64| {
            let mut part = vec![0; PART_BYTES.min(bytes - offset) as usize];
            connection.read(offset, &mut part).map(|_| (offset, part)).map_err(Failure::of)
        };
        (0..bytes).step_by(PART_BYTES as usize).map(read).collect::<Result<_, _>>().map(Preload)
    }

    /// Returns false if it lacks these bytes.
    pub fn read(&mut self, offset: u64, buffer: &mut [u8]) -> bool {
        while self.0.front().is_some_and(|(start, _)| start + PART_BYTES <= offset) {
            self.0.pop_front();
        }
        let Some((start, part)) = self.0.front() else { return false };
        let bytes = offset.checked_sub(*start).and_then(|at| part.get(at as usize..at as usize + buffer.len()));
        bytes.map(|bytes| buffer.copy_from_slice(bytes)).is_some()
    }
}
