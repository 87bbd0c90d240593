//! The on-disk state machine of a replicated file: it applies batches of commands, and schedules the checkpoints.
//!
//! `slimcluster::disk::DiskStateMachine` has the contract of each method, and `store/mod.rs` has the design. An
//! *upkeep* is the node's call for background work, about once per second. A *layer* is a set of committed blocks that
//! no checkpoint has moved into the main file yet. A *bookmark* is a position in the Raft log.
//!
//! After a full disk, the store stays open, and the node repeats the call. Any other error closes the store, and ends
//! all transactions. In both cases, writers get the error until a call succeeds.

use std::sync::Arc;

use slimcluster_core::base::situations::{Situation, sometimes_if};
use slimcluster_core::machine::disk::{Bookmark, DiskError, Image};

use super::draft::Draft;
use super::files::{File, Folder, JOURNAL, MAIN_FILE, MANIFEST, number_of};
use super::image::{ExportedImage, Summary};
use super::manifest::{self, Manifest, Plan};
use super::records::RecordWriter;
use super::scrub::{BlockScrub, DeletedFiles, write_back};
use super::version::{Layer, Version};
use crate::block::ZEROS;
use crate::mutants::mutant;
use crate::{PageError, Pages};

/// Each read looks into all layers. Commands wait for the checkpoint while there are more.
const LAYERS_MAX: usize = 16;
/// The main file is brought up to date after this many seconds without a command.
const QUIET_UPKEEPS: u32 = 5;

/// The files of one replicated database on this node.
pub struct Store {
    pages: Arc<Pages>,
    state: StoreState,
    /// The writers were told that the store cannot apply commands.
    has_reported_error: bool,
}

enum StoreState {
    Closed,
    /// Like `Closed`, but images stay readable.
    Removed,
    /// The first checkpoint has met a full disk. The next attempt continues it: a new one would take more space.
    Opening(OpenStore),
    Open(OpenStore),
}

impl StoreState {
    fn as_open(&mut self) -> Option<&mut OpenStore> {
        if let StoreState::Open(open) = self { Some(open) } else { None }
    }
}

struct OpenStore {
    version: Arc<Version>,
    journal: RecordWriter,
    /// The highest number that a journal or a file of blocks has got.
    last_file: u64,
    running: Option<RunningCheckpoint>,
    /// The upkeeps since the last batch.
    quiet_upkeeps: u32,
    /// The progress of the background check for damaged blocks.
    scrub: BlockScrub,
    /// The file that collects the chunks of a large commit (its *staged* blocks) was committed or abandoned. A
    /// checkpoint must delete it.
    has_garbage: bool,
}

/// The parts of the store that can be dropped when the running checkpoint has finished.
struct RunningCheckpoint {
    /// The number of oldest layers that it moves into the main file.
    layers: usize,
    /// The previous journal. Until then, `sync` must cover it too.
    journal: Arc<dyn File>,
}

impl Store {
    pub fn new(pages: Arc<Pages>) -> Self {
        Store { pages, state: StoreState::Closed, has_reported_error: false }
    }

    /// Recovers the state from the files. Returns the position in the log that it has reached.
    pub fn open(&mut self, folder: &Arc<dyn Folder>) -> Result<Bookmark, DiskError> {
        let open = self.try_open(folder).inspect_err(|error| match error {
            // This keeps the state `Opening`, so that the next attempt continues its checkpoint.
            DiskError::Full(_) => self.end_transactions(error.clone().into()),
            _ => self.close_with_error(error.clone().into()),
        })?;
        // Readers get the recovered version. No command was applied, so there are no verdicts for the writers.
        self.pages.publish(&open.version, &[]);
        self.state = StoreState::Open(open);
        self.with_open(|open, _| Bookmark::from_bytes(&open.version.position.bookmark))
    }

    /// `fill` applies the commands of one batch to the draft, and returns the bookmark after them.
    pub fn apply(&mut self, fill: impl FnOnce(&mut Draft<'_>) -> Result<Bookmark, DiskError>) -> Result<(), DiskError> {
        self.with_open(|open, pages| {
            // This comes first, because nothing may fail after the journal has the record. The node repeats a batch
            // after a full disk, and would then apply it twice.
            open.poll_checkpoints(pages)?;
            let mut last_file = open.last_file;
            let mut draft = Draft::new(Version::clone(&open.version), &mut last_file);
            let bookmark = fill(&mut draft)?;
            let (version, batch, verdicts) = draft.finish(bookmark);
            open.journal.append(&batch)?;
            // The file for the chunks of a large commit is garbage once the new version has another one, or none.
            let staged = |version: &Version| version.staged.as_ref().map(|staged| staged.number);
            open.has_garbage |= staged(&open.version).is_some_and(|old| Some(old) != staged(&version));
            open.last_file = last_file;
            open.quiet_upkeeps = 0;
            open.version = Arc::new(version);
            // Readers see the batch from here on, and the callers of its commits are woken.
            pages.publish(&open.version, &verdicts);
            Ok(())
        })
    }

    /// Makes all applied batches durable, so that the node may drop them from its log.
    pub fn sync(&mut self) -> Result<(), DiskError> {
        self.with_open(|open, _| {
            open.running.as_ref().map(|running| running.journal.sync()).transpose()?;
            mutant!(JournalNotSynced skips open.journal.file.sync()?);
            open.version.main.folder.sync()
        })
    }

    /// Returns a snapshot of the current version, for another node or a backup.
    pub fn export(&mut self) -> Result<Arc<dyn Image>, DiskError> {
        self.with_open(|open, pages| {
            let pin = pages.versions.pin_for_image().map_err(|error| DiskError::Failed(error.to_string()))?;
            Ok(Arc::new(ExportedImage::new(&open.version, pin)?) as _)
        })
    }

    /// Replaces the state by a snapshot. `image` is the file of that snapshot, and `move_in` renames it to
    /// [`MAIN_FILE`] in the folder.
    pub fn import(
        &mut self,
        folder: &dyn Folder,
        image: &dyn File,
        move_in: impl FnOnce() -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        self.give_up();
        let foreign = || DiskError::Damaged(format!("{} is no database of slimcluster-vfs", image.name()));
        Summary::read(image)?.ok_or_else(foreign)?.unpack(image, folder, &self.pages.limits)?;
        move_in()?;
        folder.sync()
    }

    /// Closes the files, because a snapshot will replace them.
    pub fn give_up(&mut self) {
        let reason = "this node takes the database from another one: try again, or use another node";
        self.close_with_error(PageError::Unavailable(reason.to_owned()));
    }

    /// Lets go of the files, which will be deleted. A backup that reads an image may finish.
    pub fn close_for_removal(&mut self) {
        self.report_to_writers(Some(PageError::Removed));
        self.pages.versions.close_except_images(PageError::Removed);
        self.pages.checkpoints.close();
        self.state = StoreState::Removed;
    }

    /// The node has left out this many upkeeps, because it has many idle stores.
    pub fn skip_upkeeps(&mut self, count: u32) {
        if let Some(open) = self.state.as_open() {
            open.scrub.skip(count);
        }
    }

    /// Background work: drives the checkpoints, scrubs a part of the files, and restores a deleted main file.
    pub fn upkeep(&mut self) -> Result<(), DiskError> {
        let to_reopen = self.with_open(|open, pages| {
            open.quiet_upkeeps = open.quiet_upkeeps.saturating_add(1);
            open.poll_checkpoints(pages)?;
            // A running checkpoint replaces files, so the search for deleted ones waits until it has ended.
            let deleted = if open.running.is_none() {
                DeletedFiles::in_folder(&*open.version.main.folder)?
            } else {
                DeletedFiles::default()
            };
            open.scrub_step(pages, &deleted)?;
            if !deleted.main_file {
                return Ok(None);
            }
            open.finish_checkpoint(pages)?;
            // Copies the deleted main file back into the folder, from its open descriptor.
            write_back(&open.version)?;
            pages.host.on_repair(&format!("{} was deleted", open.version.main.file.name()));
            Ok(Some(Arc::clone(&open.version.main.folder)))
        })?;
        // The store still has the deleted file open, so it must open the restored one.
        let Some(folder) = to_reopen else { return Ok(()) };
        let reason = "this node replaces a deleted file of the database: try again, or use another node";
        self.close_with_error(PageError::Unavailable(reason.to_owned()));
        self.open(&folder).map(drop)
    }

    /// The orderly stop: ends all transactions, and brings the main file up to date.
    pub fn close(&mut self) -> Result<(), DiskError> {
        if let StoreState::Removed = self.state {
            return Ok(());
        }
        let stopped = PageError::stopped();
        self.report_to_writers(Some(stopped.clone()));
        self.pages.versions.close(stopped.clone());
        let result = self.state.as_open().map_or(Ok(()), |open| {
            open.finish_checkpoint(&self.pages)?;
            // The journal has batches that the main file lacks.
            if open.journal.end > 0 {
                mutant!(ClosedWithoutCheckpoint skips open.begin_checkpoint(&self.pages)?);
            }
            open.finish_checkpoint(&self.pages)
        });
        self.close_with_error(stopped);
        result
    }

    fn try_open(&mut self, folder: &Arc<dyn Folder>) -> Result<OpenStore, DiskError> {
        let mut open = match std::mem::replace(&mut self.state, StoreState::Closed) {
            StoreState::Opening(open) => open,
            StoreState::Closed | StoreState::Removed | StoreState::Open(_) => OpenStore::new(&self.pages, folder)?,
        };
        if let Err(error) = open.finish_checkpoint(&self.pages) {
            self.state = StoreState::Opening(open);
            return Err(error);
        }
        Ok(open)
    }

    /// Runs `work` on the open store, and handles its error. Damage that a reader has found counts as such an error.
    fn with_open<T>(
        &mut self,
        work: impl FnOnce(&mut OpenStore, &Pages) -> Result<T, DiskError>,
    ) -> Result<T, DiskError> {
        let open = self.state.as_open().ok_or_else(|| DiskError::Failed("the database is not open".to_owned()))?;
        let result = open.version.main.damage.get().cloned().map_or_else(|| work(open, &self.pages), Err);
        match &result {
            Ok(_) => self.report_to_writers(None),
            Err(full @ DiskError::Full(_)) => self.report_to_writers(Some(full.clone().into())),
            Err(error) => self.close_with_error(error.clone().into()),
        }
        result
    }

    fn close_with_error(&mut self, error: PageError) {
        self.end_transactions(error);
        self.pages.checkpoints.close();
        self.state = StoreState::Closed;
    }

    /// Ends all transactions. New ones get this error.
    fn end_transactions(&mut self, error: PageError) {
        self.report_to_writers(Some(error.clone()));
        self.pages.versions.close(error);
    }

    /// Tells the writers an error, or that the last one is over. A success after a success does not take their mutex.
    fn report_to_writers(&mut self, store_error: Option<PageError>) {
        if std::mem::replace(&mut self.has_reported_error, store_error.is_some()) || store_error.is_some() {
            self.pages.writers(|writers, now| writers.on_store_error(now, store_error));
        }
    }
}

impl OpenStore {
    /// Loads the files. Unless they are clean, it begins a checkpoint, because a start must not append to an old
    /// journal or manifest.
    fn new(pages: &Pages, folder: &Arc<dyn Folder>) -> Result<Self, DiskError> {
        let mut names = folder.list()?;
        if !names.iter().any(|name| name == MANIFEST) {
            create(&**folder, &names)?;
            names = folder.list()?;
        }
        let cache = pages.host.cache().map(|cache| cache.open(Arc::clone(&pages.cache_counts)));
        let mut version = manifest::load(folder, cache)?;
        // Verifies the first block. If another program has written to the main file, SQLite's header there has changed.
        version.read(0, &mut { ZEROS })?;
        let mut last_file = names.iter().filter_map(|name| number_of(name)).max().unwrap_or(0);
        let (version, journal, running) = if let Some(journal) = journal_of_clean_files(&version, &names)? {
            pages.checkpoints.inherit(Manifest::inherit(&**folder)?);
            (Arc::new(version), RecordWriter::new(journal), None)
        } else {
            let journal = next_journal(&mut version, &mut last_file)?;
            let running = RunningCheckpoint { layers: version.layers.len(), journal: Arc::clone(&journal.file) };
            let version = Arc::new(version);
            pages.checkpoints.begin(Arc::clone(&version), last_file);
            (version, journal, Some(running))
        };
        Ok(OpenStore {
            version,
            journal,
            last_file,
            running,
            quiet_upkeeps: 0,
            scrub: BlockScrub::resume(&**folder, &names),
            has_garbage: false,
        })
    }

    /// Takes the result of the running checkpoint, and begins the next one if it is due.
    fn poll_checkpoints(&mut self, pages: &Pages) -> Result<(), DiskError> {
        if let Some(running) = &self.running {
            // Backpressure: if the checkpoint is far behind, this thread finishes it, and commands wait meanwhile.
            // Otherwise the memory and the journal could grow without a limit.
            let is_overdue = self.backlog(pages, running.layers) >= 2 || self.version.layers.len() > LAYERS_MAX;
            if pages.checkpoints.is_running() && !pages.checkpoints.has_failed() && !is_overdue {
                return Ok(());
            }
            sometimes_if(is_overdue && pages.checkpoints.is_running(), Situation::CheckpointAwaited);
            self.finish_checkpoint(pages)?;
            // The content is the same, but new readers no longer hold the layers that are in the main file now.
            pages.publish(&self.version, &[]);
        }
        let is_quiet = self.quiet_upkeeps >= QUIET_UPKEEPS && self.journal.end > 0;
        // A layer that remains here comes from a large commit, and is moved into the main file at once.
        let is_required = self.backlog(pages, 0) >= 1 || !self.version.layers.is_empty() || self.has_garbage;
        if is_required || is_quiet {
            match self.begin_checkpoint(pages) {
                // The checkpoint of a quiet store only tidies up. The present journal can take further commands.
                Err(DiskError::Full(_)) if !is_required => return Ok(()),
                begun => begun?,
            }
            pages.host.wake_checkpoint();
        }
        Ok(())
    }

    /// The work that waits for a checkpoint, in multiples of the limit at which one is due. It counts the current
    /// journal, or the blocks in memory above the first `layers` layers, whichever gives more.
    fn backlog(&self, pages: &Pages, layers: usize) -> u64 {
        let size = |layer: &Layer| if let Layer::Memory(blocks) = layer { blocks.size() } else { 0 };
        let blocks = self.version.recent.size() + self.version.layers[layers..].iter().map(size).sum::<usize>();
        ((blocks / pages.limits.checkpoint_blocks) as u64).max(self.journal.end / pages.limits.checkpoint_journal_bytes)
    }

    fn begin_checkpoint(&mut self, pages: &Pages) -> Result<(), DiskError> {
        let journal = next_journal(Arc::make_mut(&mut self.version), &mut self.last_file)?;
        let journal = std::mem::replace(&mut self.journal, journal).file;
        self.running = Some(RunningCheckpoint { layers: self.version.layers.len(), journal });
        self.has_garbage = false;
        pages.checkpoints.begin(Arc::clone(&self.version), self.last_file);
        Ok(())
    }

    /// Takes the remaining steps on this thread.
    fn finish_checkpoint(&mut self, pages: &Pages) -> Result<(), DiskError> {
        while pages.checkpoints.step(pages)? {}
        if let Some(running) = self.running.take() {
            Arc::make_mut(&mut self.version).layers.drain(..running.layers);
        }
        Ok(())
    }

    /// Verifies a part of the files. A checkpoint replaces a damaged manifest or journal. A damaged block is an error.
    fn scrub_step(&mut self, pages: &Pages, deleted: &DeletedFiles) -> Result<(), DiskError> {
        if self.running.is_none()
            && let Err(damage) =
                pages.checkpoints.scrub_manifest(deleted.manifest).and_then(|()| self.journal.scrub(deleted.journal))
        {
            self.begin_checkpoint(pages)?;
            pages.host.wake_checkpoint();
            pages.host.on_repair(&damage.to_string());
        }
        self.scrub.step(&self.version, pages.limits.step_blocks)
    }
}

/// Returns the empty journal if the last checkpoint has deleted all other numbered files. That is its last step, so
/// everything is durable, and the store can open without a write. A node may open thousands of stores at its start.
fn journal_of_clean_files(version: &Version, names: &[String]) -> Result<Option<Arc<dyn File>>, DiskError> {
    let numbered: Vec<&String> = names.iter().filter(|name| number_of(name).is_some()).collect();
    let &[name] = &numbered[..] else { return Ok(None) };
    let journal = version.main.folder.open(name)?;
    // The main file of an imported image is longer.
    Ok((journal.bytes()? == 0 && version.main.file.bytes()? == version.position.ledger.bytes).then_some(journal))
}

/// Prepares a checkpoint: makes the newest blocks a layer, reserves a file number for each layer, and begins the
/// journal after it. A failure changes nothing.
fn next_journal(version: &mut Version, last_file: &mut u64) -> Result<RecordWriter, DiskError> {
    let mut frozen = version.clone();
    frozen.freeze();
    let number = *last_file + frozen.layers.len() as u64 + 1;
    let journal = version.main.folder.create(&JOURNAL.name(number))?;
    (*version, *last_file) = (frozen, number);
    Ok(RecordWriter::new(journal))
}

/// Writes the state before the first command, unless the folder has any data.
fn create(folder: &dyn Folder, names: &[String]) -> Result<(), DiskError> {
    for name in names.iter().filter(|name| *name == MAIN_FILE || number_of(name).is_some()) {
        let file = folder.open(name)?;
        if file.bytes()? > 0 {
            let name = file.name();
            return Err(DiskError::Damaged(format!("{name} has lost its manifest, or is not from slimcluster-vfs")));
        }
    }
    let plan = Plan::default();
    folder.create(MAIN_FILE)?;
    folder.create(&JOURNAL.name(plan.journal))?;
    Manifest::create(folder, &[], &plan).map(drop)
}
