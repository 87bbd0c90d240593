//! The files of a page store on a simulated disk. As in production, an open drops no cache.

use std::io::ErrorKind;
use std::sync::Arc;

use slimcluster_core::machine::disk::DiskError;
use slimcluster_pages::Folder;
use slimcluster_wal::Disk as _;

use crate::cluster::disk::Mounted;
use crate::load::on_disk::{File, full_or_failed};

pub(super) struct SimFolder {
    disk: Arc<Mounted>,
    /// Each temporary file has a clone.
    scratch: Arc<()>,
}

struct SimFile {
    name: String,
    file: File,
    scratch: Option<Arc<()>>,
}

impl SimFolder {
    pub fn new(disk: Arc<Mounted>) -> Self {
        SimFolder { disk, scratch: Arc::default() }
    }

    pub fn has(&self, name: &str) -> Result<bool, DiskError> {
        Ok(self.list()?.iter().any(|other| other == name))
    }

    pub fn has_scratch_files(&self) -> bool {
        Arc::strong_count(&self.scratch) > 1
    }
}

impl Folder for SimFolder {
    fn list(&self) -> Result<Vec<String>, DiskError> {
        self.disk.list().map_err(full_or_failed)
    }

    fn open(&self, name: &str) -> Result<Arc<dyn slimcluster_pages::File>, DiskError> {
        match self.disk.open_file(name) {
            Ok(file) => Ok(Arc::new(SimFile { name: name.to_owned(), file: File(file), scratch: None })),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(DiskError::Damaged(error.to_string())),
            Err(error) => Err(full_or_failed(error)),
        }
    }

    fn create(&self, name: &str) -> Result<Arc<dyn slimcluster_pages::File>, DiskError> {
        let file = File::open(&self.disk, name)?;
        file.resize(0)?;
        Ok(Arc::new(SimFile { name: name.to_owned(), file, scratch: None }))
    }

    fn scratch(&self) -> Result<Arc<dyn slimcluster_pages::File>, DiskError> {
        let file = File(self.disk.create_unnamed().map_err(full_or_failed)?);
        Ok(Arc::new(SimFile { name: "a temporary file".to_owned(), file, scratch: Some(Arc::clone(&self.scratch)) }))
    }

    fn available_bytes(&self) -> Option<u64> {
        self.disk.space()
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.disk.rename(from, to).map_err(full_or_failed)
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        self.disk.remove(name).map_err(full_or_failed)
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.disk.sync_directory().map_err(full_or_failed)
    }
}

impl slimcluster_pages::File for SimFile {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn bytes(&self) -> Result<u64, DiskError> {
        self.file.bytes()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        let found = self.file.read(offset, buffer.len())?;
        let (within, beyond) = buffer.split_at_mut(found.len());
        within.copy_from_slice(&found);
        beyond.fill(0);
        Ok(())
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.file.write(offset, bytes)
    }

    fn resize(&self, bytes: u64) -> Result<(), DiskError> {
        self.file.resize(bytes)
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.file.sync()
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        if self.scratch.is_some() {
            // This gives the space back. It fails only after the end of the process.
            let _ = self.file.resize(0);
        }
    }
}
