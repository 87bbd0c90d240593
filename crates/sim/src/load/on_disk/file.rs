//! The files of a machine on a simulated disk. Each error of the disk becomes the error that the replica expects.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use slimcluster_core::machine::disk::{DiskError, Incoming};
use slimcluster_wal::{Disk as _, DiskFile as _};

use crate::cluster::disk::{Mounted, OpenFile};

pub(super) const STATE: &str = "state";
pub const INCOMING: &str = "incoming";
/// These bytes end the file of a notebook, because no frame begins with them.
const END: [u8; 16] = [0; 16];

#[derive(Clone)]
pub struct File(pub Arc<OpenFile>);

impl File {
    /// Opens or creates a file. After a failed sync, the cache may hold bytes that the medium lacks, so it is dropped.
    pub fn open(disk: &Mounted, name: &str) -> Result<Self, DiskError> {
        let file = match disk.open_file(name) {
            Err(error) if error.kind() == ErrorKind::NotFound => disk.create_file(name),
            opened => opened,
        };
        let file = File(file.map_err(full_or_failed)?);
        file.drop_cache()?;
        Ok(file)
    }

    pub fn drop_cache(&self) -> Result<(), DiskError> {
        self.0.drop_cache().map_err(full_or_failed)
    }

    pub fn bytes(&self) -> Result<u64, DiskError> {
        self.0.len().map_err(full_or_failed)
    }

    pub fn resize(&self, bytes: u64) -> Result<(), DiskError> {
        self.0.resize(bytes as usize).map_err(full_or_failed)
    }

    /// Returns fewer bytes at the end of the file.
    pub fn read(&self, offset: u64, length: usize) -> Result<Vec<u8>, DiskError> {
        let rest = self.bytes()?.saturating_sub(offset);
        let mut bytes = vec![0; length.min(rest as usize)];
        let mut done = 0;
        while done < bytes.len() {
            match self.0.read_at(&mut bytes[done..], offset + done as u64) {
                Ok(count) => done += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(DiskError::Damaged(error.to_string())),
            }
        }
        Ok(bytes)
    }

    pub fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let mut done = 0;
        while done < bytes.len() {
            match self.0.write_at(&bytes[done..], offset + done as u64) {
                Ok(count) => done += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(full_or_failed(error)),
            }
        }
        Ok(())
    }

    pub fn sync(&self) -> Result<(), DiskError> {
        self.0.sync().map_err(full_or_failed)
    }
}

pub fn full_or_failed(error: io::Error) -> DiskError {
    // Only the lack of a file descriptor has a number.
    if error.kind() == ErrorKind::StorageFull || error.raw_os_error().is_some() {
        DiskError::Full(error.to_string())
    } else {
        DiskError::Failed(error.to_string())
    }
}

/// Each call opens the file anew, because an import renames it.
pub(super) struct IncomingFile {
    pub disk: Arc<Mounted>,
    /// The image ends with the file, and not with [`END`].
    pub is_cut: bool,
}

impl Incoming for IncomingFile {
    fn read(&mut self, offset: u64, length: usize) -> Result<Vec<u8>, DiskError> {
        let read = File::open(&self.disk, INCOMING)?.read(offset, length);
        if read.is_err() {
            self.disk.remove(INCOMING).map_err(full_or_failed)?;
        }
        read
    }

    /// Only the page store has such a file.
    fn read_similar(&mut self, offset: u64, length: usize) -> Option<Vec<u8>> {
        let file = self.is_cut.then(|| self.disk.open_file(slimcluster_pages::MAIN_FILE).ok()).flatten();
        file.map_or(Some(Vec::new()), |file| File(file).read(offset, length).ok())
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        File::open(&self.disk, INCOMING)?.write(offset, bytes)
    }

    fn finish(&mut self, bytes: u64) -> Result<(), DiskError> {
        let file = File::open(&self.disk, INCOMING)?;
        if self.is_cut { file.resize(bytes) } else { file.write(bytes, &END) }?;
        file.sync()
    }
}
