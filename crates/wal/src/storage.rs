//! Implements the storage traits of the core for the write-ahead log. Each method only forwards to the method of
//! [`Wal`] or [`WalReader`] that documents it, and converts the error.

use slimcluster_core::log::storage::{
    Baseline, Fetched, KnownPeer, LatentDamage, StorageError, StorageReader, StorageWriter, Stored, Write,
};
use slimcluster_core::{GroupId, Index};

use crate::{Space, Wal, WalError, WalReader};

impl StorageWriter for Wal {
    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        Ok(Wal::write(self, batch)?)
    }

    // Preallocates the next file of the log.
    fn prepare(&mut self) -> Result<(), StorageError> {
        self.prepare_segment()?;
        Ok(())
    }

    // An idle log gets an empty record, so that damage to its last data cannot look like a torn write.
    fn needs_idle(&self) -> bool {
        self.needs_idle_record()
    }

    fn idle(&mut self) -> Result<(), StorageError> {
        Ok(Wal::idle(self)?)
    }

    fn verify(&mut self) -> Result<Option<LatentDamage>, StorageError> {
        Ok(Wal::verify(self)?)
    }

    fn full(&self) -> Option<String> {
        match self.space() {
            Space::Free => None,
            Space::Full { why } => Some(why),
        }
    }

    fn stored(&self) -> Stored {
        Wal::stored(self)
    }

    fn keep_snapshot(&mut self, baseline: &Baseline) -> Result<(), StorageError> {
        Ok(Wal::keep_snapshot(self, baseline)?)
    }

    fn free_log(&mut self, baseline: &Baseline) -> Result<bool, StorageError> {
        Ok(Wal::free_log(self, baseline)?)
    }

    // Moves the files that a repair has replaced into a folder.
    fn give_up_damaged(&mut self) -> Result<(), StorageError> {
        Ok(Wal::give_up_damaged(self)?)
    }

    fn remember_peers(&mut self, peers: &[KnownPeer]) -> Result<(), StorageError> {
        Ok(Wal::remember_peers(self, peers)?)
    }
}

impl StorageReader for WalReader {
    fn fetch(&self, group: GroupId, first: Index, last: Index, bytes_max: usize) -> Result<Fetched, StorageError> {
        // The usual text promises a repair at the next start, but a running node repairs the damage at once.
        WalReader::fetch(self, group, first, last, bytes_max)
            .map_err(|error| StorageError::Failed(error.without_remedy()))
    }
}

impl From<WalError> for StorageError {
    fn from(error: WalError) -> Self {
        let text = error.to_string();
        if error.is_retryable() { StorageError::Full(text) } else { StorageError::Failed(text) }
    }
}
