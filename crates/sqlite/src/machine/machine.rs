//! Implements `DiskStateMachine` for a database: opens its files, applies committed commands, and exports or imports an
//! *image* (the copy for another node or a backup).
//!
//! The *page store*, which writes replicated database pages to the files, does the work. A database of release 0.1.2
//! replicates SQL instead (the *statement engine*). `OldEngine` serves such a database until its conversion has reached
//! the stage `Pages`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use slimcluster::disk::{Batch, Bookmark, DiskError, DiskStateMachine, Image};
use slimcluster::log;
use slimcluster_pages::{MAIN_FILE, Pages, StdFile, StdFolder, Store, bytes_in_image};

use super::wire::{self, Done, Write};
use super::{EngineStage, LocalState, PageStore, folder};
use crate::SqlError;
use crate::legacy::OldEngine;

pub(crate) struct Machine {
    local: Arc<LocalState>,
    /// Tells `slimcluster-vfs` that the files already held data of the page engine when they were opened.
    has_found_pages: Arc<AtomicBool>,
    /// The position of the last applied log entry.
    bookmark: Bookmark,
    /// Open from the stage `Converting` on.
    pages: PageStore,
    /// Does nothing in the stage `Pages`.
    old: OldEngine,
}

impl DiskStateMachine for Machine {
    type Command = Write;
    type Reply = Result<Done, SqlError>;
    type Reader = Arc<LocalState>;

    /// The kinds of commands that this build can apply. The cluster refuses a command until all nodes list its kind.
    fn variants(&self) -> Vec<String> {
        let build = &self.local.build;
        // A build can apply each version of a command up to its own.
        let commands = build.commands.iter().flat_map(|(name, handler)| {
            (1..=handler.version).map(move |version| wire::variant_of_command(name, version))
        });
        let migrations = build.migrations.keys().map(|number| wire::variant_of_migration(*number));
        let built_in = [wire::SQL, wire::IMPORT, wire::PAGES, wire::CONVERT].map(str::to_owned);
        commands.chain(migrations).chain(built_in).collect()
    }

    /// The SQLite version, which matters only for the statement engine. The number has a fixed width, so that a newer
    /// version sorts later.
    fn engine(&self) -> String {
        format!("sqlite {:08}", rusqlite::version_number())
    }

    fn reader(&self) -> Arc<LocalState> {
        Arc::clone(&self.local)
    }

    fn open(&mut self, path: &Path) -> Result<Bookmark, DiskError> {
        self.local.folder.get_or_init(|| path.to_owned());
        (self.bookmark, self.pages.bookmark) = Default::default();
        let stage;
        // `OldEngine::open` returns `None` if the folder has only files of the page store.
        (stage, self.bookmark) = match self.old.open(&mut self.pages)? {
            Some(found) => found,
            None => (EngineStage::Pages, self.pages.open(path, MAIN_FILE)?),
        };
        let has_shut_down_gracefully = folder::take_shutdown_marker(path, self.bookmark)?;
        let has_found = stage == EngineStage::Pages && self.bookmark != Bookmark::default();
        self.has_found_pages.fetch_or(has_found, Ordering::Relaxed);
        self.local.stage.send_modify(|shown| {
            *shown = stage;
            // After a crash, the files may lack writes that readers have seen. Local queries must then catch up first.
            self.local.set_current(has_shut_down_gracefully);
        });
        Ok(self.bookmark)
    }

    fn apply(&mut self, batch: &mut Batch<'_, Self>) -> Result<(), DiskError> {
        if self.local.stage() == EngineStage::Pages {
            self.pages.apply(&self.local.build, batch)?;
        } else {
            self.old.apply(&mut self.pages, batch)?;
        }
        self.bookmark = batch.bookmark();
        Ok(())
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        self.old.sync()?;
        self.store().map_or(Ok(()), Store::sync)
    }

    fn export(&mut self) -> Result<Option<Arc<dyn Image>>, DiskError> {
        // An image has the files of each engine that is open, so both during a conversion.
        let pages = self.store().map(Store::export).transpose()?;
        self.old.export(pages)
    }

    fn import(&mut self, path: &Path, file: &Path) -> Result<(), DiskError> {
        // Local queries must wait until the new files are open and have caught up.
        self.local.set_current(false);
        // Close the files, which the image replaces.
        self.pages.store.give_up();
        self.old.clear(path)?;
        let image = StdFile::open(file)?;
        // The image is not one of the page store alone, so it has a file of the statement engine.
        if bytes_in_image(&image)?.is_none() {
            return OldEngine::import(&mut self.pages, path, file);
        }
        // The store unpacks the rest of the image, and then calls the closure to move the file into place.
        self.pages.store.import(&*StdFolder::open(path)?, &image, || folder::rename_to_main_file(path, file))
    }

    /// The engine of release 0.1.2 has a WAL, and SQLite holds locks on its file.
    fn similar_file(folder: &Path) -> Option<PathBuf> {
        (!folder.join(format!("{MAIN_FILE}-wal")).exists()).then(|| folder.join(MAIN_FILE))
    }

    fn upkeep(&mut self) -> Result<(), DiskError> {
        self.old.upkeep()?;
        self.store().map_or(Ok(()), Store::upkeep)
    }
}

impl Machine {
    pub fn new(local: Arc<LocalState>, pages: Arc<Pages>, has_found_pages: Arc<AtomicBool>) -> Self {
        let old = OldEngine::new(Arc::clone(&local), Arc::clone(&pages));
        let pages = PageStore { folder: None, store: Store::new(pages), bookmark: Bookmark::default() };
        Machine { local, has_found_pages, bookmark: Bookmark::default(), pages, old }
    }

    /// The page store, if it is open.
    fn store(&mut self) -> Option<&mut Store> {
        (self.local.stage() >= EngineStage::Converting).then_some(&mut self.pages.store)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        match self.old.close().and(self.pages.store.close()) {
            // The marker lets local queries run without a wait after the next start.
            Ok(()) if self.local.is_current() => folder::write_shutdown_marker(self.local.folder(), self.bookmark),
            Ok(()) => {}
            Err(error) => {
                log!(WARN, "{MAIN_FILE} is not up to date, so open it with no other program: {error}")
            }
        }
    }
}
