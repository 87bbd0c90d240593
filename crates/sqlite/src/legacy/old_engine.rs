//! Applies the log to a database that is not converted yet. It gives each command to the statement engine (release
//! 0.1.2) or to the page store, and moves the database from stage to stage. `legacy/mod.rs` has the stages and the
//! invariants.
//!
//! The *page store* holds the files of the current page engine. A *bookmark* is the position of the last log entry that
//! a file has applied, and an *image* is a copy of the database for another node or a backup. A commit of pages may
//! carry a `Note`, which marks a step of the conversion.

use std::path::Path;
use std::sync::Arc;

use slimcluster::Index;
use slimcluster::disk::{Batch, Bookmark, DiskError, Image};
use slimcluster_pages::{CONVERTED_FILE, MAIN_FILE, MANIFEST, Pages, StdFile, StdFolder};

use super::files;
use super::image::{self, ConvertingImage};
use super::statements::Replica;
use crate::lock;
use crate::machine::{EngineStage, LocalState, Machine, Note, PageStore, Write, folder};
use crate::os::DELETES_OPEN_FILES;
use crate::readers::Source;

/// Most methods implement the method of `DiskStateMachine` with the same name, which documents their contract.
pub(crate) struct OldEngine {
    local: Arc<LocalState>,
    pages: Arc<Pages>,
    /// The database of the statement engine. It is open before the stage `Pages`.
    replica: Option<Replica>,
    /// The engine that may have unsynced commands during the conversion.
    unsynced: Engine,
    /// The blank file is closed, but its deletion has failed so far.
    is_clearing: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Engine {
    Statements,
    Pages,
}

/// Ends `Batch::apply_next` without consuming the command, to peek at it.
enum Peek {
    For(Engine),
    Node(DiskError),
}

impl From<DiskError> for Peek {
    fn from(error: DiskError) -> Self {
        Peek::Node(error)
    }
}

impl OldEngine {
    pub fn new(local: Arc<LocalState>, pages: Arc<Pages>) -> Self {
        OldEngine { local, pages, replica: None, unsynced: Engine::Statements, is_clearing: false }
    }

    /// Returns the stage and the bookmark of the whole state. Returns `None`, and opens nothing, if the folder has only
    /// files of the page store, which its `MANIFEST` file shows.
    pub fn open(&mut self, store: &mut PageStore) -> Result<Option<(EngineStage, Bookmark)>, DiskError> {
        self.abandon();
        self.unsynced = Engine::Statements;
        self.is_clearing = false;
        let folder = self.local.folder();
        let is_converting = files::exists(folder, CONVERTED_FILE)?;
        let synced = files::read_synced_bookmarks(folder)?;
        if is_converting {
            store.open(folder, CONVERTED_FILE)?;
            let has_applied_final_commit = self.pages.is_imported();
            if has_applied_final_commit {
                // The conversion was complete, but a crash came before the rename.
                return files::replace_by_converted(store, folder).map(|()| Some((EngineStage::Pages, store.bookmark)));
            }
        } else if files::exists(folder, MANIFEST)? {
            // The converted file is gone in the middle of a conversion. Without this error, the page store would open
            // the old file and overwrite it.
            return synced.map_or(Ok(None), |_| Err(DiskError::Damaged(format!("{CONVERTED_FILE} is lost"))));
        }
        let bookmark = self.replica.insert(Replica::open(&self.local.main_file(), &self.local.legacy.pool)?).bookmark;
        let [old_synced, store_synced] = synced.unwrap_or_default();
        check_includes(MAIN_FILE, bookmark, old_synced)?;
        check_includes(CONVERTED_FILE, store.bookmark, store_synced)?;
        // The default bookmark means that the old file has applied no entry.
        let stage = match (bookmark == Bookmark::default(), is_converting) {
            (true, true) => return Err(DiskError::Damaged(format!("{MAIN_FILE} is lost"))),
            (true, false) => EngineStage::Blank,
            (false, false) => EngineStage::Statements,
            (false, true) => EngineStage::Converting,
        };
        if is_converting {
            self.sync_both(store)?;
        }
        self.local.legacy.pool.open(Source::File(self.local.main_file()));
        // The later of the two bookmarks is that of the whole state.
        Ok(Some((stage, if bookmark.last() > store.bookmark.last() { bookmark } else { store.bookmark })))
    }

    pub fn apply(&mut self, store: &mut PageStore, batch: &mut Batch<'_, Machine>) -> Result<(), DiskError> {
        let stage = self.local.stage();
        match (self.prepare(stage, store, batch)?, &mut self.replica) {
            (Engine::Statements, Some(replica)) => {
                replica.apply(&self.local, batch)?;
                if stage == EngineStage::Blank {
                    self.local.stage.send_replace(EngineStage::Statements);
                }
                Ok(())
            }
            // The old file is still open, so a conversion is running.
            (Engine::Pages, &mut Some(Replica { bookmark, .. })) => self.convert(bookmark.index(), store, batch),
            // The old file is closed, so a blank database has just chosen the page engine.
            (_, None) => store.apply(&self.local.build, batch),
        }
    }

    pub fn sync(&self) -> Result<(), DiskError> {
        self.replica.iter().try_for_each(Replica::sync)
    }

    /// Adds the old file to the image of the pages.
    pub fn export(&mut self, pages: Option<Arc<dyn Image>>) -> Result<Option<Arc<dyn Image>>, DiskError> {
        let Some(replica) = &mut self.replica else { return Ok(pages) };
        Ok(replica.export()?.map(|old| match pages {
            Some(pages) => Arc::new(ConvertingImage([old, pages])),
            None => old,
        }))
    }

    /// Deletes the files of both engines.
    pub fn clear(&mut self, folder: &Path) -> Result<(), DiskError> {
        self.abandon();
        files::clear(folder)
    }

    /// Installs an image from another node that contains a file of the statement engine.
    pub fn import(store: &mut PageStore, database_folder: &Path, image_file: &Path) -> Result<(), DiskError> {
        // An image from the middle of a conversion is split into two files. Any other is simply the old file.
        if !image::split(image_file, database_folder)? {
            return folder::rename_to_main_file(database_folder, image_file);
        }
        // The closure would move the image into place. `split` has already written it under its final name.
        store.store.import(
            &*StdFolder::open(database_folder)?,
            &StdFile::open(&database_folder.join(CONVERTED_FILE))?,
            || Ok(()),
        )
    }

    pub fn upkeep(&mut self) -> Result<(), DiskError> {
        self.replica.iter_mut().try_for_each(Replica::upkeep)
    }

    pub fn close(&mut self) -> Result<(), DiskError> {
        self.local.legacy.pool.close();
        self.replica.take().map_or(Ok(()), Replica::close)
    }

    /// Chooses the engine by the first command, and makes it ready.
    fn prepare(
        &mut self,
        stage: EngineStage,
        store: &mut PageStore,
        batch: &mut Batch<'_, Machine>,
    ) -> Result<Engine, DiskError> {
        let engine = match batch.apply_next(|_, command, _| Err(Peek::For(engine_of(stage, &command)))) {
            Err(Peek::For(engine)) => engine,
            Err(Peek::Node(error)) => return Err(error),
            // The batch has no command, so the choice does not matter.
            Ok(_) => Engine::Statements,
        };
        // The conversion may be waiting for a consistent copy of the old file, which is possible between two batches.
        let request = lock(&self.local.legacy.wants_snapshot).take();
        if let (Some(request), Some(replica)) = (request, &mut self.replica) {
            // The send fails if the conversion has given this attempt up.
            let _ = request.send(replica.snapshot()?);
        }
        // Sync before the other engine applies anything. Otherwise a power loss could keep a later entry in one file,
        // and lose an earlier one in the other.
        if engine != self.unsynced && stage != EngineStage::Blank {
            self.sync_both(store)?;
            self.unsynced = engine;
        }
        match (stage, engine) {
            (EngineStage::Blank, Engine::Pages) => {
                // After a full disk, the store continues with the files that it has created.
                if self.replica.is_some() || self.is_clearing {
                    self.abandon();
                    self.is_clearing = true;
                    files::clear(self.local.folder())?;
                    self.is_clearing = false;
                }
                store.open(self.local.folder(), MAIN_FILE)?;
                self.local.stage.send_replace(EngineStage::Pages);
            }
            // The command is `Write::Convert`, which begins the conversion.
            (EngineStage::Statements, Engine::Pages) => {
                store.open(self.local.folder(), CONVERTED_FILE)?;
                self.local.stage.send_replace(EngineStage::Converting);
            }
            _ => {}
        }
        Ok(engine)
    }

    fn sync_both(&self, store: &mut PageStore) -> Result<(), DiskError> {
        self.sync()?;
        if self.local.stage() >= EngineStage::Converting {
            store.store.sync()?;
        }
        self.replica
            .iter()
            .try_for_each(|old| files::write_synced_bookmarks(self.local.folder(), [old.bookmark, store.bookmark]))
    }

    /// Applies only one command, because the next may be for the old engine. `last` is the last entry of that engine.
    fn convert(&mut self, last: Index, store: &mut PageStore, batch: &mut Batch<'_, Machine>) -> Result<(), DiskError> {
        store.store.apply(|draft| {
            // The closure decides whether a commit with this note is accepted.
            PageStore::apply_next(&self.local.build, draft, batch, |note| {
                match *note {
                    Note::Converted { after } if last.0 < after => {
                        Err(DiskError::Damaged(format!("{MAIN_FILE} lacks entry {after}")))
                    }
                    // Accept the copy only if no write has followed the entry at which it was taken.
                    Note::Converted { after } => Ok(last.0 == after),
                    _ => Ok(true),
                }
            })?;
            Ok(batch.bookmark())
        })?;
        store.bookmark = batch.bookmark();
        if self.pages.is_imported() {
            // The batch is stored, so an error must not cause a retry of it. `Failed` prevents that, and the next start
            // finishes the conversion.
            self.finish_conversion(store).map_err(|error| DiskError::Failed(error.to_string()))?;
        }
        Ok(())
    }

    fn finish_conversion(&mut self, store: &mut PageStore) -> Result<(), DiskError> {
        self.local.stage.send_replace(EngineStage::Pages);
        let pool = &self.local.legacy.pool;
        if DELETES_OPEN_FILES {
            pool.refuse_new_queries()
        } else {
            pool.close()
        }
        store.store.sync()?;
        self.replica = None;
        files::replace_by_converted(store, self.local.folder())
    }

    /// Closes the old file without the last checkpoint that `close` makes.
    fn abandon(&mut self) {
        self.local.legacy.pool.close();
        self.replica = None;
    }
}

/// Fails if a file has lost entries that it had synced.
fn check_includes(file: &str, found: Bookmark, synced: Bookmark) -> Result<(), DiskError> {
    if found.last() < synced.last() {
        return Err(DiskError::Damaged(format!("{file} lacks entry {}", synced.index())));
    }
    Ok(())
}

/// The engine that handles a command. A commit of pages before the conversion has begun goes to the statement engine,
/// which refuses it.
fn engine_of(stage: EngineStage, command: &Write) -> Engine {
    match (stage, command) {
        (_, Write::Sql(_)) | (EngineStage::Statements, Write::Pages(_)) => Engine::Statements,
        _ => Engine::Pages,
    }
}
