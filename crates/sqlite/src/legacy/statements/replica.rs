//! This node's open database in the statement engine (release 0.1.2): the writing connection together with its files.
//!
//! Most methods implement the method of `DiskStateMachine` with the same name, which documents their contract.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use slimcluster::Index;
use slimcluster::disk::{Batch, Bookmark, DiskError, Image};

use super::files::Files;
use super::writer::Writer;
use super::{batch, vfs};
use crate::machine::{LocalState, Machine};
use crate::readers::Pool;

/// The order of the fields matters: the connection must close first. Closing another descriptor of its file would
/// release its POSIX locks.
pub(crate) struct Replica {
    writer: Writer,
    files: Files,
    /// The position of the last applied log entry.
    pub bookmark: Bookmark,
}

/// The database at one moment, for its conversion to the page engine. It is no Raft snapshot.
pub(crate) struct Snapshot {
    /// The main file, which no checkpoint changes while this reference lives.
    pub image: Arc<dyn Image>,
    /// The last entry that this engine has applied.
    pub index: Index,
    /// The offsets of the pages that differ from the previous snapshot, if they are known.
    pub changed: Option<BTreeSet<u64>>,
}

impl Replica {
    pub fn open(path: &Path, pool: &Pool) -> Result<Self, DiskError> {
        // Stop tracking changed pages, which an earlier conversion attempt on this thread may have turned on.
        vfs::take_written(false);
        let writer = Writer::open(path)?;
        let replica = Replica { bookmark: writer.bookmark()?, files: Files::open(path, pool.clone())?, writer };
        replica.files.check_wal(replica.bookmark)?;
        Ok(replica)
    }

    pub fn apply(&mut self, local: &LocalState, batch: &mut Batch<'_, Machine>) -> Result<(), DiskError> {
        // Checkpoint first. After the batch's commit, nothing may fail, or the batch would be applied twice.
        self.files.limit_wal(&self.writer)?;
        batch::apply(&mut self.writer, local, batch).inspect_err(|error| {
            // After a fatal error the entry stays noted, so that the health problem can name it.
            if !matches!(error, DiskError::Failed(_)) {
                local.legacy.set_running_entry(None);
            }
        })?;
        local.legacy.set_running_entry(None);
        self.bookmark = batch.bookmark();
        Ok(())
    }

    pub fn sync(&self) -> Result<(), DiskError> {
        self.files.sync()
    }

    pub fn export(&mut self) -> Result<Option<Arc<dyn Image>>, DiskError> {
        self.files.export(&self.writer)
    }

    /// The inner error says what the conversion must wait for.
    pub fn snapshot(&mut self) -> Result<Result<Snapshot, &'static str>, DiskError> {
        // Reconnect if the last batch has changed the schema. That also refreshes `writer.import`, the unfinished
        // import.
        self.writer.renew_if_stale()?;
        if self.writer.import.is_some() {
            return Ok(Err(super::apply::IMPORT_RUNS));
        }
        if self.files.has_image() {
            return Ok(Err("a backup or another node reads the database"));
        }
        let Some(image) = self.export()? else { return Ok(Err("a long query reads the database")) };
        // The next snapshot needs the pages that are written after this one.
        let keeps_tracking = true;
        Ok(Ok(Snapshot { image, index: self.bookmark.index(), changed: vfs::take_written(keeps_tracking) }))
    }

    pub fn upkeep(&mut self) -> Result<(), DiskError> {
        self.files.scrub_next_pages(&self.writer)
    }

    /// The orderly stop: the main file gets every row.
    pub fn close(mut self) -> Result<(), DiskError> {
        // A command may have panicked.
        self.writer.roll_back();
        self.files.close(&self.writer)
    }
}
