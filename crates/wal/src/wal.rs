//! The writer of the log. It appends batches, prepares and frees segments, keeps snapshots, and reports the space left.
//!
//! A *batch* is a group of records that share one write and one fsync (group commit). A *segment* is one preallocated
//! file of the log. The *store* is the whole set of a node's files.
//!
//! Invariants:
//!
//! 1. A batch is written only after the batch before it is synced. So a crash can tear only the last batch, and
//!    `scan.rs` can tell that from damage.
//! 2. A batch never spans two segments, and its space is allocated before anything is written. So a full disk leaves no
//!    partial batch, and the caller can retry.
//! 3. A new term or vote is synced before the entries that come with it.
//! 4. A failed write or sync of the log *poisons* the store: all later calls fail. The page cache may then hold bytes
//!    that the disk never got, so only a restart can find out what is durable.
//!
//! # Lack of space or file descriptors
//!
//! An append to the current segment needs no new disk space, except on copy-on-write file systems such as ZFS and
//! btrfs. If an append fails there, the store stops, as after any failed write.
//!
//! Preparing the next segment can fail: with `ENOSPC`, `EDQUOT` or `ENOMEM` when the file is created or written, and
//! with `EMFILE` or `ENFILE` when it is created. The store then removes the unfinished segment and retries later.
//! Meanwhile, `Wal::space` reports `Full`, so that the node rejects new commands. Half of the current segment is still
//! free for the writes in flight.
//!
//! If the current segment fills up too, `Wal::write` returns `Full` before it writes any entries of the batch. The
//! caller may retry the same batch, because writing the same entries or hard state again is idempotent. The node can
//! still vote, because a write to `hardstate` needs neither new space nor a new file descriptor. An *fsync* that fails
//! for lack of space is not retried: like any failed fsync, it stops the store.
//!
//! `Wal::space` also reports `Full` when the log exceeds its size limit: `log_bytes_max`, or four times the largest
//! snapshot if that is more. In that case, calls to `Wal::write` still succeed.

use std::collections::VecDeque;
use std::sync::{Arc, PoisonError};

use bytes::BytesMut;
use slimcluster_core::base::situations::{Situation, sometimes, sometimes_if};
use slimcluster_core::log::format::FORMAT_MAX;
use slimcluster_core::log::snapshots::LOG_PER_SNAPSHOT;
use slimcluster_core::log::storage::{Baseline, Identity, KnownPeer, LogSummary, Recovered, Stored, StoredLog, Write};
use slimcluster_core::machine::format_raised_by;
use slimcluster_core::{GroupId, HardState, Index, Run};

use crate::directory::{Directory, StoreFile};
use crate::error_kinds::{is_forbidden, is_missing, lacks_descriptor, retryable_if_full, retryable_if_full_or_denied};
use crate::hard_state::HardStateFile;
use crate::identity::IdentityFile;
use crate::index::Location;
use crate::mutants::mutant;
use crate::reader::Shared;
use crate::record::{self, ChainLink, RecordKind, RecordWriter};
use crate::scrub::Scrub;
use crate::segment::{self, Checkpoint};
use crate::snapshots::{KeptSnapshots, NewestSnapshot};
use crate::{
    Disk, FreshIds, Options, Snapshots, WalError, WalReader, peers, recovery, replay, snapshots, spare, stores,
};

/// The next segment is filled with zeros in steps of at least 1 MiB. Such a step takes 1-2 ms.
const PREPARE_BYTES_MIN: u64 = 1 << 20;
/// A new segment is filled with zeros, which saves each later sync a change of the file system's metadata. With batches
/// of this size, writing the zeros costs more than it saves, so the space is only reserved.
const LARGE_BATCH_BYTES: u64 = 128 << 10;
/// The write buffer keeps at most this capacity between batches, so that a large batch does not hold memory forever.
const BUFFER_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Space {
    Free,
    /// Nothing has failed, but the caller must refuse new commands until the space is free again.
    Full {
        why: String,
    },
}

/// The writer of a store. One thread owns it, and every call is synchronous.
pub struct Wal {
    pub(crate) parts: StoreState,
    buffer: BytesMut,
    last_batch_bytes: u64,
    /// Why the next segment could not be allocated, for as long as that is so.
    full: Option<String>,
}

// Invariant: `link` describes the last record. Everything up to that record is synced, and `log` summarises it.
/// The open files of a store, and their state in memory. Recovery builds this.
pub(crate) struct StoreState {
    pub directory: Directory,
    /// The damaged stores beside this one.
    pub damaged: Vec<Directory>,
    pub options: Options,
    pub identity: Identity,
    /// The format version in the identity file.
    pub format: u32,
    pub hard_state: HardStateFile,
    pub log: LogSummary,
    /// The checksum and batch of the last record, which the next record continues.
    pub link: ChainLink,
    pub current: CurrentSegment,
    pub next: Option<NextSegment>,
    /// The files of freed segments, which are reused for later ones.
    pub spares: spare::Spares,
    /// The segments before the current one, oldest first.
    pub closed: VecDeque<ClosedSegment>,
    /// The index and the open files, which readers use too.
    pub shared: Arc<Shared>,
    /// The snapshots that count.
    pub kept: KeptSnapshots,
    pub newest_snapshot: NewestSnapshot,
    /// No empty batch follows the newest data yet; see [`Wal::idle`].
    pub needs_idle_record: bool,
    /// The background check of the files for damage.
    pub scrub: Scrub,
}

impl StoreState {
    /// Whether the oldest segment has only entries that the snapshot at `baseline` covers.
    fn is_oldest_covered(&self, baseline: &Baseline) -> bool {
        // The oldest segment ends where the second one begins.
        let second = self.closed.get(1).map_or(self.current.after, |second| second.after);
        // A new leader may have cut the log back since then.
        !self.closed.is_empty() && second.min(self.log.last().index) <= baseline.last.index
    }

    /// Removes one segment and syncs. After a power loss, a gap in the log must always mean damage. So a segment whose
    /// file cannot be removed stays the oldest one.
    fn free_oldest(&mut self, wants_spare: bool) -> Result<(), WalError> {
        let Some(&ClosedSegment { number, length, .. }) = self.closed.front() else { return Ok(()) };
        sometimes(Situation::LogFreed);
        let mut live = self.shared.live.write().unwrap_or_else(PoisonError::into_inner);
        live.index.forget(number);
        let file = live.files.remove(&number);
        drop(live);
        // Only a file with the length of the next segment is worth keeping as a spare.
        let is_usual = length == segment::length(self.current.number + 1, self.options.segment_bytes);
        // A reader that still has the file would mistake new records for damage.
        let is_unread = file.is_some_and(|file| !file.is_shared());
        if self.scrub.may_be_damaged(number) {
            // The damage may be that the file is missing.
            self.directory.remove_if_exists(&segment::name(number))?;
        } else if is_unread && wants_spare && is_usual {
            self.spares.keep(&self.directory, &segment::name(number))?;
        } else {
            self.directory.remove(&segment::name(number))?;
        }
        self.closed.pop_front();
        self.directory.sync()
    }

    /// Makes a spare file the next segment, or else creates an empty file. The caller syncs the directory.
    fn begin_next(&mut self) -> Result<NextSegment, WalError> {
        let number = self.current.number + 1;
        let name = segment::name(number);
        Ok(match self.spares.take(&self.directory, &name)? {
            Some(file) => NextSegment { number, length: file.len()?, file },
            None => NextSegment { number, length: 0, file: self.directory.create(&name)? },
        })
    }
}

/// The segment to which batches are appended.
pub(crate) struct CurrentSegment {
    pub number: u64,
    pub file: StoreFile,
    pub length: u64,
    pub used: u64,
    /// The end of the log when this segment was begun.
    pub after: Index,
}

/// An earlier segment. The fields are those of [`CurrentSegment`].
pub(crate) struct ClosedSegment {
    pub number: u64,
    pub length: u64,
    pub used: u64,
    pub after: Index,
}

/// The segment after the current one. Its first `length` bytes have their space, and are synced.
pub(crate) struct NextSegment {
    pub number: u64,
    pub file: StoreFile,
    pub length: u64,
}

/// The segment to which a batch goes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Destination {
    CurrentSegment,
    NextSegment,
}

/// The contents of a record: log entries, which replace those from their first index on, or nothing.
enum Body<'a> {
    Splice(&'a Run),
    Empty,
}

impl Wal {
    /// Opens the store, or creates it in a new directory. Durably raises the generation, the number of process starts.
    ///
    /// Only a new directory uses `fresh`. A directory stays unchanged if it is in use, is damaged, or belongs to
    /// another cluster id. After [`WalError::Full`] the caller may try again.
    pub fn open(
        disk: Arc<dyn Disk>,
        options: Options,
        cluster_id: &str,
        fresh: FreshIds,
    ) -> Result<(Wal, Recovered), WalError> {
        // `false`: damage is an error, and no new store is created.
        recovery::open(disk, options, cluster_id, fresh, false).map_err(retryable_if_full)
    }

    /// Like [`Wal::open`], but creates a new store beside a damaged one. [`Recovered::damaged`] says so at each open,
    /// until [`Wal::give_up_damaged`].
    pub fn open_or_repair(
        disk: Arc<dyn Disk>,
        options: Options,
        cluster_id: &str,
        fresh: FreshIds,
    ) -> Result<(Wal, Recovered), WalError> {
        recovery::open(disk, options, cluster_id, fresh, true).map_err(retryable_if_full)
    }

    /// Moves each damaged store into a folder. Fails like [`Wal::write`].
    pub fn give_up_damaged(&mut self) -> Result<(), WalError> {
        self.check_poison()?;
        let result = self.parts.damaged.iter().try_for_each(stores::give_up).map_err(retryable_if_full_or_denied);
        self.poison_on_error(result)
    }

    pub(crate) fn assemble(parts: StoreState) -> Wal {
        Wal { parts, buffer: BytesMut::new(), last_batch_bytes: 0, full: None }
    }

    /// Makes the batch durable, in order. All its runs share one sync. A new term or vote takes another sync, and a new
    /// identity replaces the identity file.
    ///
    /// After [`WalError::Full`] the store still works. No part of the batch counts as durable, and the caller may try
    /// it again. Any other error poisons the store: every later call returns [`WalError::Poisoned`].
    pub fn write(&mut self, batch: &[Write]) -> Result<(), WalError> {
        self.check_poison()?;
        let result = self.write_batch(batch);
        self.poison_on_error(result)
    }

    /// Whether the newest data still needs the empty batch that [`Wal::idle`] writes after it.
    pub fn needs_idle_record(&self) -> bool {
        self.parts.needs_idle_record && self.parts.shared.poisoned.get().is_none()
    }

    /// Writes an empty batch after the newest data, unless one is already there. The caller does this after 100 ms
    /// without a write. Without space, nothing happens.
    ///
    /// Without a later record, recovery cannot distinguish damage to the last batch or vote from a torn write.
    pub fn idle(&mut self) -> Result<(), WalError> {
        self.check_poison()?;
        if !self.parts.needs_idle_record {
            return Ok(());
        }
        if mutant!(self.parts.directory.planted, IdleRecordSkipped) {
            return Ok(());
        }
        let result = self.append(&[Body::Empty], None);
        match self.poison_on_error(result) {
            Err(error) if error.is_retryable() => Ok(()),
            result => {
                self.parts.needs_idle_record = false;
                result
            }
        }
    }

    /// Once the current segment is half full, prepares the next one in small steps, so that no commit waits long. The
    /// caller does this after each write, and about every second while the disk is full. A full disk is no error. The
    /// disk counts as full until the whole segment fits, so each attempt then allocates all of it.
    pub fn prepare_segment(&mut self) -> Result<Space, WalError> {
        self.check_poison()?;
        let current = &self.parts.current;
        let bytes_past_half = current.used.saturating_sub(current.length / 2);
        let length = segment::length(current.number + 1, self.parts.options.segment_bytes);
        let prepared_bytes = self.parts.next.as_ref().map_or(0, |next| next.length);
        if self.full.is_some() {
            // Each attempt fills the disk for other programs, so skip the hopeless ones. A spare needs no space.
            if !self.parts.spares.is_empty() || self.parts.directory.may_have_room(length) {
                let result = self.extend_next(length);
                self.poison_on_error(result)?;
            }
        } else if bytes_past_half > 0 && prepared_bytes < length {
            // The next segment must be ready when the current one is full, even if it is longer.
            // So half a segment of writes must be enough to prepare it.
            let prepared_per_written_byte = (2 * length).div_ceil(current.length);
            let goal =
                length.min((prepared_per_written_byte * bytes_past_half).max(prepared_bytes + PREPARE_BYTES_MIN));
            let result = self.extend_next(goal);
            self.poison_on_error(result)?;
        }
        Ok(self.space())
    }

    /// Whether the log may grow. The answer dates from the last write or [`Wal::prepare_segment`].
    pub fn space(&self) -> Space {
        let bytes = self.log_bytes();
        // The limit grows with the snapshots, because the log is kept back to the older of two.
        let bytes_max = self.parts.options.log_bytes_max.max(LOG_PER_SNAPSHOT * self.parts.kept.largest());
        if let Some(why) = &self.full {
            Space::Full { why: why.clone() }
        } else if bytes >= bytes_max {
            sometimes(Situation::LogAtItsLimit);
            let path = self.parts.directory.path();
            Space::Full {
                why: format!(
                    "the log in {path} has reached its limit: {bytes} of {bytes_max} bytes, and shrinks only after a \
                     snapshot succeeds"
                ),
            }
        } else {
            Space::Free
        }
    }

    fn log_bytes(&self) -> u64 {
        let closed: u64 = self.parts.closed.iter().map(|segment| segment.length).sum();
        closed + self.parts.current.used
    }

    pub fn stored(&self) -> Stored {
        Stored { log: StoredLog::new(&self.parts.log, self.log_bytes()), snapshot: self.parts.kept.newest() }
    }

    pub fn reader(&self) -> WalReader {
        WalReader::new(self.parts.identity.store, self.parts.shared.clone())
    }

    pub fn snapshots(&self) -> Snapshots {
        Snapshots::new(&self.parts.directory, self.parts.identity.store, self.parts.newest_snapshot.clone())
    }

    /// Keeps a snapshot that was written through [`Wal::snapshots`]. If it cannot be completed, only the snapshot is
    /// lost. After that, this call fails like [`Wal::write`].
    pub fn keep_snapshot(&mut self, baseline: &Baseline) -> Result<(), WalError> {
        self.check_poison()?;
        let newest = self.parts.newest_snapshot.clone();
        // The apply thread must not begin a snapshot with the same name while this one is renamed.
        let _names = newest.lock_names();
        snapshots::check_written(&self.parts.directory, self.parts.identity.store, baseline.last.index)
            .map_err(retryable_if_full)?;
        // The directory must have the snapshot's format version first, so that an older build refuses it.
        let raised = self.raise_format(self.snapshots().version_of_unfinished(baseline.last.index));
        self.poison_on_error(raised)?;
        let parts = &mut self.parts;
        // A snapshot whose last entry the log lacks comes from the leader, and replaces the log.
        let is_ahead = parts.log.term_at(baseline.last.index) != Some(baseline.last.term);
        let completed = snapshots::complete(&parts.directory, baseline, is_ahead);
        let completed =
            completed.inspect_err(|error| spare::make_room(&parts.directory, error)).map_err(retryable_if_full);
        if completed.as_ref().is_err_and(|error| !error.is_retryable()) {
            // After a failed sync, another one would succeed although the bytes are lost.
            let _ = snapshots::delete_incomplete(&parts.directory, baseline.last.index);
        }
        let file = completed?;
        let index = baseline.last.index;
        // `add` also deletes the snapshots up to the newest damaged one. Index 0 means that there is none.
        let damaged = parts.scrub.snapshot.as_ref().map_or(Index(0), |(damaged, _)| *damaged);
        let result = file
            .len()
            .and_then(|bytes| parts.kept.add(&parts.directory, index, bytes, damaged))
            .map_err(retryable_if_full_or_denied);
        if result.is_ok() {
            parts.scrub.snapshot.take_if(|(damaged, _)| *damaged <= index);
            parts.newest_snapshot.set(Some((index, file)));
        }
        if result.as_ref().is_err_and(is_missing) {
            // The apply thread has deleted it, because it has begun later ones.
            return result;
        }
        self.poison_on_error(result)
    }

    /// Frees the oldest segment if it only has entries up to `baseline`. Returns whether there is another such
    /// segment. Fails like [`Wal::write`].
    pub fn free_log(&mut self, baseline: &Baseline) -> Result<bool, WalError> {
        self.check_poison()?;
        // The node may have answered a reader's failure before the scrub has heard of it.
        let closed = self.close_damaged_segment();
        self.poison_on_error(closed)?;
        if self.parts.log.base() < baseline.last {
            self.parts.log.forget(baseline.clone());
        }
        if !self.parts.is_oldest_covered(baseline) {
            return Ok(false);
        }
        // Record the new beginning before a segment goes. The 0 declares no batch as void, because the log continues.
        let begun = snapshots::write_beginning(&self.parts.directory, baseline, 0);
        // On a full disk, the next snapshot may need the space.
        let wants_spare = self.full.is_none();
        let result = begun.and_then(|()| self.parts.free_oldest(wants_spare)).map_err(retryable_if_full_or_denied);
        self.poison_on_error(result)?;
        Ok(self.parts.is_oldest_covered(baseline))
    }

    /// Replaces the file of known peers. Fails like [`Wal::write`].
    pub fn remember_peers(&mut self, peers: &[KnownPeer]) -> Result<(), WalError> {
        self.check_poison()?;
        let result = peers::replace(&self.parts.directory, peers).map_err(retryable_if_full_or_denied);
        self.poison_on_error(result)
    }

    fn write_batch(&mut self, batch: &[Write]) -> Result<(), WalError> {
        let required_format = batch.iter().flat_map(|write| &write.runs).filter_map(format_raised_by).max();
        self.raise_format(required_format)?;
        let mut hard_state = None;
        let mut bodies = Vec::new();
        for write in batch {
            if write.group != GroupId::DEFAULT {
                return Err(WalError::Invariant(format!(
                    "a write for Raft group {}, which this build does not support",
                    write.group
                )));
            }
            if let Some(identity) = &write.identity {
                // Make the earlier parts of the batch durable before the identity.
                self.append(&bodies, hard_state.take())?;
                bodies.clear();
                self.adopt(identity).map_err(retryable_if_full_or_denied)?;
            }
            hard_state = write.hard_state.or(hard_state);
            if let Some(baseline) = &write.begins_after {
                // All earlier entries are void.
                bodies.clear();
                self.append(&[], hard_state.take())?;
                self.begin_after(baseline)?;
            }
            bodies.extend(write.runs.iter().map(Body::Splice));
        }
        self.append(&bodies, hard_state)
    }

    /// Raises the version of the store before it holds an entry or a snapshot that an older build would read wrongly.
    fn raise_format(&mut self, needed: Option<u32>) -> Result<(), WalError> {
        // The store must not refuse its own build. Apply halts at data that asks for more.
        if let Some(format) = needed.filter(|format| (self.parts.format + 1..=FORMAT_MAX).contains(format)) {
            self.replace_identity(&self.parts.identity, format).map_err(retryable_if_full_or_denied)?;
            self.parts.format = format;
        }
        Ok(())
    }

    /// Begins the log anew in a new segment, after a snapshot that the store has kept. If this stops half way, recovery
    /// does it again.
    pub(crate) fn begin_after(&mut self, baseline: &Baseline) -> Result<(), WalError> {
        let parts = &mut self.parts;
        // All batches so far belong to the old log, so `beginning` declares them void.
        snapshots::write_beginning(&parts.directory, baseline, parts.link.complete_batch())
            .map_err(retryable_if_full_or_denied)?;
        parts.log = LogSummary::new(baseline.clone());
        parts.shared.live.write().unwrap_or_else(PoisonError::into_inner).index.clear();
        // The new segment may need the space of the old ones, so none is kept as a spare (`false`).
        while !parts.closed.is_empty() {
            parts.free_oldest(false).map_err(retryable_if_full_or_denied)?;
        }
        self.close_segment()?;
        // The former current segment is closed now, and can go too.
        self.parts.free_oldest(false).map_err(retryable_if_full_or_denied)
    }

    /// Continues the log in the next segment, although the current one has room.
    pub(crate) fn close_segment(&mut self) -> Result<(), WalError> {
        let number = self.parts.current.number + 1;
        self.extend_next(segment::length(number, self.parts.options.segment_bytes))?;
        if let Some(reason) = &self.full {
            return Err(WalError::Full { directory: self.parts.directory.path(), reason: reason.clone() });
        }
        self.append_to(Destination::NextSegment, &[Body::Empty])
    }

    /// Like [`Wal::close_segment`], if the disk has room. Otherwise the current segment goes on taking writes.
    pub(crate) fn try_to_close_segment(&mut self) -> Result<(), WalError> {
        let length = segment::length(self.parts.current.number + 1, self.parts.options.segment_bytes);
        if self.parts.next.is_none() && self.parts.spares.is_empty() && !self.parts.directory.may_have_room(length) {
            return Ok(());
        }
        // A failed attempt must not mark the disk as full, because the current segment still has room.
        let full = self.full.clone();
        match self.close_segment() {
            Err(error) if error.is_retryable() => self.full = full,
            result => result?,
        }
        Ok(())
    }

    /// Replaces the identity. When the node becomes part of a cluster, its log starts after the first configuration.
    pub(crate) fn adopt(&mut self, identity: &Identity) -> Result<(), WalError> {
        let parts = &self.parts;
        if identity.store != parts.identity.store {
            return Err(WalError::Invariant(format!(
                "the identity to write belongs to another data directory (id {})",
                identity.store
            )));
        }
        // The initial log changes when the node joins a cluster.
        let initial_log = identity.phase.founding_log(GroupId::DEFAULT);
        let begins_anew = initial_log != parts.identity.phase.founding_log(GroupId::DEFAULT);
        if begins_anew && parts.log.last() != parts.log.base() {
            return Err(WalError::Invariant(
                "the node cannot join another cluster, because its log already has entries".to_owned(),
            ));
        }
        // Replace the file first. If there is no space for it, nothing else has changed.
        self.replace_identity(identity, parts.format)?;
        let parts = &mut self.parts;
        if begins_anew {
            parts.log = initial_log;
            parts.shared.live.write().unwrap_or_else(PoisonError::into_inner).index.clear();
        }
        parts.identity = identity.clone();
        Ok(())
    }

    pub(crate) fn write_identity(&mut self) -> Result<(), WalError> {
        self.replace_identity(&self.parts.identity, self.parts.format)
    }

    fn replace_identity(&self, identity: &Identity, format: u32) -> Result<(), WalError> {
        let parts = &self.parts;
        let file = IdentityFile {
            identity: identity.clone(),
            log_batch: parts.link.complete_batch(),
            hard_state_number: parts.hard_state.number(),
            format,
        };
        file.replace(&parts.directory)
    }

    /// If recovery found only the beginning of the last batch, ends that batch. So the next batch gets a new number.
    pub(crate) fn close_torn_batch(&mut self) -> Result<(), WalError> {
        if self.parts.link.complete || mutant!(self.parts.directory.planted, TornBatchNotClosed) {
            return Ok(());
        }
        self.append(&[Body::Empty], None)
    }

    /// Writes and syncs term and vote if they change, then the records.
    fn append(&mut self, bodies: &[Body<'_>], hard_state: Option<HardState>) -> Result<(), WalError> {
        if mutant!(self.parts.directory.planted, HardStateAfterRecords) && hard_state.is_some() && !bodies.is_empty() {
            self.append(bodies, None)?;
            return self.append(&[], hard_state);
        }
        // Find space first, so that nothing has changed if the disk is full.
        let size = bodies.iter().map(|body| record::size_of_record(body.len())).sum();
        let destination = if bodies.is_empty() { Destination::CurrentSegment } else { self.make_room(size)? };
        if let Some(state) = hard_state.filter(|state| *state != self.parts.hard_state.state()) {
            self.parts.hard_state.write(state, self.parts.link.complete_batch())?;
            self.parts.needs_idle_record = true;
        }
        if bodies.is_empty() { Ok(()) } else { self.append_to(destination, bodies) }
    }

    /// Writes and syncs one batch of records.
    fn append_to(&mut self, destination: Destination, bodies: &[Body<'_>]) -> Result<(), WalError> {
        let size: u64 = bodies.iter().map(|body| record::size_of_record(body.len())).sum();
        // If the batch begins a new segment, its first record describes the log before the batch.
        let before = Checkpoint::new(self.parts.hard_state.state(), &self.parts.log);
        for body in bodies {
            if let Body::Splice(run) = body {
                replay::splice(&mut self.parts.log, run).map_err(WalError::Invariant)?;
                self.parts.needs_idle_record = true;
            }
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.clear();
        buffer.reserve(size as usize + segment::HEADER_BYTES + segment::CHECKPOINT_BYTES_MAX as usize);
        let (mut writer, start) = self.batch_writer(destination, buffer, &before)?;
        let locations = self.lay_out(&mut writer, bodies)?;

        let current = &mut self.parts.current;
        current.file.write_all(&writer.buffer, start)?;
        current.file.sync()?;
        self.last_batch_bytes = size;
        current.used = start + writer.buffer.len() as u64;
        self.parts.link = ChainLink { crc: writer.last_crc(), batch: self.parts.link.next_batch(), complete: true };
        if writer.buffer.capacity() <= BUFFER_BYTES_MAX {
            self.buffer = writer.buffer;
        }
        let mut live = self.parts.shared.live.write().unwrap_or_else(PoisonError::into_inner);
        for location in locations {
            live.index.splice(location);
        }
        Ok(())
    }

    /// Returns a writer for the batch and the offset where the batch goes. Moves to the next segment if necessary.
    fn batch_writer(
        &mut self,
        destination: Destination,
        mut buffer: BytesMut,
        before: &Checkpoint,
    ) -> Result<(RecordWriter, u64), WalError> {
        let parts = &mut self.parts;
        let store = parts.identity.store;
        let link = parts.link;
        let hard_state_number = parts.hard_state.number();
        if destination == Destination::CurrentSegment {
            let start = parts.current.used;
            let number = parts.current.number;
            return Ok((RecordWriter::new(buffer, start, store, number, link, hard_state_number), start));
        }
        let Some(NextSegment { number, file, length }) = parts.next.take() else {
            return Err(WalError::Invariant("the next segment was not prepared".to_owned()));
        };
        let CurrentSegment { number: closed_number, length: closed_length, used, after, .. } = parts.current;
        parts.closed.push_back(ClosedSegment { number: closed_number, length: closed_length, used, after });
        parts.current = CurrentSegment { number, file, length, used: 0, after: before.last.index };
        segment::Header { store, use_number: number, number, length }.encode(&mut buffer);
        let mut writer = RecordWriter::new(buffer, 0, store, number, link, hard_state_number);
        // `false`: the batch continues after the checkpoint.
        writer.push(RecordKind::Checkpoint, false, |body| before.encode(body))?;
        Ok((writer, 0))
    }

    /// Encodes the records of a batch, and returns where their entries will be.
    fn lay_out(&self, writer: &mut RecordWriter, bodies: &[Body<'_>]) -> Result<Vec<Location>, WalError> {
        let segment = self.parts.current.number;
        let mut locations = Vec::with_capacity(bodies.len());
        for (at, body) in bodies.iter().enumerate() {
            let last = at + 1 == bodies.len();
            match body {
                Body::Splice(run) => {
                    let offset = writer.push(RecordKind::Splice, last, |body| run.encode(body))?;
                    let end = offset + record::size_of_record(run.encoded_len());
                    locations.push(Location { segment, offset, end, first: run.first(), last: run.last() });
                }
                Body::Empty => {
                    writer.push(RecordKind::Empty, last, |_| {})?;
                }
            }
        }
        Ok(locations)
    }

    /// Finds space for records of `size` bytes. Returns [`WalError::Full`] if there is no space for a new segment.
    fn make_room(&mut self, size: u64) -> Result<Destination, WalError> {
        let current = &self.parts.current;
        if size <= current.length.saturating_sub(current.used) {
            return Ok(Destination::CurrentSegment);
        }
        // A batch never spans segments. If it is larger than a segment, it gets a segment of its own size.
        let least = segment::HEADER_BYTES as u64 + segment::CHECKPOINT_BYTES_MAX + size;
        let usual = segment::length(current.number + 1, self.parts.options.segment_bytes);
        self.extend_next(usual.max(least.next_multiple_of(4096)))?;
        match &self.full {
            None => Ok(Destination::NextSegment),
            Some(reason) => Err(WalError::Full { directory: self.parts.directory.path(), reason: reason.clone() }),
        }
    }

    /// Fills the next segment with zeros until it has `goal` bytes. If the disk is full or the directory takes no new
    /// file, removes the file and stores the reason in `full`.
    fn extend_next(&mut self, goal: u64) -> Result<(), WalError> {
        let claimed = self.allocate_next(goal);
        sometimes_if(claimed.as_ref().is_err_and(lacks_descriptor), Situation::NoDescriptorForSegment);
        let has_no_file = claimed.as_ref().is_err_and(is_forbidden);
        match claimed.map_err(retryable_if_full_or_denied) {
            Err(WalError::Full { reason, .. }) => {
                self.full = Some(reason);
                let number = self.parts.current.number + 1;
                self.parts.next = None;
                self.parts.shared.live.write().unwrap_or_else(PoisonError::into_inner).files.remove(&number);
                // Without the permission, no file was created, and a removal would fail too.
                if has_no_file { Ok(()) } else { self.parts.directory.remove_if_exists(&segment::name(number)) }
            }
            Ok(()) => {
                self.full = None;
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Creates the next segment if necessary, and allocates and syncs its first `goal` bytes.
    fn allocate_next(&mut self, goal: u64) -> Result<(), WalError> {
        let parts = &mut self.parts;
        let is_new = parts.next.is_none();
        let NextSegment { number, file, length } = parts.next.take().map_or_else(|| parts.begin_next(), Ok)?;
        // `allocate` only reserves the space, and `clear` writes zeros; see `LARGE_BATCH_BYTES`.
        if self.last_batch_bytes >= LARGE_BATCH_BYTES {
            file.allocate(length, goal)?;
        } else {
            file.clear(length, goal)?;
        }
        if is_new {
            if !mutant!(parts.directory.planted, SegmentNameNotSynced) {
                parts.directory.sync()?;
            }
            parts.shared.live.write().unwrap_or_else(PoisonError::into_inner).files.insert(number, file.clone());
        }
        parts.next = Some(NextSegment { number, file, length: length.max(goal) });
        Ok(())
    }

    pub(crate) fn check_poison(&self) -> Result<(), WalError> {
        match self.parts.shared.poisoned.get() {
            Some(reason) => Err(WalError::Poisoned { reason: reason.clone() }),
            None => Ok(()),
        }
    }

    pub(crate) fn poison_on_error<T>(&mut self, result: Result<T, WalError>) -> Result<T, WalError> {
        if let Err(error) = &result
            && !error.is_retryable()
        {
            // Only the first reason is kept.
            let _ = self.parts.shared.poisoned.set(error.to_string());
        }
        result
    }
}

impl Body<'_> {
    fn len(&self) -> usize {
        match self {
            Body::Splice(run) => run.encoded_len(),
            Body::Empty => 0,
        }
    }
}
