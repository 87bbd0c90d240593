//! Read-only access to the newest snapshot and the log of a stopped node, for a tool that replays them.

use std::sync::Arc;

use slimcluster_core::Index;
use slimcluster_core::log::storage::Baseline;

use crate::directory::Directory;
use crate::inspect::{files_of_store, in_usable_store};
use crate::reader::{LiveSegments, Shared};
use crate::snapshots::NewestSnapshot;
use crate::{Disk, Snapshots, StateOnDisk, WalError, WalReader, recovery, states};

/// The directory stays locked until this value is dropped.
pub struct History {
    /// Where a replay starts: the log position of the newest snapshot, or the start of the log if there is none.
    pub baseline: Baseline,
    /// The end of the log. A store (the files of a node) does not know whether its last entries are committed.
    pub last: Index,
    pub snapshots: Snapshots,
    pub reader: WalReader,
    /// Whether the files of each on-disk state machine agree with the log, or why they cannot be examined.
    pub states: Result<Vec<StateOnDisk>, String>,
    /// Holds the lock.
    _directory: Directory,
}

impl History {
    /// Verifies the store that a node would use. Fails like [`inspect_usable`](crate::inspect_usable).
    pub fn open(disk: Arc<dyn Disk>) -> Result<History, WalError> {
        in_usable_store(disk, History::of)
    }

    fn of(directory: &Directory) -> Result<History, WalError> {
        let names = files_of_store(directory)?;
        // Verify all files as a start would, but keep no entries in memory, and change nothing.
        let found = recovery::find(directory, &names, 0, &mut |_| {})?;
        let store = found.identity.identity.store;
        let states = states::examine(directory, &names, &found);
        let baseline = found.snapshots.last().map_or(found.replay.log.baseline(), |kept| &kept.baseline).clone();
        // After a crash during the installation of the leader's snapshot, the old log no longer counts.
        let last = if found.begins_anew { baseline.last } else { found.replay.log.last() };
        let files = found.segments.iter().map(|segment| (segment.number, segment.file.clone())).collect();
        let shared = Shared { live: LiveSegments { index: found.replay.index, files }.into(), ..Shared::default() };
        Ok(History {
            baseline,
            last: last.index,
            snapshots: Snapshots::new(directory, store, NewestSnapshot::default()),
            reader: WalReader::new(store, Arc::new(shared)),
            states,
            _directory: directory.clone(),
        })
    }
}
