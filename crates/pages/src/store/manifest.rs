//! The manifest: the file from which recovery starts. It names the other files, and has the checksums of the main file.
//!
//! The manifest is a sequence of records (see `store/records.rs`). The first record is the format version. The second
//! has all block checksums and the first [`Plan`]. A plan describes a checkpoint: its position in the Raft log, the
//! `blocks-N` files to copy into the main file, and the first journal with later changes.
//!
//! Each further checkpoint appends `Begun` with its plan when it begins, and the end record `Done` when it is complete.
//! A plan without `Done` tells a start that the main file may be half overwritten.
//!
//! Reading stops at the first bad record, because a crash may have torn the last one. Damage in an earlier record is
//! still noticed: the records before it name files that are deleted by now.
//!
//! The *main file* is the database as of the last checkpoint. A checkpoint overwrites it with *layers* of newer blocks.

use std::sync::{Arc, Mutex, OnceLock};

use serde::{Deserialize, Serialize};
use slimcluster_core::base::situations::{Situation, sometimes_if};
use slimcluster_core::machine::disk::DiskError;

use super::block_file::{BlockFile, Entry, GrowingFile, Listing};
use super::cache::CachedFile;
use super::files::{Folder, JOURNAL, MAIN_FILE, MANIFEST, NEW_MANIFEST};
use super::journal;
use super::records::{FORMAT, RecordReader, RecordWriter};
use super::version::{Layer, MainFile, Position, Version, overlay};
use crate::block::{BlockMap, count_of};
use crate::mutants::mutant;

/// The manifest is written anew when it has doubled, and has grown by at least this size.
const GROWTH_BYTES_MIN: u64 = 64 << 10;

/// The state at the beginning of a checkpoint.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Plan {
    /// The position in the Raft log, the last commit, and the size of the file.
    pub position: Position,
    /// This journal and the later ones continue the state.
    pub journal: u64,
    /// The files of blocks that the checkpoint copies. The main file may or may not have these blocks yet.
    pub layers: Vec<Listing>,
    /// The chunks of a large commit that is still arriving.
    pub staged: Option<Listing>,
}

#[derive(Serialize, Deserialize)]
enum Record<P> {
    Begun(P),
    /// The main file has the layers of the last plan.
    Done,
}

pub(super) struct Manifest {
    records: RecordWriter,
    /// At this size, the next checkpoint writes a new manifest instead of appending.
    bytes_max: u64,
}

impl Plan {
    /// The numbers and checksums of the blocks in all layers, the oldest layer first.
    pub fn entries(&self) -> impl Iterator<Item = Entry> {
        self.layers.iter().flat_map(|layer| &layer.entries).copied()
    }

    /// Turns the checksums before the checkpoint into those after it.
    pub fn update(&self, checksums: &mut Vec<u32>) {
        overlay(checksums, count_of(self.position.ledger.bytes), self.entries());
    }
}

impl Manifest {
    /// Durably replaces the manifest.
    pub fn create(folder: &dyn Folder, checksums: &[u32], plan: &Plan) -> Result<Self, DiskError> {
        let mut records = RecordWriter::new(folder.create(NEW_MANIFEST)?);
        records.append(&FORMAT)?;
        records.append(&(checksums, plan))?;
        records.file.sync()?;
        // The files of the plan must have their names first.
        folder.sync()?;
        folder.rename(NEW_MANIFEST, MANIFEST)?;
        folder.sync()?;
        Ok(Manifest { bytes_max: 2 * records.end + GROWTH_BYTES_MIN, records })
    }

    /// The manifest of an earlier process, to be scrubbed. The next checkpoint replaces it.
    pub fn inherit(folder: &dyn Folder) -> Result<Self, DiskError> {
        let mut records = RecordWriter::new(folder.open(MANIFEST)?);
        records.end = records.file.bytes()?;
        Ok(Manifest { records, bytes_max: 0 })
    }

    /// Verifies a part of the file. After damage, the next checkpoint writes it anew.
    pub fn scrub(&mut self, is_deleted: bool) -> Result<(), DiskError> {
        // With a limit of 0, `has_room` is false.
        self.records.scrub(is_deleted).inspect_err(|_| self.bytes_max = 0)
    }

    /// Whether the next checkpoint may append to this file.
    pub fn has_room(&self) -> bool {
        self.records.end < self.bytes_max
    }

    /// Durably records that a checkpoint will now overwrite the main file.
    pub fn begin(&mut self, folder: &dyn Folder, plan: &Plan) -> Result<(), DiskError> {
        // The plan must not name a file whose directory entry a power loss could still undo.
        folder.sync()?;
        mutant!(MainFileWrittenEarly => return self.records.append(&Record::Begun(plan)));
        self.append(&Record::Begun(plan))
    }

    /// Durably records that the main file has all blocks of the last plan.
    pub fn finish(&mut self) -> Result<(), DiskError> {
        self.append(&Record::Done)
    }

    fn append(&mut self, record: &Record<&Plan>) -> Result<(), DiskError> {
        self.records.append(record)?;
        self.records.file.sync()
    }
}

/// Reads the newest version that the files hold. Writes nothing.
pub(super) fn load(folder: &Arc<dyn Folder>, cache: Option<CachedFile>) -> Result<Version, DiskError> {
    let manifest = folder.open(MANIFEST)?;
    let mut records = RecordReader::new(&*manifest, 0)?;
    records.expect_format()?;
    let (mut checksums, mut plan): (Vec<u32>, Plan) = records.expect()?;
    while let Some(record) = records.next()? {
        match record {
            Record::Begun(next) => plan = next,
            Record::Done => {
                // A damaged size must not make `update` allocate without a limit.
                plan.position.check(checksums.len() + plan.entries().count(), &*manifest)?;
                plan.update(&mut checksums);
                plan.layers.clear();
            }
        }
    }

    sometimes_if(!plan.layers.is_empty(), Situation::CheckpointResumed);
    let file = folder.open(MAIN_FILE)?;
    // During a checkpoint, the main file may still lack its new blocks. At any other time, a short file is damage.
    if plan.layers.is_empty() && count_of(file.bytes()?) < count_of(plan.position.ledger.bytes) {
        return Err(DiskError::Damaged(format!("{} is too short", file.name())));
    }
    let checksums = Mutex::new(checksums);
    let main = MainFile { folder: Arc::clone(folder), file, checksums, cache, damage: OnceLock::new() };
    let layer = |listing| Ok(Layer::File(Arc::new(BlockFile::open(&**folder, listing)?)));
    let mut version = Version {
        position: plan.position,
        main: Arc::new(main),
        layers: plan.layers.into_iter().map(layer).collect::<Result<_, DiskError>>()?,
        recent: BlockMap::default(),
        staged: plan.staged.map(|listing| GrowingFile::open(&**folder, listing)).transpose()?,
    };
    // A checkpoint begins its new journal before it records its plan. So journals after the plan's own may exist.
    let mut later: Vec<u64> = folder.list()?.iter().filter_map(|name| JOURNAL.number(name)).collect();
    later.retain(|number| *number > plan.journal);
    later.sort_unstable();
    for number in [plan.journal].into_iter().chain(later) {
        journal::replay(&*folder.open(&JOURNAL.name(number))?, &mut version)?;
    }
    // Refuses a file size that exceeds the stored blocks.
    version.position.check(version.stored_blocks(), &*manifest)?;
    Ok(version)
}
