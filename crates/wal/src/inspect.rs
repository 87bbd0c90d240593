//! Inspects the data directory of a stopped node, for the command-line tool. It reads and verifies all files as a start
//! would, but changes nothing. A *store* is one set of a node's files; a directory has several only during a repair.
//!
//! The log consists of *segments* (files) of *records*. The records of one fsync form a *batch*.

use std::sync::Arc;

use slimcluster_core::log::storage::{Identity, KnownPeer, LogSummary};
use slimcluster_core::{HardState, Run};

use crate::directory::Directory;
use crate::error::WalError;
use crate::record::RecordKind;
use crate::snapshots::SnapshotSummary;
use crate::states::{self, StateOnDisk};
use crate::stores::Stores;
use crate::{Disk, hard_state, identity, recovery, segment, snapshots};

/// A valid part of the store. The parts are shown in the order of reading.
#[derive(Clone, Copy, Debug)]
pub enum Seen<'a> {
    Identity(&'a Identity),
    HardState {
        state: HardState,
        /// The number of the write that produced this state.
        number: u64,
    },
    Record {
        segment: u64,
        offset: u64,
        /// The size of the record, header and padding included.
        bytes: u64,
        batch: u64,
        ends_batch: bool,
        kind: RecordKind,
        /// The log entries, if the record has any ([`RecordKind::Splice`]).
        run: Option<&'a Run>,
    },
}

#[derive(Clone, Debug)]
pub struct Inspection {
    pub identity: Identity,
    pub log: LogSummary,
    /// The oldest comes first.
    pub snapshots: Vec<SnapshotSummary>,
    pub segments: Vec<SegmentSummary>,
    /// Whether the log ends with a torn write, which the next open will cut. That batch was never acknowledged.
    /// A torn write without its first sector is not reported, because it looks like the old bytes of a reused file.
    pub has_torn_tail: bool,
    pub peers: Vec<KnownPeer>,
    /// The states of the machines on disk, or why they cannot be examined.
    pub states: Result<Vec<StateOnDisk>, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentSummary {
    pub name: String,
    pub length: u64,
    /// The end of the last record; 0 for a segment that is only prepared.
    pub used: u64,
}

/// Reads and verifies a whole store without changing it, and shows each valid part to `visit`.
///
/// Fails at the first damage, after showing everything before it. Returns [`WalError::InUse`] if the store is in use.
pub fn inspect(disk: Arc<dyn Disk>, visit: &mut dyn FnMut(Seen<'_>)) -> Result<Inspection, WalError> {
    // Without any store, `next` is the empty place for one, and inspecting it gives the right error.
    let Stores { in_use, next, .. } = Stores::lock(disk)?;
    inspect_store(in_use.first().unwrap_or(&next), visit)
}

/// Like [`inspect`], for the store that a node would use. During a repair, that is the one beside the damaged store.
pub fn inspect_usable(disk: Arc<dyn Disk>) -> Result<Inspection, WalError> {
    in_usable_store(disk, |store| inspect_store(store, &mut |_| {}))
}

/// Calls `read` for each store, the oldest first, until one is not damaged.
pub(crate) fn in_usable_store<T>(
    disk: Arc<dyn Disk>,
    read: fn(&Directory) -> Result<T, WalError>,
) -> Result<T, WalError> {
    let Stores { in_use, next, .. } = Stores::lock(disk)?;
    let mut result = Err(WalError::NoStore { directory: next.path() });
    for store in &in_use {
        result = read(store);
        if !matches!(result, Err(WalError::Damaged(_))) {
            break;
        }
    }
    result
}

/// The names of the store's files. Fails if the directory holds no store.
pub(crate) fn files_of_store(directory: &Directory) -> Result<Vec<String>, WalError> {
    let names = directory.list()?;
    let is_ours =
        |name: &String| segment::number(name).is_some() || [identity::NAME, hard_state::NAME].contains(&name.as_str());
    if !names.iter().any(is_ours) {
        return Err(WalError::NoStore { directory: directory.path() });
    }
    Ok(names)
}

pub(crate) fn inspect_store(directory: &Directory, visit: &mut dyn FnMut(Seen<'_>)) -> Result<Inspection, WalError> {
    let names = files_of_store(directory)?;
    // The number of each segment, and the offset after its last record.
    let mut ends: Vec<(u64, u64)> = Vec::new();
    // The 0 is the limit for entries that are kept in memory. An inspection needs none.
    let found = recovery::find(directory, &names, 0, &mut |seen| {
        if let Seen::Record { segment, offset, bytes, .. } = seen {
            match ends.last_mut() {
                Some((last, end)) if *last == segment => *end = offset + bytes,
                _ => ends.push((segment, offset + bytes)),
            }
        }
        visit(seen);
    })?;
    let segments = found.segments.iter().map(|segment| SegmentSummary {
        name: directory.full(segment.file.name()),
        length: segment.length,
        used: ends.iter().find(|(number, _)| *number == segment.number).map_or(0, |(_, end)| *end),
    });
    Ok(Inspection {
        states: states::examine(directory, &names, &found),
        log: found.replay.log,
        snapshots: snapshots::examine(directory, found.identity.identity.store, &names)?,
        segments: segments.collect(),
        // The log is also torn if its last valid record does not end its batch.
        has_torn_tail: found.end.is_torn || !found.end.link.complete,
        peers: found.peers.unwrap_or_default(),
        identity: found.identity.identity,
    })
}
