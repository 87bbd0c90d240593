//! The type-erased traits of an on-disk state machine, and its errors.
//!
//! A [`DiskMachine`] applies commands to its files. It can export an [`Image`], which is a full copy of its state as
//! one file. Another node stores that copy in an [`Incoming`] file, and imports it.

use std::sync::Arc;

use super::batch::RawBatch;
use super::bookmark::Bookmark;
use crate::LogId;

/// A failure of this node alone. It never becomes the reply to a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DiskError {
    /// A temporary failure: the disk has no space, the process has no free file descriptor, or another node still locks
    /// the files. Nothing has changed. The node tries again each second.
    #[error("{0}")]
    Full(String),
    /// The files are not as they were written. The node gets the state again from another node.
    #[error("{0}")]
    Damaged(String),
    /// Any other failure. The node applies nothing more until it is started again.
    #[error("{0}")]
    Failed(String),
}

/// An on-disk state machine without its types. `slimcluster::disk::DiskStateMachine` has the promises of each method. A
/// [`Bookmark`] is the last applied command, with a digest of all changes.
pub trait DiskMachine: Send {
    /// Opens the files, and returns the last command that they include.
    fn open(&mut self) -> Result<Bookmark, DiskError>;

    /// Applies commands of the batch, and stores its bookmark with them.
    fn apply(&mut self, batch: &mut RawBatch<'_>) -> Result<(), DiskError>;

    /// Makes all applied commands durable.
    fn sync(&mut self) -> Result<(), DiskError>;

    /// Makes an image of the present state, if the machine can do that now.
    fn export(&mut self) -> Result<Option<Arc<dyn Image>>, DiskError>;

    /// Replaces the state by the finished [`Incoming`]. The next call is [`DiskMachine::open`].
    fn import(&mut self) -> Result<(), DiskError>;

    /// Periodic maintenance, about once a second.
    fn upkeep(&mut self) -> Result<(), DiskError>;

    /// Names the last command of the image that [`DiskMachine::import`] takes next. The log may lack that command.
    fn before_import(&mut self, _last: LogId) -> Result<(), DiskError> {
        Ok(())
    }

    /// The node no longer uses the state, and waits for an image of another node.
    fn on_damage(&mut self, _reason: &str) {}

    /// Closes and deletes the files of a listable machine if their commands come before `entry`. Returns whether it
    /// has. The next call is [`DiskMachine::open`], or none.
    fn remove_before(&mut self, _entry: LogId, _unknown: UnknownFiles) -> Result<bool, DiskError> {
        Ok(false)
    }

    /// The empty state gets this command next. From now on, the files are those of that command's machine, although a
    /// crash may have emptied those of a later one.
    fn before_first_batch(&mut self, _first: LogId) -> Result<(), DiskError> {
        Ok(())
    }
}

/// The fate of files of which no command is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownFiles {
    /// At a creation: they may be the image from a backup.
    Keep,
    /// At a removal.
    Remove,
}

/// The whole state at one moment, as the bytes of one file. Later commands do not change them.
#[doc(alias = "snapshot")]
pub trait Image: Send + Sync {
    /// The size of the file.
    fn bytes(&self) -> u64;

    /// Fills `buffer` with the bytes from `offset` on. They lie within the file. Any thread may call this.
    ///
    /// # Errors
    /// [`DiskError::Damaged`] makes this node fetch its state again. After any error, the node gives the image up. So a
    /// machine may end an image that has become too expensive to keep.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError>;

    /// Whether a read is equally quick at any offset, as in a file. Otherwise a node that sends the image keeps up to
    /// 8 MiB of it in memory, so that it need not read backwards.
    fn has_random_access(&self) -> bool {
        false
    }
}

/// The file that receives the image of another node. It may hold anything at first.
pub trait Incoming: Send {
    /// Reads up to `length` bytes. Returns fewer at the end of the file.
    fn read(&mut self, offset: u64, length: usize) -> Result<Vec<u8>, DiskError>;

    /// Like `read`, from the node's old state. Returns no bytes if there is none, and `None` if the read fails.
    fn read_similar(&mut self, offset: u64, length: usize) -> Option<Vec<u8>>;

    fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), DiskError>;

    /// Cuts the file to this size, and syncs it.
    fn finish(&mut self, bytes: u64) -> Result<(), DiskError>;
}
