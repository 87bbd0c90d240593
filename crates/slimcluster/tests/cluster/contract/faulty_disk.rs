//! A real directory that fails on request.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use slimcluster::contract::storage::Fault;
use slimcluster_wal::{Disk, DiskFile, StdDisk};

pub type SharedFault = Arc<Mutex<Option<Fault>>>;

/// A disk or a file whose changes and syncs fail while there is a fault.
pub struct Faulty<T> {
    inner: T,
    fault: SharedFault,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Change,
    Growth,
    Sync,
}

impl Faulty<StdDisk> {
    pub fn open(path: &Path, fault: &SharedFault) -> io::Result<Self> {
        Ok(Faulty { inner: StdDisk::open(path)?, fault: Arc::clone(fault) })
    }

    fn file(&self, inner: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(Faulty { inner, fault: Arc::clone(&self.fault) })
    }
}

impl<T> Faulty<T> {
    fn allow(&self, effect: Effect) -> io::Result<()> {
        match self.fault.lock().unwrap().as_mut() {
            Some(Fault::FailAfter(0)) => Err(io::Error::other("the medium fails")),
            Some(Fault::FailAfter(left)) => {
                *left -= 1;
                Ok(())
            }
            Some(Fault::FailSyncs) if effect == Effect::Sync => Err(io::Error::other("the sync fails")),
            Some(Fault::NoSpace) if effect == Effect::Growth => Err(io::ErrorKind::StorageFull.into()),
            _ => Ok(()),
        }
    }
}

impl Disk for Faulty<StdDisk> {
    fn lock(&self) -> io::Result<()> {
        self.inner.lock()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.inner.list()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.file(self.inner.open(name)?))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.allow(Effect::Growth)?;
        Ok(self.file(self.inner.create(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.allow(Effect::Change)?;
        self.inner.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.allow(Effect::Change)?;
        self.inner.remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.allow(Effect::Sync)?;
        self.inner.sync_directory()
    }

    fn describe(&self) -> String {
        self.inner.describe()
    }
}

impl DiskFile for Faulty<Arc<dyn DiskFile>> {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        let grows = offset + bytes.len() as u64 > self.inner.len()?;
        self.allow(if grows { Effect::Growth } else { Effect::Change })?;
        self.inner.write_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.allow(Effect::Sync)?;
        self.inner.sync()
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.inner.drop_cache()
    }
}
