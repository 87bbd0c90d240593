//! Gives each command to its engine, and changes the stage.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use slimcluster::disk::{Batch, Bookmark, Digest, DiskError, DiskStateMachine, Image};
use slimcluster::{ApplyContext, Codec as _, Index, MessagePack};
use slimcluster_pages::{
    CONVERTED_FILE, Command, Draft, MAIN_FILE, MANIFEST, Pages, StdFile, StdFolder, Store, bytes_in_image,
};

use super::image::{self, Both};
use super::wire::{self, Done, Note, Write};
use super::{Local, Stage, folder};
use crate::readers::Source;
use crate::statements::Replica;
use crate::{SqlError, lock};

pub(crate) struct Machine {
    local: Arc<Local>,
    pages: Arc<Pages>,
    has_found_pages: Arc<AtomicBool>,
    folder: PathBuf,
    bookmark: Bookmark,
    /// Open from the stage `Converting` on.
    store: Store,
    store_bookmark: Bookmark,
    /// Open before the stage `Pages`.
    old: Option<Replica>,
    /// The engine that may have unsynced commands during the conversion.
    unsynced: Engine,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Engine {
    Statements,
    Pages,
}

/// Leaves a command where it is.
enum Stop {
    For(Engine),
    Node(DiskError),
}

impl From<DiskError> for Stop {
    fn from(error: DiskError) -> Self {
        Stop::Node(error)
    }
}

impl DiskStateMachine for Machine {
    type Command = Write;
    type Reply = Result<Done, SqlError>;
    type Reader = Arc<Local>;

    fn variants(&self) -> Vec<String> {
        let build = &self.local.build;
        let commands = build.commands.iter().flat_map(|(name, handler)| {
            (1..=handler.version).map(move |version| wire::variant_of_command(name, version))
        });
        let migrations = build.migrations.keys().map(|number| wire::variant_of_migration(*number));
        let built_in = [wire::SQL, wire::IMPORT, wire::PAGES, wire::CONVERT].map(str::to_owned);
        commands.chain(migrations).chain(built_in).collect()
    }

    /// This concerns only statements. The number has a fixed width, so that a newer version sorts later.
    fn engine(&self) -> String {
        format!("sqlite {:08}", rusqlite::version_number())
    }

    fn reader(&self) -> Arc<Local> {
        Arc::clone(&self.local)
    }

    fn open(&mut self, path: &Path) -> Result<Bookmark, DiskError> {
        self.close_old();
        self.folder = self.local.folder.get_or_init(|| path.to_owned()).clone();
        (self.bookmark, self.store_bookmark) = Default::default();
        self.unsynced = Engine::Statements;
        let stage = self.open_engines()?;
        let has_stopped_in_order = folder::take_stop(path, self.bookmark)?;
        let has_found = stage == Stage::Pages && self.bookmark != Bookmark::default();
        self.has_found_pages.fetch_or(has_found, Ordering::Relaxed);
        self.local.stage.send_modify(|shown| {
            *shown = stage;
            self.local.set_current(has_stopped_in_order);
        });
        Ok(self.bookmark)
    }

    fn apply(&mut self, batch: &mut Batch<'_, Self>) -> Result<(), DiskError> {
        let stage = self.local.stage();
        let engine = if stage == Stage::Pages { Engine::Pages } else { self.prepare(stage, batch)? };
        match (engine, &mut self.old) {
            (Engine::Statements, Some(old)) => {
                old.apply(&self.local, batch)?;
                if stage == Stage::Blank {
                    self.local.stage.send_replace(Stage::Statements);
                }
            }
            _ => self.apply_pages(batch)?,
        }
        self.bookmark = batch.bookmark();
        Ok(())
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        self.old.iter().try_for_each(Replica::sync)?;
        self.store().map_or(Ok(()), Store::sync)
    }

    fn export(&mut self) -> Result<Option<Arc<dyn Image>>, DiskError> {
        let pages = self.store().map(Store::export).transpose()?;
        let Some(old) = &mut self.old else { return Ok(pages) };
        Ok(old.export()?.map(|old| match pages {
            Some(pages) => Arc::new(Both([old, pages])),
            None => old,
        }))
    }

    fn import(&mut self, path: &Path, file: &Path) -> Result<(), DiskError> {
        self.local.set_current(false);
        self.close_old();
        self.store.give_up();
        folder::clear(path)?;
        let files = StdFolder::open(path)?;
        let image = StdFile::open(file)?;
        if bytes_in_image(&image)?.is_some() {
            self.store.import(&*files, &image, || folder::move_in(path, file))
        } else if image::split(file, path)? {
            self.store.import(&*files, &StdFile::open(&path.join(CONVERTED_FILE))?, || Ok(()))
        } else {
            folder::move_in(path, file)
        }
    }

    fn upkeep(&mut self) -> Result<(), DiskError> {
        self.old.iter_mut().try_for_each(Replica::upkeep)?;
        self.store().map_or(Ok(()), Store::upkeep)
    }
}

impl Machine {
    pub fn new(local: Arc<Local>, pages: Arc<Pages>, has_found_pages: Arc<AtomicBool>) -> Self {
        let store = Store::new(Arc::clone(&pages));
        Machine {
            local,
            pages,
            has_found_pages,
            folder: Default::default(),
            bookmark: Default::default(),
            store,
            store_bookmark: Default::default(),
            old: Default::default(),
            unsynced: Engine::Statements,
        }
    }

    fn open_engines(&mut self) -> Result<Stage, DiskError> {
        let is_converting = folder::has(&self.folder, CONVERTED_FILE)?;
        let synced = folder::synced(&self.folder)?;
        if is_converting {
            self.bookmark = self.open_store(CONVERTED_FILE)?;
            if self.pages.is_imported() {
                return folder::replace_by_converted(&self.folder).map(|()| Stage::Pages);
            }
        } else if folder::has(&self.folder, MANIFEST)? {
            // The store would overwrite the old file.
            if synced.is_some() {
                return Err(DiskError::Damaged(format!("{CONVERTED_FILE} is lost")));
            }
            self.bookmark = self.open_store(MAIN_FILE)?;
            return Ok(Stage::Pages);
        }
        let bookmark = self.old.insert(Replica::open(&self.local.main_file(), &self.local.old_pool)?).bookmark;
        let [old_synced, store_synced] = synced.unwrap_or_default();
        check_includes(MAIN_FILE, bookmark, old_synced)?;
        check_includes(CONVERTED_FILE, self.store_bookmark, store_synced)?;
        if bookmark.last() > self.bookmark.last() {
            self.bookmark = bookmark;
        }
        let stage = match (bookmark == Bookmark::default(), is_converting) {
            (true, true) => return Err(DiskError::Damaged(format!("{MAIN_FILE} is lost"))),
            (true, false) => Stage::Blank,
            (false, false) => Stage::Statements,
            (false, true) => Stage::Converting,
        };
        if is_converting {
            self.sync_both()?;
        }
        self.local.old_pool.open(Source::File(self.local.main_file()));
        Ok(stage)
    }

    /// Chooses the engine by the first command, and makes it ready.
    fn prepare(&mut self, stage: Stage, batch: &mut Batch<'_, Self>) -> Result<Engine, DiskError> {
        let engine = match batch.apply_next(|_, command, _| Err(Stop::For(engine_of(stage, &command)))) {
            Err(Stop::For(engine)) => engine,
            Err(Stop::Node(error)) => return Err(error),
            Ok(_) => Engine::Statements,
        };
        let wish = lock(&self.local.wants_snapshot).take();
        if let (Some(wish), Some(old)) = (wish, &mut self.old) {
            // The send fails if the conversion has given this attempt up.
            let _ = wish.send(old.snapshot()?);
        }
        if engine != self.unsynced && stage != Stage::Blank {
            self.sync_both()?;
            self.unsynced = engine;
        }
        match (stage, engine) {
            (Stage::Blank, Engine::Pages) => {
                // After a full disk, the store continues with the files that it has created.
                if self.old.is_some() {
                    self.local.old_pool.close();
                    folder::clear(&self.folder)?;
                    self.old = None;
                }
                self.open_store(MAIN_FILE)?;
                self.local.stage.send_replace(Stage::Pages);
            }
            (Stage::Statements, Engine::Pages) => {
                self.open_store(CONVERTED_FILE)?;
                self.local.stage.send_replace(Stage::Converting);
            }
            _ => {}
        }
        Ok(engine)
    }

    fn sync_both(&mut self) -> Result<(), DiskError> {
        self.sync()?;
        self.old.iter().try_for_each(|old| folder::note_synced(&self.folder, [old.bookmark, self.store_bookmark]))
    }

    fn apply_pages(&mut self, batch: &mut Batch<'_, Self>) -> Result<(), DiskError> {
        let old_index = self.old.as_ref().map(|old| old.bookmark.index());
        self.store.apply(|draft| {
            loop {
                let is_applied = batch.apply_next(|cx, command, digest| match command {
                    Write::Pages(command) => {
                        apply_command(&self.local, old_index, draft, cx, command, digest).map(|()| Ok(Done::Nothing))
                    }
                    Write::Sql(_) => Ok(Ok(Done::OtherEngine)),
                    Write::Convert => Ok(Ok(Done::Nothing)),
                })?;
                // During the conversion, the next command may be for the other engine.
                if !is_applied || !draft.has_room() || old_index.is_some() {
                    return Ok(batch.bookmark());
                }
            }
        })?;
        self.store_bookmark = batch.bookmark();
        if old_index.is_some() && self.pages.is_imported() {
            // The batch is stored, so it must not come again. The next start would finish this.
            self.finish_conversion().map_err(|error| DiskError::Failed(error.to_string()))?;
        }
        Ok(())
    }

    fn finish_conversion(&mut self) -> Result<(), DiskError> {
        self.local.stage.send_replace(Stage::Pages);
        self.local.old_pool.retire();
        self.store.sync()?;
        self.old = None;
        folder::replace_by_converted(&self.folder)
    }

    fn store(&mut self) -> Option<&mut Store> {
        (self.local.stage() >= Stage::Converting).then_some(&mut self.store)
    }

    /// The store is synced afterwards.
    fn open_store(&mut self, main: &'static str) -> Result<Bookmark, DiskError> {
        self.store_bookmark = self.store.open(&(StdFolder::with_main(&self.folder, main)? as _))?;
        Ok(self.store_bookmark)
    }

    fn close_old(&mut self) {
        self.local.old_pool.close();
        self.old = None;
    }
}

fn check_includes(file: &str, found: Bookmark, synced: Bookmark) -> Result<(), DiskError> {
    if found.last() < synced.last() {
        return Err(DiskError::Damaged(format!("{file} lacks entry {}", synced.index())));
    }
    Ok(())
}

/// An engine also gets the commands that it must refuse.
fn engine_of(stage: Stage, command: &Write) -> Engine {
    match (stage, command) {
        (_, Write::Sql(_)) | (Stage::Statements, Write::Pages(_)) => Engine::Statements,
        _ => Engine::Pages,
    }
}

/// `old_index` is the last entry of the engine of statements, during the conversion.
fn apply_command(
    local: &Local,
    old_index: Option<Index>,
    draft: &mut Draft<'_>,
    cx: &ApplyContext,
    command: Command,
    digest: &mut Digest,
) -> Result<(), DiskError> {
    let note = Some(&command.note).filter(|note| !note.is_empty()).and_then(|note| MessagePack.decode(note).ok());
    let is_refused = match (&note, old_index) {
        (Some(Note::Converted { after }), Some(index)) if index.0 < *after => {
            return Err(DiskError::Damaged(format!("{MAIN_FILE} lacks entry {after}")));
        }
        (Some(Note::Converted { after }), _) => old_index != Some(Index(*after)),
        (Some(Note::Copy | Note::Pause), None) => true,
        _ => false,
    };
    if is_refused {
        draft.refuse(&command);
        return Ok(());
    }
    draft.apply(command, Some(digest))?;
    match note.filter(|_| draft.has_accepted()) {
        Some(Note::Events(all)) => all.into_iter().for_each(|events| events.emit(&local.build, cx)),
        Some(Note::Pause) => local.pause(),
        _ => {}
    }
    Ok(())
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.local.old_pool.close();
        let closed = self.old.take().map_or(Ok(()), Replica::close);
        match closed.and(self.store.close()) {
            Ok(()) if self.local.is_current() => folder::note_stop(&self.folder, self.bookmark),
            Ok(()) => {}
            Err(error) => tracing::warn!("{MAIN_FILE} is not up to date, so open it with no other program: {error}"),
        }
    }
}
