//! The files of a page store, in memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use slimcluster_core::machine::disk::DiskError;
use slimcluster_pages::{File, Folder};

const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Default)]
pub struct MemoryFolder(Mutex<BTreeMap<String, Arc<MemoryFile>>>);

#[derive(Default)]
struct MemoryFile(Mutex<Vec<u8>>);

impl MemoryFolder {
    pub fn of(files: BTreeMap<String, Vec<u8>>) -> Self {
        MemoryFolder(Mutex::new(
            files.into_iter().map(|(name, bytes)| (name, Arc::new(MemoryFile(bytes.into())))).collect(),
        ))
    }

    pub fn files(&self) -> BTreeMap<String, Vec<u8>> {
        self.0.lock().unwrap().iter().map(|(name, file)| (name.clone(), file.0.lock().unwrap().clone())).collect()
    }
}

impl Folder for MemoryFolder {
    fn list(&self) -> Result<Vec<String>, DiskError> {
        Ok(self.0.lock().unwrap().keys().cloned().collect())
    }

    fn open(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        Ok(self.0.lock().unwrap().get(name).cloned().ok_or_else(|| DiskError::Damaged(format!("{name} is missing")))?)
    }

    fn create(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        self.0.lock().unwrap().insert(name.to_owned(), Arc::default());
        self.open(name)
    }

    fn scratch(&self) -> Result<Arc<dyn File>, DiskError> {
        Ok(Arc::new(MemoryFile::default()))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let mut files = self.0.lock().unwrap();
        let file = files.remove(from).expect("the store renames only its own files");
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        self.0.lock().unwrap().remove(name);
        Ok(())
    }

    fn sync(&self) -> Result<(), DiskError> {
        Ok(())
    }
}

impl File for MemoryFile {
    fn name(&self) -> String {
        "a file".to_owned()
    }

    fn bytes(&self) -> Result<u64, DiskError> {
        Ok(self.0.lock().unwrap().len() as u64)
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        let bytes = self.0.lock().unwrap();
        let rest = bytes.get(offset as usize..).unwrap_or_default();
        let (present, beyond) = buffer.split_at_mut(rest.len().min(buffer.len()));
        present.copy_from_slice(&rest[..present.len()]);
        beyond.fill(0);
        Ok(())
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.resize(self.bytes()?.max(offset + bytes.len() as u64))?;
        self.0.lock().unwrap()[offset as usize..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn resize(&self, bytes: u64) -> Result<(), DiskError> {
        if bytes > FILE_BYTES_MAX {
            return Err(DiskError::Full(self.name()));
        }
        self.0.lock().unwrap().resize(bytes as usize, 0);
        Ok(())
    }

    fn sync(&self) -> Result<(), DiskError> {
        Ok(())
    }
}
