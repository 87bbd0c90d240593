//! A private file of one connection: SQLite's rollback journal, a temporary file, or an upload of `slimcluster sql`.
//!
//! It stays in memory up to 1 MiB, and then spills to a temporary file. It is never synced or replicated. SQLite needs
//! its journal only for savepoints and rollbacks here, because uncommitted writes never reach the database's files.

use std::sync::Arc;

use slimcluster_pages::File;

use crate::replica::Replica;
use crate::{Cause, Failure};

/// A larger journal moves into a temporary file.
const MEMORY_BYTES_MAX: u64 = 1 << 20;
/// The initial capacity, which is enough for most transactions.
const FIRST_BYTES: usize = 32 << 10;

pub(crate) struct Journal {
    pub replica: Arc<Replica>,
    /// The size of the file.
    pub bytes: u64,
    /// A write beyond this size fails. Only the temporary files of a `Database` of `slimcluster-sqlite` have a limit.
    pub bytes_max: u64,
    memory: Vec<u8>,
    file: Option<Arc<dyn File>>,
}

impl Journal {
    pub fn new(replica: Arc<Replica>) -> Self {
        Journal { replica, bytes: 0, bytes_max: u64::MAX, memory: Vec::with_capacity(FIRST_BYTES), file: None }
    }

    /// Returns how many bytes lie within the journal. The rest of `buffer` gets zeros.
    pub fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<usize, Failure> {
        let length = self.bytes.saturating_sub(offset).min(buffer.len() as u64) as usize;
        let (within, beyond) = buffer.split_at_mut(length);
        beyond.fill(0);
        match &self.file {
            Some(file) => file.read(offset, within).map_err(Failure::of)?,
            None => within.copy_from_slice(&self.memory[offset.min(self.bytes) as usize..][..length]),
        }
        Ok(length)
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), Failure> {
        let end = self.bytes.max(offset + bytes.len() as u64);
        if end > self.bytes_max {
            let reason = format!("the SQL sorts more than {} GiB: add an index, or split it", self.bytes_max >> 30);
            return Err(Failure::new(Cause::TooLarge, reason));
        }
        if end > MEMORY_BYTES_MAX && self.file.is_none() {
            let file = self.replica.pages.scratch_file().map_err(Failure::of)?;
            file.write(0, &self.memory).map_err(Failure::of)?;
            self.memory = Vec::new();
            self.file = Some(file);
        }
        match &self.file {
            Some(file) => file.write(offset, bytes).map_err(Failure::of)?,
            None if offset == self.bytes => self.memory.extend_from_slice(bytes),
            None => {
                self.memory.resize(end as usize, 0);
                self.memory[offset as usize..][..bytes.len()].copy_from_slice(bytes);
            }
        }
        self.bytes = end;
        Ok(())
    }

    pub fn truncate(&mut self, bytes: u64) -> Result<(), Failure> {
        self.bytes = self.bytes.min(bytes);
        self.memory.truncate(self.bytes as usize);
        self.file.iter().try_for_each(|file| file.resize(self.bytes)).map_err(Failure::of)
    }
}
