//! Reads and verifies the database files of a stopped node, for the command-line tool. The files are never changed.
//!
//! If the node had received a snapshot (an *image*) and not installed it yet, that snapshot is its state.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use slimcluster_core::LogId;
use slimcluster_core::machine::disk::{Bookmark, DiskError};
use slimcluster_wal::{MachineFiles, disk_error};

use super::files::{CONVERTED_FILE, File, Folder, JOURNAL, MAIN_FILE, MANIFEST};
use super::image::Summary;
use super::records::RecordReader;
use super::version::Version;
use super::{StdFile, StdFolder, manifest};
use crate::block::ZEROS;
use crate::{Limits, ScratchFolder};

/// The state with which the node would start. All its blocks are verified.
pub struct StoppedStore {
    pub(super) version: Version,
    /// The last command that the state includes.
    pub last: LogId,
}

impl StoppedStore {
    /// Returns `None` for the files of another kind of state machine. An image that waits for its import needs
    /// temporary files. They go to the folder `scratch`, unless `SQLITE_TMPDIR` or `TMPDIR` names another one.
    /// `progress` gets the bytes that are verified, and the total.
    pub fn open(files: &MachineFiles, scratch: &Path, progress: impl Fn(u64, u64)) -> Result<Option<Self>, DiskError> {
        let folder = files.folder();
        let image = files.image();
        let version = if image.exists() {
            match load_image(&image, scratch)? {
                Some(version) => version,
                // The folder belongs to this store, so an image without this store's summary is incomplete.
                None if is_store(folder)? => return Err(DiskError::Damaged(format!("{} is torn", image.display()))),
                None => return Ok(None),
            }
        } else if is_store(folder)? {
            load(folder, folder.join(MAIN_FILE))?
        } else {
            return Ok(None);
        };
        verify(&version, progress)?;
        Ok(Some(StoppedStore { last: Bookmark::from_bytes(&version.position.bookmark)?.last(), version }))
    }
}

/// Whether the folder belongs to this kind of state machine: it has a manifest, or a main file and a journal. With two
/// signs, a store is still recognized after the loss of any one file.
fn is_store(folder: &Path) -> Result<bool, DiskError> {
    // A database of release 0.1.2 is in the middle of the conversion, and still belongs to its old engine.
    if folder.join(CONVERTED_FILE).exists() {
        return Ok(false);
    }
    let has_journal = || Ok(StdFolder::open(folder)?.list()?.iter().any(|name| JOURNAL.number(name).is_some()));
    let manifest = folder.join(MANIFEST);
    // A manifest begins with its format version, a `u32`.
    if manifest.is_file() && matches!(RecordReader::new(&StdFile::open(&manifest)?, 0)?.next::<u32>(), Ok(Some(_))) {
        return Ok(true);
    }
    if folder.join(MAIN_FILE).exists() { has_journal() } else { Ok(false) }
}

/// Unpacks the other files of an image into a temporary folder. The image itself serves as the main file.
fn load_image(path: &Path, scratch: &Path) -> Result<Option<Version>, DiskError> {
    let image = StdFile::open(path)?;
    let Some(summary) = Summary::read(&image)? else { return Ok(None) };
    // The version keeps its files open, so it outlives this folder.
    let folder = ScratchFolder::new(scratch).map_err(|error| disk_error(scratch, &error))?;
    summary.unpack(&image, &*StdFolder::open(folder.path())?, &Limits::default())?;
    load(folder.path(), path.to_owned()).map(Some)
}

fn load(folder: &Path, main: PathBuf) -> Result<Version, DiskError> {
    // A tool needs no block cache, hence the `None`.
    manifest::load(&(Arc::new(ReadOnly { path: folder.to_owned(), main }) as Arc<dyn Folder>), None)
}

/// Reads each block, which checks its checksum. Staged blocks are those of a large commit that was still arriving.
fn verify(version: &Version, progress: impl Fn(u64, u64)) -> Result<(), DiskError> {
    let mut block = ZEROS;
    version.numbers(progress).try_for_each(|number| version.read(number, &mut block))?;
    let Some(staged) = version.staged.as_ref().map(|staged| staged.complete()) else { return Ok(()) };
    (0..staged.listing.entries.len()).try_for_each(|place| staged.read(place, &mut block))
}

/// A folder that needs no permission to write. Its main file may lie elsewhere.
struct ReadOnly {
    path: PathBuf,
    main: PathBuf,
}

impl ReadOnly {
    fn refuse<T>(&self) -> Result<T, DiskError> {
        Err(DiskError::Failed(format!("{} is open only for reading", self.path.display())))
    }
}

impl Folder for ReadOnly {
    fn list(&self) -> Result<Vec<String>, DiskError> {
        StdFolder::open(&self.path)?.list()
    }

    fn open(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        let path = if name == MAIN_FILE { self.main.clone() } else { self.path.join(name) };
        Ok(Arc::new(StdFile::open(&path)?))
    }

    fn create(&self, _: &str) -> Result<Arc<dyn File>, DiskError> {
        self.refuse()
    }

    fn scratch(&self) -> Result<Arc<dyn File>, DiskError> {
        self.refuse()
    }

    fn rename(&self, _: &str, _: &str) -> Result<(), DiskError> {
        self.refuse()
    }

    fn remove(&self, _: &str) -> Result<(), DiskError> {
        self.refuse()
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.refuse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_of_a_stopped_node_refuses_changes() {
        let folder = ReadOnly { path: PathBuf::new(), main: PathBuf::new() };
        assert!([folder.rename("a", "b"), folder.remove("a"), folder.sync()].iter().all(Result::is_err));
    }
}
