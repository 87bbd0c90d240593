//! Crash recovery: opens the *store* (the files with a node's identity, log and snapshots) that an earlier process
//! left, or creates a new one.
//!
//! # Opening a directory
//!
//! At each start, the node performs crash recovery in these steps:
//!
//! 1. Lock the directory. Drop each file from the page cache before reading it, so that the checks see what is on disk.
//! 2. If `identity` is missing although other files hold data, report damage. If no file holds data, create the store:
//!    remove the remains of an interrupted creation, write and fsync `hardstate` and segment 1, fsync the directory,
//!    and write `identity` last.
//! 3. Read `identity`, and reject a directory that belongs to another cluster. Read `hardstate` and `beginning`.
//! 4. Read the log from its oldest segment on, up to the first record that fails to verify or link (see `scan.rs`).
//! 5. Decide whether the log ends in a torn write or in damage. It is damaged if a record of a later batch verifies
//!    anywhere after the end (see `scan.rs`).
//! 6. Report damage in these cases, too:
//!    * The log ends before the batch that `log_batch` names in `identity` or `hardstate`.
//!    * The current slot of `hardstate` has a lower write number than a log record or `identity` names, or neither slot
//!      is valid.
//!    * A record verifies but contradicts the log before it: a gap in the indices, a lower term, a broken hash chain,
//!      or a checkpoint record that does not match.
//!    * A segment belongs to another store, has the wrong file name, or is shorter than when it was created.
//!    * A segment contains data, although the log ends more than one segment before it.
//! 7. Overwrite any non-zero bytes after the end of the log with zeros, in the last segment and the next one. A reused
//!    file is full of old bytes, so fsync after every 4 MiB: one large fsync would delay all other fsyncs on the disk.
//!    Remove any other empty segments, and the spares.
//! 8. Fsync every remaining file and the directory, because the data may have been only in the page cache: the earlier
//!    process may have ended before its fsync.
//! 9. If the last record did not end its batch, write an empty record that ends the batch.
//! 10. Replace `identity`, with the generation raised by one. Only then return the recovered data to the node.
//!
//! Nothing in an existing store changes before step 7, so a damaged store stays as it was found. [`find`] reads and
//! verifies everything (steps 3 to 6). [`take_over`] then performs the remaining steps, and starts the writer. To
//! repair damage, [`open`] creates a new store beside the damaged one (see `stores.rs`).
//!
//! In the code, a *torn tail* is the rest of a write that a crash interrupted. A *baseline* is the log position of a
//! snapshot, and the file `beginning` has the baseline after which a compacted log starts. A node's *phase* says how
//! far it has come in forming or joining a cluster.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::BytesMut;
use slimcluster_core::base::situations::{Situation, sometimes, sometimes_if};
use slimcluster_core::log::format::FORMAT_FIRST;
use slimcluster_core::log::storage::{Baseline, Damaged, Identity, KnownPeer, LogSummary, Phase, Recovered};
use slimcluster_core::{Generation, GroupId, HardState};

use crate::directory::Directory;
use crate::error::WalError;
use crate::hard_state::{self, HardStateFile};
use crate::identity::{self, IdentityFile};
use crate::inspect::Seen;
use crate::mutants::mutant;
use crate::options::{FreshIds, Options};
use crate::reader::{LiveSegments, Shared};
use crate::record::{ChainLink, RecordKind, RecordWriter};
use crate::replay::Replay;
use crate::scan::{self, LogEnd, SegmentFile};
use crate::segment::{self, Checkpoint};
use crate::snapshots::{Beginning, NewestSnapshot, SnapshotFile};
use crate::stores::{self, DAMAGED_MAX, Stores};
use crate::wal::{ClosedSegment, CurrentSegment, NextSegment, StoreState, Wal};
use crate::{Disk, peers, snapshots, spare};

/// Room for a header, a checkpoint and some records.
const SEGMENT_BYTES_MIN: u64 = 4096;

/// See [`Wal::open`] and, with `repairs`, [`Wal::open_or_repair`]. `fresh` has the random ids for a new store.
pub(crate) fn open(
    disk: Arc<dyn Disk>,
    options: Options,
    cluster_id: &str,
    fresh: FreshIds,
    repairs: bool,
) -> Result<(Wal, Recovered), WalError> {
    if options.segment_bytes < SEGMENT_BYTES_MIN {
        let bytes = options.segment_bytes;
        return Err(WalError::Invariant(format!("segments of {bytes} bytes, the least is {SEGMENT_BYTES_MIN}")));
    }
    let directory = Directory::new(disk, options.planted());
    directory.lock()?;
    let Stores { in_use, half_given_up, next: new_store } = Stores::of(&directory)?;
    let mut damaged = Vec::new();
    let mut reported = Vec::new();
    let mut phase = Phase::Fresh;
    let mut stores = in_use.into_iter();
    let mut store = stores.next().unwrap_or_else(|| new_store.clone());
    // Use the oldest store that is not damaged. If there is none, a repair creates a new one.
    let found = loop {
        let damage = match find_or_create(&store, &options, cluster_id, fresh, phase) {
            Err(WalError::Damaged(damage)) => damage,
            found => break found?,
        };
        // If even the new store is damaged, no further one is created.
        let may_create = repairs && store.store != new_store.store;
        let beside = stores.next().or_else(|| may_create.then(|| new_store.clone()));
        let Some(beside) = beside else { return Err(WalError::Damaged(damage)) };
        if damaged.len() >= DAMAGED_MAX {
            return Err(WalError::DamagedAgain(damage));
        }
        // A new store is about to replace the damaged one. The damage must be durable first, or a power loss could make
        // the old store look sound again.
        if beside.store == new_store.store {
            stores::sync_damaged_store(&store)?;
        }
        let report;
        // A node that knew its cluster may only join that one again, so the new store begins in that phase.
        (report, phase) = stores::describe(&store, &damage);
        reported.push(report);
        damaged.push(std::mem::replace(&mut store, beside));
    };
    // Finish moving the stores that an earlier process had begun to set aside.
    half_given_up.iter().try_for_each(stores::give_up)?;
    let (wal, mut recovered) = take_over(store, options, found, damaged)?;
    recovered.damaged.extend(reported);
    Ok((wal, recovered))
}

/// A new store begins in `phase`.
fn find_or_create(
    directory: &Directory,
    options: &Options,
    cluster_id: &str,
    fresh: FreshIds,
    phase: Phase,
) -> Result<StoreContents, WalError> {
    let names = directory.list()?;
    if !names.iter().any(|name| name == identity::NAME) {
        create(directory, options, cluster_id, fresh, phase, &names)?;
    }
    // Look at this first, because the store of another cluster must not be repaired.
    let found = IdentityFile::read(directory)?.identity.cluster_id;
    if found != cluster_id {
        return Err(WalError::OtherCluster { directory: directory.path(), found, expected: cluster_id.to_owned() });
    }
    find(directory, &directory.list()?, options.tail_bytes_max, &mut |_| {})
}

/// The verified contents of a store.
pub(crate) struct StoreContents {
    pub identity: IdentityFile,
    pub hard_state: HardStateFile,
    pub segments: Vec<SegmentFile>,
    pub replay: Replay,
    pub end: LogEnd,
    /// The newest valid snapshot is last, the previous one before it.
    pub snapshots: Vec<SnapshotFile>,
    /// A crash has interrupted the installation of a snapshot from the leader. The log must be discarded, and start
    /// again after that snapshot.
    pub begins_anew: bool,
    /// `None` if the file is missing or damaged.
    pub peers: Option<Vec<KnownPeer>>,
    /// The damaged files that the store can do without.
    pub skipped: Vec<String>,
}

/// Reads and verifies the whole store without changing it. `visit` sees each valid part as it is read.
pub(crate) fn find(
    directory: &Directory,
    names: &[String],
    tail_bytes_max: usize,
    visit: &mut dyn FnMut(Seen<'_>),
) -> Result<StoreContents, WalError> {
    if !names.iter().any(|name| name == identity::NAME) {
        return Err(directory.damaged(identity::NAME, 0, "the file is missing"));
    }
    let identity = IdentityFile::read(directory)?;
    visit(Seen::Identity(&identity.identity));
    let store = identity.identity.store;
    if !names.iter().any(|name| name == hard_state::NAME) {
        return Err(directory.damaged(hard_state::NAME, 0, "the file of term and vote is missing"));
    }
    let hard_state = HardStateFile::open(directory, store)?;
    visit(Seen::HardState { state: hard_state.state(), number: hard_state.number() });
    let peers = peers::read(directory)?;
    let segments = scan::segments(directory, names)?;
    let beginning = snapshots::read_beginning(directory, names)?;
    let is_whole = beginning.is_none();
    if is_whole && segments.first().is_some_and(|segment| segment.number != 1) {
        return Err(directory.damaged(&segment::name(1), 0, "the head of the log is missing"));
    }
    // A log that was never compacted starts after the cluster's first configuration. The batches up to `void_batch`
    // belong to a log that a snapshot of the leader has replaced.
    let (log, void_batch) = match beginning {
        None => (identity.identity.phase.founding_log(GroupId::DEFAULT), 0),
        Some(Beginning { baseline, void_batch }) => {
            sometimes(Situation::LogWithoutItsBeginning);
            (LogSummary::new(baseline), void_batch)
        }
    };
    let mut replay = Replay::new(log, is_whole, tail_bytes_max);
    let end = scan::log(directory, store, &segments, &mut |record| {
        replay.record(&record)?;
        let header = &record.header;
        visit(Seen::Record {
            segment: record.segment,
            offset: header.offset,
            bytes: header.end() - header.offset,
            batch: header.batch,
            ends_batch: header.is_last(),
            kind: record.kind,
            // `replay` has just decoded this record. Its newest run has the entries of the record after the baseline.
            run: if record.kind == RecordKind::Splice { replay.tail.last() } else { None },
        });
        Ok(())
    })?;
    // `identity` and `hardstate` name the last log batch that was synced before them. If the log ends earlier, it has
    // lost data. In the same way, `identity` and the log name the last write to `hardstate`.
    let ignored = mutant!(directory.planted, SyncedBatchIgnored);
    let log_batch = if ignored { 0 } else { hard_state.log_batch().max(identity.log_batch) };
    if end.link.complete_batch() < log_batch {
        let name = segments.get(end.at).map_or("", |segment| segment.file.name());
        let what = format!("the log ends with batch {}, but batch {log_batch} was synced", end.link.complete_batch());
        return Err(directory.damaged(name, end.offset, what));
    }
    let number = replay.hard_state_number.max(identity.hard_state_number);
    if hard_state.number() < number {
        let what = format!(
            "the term and vote are outdated: the file has update {}, but update {number} was synced",
            hard_state.number()
        );
        return Err(hard_state.file().damaged(0, what));
    }
    let mut skipped = Vec::new();
    let mut snapshots = snapshots::newest(directory, store, names, &mut skipped)?;
    let log_has_last_entry_of =
        |baseline: &Baseline| replay.log.term_at(baseline.last.index) == Some(baseline.last.term);
    // A snapshot from the leader replaces the whole log. A crash may have come between keeping that snapshot and
    // discarding the old log. Then `beginning` already declares the old batches void, or the snapshot is marked as
    // ahead of a log that still lacks its last entry.
    let base = replay.log.base();
    let is_void = !replay.continues_baseline && end.link.complete_batch() <= void_batch;
    let begins_after = snapshots.pop_if(|SnapshotFile { baseline, is_ahead, .. }| {
        if is_void {
            baseline.last >= base
        } else {
            *is_ahead && baseline.last.index > base.index && !log_has_last_entry_of(baseline)
        }
    });
    if let Some(newest) = begins_after {
        sometimes(Situation::DiedBeforeTheLogBegan);
        return Ok(StoreContents {
            identity,
            hard_state,
            segments,
            replay,
            end,
            snapshots: vec![newest],
            begins_anew: true,
            peers,
            skipped,
        });
    }
    if !replay.continues_baseline {
        let what = format!("the log does not continue {}, where it should begin", replay.log.base());
        return Err(directory.damaged(segments.first().map_or("", |segment| segment.file.name()), 0, what));
    }
    let last = snapshots.last().map(|newest| newest.baseline.last);
    // The log was compacted, so a valid snapshot must cover the deleted entries.
    if last.is_none_or(|last| last.index < replay.log.base().index) && !is_whole {
        // Find the damaged snapshots for the message, the newest first.
        let examined = snapshots::examine(directory, store, names)?;
        let mut damaged = examined.iter().rev().filter_map(|kept| Some((&*kept.name, *kept.baseline.as_ref().err()?)));
        let (name, offset) = damaged.next().unwrap_or(("snapshot-*", 0));
        let mut what: String = damaged.map(|(name, at)| format!("{name} is damaged at offset {at}, too; ")).collect();
        if examined.is_empty() {
            what += "the file is missing; ";
        }
        what += &format!(
            "the log does not reach back to a sound snapshot, so the state up to entry {} is lost",
            base.index
        );
        return Err(directory.damaged(name, offset, what));
    }
    // A snapshot is complete only after the log was synced up to its last entry.
    if let Some(last) = last.filter(|last| replay.log.term_at(last.index) != Some(last.term)) {
        let name = segments.get(end.at).map_or("", |segment| segment.file.name());
        let what = format!("the log ends with {}, but a snapshot covers it up to {last}", replay.log.last());
        return Err(directory.damaged(name, end.offset, what));
    }
    // After a snapshot of another node, the log does not reach back to the snapshot before.
    snapshots.retain(|kept| log_has_last_entry_of(&kept.baseline));
    Ok(StoreContents { identity, hard_state, segments, replay, end, snapshots, begins_anew: false, peers, skipped })
}

/// Cuts a torn tail, syncs all files that were found, and raises the generation (the number of this process start).
fn take_over(
    directory: Directory,
    options: Options,
    found: StoreContents,
    damaged: Vec<Directory>,
) -> Result<(Wal, Recovered), WalError> {
    let StoreContents { mut identity, hard_state, segments, replay, end, snapshots, begins_anew, peers, mut skipped } =
        found;
    // Keep the segments up to the end of the log, and the prepared one after them. Zero all bytes after the end, so
    // that a later recovery cannot mistake them for records.
    let mut kept: Vec<&SegmentFile> = Vec::new();
    let mut live = LiveSegments { index: replay.index, files: Default::default() };
    let mut current = None;
    let mut next = None;
    let mut closed = VecDeque::new();
    for (at, segment) in segments.iter().enumerate() {
        let file = &segment.file;
        let from = if at == end.at { end.offset } else { 0 };
        if end.segments_with_excess_bytes.contains(&at) && !mutant!(directory.planted, TornTailKept) {
            sometimes_if(end.is_torn && at > end.at, Situation::TornSegmentBoundary);
            sometimes_if(end.is_torn && at <= end.at, Situation::TornTailCut);
            file.clear(from, segment.length)?;
        }
        let number = segment.number;
        let length = segment.length;
        let last_entry_before = replay.ends.get(&number).copied().unwrap_or_default();
        if at < end.at {
            let used = replay.used.get(&number).copied().unwrap_or_default();
            closed.push_back(ClosedSegment { number, length, used, after: last_entry_before });
        } else if at == end.at {
            current =
                Some(CurrentSegment { number, file: file.clone(), length, used: end.offset, after: last_entry_before });
        } else if current.as_ref().is_some_and(|current| current.number + 1 == segment.number) {
            next = Some(NextSegment { number: segment.number, file: file.clone(), length });
        } else {
            directory.remove(file.name())?;
            continue;
        }
        live.files.insert(segment.number, file.clone());
        kept.push(segment);
    }
    let Some(current) = current else {
        return Err(WalError::Invariant("the log ends in no segment".to_owned()));
    };
    let names = directory.list()?;
    snapshots::delete_unfinished(&directory, &names)?;
    // Delete the files that were kept for reuse as segments. The writer starts without any.
    for name in names.iter().filter(|name| spare::NAMES.contains(&name.as_str())) {
        directory.remove(name)?;
    }
    if !mutant!(directory.planted, RecoverySyncSkipped) {
        hard_state.file().sync()?;
        for segment in kept {
            segment.file.sync()?;
        }
        directory.sync()?;
    }

    identity.identity.generation = identity.identity.generation.next();
    let newest = snapshots.last().map(|kept| (kept.baseline.last.index, kept.file.clone()));
    let snapshots = snapshots.into_iter().map(|kept| kept.baseline).collect();
    skipped.extend(names.iter().find(|name| *name == peers::NAME && peers.is_none()).cloned());
    let skipped = skipped
        .iter()
        .map(|name| Damaged::File { reason: format!("{}/{} cannot be read", directory.path(), directory.full(name)) });
    let mut recovered = Recovered {
        identity: identity.identity.clone(),
        hard_state: hard_state.state(),
        log: replay.log.clone(),
        tail: replay.tail.into_runs(),
        snapshots,
        // Without a usable list of peers, take that of a damaged store, so that the node finds its cluster for the
        // repair.
        peers: peers.or_else(|| damaged.iter().rev().find_map(|store| peers::read(store).ok()?)).unwrap_or_default(),
        damaged: skipped.collect(),
    };
    let kept = snapshots::KeptSnapshots::found(&directory, &names, recovered.snapshots.last())?;
    let newest_snapshot = NewestSnapshot::default();
    newest_snapshot.set(newest);
    let shared = Shared { live: live.into(), ..Shared::default() };
    let mut wal = Wal::assemble(StoreState {
        directory,
        damaged,
        options,
        identity: identity.identity,
        format: identity.format,
        hard_state,
        log: replay.log,
        link: end.link,
        current,
        next,
        spares: spare::Spares::default(),
        closed,
        shared: Arc::new(shared),
        kept,
        newest_snapshot,
        needs_idle_record: !replay.ends_empty,
        scrub: Default::default(),
    });
    // If the crash has left only a part of the last batch, an empty record ends that batch.
    wal.close_torn_batch()?;
    // Finish the installation of the leader's snapshot, which the crash has interrupted.
    if begins_anew && let Some(newest) = recovered.snapshots.last() {
        wal.begin_after(newest)?;
        recovered.log = LogSummary::new(newest.clone());
        recovered.tail = Vec::new();
    }
    // This makes the raised generation durable.
    wal.write_identity()?;
    Ok((wal, recovered))
}

/// Creates a new store. The identity is written last. So if it exists, everything else exists too.
fn create(
    directory: &Directory,
    options: &Options,
    cluster_id: &str,
    fresh: FreshIds,
    phase: Phase,
    names: &[String],
) -> Result<(), WalError> {
    remove_unfinished(directory, names)?;
    let hard_state = HardStateFile::create(directory, fresh.store)?;

    let number = 1;
    let length = segment::length(1, options.segment_bytes);
    let first = directory.create(&segment::name(number))?;
    first.write_zeros(0, length)?;
    let header = segment::Header { store: fresh.store, use_number: number, number, length };
    let mut buffer = BytesMut::new();
    header.encode(&mut buffer);
    let checkpoint = Checkpoint::new(HardState::default(), &LogSummary::default());
    let mut writer = RecordWriter::new(buffer, 0, fresh.store, number, ChainLink::START, hard_state.number());
    // `true`: the checkpoint is the last record of batch 1.
    writer.push(RecordKind::Checkpoint, true, |body| checkpoint.encode(body))?;
    first.write_all(&writer.buffer, 0)?;
    first.sync()?;
    directory.sync()?;

    let identity = Identity {
        node: fresh.node,
        store: fresh.store,
        cluster_id: cluster_id.to_owned(),
        generation: Generation(0),
        phase,
        abandoned: Vec::new(),
    };
    // The creation has written batch 1 of the log, and write 1 of `hardstate`.
    IdentityFile { identity, log_batch: 1, hard_state_number: 1, format: FORMAT_FIRST }.replace(directory)
}

/// Removes the files that a crash during [`create`] left.
fn remove_unfinished(directory: &Directory, names: &[String]) -> Result<(), WalError> {
    check_unfinished(directory, names)?;
    let unfinished = names.iter().filter(|name| segment::number(name).is_some() || *name == hard_state::NAME);
    for name in unfinished {
        directory.remove(name)?;
    }
    directory.sync()
}

/// Examines a store without an identity. Fails if a file holds data from after the creation, because the store has then
/// lost its identity.
pub(crate) fn check_unfinished(directory: &Directory, names: &[String]) -> Result<(), WalError> {
    let lost = |name: &str| {
        directory.damaged(identity::NAME, 0, format!("the identity is missing, but {name} holds data of a store"))
    };
    for segment in scan::segments(directory, names)? {
        // The creation writes only one record: the checkpoint in batch 1 of segment 1.
        let mut is_data = |header: &crate::record::Header| {
            header.batch > 1 || header.kind != RecordKind::Checkpoint as u8 || segment.number != 1
        };
        if scan::search(&segment, 0, &mut is_data)?.found.is_some() {
            return Err(lost(segment.file.name()));
        }
    }
    let has_hard_state = names.iter().any(|name| name == hard_state::NAME);
    if has_hard_state && !HardStateFile::is_untouched(directory)? {
        return Err(lost(hard_state::NAME));
    }
    if let Some(name) = names.iter().find(|name| snapshots::index(name).is_some()) {
        return Err(lost(name));
    }
    Ok(())
}
