//! Recycles log files. A *spare* is the file of a freed segment (one file of the log), which is renamed to become a
//! later segment. That saves filling a new file with zeros.
//!
//! When snapshots make old segments unnecessary, the store keeps three of their files as spares, or one if less than
//! 1 GiB is free. Their names are `spare-segment`, `spare-segment-2` and `spare-segment-3`. The store can always do
//! without them. So any thread that finds the disk full deletes the spares, and so does each start.
//!
//! To turn a spare into the next segment, the store overwrites its first 64 bytes with zeros, fsyncs it, renames it,
//! and fsyncs the directory. The old records stay in the file. They have a different use number and lower batch
//! numbers, so they count neither as entries nor as damage. A user's command among the old bytes could imitate a valid
//! record only if its sender knew the random store id, which no network message contains.

use slimcluster_core::base::situations::{Situation, sometimes};

use crate::directory::{Directory, StoreFile};
use crate::error::WalError;
use crate::error_kinds::{is_missing, lacks_space};
use crate::segment;

/// The file names of the spares. Three are enough, because a snapshot frees up to three segments, unless the state is
/// very large.
pub(crate) const NAMES: [&str; 3] = ["spare-segment", "spare-segment-2", "spare-segment-3"];
/// With less free space, only one spare stays. A database on the same disk cannot delete the spares.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// The names of the spares that were kept. A full disk may have deleted their files since.
#[derive(Default)]
pub(crate) struct Spares(Vec<&'static str>);

impl Spares {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Makes a segment a spare. Removes it if there are enough, or if there is no space for the new name. The caller
    /// syncs the directory.
    pub fn keep(&mut self, directory: &Directory, segment: &str) -> Result<(), WalError> {
        let may_stay = self.is_empty() || directory.may_have_room(FREE_BYTES_MIN);
        let free_name = if may_stay { NAMES.get(self.0.len()) } else { None };
        let Some(name) = free_name else { return directory.remove(segment) };
        match directory.rename(segment, name) {
            Err(error) if lacks_space(&error) => directory.remove(segment),
            renamed => renamed.map(|()| self.0.push(name)),
        }
    }

    /// Makes a spare a segment. Returns `None` if there is no spare any more. The caller syncs the directory.
    pub fn take(&mut self, directory: &Directory, segment: &str) -> Result<Option<StoreFile>, WalError> {
        while let Some(name) = self.0.last() {
            let taken = reuse(directory, name, segment)?;
            self.0.pop();
            if taken.is_some() {
                return Ok(taken);
            }
        }
        Ok(None)
    }
}

fn reuse(directory: &Directory, spare: &str, segment: &str) -> Result<Option<StoreFile>, WalError> {
    let taken = directory.open(spare).and_then(|file| {
        // The old header would contradict the new name. The old records can stay, because each names its segment.
        file.write_zeros(0, segment::HEADER_BYTES as u64)?;
        file.sync()?;
        directory.rename_open(file, segment)
    });
    match taken {
        Ok(file) => {
            sometimes(Situation::SegmentReused);
            Ok(Some(file))
        }
        // Another thread has deleted the spare, or the disk is full. Then the store does without it.
        Err(error) if is_missing(&error) || lacks_space(&error) => directory.remove_if_exists(spare).map(|()| None),
        Err(error) => Err(error),
    }
}

/// Deletes the spares if the disk had no space for a call, so that the next attempt may succeed.
pub(crate) fn make_room(directory: &Directory, error: &WalError) {
    if lacks_space(error) {
        // If this fails, the next full disk or the next open tries again.
        let _ = NAMES.iter().try_for_each(|name| directory.remove_if_exists(name));
    }
}
