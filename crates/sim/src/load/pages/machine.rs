//! The store as a machine on disk.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::disk::{Bookmark, DiskError, DiskMachine, Image, RawBatch};
use slimcluster_pages::{BLOCK_BYTES, Command, Folder, MAIN_FILE, Pages, Store};

use super::folder::SimFolder;
use super::twin::Twin;
use crate::cluster::disk::Mounted;
use crate::load::on_disk::INCOMING;

/// A whole image. As in production, its import is repeated after a crash while this file exists.
const ARRIVED: &str = "arrived";
/// One of this many batches that end with a chunk of a large commit begins a twin.
const TWIN_EVERY: u64 = 16;

pub(super) struct PageMachine {
    store: Arc<Mutex<Store>>,
    pub folder: Arc<SimFolder>,
    twin: Option<Twin>,
}

impl PageMachine {
    pub fn new(pages: Arc<Pages>, disk: Arc<Mounted>) -> Self {
        PageMachine {
            store: Arc::new(Mutex::new(Store::new(pages))),
            folder: Arc::new(SimFolder::new(disk)),
            twin: None,
        }
    }

    /// Another handle of the same store.
    pub fn share(&self) -> Self {
        PageMachine { store: Arc::clone(&self.store), folder: Arc::clone(&self.folder), twin: None }
    }

    pub fn close(&self) -> Result<(), DiskError> {
        self.store().close()
    }

    fn finish_import(&self) -> Result<(), DiskError> {
        let folder = &*self.folder;
        if !folder.has(ARRIVED)? {
            return Ok(());
        }
        folder.sync()?;
        self.store().import(folder, &*folder.open(ARRIVED)?, || folder.rename(ARRIVED, MAIN_FILE))
    }

    /// Returns `None` if the files are damaged. The store reports that with its next call.
    fn image(&self) -> Option<Vec<u8>> {
        let image = self.store().export().ok()?;
        let mut bytes = vec![0; image.bytes() as usize];
        image.read(0, &mut bytes).ok().map(|()| bytes)
    }

    fn store(&self) -> MutexGuard<'_, Store> {
        self.store.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DiskMachine for PageMachine {
    fn open(&mut self) -> Result<Bookmark, DiskError> {
        self.twin = None;
        self.finish_import()?;
        self.store().open(&(Arc::clone(&self.folder) as _))
    }

    fn apply(&mut self, batch: &mut RawBatch<'_>) -> Result<(), DiskError> {
        let mut commands = Vec::new();
        let mut is_chunk = false;
        self.store().apply(|draft| {
            while draft.has_room()
                && batch.apply_next(|_, bytes, digest| {
                    let command: Command =
                        rmp_serde::from_slice(bytes).map_err(|error| DiskError::Failed(error.to_string()))?;
                    commands.push(command.clone());
                    is_chunk = bytes.len() > BLOCK_BYTES;
                    draft.apply(command, Some(digest)).map(|()| Reply::default())
                })?
            {}
            Ok(batch.bookmark())
        })?;
        let twin = match self.twin.take() {
            Some(twin) => twin.follow(commands, batch.bookmark()),
            None if is_chunk && batch.bookmark().index().0.is_multiple_of(TWIN_EVERY) => {
                self.image().map(|image| Twin::new(&image)).transpose()
            }
            None => Ok(None),
        };
        self.twin = twin.map_err(|error| DiskError::Failed(format!("a store that began with its image: {error}")))?;
        Ok(())
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        self.store().sync()
    }

    fn export(&mut self) -> Result<Option<Arc<dyn Image>>, DiskError> {
        self.store().export().map(Some)
    }

    fn import(&mut self) -> Result<(), DiskError> {
        if self.folder.has(INCOMING)? {
            self.folder.rename(INCOMING, ARRIVED)?;
        }
        self.finish_import()
    }

    fn upkeep(&mut self) -> Result<(), DiskError> {
        self.store().upkeep()
    }
}
