//! Notes the calls of any machine on disk that the checks of its replica must know.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use slimcluster_core::LogId;
use slimcluster_core::machine::disk::{Bookmark, DiskError, DiskMachine, Image, RawBatch};

/// A value that a machine shares with the checks.
#[derive(Default)]
pub(super) struct Shared<T>(Arc<Mutex<T>>);

impl<T> Shared<T> {
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn share(&self) -> Self {
        Shared(Arc::clone(&self.0))
    }
}

/// The calls that are not checked yet.
#[derive(Default)]
pub(super) struct Calls {
    /// The last command of the last batch.
    pub applied: Option<LogId>,
    pub has_imported: bool,
}

pub(super) struct Watched {
    pub machine: Box<dyn DiskMachine>,
    pub calls: Shared<Calls>,
}

impl DiskMachine for Watched {
    fn open(&mut self) -> Result<Bookmark, DiskError> {
        self.machine.open()
    }

    fn apply(&mut self, batch: &mut RawBatch<'_>) -> Result<(), DiskError> {
        self.machine.apply(batch).map(|()| self.calls.lock().applied = Some(batch.bookmark().last()))
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        self.machine.sync()
    }

    fn export(&mut self) -> Result<Option<Arc<dyn Image>>, DiskError> {
        self.machine.export()
    }

    fn import(&mut self) -> Result<(), DiskError> {
        self.machine.import().map(|()| self.calls.lock().has_imported = true)
    }

    fn upkeep(&mut self) -> Result<(), DiskError> {
        self.machine.upkeep()
    }
}
