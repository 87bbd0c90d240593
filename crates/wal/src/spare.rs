//! The spare is the file of a freed segment, which becomes the next segment. That saves filling a new file with zeros.
//!
//! The store can always do without it. So any thread that finds the disk full deletes the spare.

use slimcluster_core::situations::{Situation, sometimes};

use crate::device::{Directory, StoreFile, is_missing, lacks_space};
use crate::error::WalError;
use crate::segment;

pub(crate) const NAME: &str = "spare-segment";

/// Makes a segment the spare, or removes it if there is no space for the new name. The caller syncs the directory.
pub(crate) fn keep(directory: &Directory, segment: &str) -> Result<(), WalError> {
    match directory.rename(segment, NAME) {
        Err(error) if lacks_space(&error) => directory.remove(segment),
        renamed => renamed,
    }
}

/// Makes the spare a segment. Returns `None` if there is no spare any more. The caller syncs the directory.
pub(crate) fn take(directory: &Directory, segment: &str) -> Result<Option<StoreFile>, WalError> {
    let taken = directory.open(NAME).and_then(|file| {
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
        Err(error) if is_missing(&error) || lacks_space(&error) => directory.give_up(NAME).map(|()| None),
        Err(error) => Err(error),
    }
}

/// Deletes the spare if the disk had no space for a call, so that the next attempt may succeed.
pub(crate) fn make_room(directory: &Directory, error: &WalError) {
    if lacks_space(error) {
        // If this fails, the next full disk or the next open tries again.
        let _ = directory.give_up(NAME);
    }
}
