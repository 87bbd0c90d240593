//! A checkpoint: moves the *layers* of one version, its blocks that are newer than the main file, into the main file,
//! so that old journals can be deleted.
//!
//! A checkpoint begins when 16 MiB of blocks have changed, when the journal reaches 64 MiB, after a large transaction,
//! after 5 s without a command, at the start after a crash, and at a graceful shutdown. It runs in small steps, so that
//! commands and readers go on. The node records those commands in a new journal. A step that meets a full disk can be
//! repeated.
//!
//! A checkpoint has four phases, and each of the first three ends with an fsync:
//!
//! 1. `Save` writes the changed blocks from memory to a `blocks-N` file. After a crash in this phase, the journals
//!    still have everything.
//! 2. `record` appends the *plan*, which names those files, to the manifest. A crash here has the effect of one in
//!    phase 1 or in phase 3.
//! 3. `Copy` writes the blocks into the main file. If a read transaction still uses an older version of the database,
//!    it first copies the old blocks to a temporary file for that reader. Then the end record `Done` is appended to the
//!    manifest. If a starting node finds a plan without an end record, it copies the blocks again.
//! 4. `Cleanup` deletes the older journals and `blocks-N` files. After a crash in this phase, the next checkpoint
//!    deletes them.
//!
//! The copy that `Save` makes is a doublewrite buffer. A power loss can leave garbage in a block of the main file that
//! was being overwritten. The journal could not repair that, because it has only the changed bytes of each block.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::machine::disk::DiskError;

use super::block_file::GrowingFile;
use super::files::number_of;
use super::manifest::{Manifest, Plan};
use super::version::{Layer, Version};
use super::versions::OldReaders;
use crate::answer::lock;
use crate::block::ZEROS;
use crate::mutants::mutant;
use crate::{Limits, Pages};

/// The store begins a checkpoint, and any thread takes its steps.
#[derive(Default)]
pub(crate) struct Checkpoints {
    /// A step holds this lock, so the store takes it only if it wants to wait.
    progress: Mutex<Progress>,
    is_running: AtomicBool,
    has_failed: AtomicBool,
}

#[derive(Default)]
struct Progress {
    /// `None` during the checkpoint of a start, until that has written it anew.
    manifest: Option<Manifest>,
    running: Option<Checkpoint>,
    /// An error after which no step may follow.
    failure: Option<DiskError>,
}

struct Checkpoint {
    version: Arc<Version>,
    plan: Plan,
    phase: CheckpointPhase,
}

enum CheckpointPhase {
    /// The next layer is being copied to `file`, which already has its blocks with numbers below `next`.
    Save {
        file: Option<GrowingFile>,
        next: u32,
    },
    /// The main file has the first `done` of the blocks `numbers`. Blocks beyond its new end are only saved for the old
    /// readers, because the file will be truncated.
    Copy {
        readers: OldReaders,
        numbers: Vec<u32>,
        done: usize,
    },
    Cleanup,
}

impl Checkpoints {
    /// Prepares a checkpoint of `version`, whose newer blocks must all be in layers. `journal` is the number of the
    /// journal that continues it. The file numbers just below that are free, one for each layer.
    pub(super) fn begin(&self, version: Arc<Version>, journal: u64) {
        // The staged blocks are those of a large commit that is still arriving. The plan keeps their file alive.
        let staged = version.staged.as_ref().map(|staged| staged.complete().listing);
        let plan = Plan { position: version.position.clone(), journal, layers: Vec::new(), staged };
        let mut progress = lock(&self.progress);
        progress.running = Some(Checkpoint { version, plan, phase: CheckpointPhase::Save { file: None, next: 0 } });
        self.is_running.store(true, Ordering::Release);
    }

    /// The store has opened without a checkpoint.
    pub(super) fn inherit(&self, manifest: Manifest) {
        lock(&self.progress).manifest = Some(manifest);
    }

    pub(super) fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Acquire)
    }

    /// Whether the last step has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Acquire)
    }

    /// Returns whether more steps follow.
    pub fn step(&self, pages: &Pages) -> Result<bool, DiskError> {
        let Progress { manifest, running, failure } = &mut *lock(&self.progress);
        let Some(checkpoint) = running else { return Ok(false) };
        let result = failure.clone().map_or_else(|| checkpoint.step(pages, manifest), Err);
        match &result {
            Ok(true) => {}
            // The next call repeats this step.
            Err(DiskError::Full(_)) => sometimes(Situation::CheckpointWithoutRoom),
            Ok(false) => *running = None,
            Err(error) => *failure = Some(error.clone()),
        }
        self.has_failed.store(result.is_err(), Ordering::Release);
        self.is_running.store(running.is_some(), Ordering::Release);
        result
    }

    /// Verifies a part of the manifest, and fails if it is damaged or deleted. Call this only between checkpoints.
    pub(super) fn scrub_manifest(&self, is_deleted: bool) -> Result<(), DiskError> {
        lock(&self.progress).manifest.as_mut().map_or(Ok(()), |manifest| manifest.scrub(is_deleted))
    }

    /// No step touches the files after this call.
    pub(super) fn close(&self) {
        *lock(&self.progress) = Progress::default();
        self.has_failed.store(false, Ordering::Release);
        self.is_running.store(false, Ordering::Release);
    }
}

impl Checkpoint {
    fn step(&mut self, pages: &Pages, manifest: &mut Option<Manifest>) -> Result<bool, DiskError> {
        let Limits { step_blocks, old_blocks_max, .. } = pages.limits;
        let version = &self.version;
        let plan = &mut self.plan;
        let main = &version.main;
        match &mut self.phase {
            // The plan lists the layers that are already saved, so its length is the index of the next one.
            CheckpointPhase::Save { file, next } => match version.layers.get(plan.layers.len()) {
                // The layer of a large commit is already a synced file.
                Some(Layer::File(file)) => plan.layers.push(file.listing.clone()),
                Some(Layer::Memory(layer)) => {
                    // Each layer has a reserved file number, counting down from that of the new journal.
                    let number = plan.journal - 1 - plan.layers.len() as u64;
                    let open = file.take().map_or_else(|| GrowingFile::create(&*main.folder, number), Ok)?;
                    let part = layer.range(*next..).take(step_blocks).map(|(number, block)| (*number, **block));
                    let (numbers, blocks): (Vec<_>, Vec<_>) = part.unzip();
                    if let Some(last) = numbers.last() {
                        file.insert(open).append(&numbers, &blocks)?;
                        *next = last + 1;
                    } else {
                        plan.layers.push(open.complete().listing);
                        *next = 0;
                    }
                }
                None => self.record(pages, manifest)?,
            },
            CheckpointPhase::Copy { readers, numbers, done } if *done < numbers.len() => {
                let part = &numbers[*done..numbers.len().min(*done + step_blocks)];
                // Readers of older versions get their own copies of these blocks before the main file changes.
                mutant!(OldReadersNotSaved skips readers.save(part, old_blocks_max));
                copy(version, &part[..part.partition_point(|number| *number < version.count())])?;
                *done += part.len();
            }
            CheckpointPhase::Copy { readers, .. } => {
                // All blocks are copied. The manifest may say so only after the main file is durable.
                main.file.resize(version.position.ledger.bytes)?;
                mutant!(MainFileNotSynced skips main.file.sync()?);
                manifest.as_mut().map(Manifest::finish).transpose()?;
                // The checksums now describe the new main file, and the older readers no longer need their layers.
                plan.update(&mut lock(&main.checksums));
                readers.drop_layers();
                self.phase = CheckpointPhase::Cleanup;
            }
            CheckpointPhase::Cleanup => return self.remove_old_files().map(|()| false),
        }
        Ok(true)
    }

    /// Puts the plan into the manifest. From then on, the main file may change.
    fn record(&mut self, pages: &Pages, manifest: &mut Option<Manifest>) -> Result<(), DiskError> {
        let main = &self.version.main;
        let count = self.version.count();
        if let Some(manifest) = manifest.as_mut().filter(|manifest| manifest.has_room()) {
            manifest.begin(&*main.folder, &self.plan)?;
        } else {
            let checksums = lock(&main.checksums).clone();
            *manifest = Some(Manifest::create(&*main.folder, &checksums, &self.plan)?);
        }
        // The open transactions that still read an earlier version, and so need the blocks that will be overwritten.
        let readers = pages.versions.older_than(&self.version);
        let changed = self.plan.entries().map(|entry| entry.number).filter(|number| *number < count);
        // The truncation destroys the blocks beyond the new end, so older readers need copies of those, too.
        let mut numbers: Vec<u32> = changed.chain(count..readers.count_max()).collect();
        numbers.sort_unstable();
        numbers.dedup();
        self.phase = CheckpointPhase::Copy { readers, numbers, done: 0 };
        Ok(())
    }

    /// Deletes the numbered files before the new journal, except that of a large commit which is still arriving.
    fn remove_old_files(&self) -> Result<(), DiskError> {
        let folder = &self.version.main.folder;
        let staged = self.plan.staged.as_ref().map(|staged| staged.file);
        let is_old = |number: u64| number < self.plan.journal && Some(number) != staged && !mutant!(OldFilesKept);
        folder
            .list()?
            .iter()
            .filter(|name| number_of(name).is_some_and(is_old))
            .try_for_each(|name| folder.remove(name))
    }
}

/// Writes these blocks of a version into its main file, durably.
fn copy(version: &Version, numbers: &[u32]) -> Result<(), DiskError> {
    let mut blocks = Vec::new();
    // Consecutive blocks share one write.
    for neighbours in numbers.chunk_by(|before, after| before + 1 == *after) {
        blocks.resize(neighbours.len(), ZEROS);
        neighbours.iter().zip(&mut blocks).try_for_each(|(number, block)| version.read(*number, block))?;
        version.main.write(neighbours[0], &blocks)?;
    }
    mutant!(MainFileNotSynced => return Ok(()));
    version.main.file.sync()
}
