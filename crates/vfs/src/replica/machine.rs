//! The on-disk state machine of a database. The node applies the Raft log to it, and it passes each call to the `Store`
//! of `slimcluster-pages`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use slimcluster::disk::{Batch, Bookmark, DiskError, DiskStateMachine, Image};
use slimcluster::log;
use slimcluster_pages::{Entry, Folder, MAIN_FILE, Pages, StdFile, StdFolder, Store, VARIANT};

pub(crate) struct Machine {
    store: Store,
    /// The files had commands when they were opened, so local reads may use them without a majority. Empty files do not
    /// count, because the data may have been lost.
    has_found_state: Arc<AtomicBool>,
    #[cfg(test)]
    lag: super::seams::Lag,
}

impl Machine {
    pub fn new(pages: Arc<Pages>, has_found_state: Arc<AtomicBool>) -> Self {
        Machine {
            #[cfg(test)]
            lag: super::seams::Lag::of(&pages),
            store: Store::new(pages),
            has_found_state,
        }
    }
}

impl DiskStateMachine for Machine {
    type Command = Entry;
    type Reply = ();
    type Reader = ();

    /// The kinds of commands that this state machine reads. With its own name for them, this database never exchanges
    /// one with another kind of database that some node has attached under the same name.
    fn variants(&self) -> Vec<String> {
        vec![VARIANT.to_owned()]
    }

    fn engine(&self) -> String {
        "pages".to_owned()
    }

    fn reader(&self) {}

    fn open(&mut self, folder: &Path) -> Result<Bookmark, DiskError> {
        let bookmark = self.store.open(&(StdFolder::open(folder)? as Arc<dyn Folder>))?;
        // A bookmark is the position in the log that the files have reached.
        self.has_found_state.fetch_or(bookmark != Bookmark::default(), Ordering::Relaxed);
        Ok(bookmark)
    }

    fn apply(&mut self, batch: &mut Batch<'_, Self>) -> Result<(), DiskError> {
        #[cfg(test)]
        self.lag.block();
        self.store.apply(|draft| {
            // The draft is the next version of the file. Commands that no longer fit stay for the next call.
            while draft.has_room() && batch.apply_next(|_, entry, digest| draft.apply(entry.into(), Some(digest)))? {}
            Ok(batch.bookmark())
        })
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        self.store.sync()
    }

    fn export(&mut self) -> Result<Option<Arc<dyn Image>>, DiskError> {
        self.store.export().map(Some)
    }

    fn import(&mut self, folder: &Path, file: &Path) -> Result<(), DiskError> {
        let move_in = || StdFolder::replace_main_file(folder, file);
        self.store.import(&*StdFolder::open(folder)?, &StdFile::open(file)?, move_in)
    }

    fn similar_file(folder: &Path) -> Option<PathBuf> {
        Some(folder.join(MAIN_FILE))
    }

    /// The node's call for background work, about once per second.
    fn upkeep(&mut self) -> Result<(), DiskError> {
        self.store.upkeep()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Err(error) = self.store.close() {
            log!(WARN, "{MAIN_FILE} is not up to date, so read it only through `slimcluster extract`: {error}");
        }
    }
}
