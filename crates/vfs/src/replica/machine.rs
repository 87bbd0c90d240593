//! The on-disk state machine of a database. The node applies the Raft log to it, and it passes each call to the `Store`
//! of `slimcluster-pages`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use slimcluster::disk::{Batch, Bookmark, Digest, DiskError, DiskStateMachine, Image};
use slimcluster::internal::ListableMachine;
use slimcluster::log;
use slimcluster_pages::{Draft, Entry, Folder, MAIN_FILE, Pages, StdFile, StdFolder, Store, VARIANT};

use super::signals::Signals;

/// The engine that the nodes announce for such a machine.
pub(crate) const ENGINE: &str = "pages";

pub(crate) struct Machine {
    store: Store,
    pages: Arc<Pages>,
    signals: Arc<Signals>,
    folder: Option<Arc<StdFolder>>,
    last_upkeep: Instant,
    /// The files had commands when they were opened, so local reads may use them without a majority. Empty files do not
    /// count, because the data may have been lost.
    has_found_state: Arc<AtomicBool>,
    #[cfg(test)]
    lag: super::seams::Lag,
}

impl Machine {
    pub fn new(pages: Arc<Pages>, signals: Arc<Signals>, has_found_state: Arc<AtomicBool>) -> Self {
        Machine {
            #[cfg(test)]
            lag: super::seams::Lag::of(&pages),
            store: Store::new(Arc::clone(&pages)),
            pages,
            signals,
            folder: None,
            last_upkeep: Instant::now(),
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
        ENGINE.to_owned()
    }

    fn reader(&self) {}

    fn open(&mut self, folder: &Path) -> Result<Bookmark, DiskError> {
        let folder = Arc::clone(self.folder.insert(StdFolder::open(folder)?));
        let bookmark = self.store.open(&(folder as Arc<dyn Folder>))?;
        // A bookmark is the position in the log that the files have reached.
        self.has_found_state.fetch_or(bookmark != Bookmark::default(), Ordering::Relaxed);
        Ok(bookmark)
    }

    fn apply(&mut self, batch: &mut Batch<'_, Self>) -> Result<(), DiskError> {
        #[cfg(test)]
        self.lag.block();
        let mut is_replaced = false;
        let mut apply = |draft: &mut Draft<'_>, command, digest: &mut Digest| {
            let replaces = draft.is_replaced_by(&command);
            draft.apply(command, Some(digest))?;
            if replaces && draft.has_accepted() {
                // This comes before the new version, so that no reader has that with the old epoch.
                self.signals.epoch.fetch_add(1, Ordering::SeqCst);
                is_replaced = true;
            }
            Ok::<_, DiskError>(())
        };
        self.store.apply(|draft| {
            // The draft is the next version of the file. Commands that no longer fit stay for the next call.
            while draft.has_room() && batch.apply_next(|_, entry, digest| apply(draft, entry.into(), digest))? {}
            Ok(batch.bookmark())
        })?;
        if is_replaced {
            self.pages.on_replaced();
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        self.store.sync()
    }

    fn export(&mut self) -> Result<Option<Arc<dyn Image>>, DiskError> {
        self.store.export().map(Some)
    }

    fn import(&mut self, folder: &Path, file: &Path) -> Result<(), DiskError> {
        // The image may include a replacement.
        self.signals.epoch.fetch_add(1, Ordering::SeqCst);
        let move_in = || StdFolder::replace_main_file(folder, file);
        self.store.import(&*StdFolder::open(folder)?, &StdFile::open(file)?, move_in)
    }

    fn similar_file(folder: &Path) -> Option<PathBuf> {
        Some(folder.join(MAIN_FILE))
    }

    /// The node's call for background work: about once per second, and less often for an idle one of many databases.
    fn upkeep(&mut self) -> Result<(), DiskError> {
        let seconds = std::mem::replace(&mut self.last_upkeep, Instant::now()).elapsed().as_secs();
        self.store.skip_upkeeps(u32::try_from(seconds.saturating_sub(1)).unwrap_or(u32::MAX));
        self.store.upkeep()
    }
}

impl ListableMachine for Machine {
    fn close_for_removal(&mut self) {
        self.has_found_state.store(false, Ordering::Relaxed);
        self.signals.epoch.fetch_add(1, Ordering::SeqCst);
        self.store.close_for_removal();
        // Only an image still uses files now.
        if let Some(folder) = self.folder.take() {
            folder.keep_files_open();
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Err(error) = self.store.close() {
            log!(WARN, "{MAIN_FILE} is not up to date, so read it only through `slimcluster extract`: {error}");
        }
    }
}
