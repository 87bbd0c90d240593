//! The snapshot files, and the file `beginning`.
//!
//! # `snapshot-N`
//!
//! The file holds the state of the state machines after entry N, where N has 16 hex digits. It is written once, and is
//! a sequence of *frames* (see `frame.rs`). The first frame has the magic `slimbase`, and 64 KiB are reserved for it.
//! Its body is a `HeadRecord` with the *baseline* of entry N: the position of the snapshot in the log, and the
//! configuration there.
//!
//! The snapshot data follows in pieces, each in a frame with the magic `slimsnap`. Each piece has 256 KiB, except the
//! last one, which is shorter. A piece begins with the XXH3 hash of the previous piece (8 bytes). The body of its frame
//! is:
//!
//! ```text
//! store id 16 | N u64 | piece number u64 | piece
//! ```
//!
//! A snapshot is written piece by piece as `snapshot-N.new`, and the store fsyncs the file after every MiB. Once the
//! log is durable up to entry N, the store writes the first frame, fsyncs the file, and renames it to `snapshot-N`. The
//! snapshot is then *kept*, and counts. A later snapshot deletes a leftover `snapshot-N.new`.
//!
//! The store keeps the two newest snapshots, and verifies both at startup. If the newer one is damaged, it uses the
//! older one, provided that the log still has all entries after it.
//!
//! A node that is too far behind receives a snapshot from another node, and the first frame marks the snapshot as
//! received (`is_ahead`). The rename is then the atomic step that discards the old log, and makes the log continue
//! after entry N. Afterwards the store writes `beginning`, deletes the old segments, and starts a new segment. If a
//! crash interrupts these steps, the next start repeats them.
//!
//! # `beginning`
//!
//! The file says where the log starts after its oldest segments were deleted. It is one frame with the magic
//! `slimbase`, whose body is a `BeginningRecord` with a baseline. The log begins after the baseline's entry. The store
//! replaces the file atomically before it deletes segments. Entries up to the baseline are ignored, even if some
//! segments still contain them. If a snapshot from another node has replaced the log, the file also names the last
//! batch of the old log. All entries up to that batch are ignored too.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message as _;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::format::FORMAT_DISK;
use slimcluster_core::log::snapshots::{PIECE_BYTES, Snapshot, SnapshotStore};
use slimcluster_core::log::storage::{self, Baseline, StorageError};
use slimcluster_core::machine::{last_commands_on_disk, version_of_snapshot};
use slimcluster_core::{Index, LogId};

use crate::directory::{Directory, StoreFile, WeakDirectory};
use crate::error::WalError;
use crate::error_kinds::{is_forbidden, retryable_if_full};
use crate::frame;
use crate::mutants::mutant;
use crate::record::FieldReader;
use crate::{spare, stores};

const PREFIX: &str = "snapshot-";
/// The file with the baseline of a log whose oldest segments were deleted.
pub(crate) const BEGINNING: &str = "beginning";
const UNFINISHED: &str = ".new";
/// The magics of the two kinds of frames.
const BASELINE: [u8; 8] = *b"slimbase";
const PIECE: [u8; 8] = *b"slimsnap";
/// The baseline is written last, into this much space at the beginning.
const BASELINE_BYTES: u64 = 64 << 10;
/// Each piece begins with its store, the index of its snapshot and its own number.
const PLACE_BYTES: usize = 32;
const FRAME_BYTES: u64 = (frame::HEADER_BYTES + PLACE_BYTES + PIECE_BYTES) as u64;
const PIECES_PER_SYNC: u64 = 4;
/// The number of snapshots that stay on the disk.
const KEPT: usize = 2;

pub(crate) fn name(index: Index) -> String {
    format!("{PREFIX}{:016x}", index.0)
}

fn unfinished_name(index: Index) -> String {
    name(index) + UNFINISHED
}

/// The index of a complete snapshot. Returns `None` for other files.
pub(crate) fn index(name: &str) -> Option<Index> {
    let index = Index(u64::from_str_radix(name.strip_prefix(PREFIX)?, 16).ok()?);
    (self::name(index) == name).then_some(index)
}

/// The indices of the snapshots that are not complete.
pub(crate) fn unfinished(names: &[String]) -> impl Iterator<Item = Index> {
    names.iter().filter_map(|name| index(name.strip_suffix(UNFINISHED)?))
}

/// A snapshot as its file describes it.
pub(crate) struct SnapshotFile {
    pub file: StoreFile,
    pub baseline: Baseline,
    /// The log lacked the last entry of this snapshot when the snapshot was kept. So it came from the leader, and
    /// replaces the log.
    pub is_ahead: bool,
}

impl SnapshotFile {
    /// The name and the last command of each on-disk state machine. The snapshot holds these instead of its state.
    pub fn last_commands_on_disk(&self, store: StoreId) -> Result<Vec<(String, LogId)>, String> {
        let snapshot = StoredSnapshot { file: self.file.clone(), store, index: self.baseline.last.index };
        // An older format has no on-disk state machines.
        if version_of_snapshot(&snapshot.read(0).map_err(|error| error.to_string())?) < Some(FORMAT_DISK) {
            return Ok(Vec::new());
        }
        last_commands_on_disk(Arc::new(snapshot)).map_err(|error| format!("{}: {error}", self.file.name()))
    }
}

/// Returns the newest valid snapshot last, and the previous one before it. Reads both to verify them. `skipped` gets
/// the names of damaged ones.
pub(crate) fn newest(
    directory: &Directory,
    store: StoreId,
    names: &[String],
    skipped: &mut Vec<String>,
) -> Result<Vec<SnapshotFile>, WalError> {
    let mut indices: Vec<Index> = names.iter().filter_map(|name| index(name)).collect();
    indices.sort_unstable();
    let open = |index: Index| {
        let file = directory.open(&name(index))?;
        // Read from the disk itself. After a failed sync, the page cache may hold bytes that the disk lacks.
        file.drop_cache()?;
        Ok::<_, WalError>(StoredSnapshot { file, store, index })
    };
    let mut valid = Vec::new();
    while valid.len() < KEPT
        && let Some(index) = indices.pop()
    {
        match open(index)?.verify()? {
            Ok(kept) => valid.insert(0, kept),
            Err(_) => {
                sometimes(Situation::DamagedSnapshotSkipped);
                skipped.push(name(index));
            }
        }
    }
    Ok(valid)
}

/// A snapshot file, for people.
#[derive(Clone, Debug)]
pub struct SnapshotSummary {
    pub name: String,
    pub bytes: u64,
    /// The error is the offset at which the file is damaged. A node then uses another snapshot, or the whole log.
    pub baseline: Result<Baseline, u64>,
}

/// Reads and verifies all snapshots, the oldest first.
pub(crate) fn examine(
    directory: &Directory,
    store: StoreId,
    names: &[String],
) -> Result<Vec<SnapshotSummary>, WalError> {
    let mut indices: Vec<Index> = names.iter().filter_map(|name| index(name)).collect();
    indices.sort_unstable();
    let examine = |index| {
        let file = directory.open(&name(index))?;
        let bytes = file.len()?;
        let baseline = StoredSnapshot { file, store, index }.verify()?.map(|kept| kept.baseline);
        Ok(SnapshotSummary { name: name(index), bytes, baseline })
    };
    indices.into_iter().map(examine).collect()
}

/// Reads one piece from the disk, and the baseline with the first one. Returns whether another piece follows.
pub(crate) fn verify_piece(directory: &Directory, store: StoreId, index: Index, piece: u64) -> Result<bool, WalError> {
    let snapshot = StoredSnapshot { file: directory.open(&name(index))?, store, index };
    let file = &snapshot.file;
    let offset = BASELINE_BYTES + piece * FRAME_BYTES;
    // The check of a snapshot begins here. It must read from the disk, not from the page cache.
    if piece == 0 {
        file.drop_cache()?;
    }
    if piece == 0 && frame::read(file, BASELINE, 0)?.and_then(|head| snapshot.described_by(&head)).is_none() {
        return Err(file.damaged(0, "the header of the snapshot is corrupt"));
    }
    let bytes =
        snapshot.piece(piece)?.ok_or_else(|| file.damaged(offset, "a piece of the snapshot does not verify"))?;
    // Only the last piece is shorter than the full size.
    Ok(bytes.len() == PIECE_BYTES)
}

/// Where the log begins.
pub(crate) struct Beginning {
    pub baseline: Baseline,
    /// The last write batch before a snapshot of the leader replaced the log, or 0. If the log still ends with this
    /// batch or an earlier one, all its entries are void.
    pub void_batch: u64,
}

/// Notes where the log begins, before the earlier segments are deleted.
pub(crate) fn write_beginning(directory: &Directory, baseline: &Baseline, void_batch: u64) -> Result<(), WalError> {
    let record = BeginningRecord { baseline: baseline.encode(), void_batch };
    directory.replace(BEGINNING, &frame::encode(BASELINE, &record.encode_to_vec())?)
}

/// Returns `None` if the log was never compacted.
pub(crate) fn read_beginning(directory: &Directory, names: &[String]) -> Result<Option<Beginning>, WalError> {
    if !names.iter().any(|name| name == BEGINNING) {
        return Ok(None);
    }
    let file = directory.open(BEGINNING)?;
    file.drop_cache()?;
    let beginning = frame::read(&file, BASELINE, 0)?.and_then(|bytes| {
        let BeginningRecord { baseline, void_batch } = BeginningRecord::decode(&bytes[..]).ok()?;
        Some(Beginning { baseline: Baseline::decode(&baseline)?, void_batch })
    });
    beginning.map(Some).ok_or_else(|| file.damaged(0, "the beginning of the log cannot be read"))
}

/// The index and the size of each snapshot that the store keeps.
#[derive(Default)]
pub(crate) struct KeptSnapshots(BTreeMap<Index, u64>);

impl KeptSnapshots {
    /// `newest` is the newest valid snapshot. Later ones are damaged, and go with the next snapshot.
    pub fn found(directory: &Directory, names: &[String], newest: Option<&Baseline>) -> Result<Self, WalError> {
        let is_valid = |index: &Index| newest.is_some_and(|newest| *index <= newest.last.index);
        let valid = names.iter().filter_map(|name| index(name)).filter(is_valid);
        let measured = valid.map(|index| Ok((index, directory.open(&name(index))?.len()?)));
        Ok(KeptSnapshots(measured.collect::<Result<_, WalError>>()?))
    }

    pub fn indices(&self) -> impl Iterator<Item = Index> {
        self.0.keys().copied()
    }

    pub fn largest(&self) -> u64 {
        self.0.values().copied().max().unwrap_or_default()
    }

    pub fn newest(&self) -> Option<storage::StoredSnapshot> {
        self.0.last_key_value().map(|(&index, &bytes)| storage::StoredSnapshot { index, bytes })
    }

    /// Renames a complete snapshot, so that it counts. Then deletes all but the newest ones, and those up to `damaged`.
    pub fn add(&mut self, directory: &Directory, new: Index, bytes: u64, damaged: Index) -> Result<(), WalError> {
        // After a lack of file descriptors, the caller tries again. So nothing after the rename may need one.
        let names = directory.list()?;
        directory.rename(&unfinished_name(new), &name(new))?;
        directory.sync()?;
        self.0.insert(new, bytes);
        // The new snapshot stays, even if it replaces a damaged one with the same index.
        self.0.retain(|index, _| *index > damaged || *index >= new);
        while self.0.len() > KEPT {
            self.0.pop_first();
        }
        let is_old = |name: &&String| index(name).is_some_and(|index| !self.0.contains_key(&index));
        match names.iter().filter(is_old).try_for_each(|name| directory.remove_if_exists(name)) {
            // The new snapshot counts already, and the next one deletes these files.
            Err(error) if is_forbidden(&error) => Ok(()),
            removed => removed,
        }
    }
}

/// Deletes a snapshot that is not complete.
pub(crate) fn delete_incomplete(directory: &Directory, index: Index) -> Result<(), WalError> {
    directory.remove_if_exists(&unfinished_name(index))
}

/// Fails unless the last piece of a snapshot that is not kept yet was written.
pub(crate) fn check_written(directory: &Directory, store: StoreId, index: Index) -> Result<(), WalError> {
    let snapshot = StoredSnapshot { file: directory.open(&unfinished_name(index))?, store, index };
    // The number of full frames in the file is the number of the last piece, which is a short one.
    match snapshot.piece(snapshot.file.len()?.saturating_sub(BASELINE_BYTES) / FRAME_BYTES)? {
        Some(last) if last.len() < PIECE_BYTES => Ok(()),
        _ => Err(snapshot.file.damaged(0, "the snapshot lacks its last piece")),
    }
}

/// Completes a snapshot whose pieces are written. It does not count yet.
pub(crate) fn complete(directory: &Directory, baseline: &Baseline, is_ahead: bool) -> Result<StoreFile, WalError> {
    let index = baseline.last.index;
    let record = HeadRecord { baseline: baseline.encode(), is_ahead };
    let frame = frame::encode(BASELINE, &record.encode_to_vec())?;
    if frame.len() as u64 > BASELINE_BYTES {
        return Err(WalError::Invariant(format!(
            "a snapshot header of {} bytes exceeds the limit of {BASELINE_BYTES} bytes",
            frame.len()
        )));
    }
    let file = directory.open(&unfinished_name(index))?;
    file.write_all(&frame, 0)?;
    if !mutant!(directory.planted, SnapshotNotSynced) {
        file.sync()?;
    }
    Ok(file)
}

/// Deletes the snapshots that were never kept. The newest one stays if it is newer than those that were kept, because
/// it may still be completed.
pub(crate) fn delete_unfinished(directory: &Directory, names: &[String]) -> Result<(), WalError> {
    let kept = names.iter().filter_map(|name| index(name)).max();
    let spared = unfinished(names).max().filter(|newest| Some(*newest) > kept);
    let mut given_up = unfinished(names).filter(|index| Some(*index) != spared);
    given_up.try_for_each(|index| directory.remove_if_exists(&unfinished_name(index)))
}

/// The file of the newest snapshot. It stays open, because the state machines need it even if no file descriptor is
/// free.
#[derive(Clone, Default)]
pub(crate) struct NewestSnapshot {
    file: Arc<Mutex<Option<(Index, StoreFile)>>>,
    naming: Arc<Mutex<()>>,
}

impl NewestSnapshot {
    /// After damage, the apply thread may begin a snapshot anew while the log's thread keeps the earlier one with the
    /// same index. Both take this lock, so that the file which was synced is the one that gets the final name.
    pub fn lock_names(&self) -> MutexGuard<'_, ()> {
        self.naming.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set(&self, file: Option<(Index, StoreFile)>) {
        *self.file.lock().unwrap_or_else(PoisonError::into_inner) = file;
    }

    fn get(&self, index: Index) -> Option<StoreFile> {
        let newest = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        newest.as_ref().filter(|(at, _)| *at == index).map(|(_, file)| file.clone())
    }
}

/// Writes and reads the snapshots of a store, as long as the store is open.
#[derive(Clone)]
pub struct Snapshots {
    directory: WeakDirectory,
    store: StoreId,
    newest: NewestSnapshot,
}

impl Snapshots {
    pub(crate) fn new(directory: &Directory, store: StoreId, newest: NewestSnapshot) -> Self {
        Snapshots { directory: directory.downgrade(), store, newest }
    }

    /// Writes a piece. If this fails, the snapshot is deleted, but the store still works.
    pub fn write(&self, index: Index, piece: u64, bytes: &[u8]) -> Result<(), WalError> {
        let directory = self.directory.upgrade()?;
        let result = self.write_piece(&directory, index, piece, bytes);
        if let Err(error) = &result {
            // On a full disk, delete the recycled log files, so that the next attempt may succeed.
            spare::make_room(&directory, error);
            // If this fails too, the file is deleted after the next snapshot.
            let _ = delete_incomplete(&directory, index);
        }
        result
    }

    /// The format version of the contents of a snapshot that is not kept yet. Returns `None` if it cannot be read.
    pub(crate) fn version_of_unfinished(&self, index: Index) -> Option<u32> {
        let file = self.directory.upgrade().ok()?.open(&unfinished_name(index)).ok()?;
        version_of_snapshot(&StoredSnapshot { file, store: self.store, index }.piece(0).ok()??)
    }

    fn write_piece(&self, directory: &Directory, index: Index, piece: u64, bytes: &[u8]) -> Result<(), WalError> {
        let name = unfinished_name(index);
        let file = if piece == 0 {
            let _names = self.newest.lock_names();
            // Snapshots that failed in the middle must not fill the disk.
            delete_unfinished(directory, &directory.list()?)?;
            let file = directory.create_anew(&name)?;
            file.write_zeros(0, BASELINE_BYTES)?;
            file
        } else {
            directory.open(&name)?
        };
        let mut body = BytesMut::with_capacity(PLACE_BYTES + bytes.len());
        body.put_slice(&self.store.to_bytes());
        body.put_u64_le(index.0);
        body.put_u64_le(piece);
        body.put_slice(bytes);
        file.write_all(&frame::encode(PIECE, &body)?, BASELINE_BYTES + piece * FRAME_BYTES)?;
        // Sync often, so that a sync of the log never waits behind much data.
        if piece % PIECES_PER_SYNC == PIECES_PER_SYNC - 1 { file.sync() } else { Ok(()) }
    }
}

impl SnapshotStore for Snapshots {
    fn write(&self, index: Index, piece: u64, bytes: &[u8]) -> Result<(), StorageError> {
        Ok(Snapshots::write(self, index, piece, bytes).map_err(retryable_if_full)?)
    }

    fn open(&self, index: Index) -> Result<Arc<dyn Snapshot>, StorageError> {
        let directory = self.directory.upgrade()?;
        let file =
            self.newest.get(index).map_or_else(|| directory.open(&name(index)).map_err(retryable_if_full), Ok)?;
        Ok(Arc::new(StoredSnapshot { file, store: self.store, index }))
    }

    fn folder(&self) -> Option<PathBuf> {
        let directory = self.directory.upgrade().ok()?;
        directory.path_of(&stores::folder_of_machines(directory.store, self.store))
    }

    fn open_unfinished(&self, index: Index) -> Result<Arc<dyn Snapshot>, StorageError> {
        let file = self.directory.upgrade()?.open(&unfinished_name(index)).map_err(retryable_if_full)?;
        // After a failed sync, the cache may hold what the disk does not.
        file.drop_cache()?;
        Ok(Arc::new(StoredSnapshot { file, store: self.store, index }))
    }
}

struct StoredSnapshot {
    file: StoreFile,
    store: StoreId,
    index: Index,
}

impl StoredSnapshot {
    /// Reads the whole snapshot. Returns the offset of the first damage, if there is one. Fails if a newer build wrote
    /// it.
    fn verify(&self) -> Result<Result<SnapshotFile, u64>, WalError> {
        let head = frame::unless_newer(frame::read(&self.file, BASELINE, 0))?;
        let mut offset = BASELINE_BYTES;
        for number in 0.. {
            match frame::unless_newer(self.piece(number))? {
                Some(piece) if piece.len() == PIECE_BYTES => offset += FRAME_BYTES,
                // A short piece is the last one.
                Some(_) => break,
                None => return Ok(Err(offset)),
            }
        }
        // The head is at offset 0.
        Ok(head.and_then(|head| self.described_by(&head)).ok_or(0))
    }

    /// Decodes the first frame. Returns `None` if it is invalid, or belongs to another snapshot.
    fn described_by(&self, head: &[u8]) -> Option<SnapshotFile> {
        let HeadRecord { baseline, is_ahead } = HeadRecord::decode(head).ok()?;
        let baseline = Baseline::decode(&baseline)?;
        (baseline.last.index == self.index).then(|| SnapshotFile { file: self.file.clone(), baseline, is_ahead })
    }

    fn piece(&self, piece: u64) -> Result<Option<Bytes>, WalError> {
        let offset = piece.checked_mul(FRAME_BYTES).and_then(|offset| offset.checked_add(BASELINE_BYTES));
        let Some(offset) = offset else { return Ok(None) };
        let Some(body) = frame::read(&self.file, PIECE, offset)? else { return Ok(None) };
        let mut fields = FieldReader(&body);
        let place = (fields.take().map(StoreId::from_bytes), fields.u64(), fields.u64());
        let is_here = place == (Some(self.store), Some(self.index.0), Some(piece));
        Ok(is_here.then(|| Bytes::from(body).slice(PLACE_BYTES..)))
    }
}

impl Snapshot for StoredSnapshot {
    fn read(&self, piece: u64) -> Result<Bytes, StorageError> {
        let damaged = || self.file.damaged(0, format!("piece {piece} of the snapshot does not verify"));
        Ok(self.piece(piece)?.ok_or_else(damaged)?)
    }

    fn pieces(&self) -> Result<u64, StorageError> {
        Ok(self.file.len()?.saturating_sub(BASELINE_BYTES).div_ceil(FRAME_BYTES))
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct BeginningRecord {
    #[prost(bytes = "vec", tag = "1")]
    baseline: Vec<u8>,
    #[prost(uint64, tag = "2")]
    void_batch: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct HeadRecord {
    #[prost(bytes = "vec", tag = "1")]
    baseline: Vec<u8>,
    #[prost(bool, tag = "2")]
    is_ahead: bool,
}
