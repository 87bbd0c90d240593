//! The file system interface of the store, and the names of its files.
//!
//! `std_files.rs` implements it for the operating system. The simulator has its own implementation, with faults.

use std::ops::Range;
use std::sync::Arc;

use slimcluster_core::machine::disk::DiskError;

use crate::block::{Block, checksum, offset_of};
use crate::mutants::mutant;

/// The *main file*: the database as of the last checkpoint.
pub const MAIN_FILE: &str = "database.sqlite";
/// The name of the main file while the conversion moves a database of release 0.1.2 to this store. The old
/// engine's file has the usual name until then.
pub const CONVERTED_FILE: &str = "converted.sqlite";
/// The file from which recovery starts. It names the others.
pub const MANIFEST: &str = "manifest";
pub(super) const NEW_MANIFEST: &str = "manifest.new";
pub(super) const JOURNAL: NumberedName = NumberedName("journal-");
pub(super) const BLOCKS: NumberedName = NumberedName("blocks-");

/// One directory. Changes of its names are durable only after [`Folder::sync`].
pub trait Folder: Send + Sync {
    fn list(&self) -> Result<Vec<String>, DiskError>;

    /// A missing file is [`DiskError::Damaged`].
    fn open(&self, name: &str) -> Result<Arc<dyn File>, DiskError>;

    /// Creates an empty file, in place of any other with this name.
    fn create(&self, name: &str) -> Result<Arc<dyn File>, DiskError>;

    /// Creates a file that disappears when it is dropped.
    fn scratch(&self) -> Result<Arc<dyn File>, DiskError>;

    /// The free space of the volume, if it is known.
    fn available_bytes(&self) -> Option<u64> {
        None
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError>;

    /// An open file can still be used.
    fn remove(&self, name: &str) -> Result<(), DiskError>;

    /// A failed sync is [`DiskError::Failed`], as for [`File::sync`].
    fn sync(&self) -> Result<(), DiskError>;
}

pub trait File: Send + Sync {
    /// For messages.
    fn name(&self) -> String;

    fn bytes(&self) -> Result<u64, DiskError>;

    /// Fills the whole buffer. The part beyond the end of the file gets zeros.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError>;

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError>;

    /// A hint that the next read of these bytes should come from the disk.
    fn drop_cached(&self, _bytes: Range<u64>) {}

    /// Whether this is a temporary file that takes its space from the volume of its [`Folder`].
    fn borrows_space(&self) -> bool {
        false
    }

    fn resize(&self, bytes: u64) -> Result<(), DiskError>;

    /// A failed sync is [`DiskError::Failed`], because a second one may succeed without the data.
    fn sync(&self) -> Result<(), DiskError>;
}

/// The prefix of a kind of numbered files, such as `journal-`. All kinds draw their numbers from one counter.
pub(super) struct NumberedName(&'static str);

impl NumberedName {
    pub fn name(&self, number: u64) -> String {
        format!("{}{number}", self.0)
    }

    /// The number in `name`, if the store could have written that name. The limit leaves the counter room to rise.
    pub fn number(&self, name: &str) -> Option<u64> {
        name.strip_prefix(self.0)?.parse().ok().filter(|number| *number < 1 << 63 && self.name(*number) == name)
    }
}

/// The number of a journal or a file of blocks. `None` for any other name.
pub(super) fn number_of(name: &str) -> Option<u64> {
    JOURNAL.number(name).or_else(|| BLOCKS.number(name))
}

/// Reads the block at `place`, a position in blocks, and verifies it against the checksum `expected`.
pub(super) fn read_block(file: &dyn File, place: u32, expected: u32, block: &mut Block) -> Result<(), DiskError> {
    file.read(offset_of(place), block)?;
    if checksum(block) != expected && !mutant!(BlockNotVerified) {
        return Err(DiskError::Damaged(format!("{} has wrong bytes at offset {}", file.name(), offset_of(place))));
    }
    Ok(())
}
