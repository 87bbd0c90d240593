//! A folder that notes each change of its files, and fails on request.

use std::sync::{Arc, Mutex};

use slimcluster_core::machine::disk::DiskError;
use slimcluster_pages::{File, Folder, StdFolder};

#[derive(Default)]
pub struct Trace {
    pub calls: Vec<String>,
    /// All calls that begin with this text fail.
    pub failure: Option<(String, DiskError)>,
    pub available: Option<u64>,
}

pub struct Traced<T: ?Sized> {
    pub inner: Arc<T>,
    pub name: String,
    pub trace: Arc<Mutex<Trace>>,
}

impl<T: ?Sized> Traced<T> {
    fn note(&self, call: String) -> Result<(), DiskError> {
        let mut trace = self.trace.lock().unwrap();
        match &trace.failure {
            Some((beginning, error)) if call.starts_with(beginning) => return Err(error.clone()),
            _ => trace.calls.push(call),
        }
        Ok(())
    }

    fn file(&self, name: &str, inner: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(Traced { inner, name: name.to_owned(), trace: Arc::clone(&self.trace) })
    }
}

impl Folder for Traced<StdFolder> {
    fn list(&self) -> Result<Vec<String>, DiskError> {
        let mut names = self.inner.list()?;
        names.sort();
        Ok(names)
    }

    fn open(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        Ok(self.file(name, self.inner.open(name).map_err(|_| DiskError::Damaged(format!("{name} is missing")))?))
    }

    fn create(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        self.note(format!("create {name}"))?;
        Ok(self.file(name.trim_end_matches(".new"), self.inner.create(name)?))
    }

    fn scratch(&self) -> Result<Arc<dyn File>, DiskError> {
        Ok(self.file("scratch", self.inner.scratch()?))
    }

    fn available_bytes(&self) -> Option<u64> {
        self.trace.lock().unwrap().available
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.note(format!("rename {from}")).and_then(|()| self.inner.rename(from, to))
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        self.note(format!("remove {name}")).and_then(|()| self.inner.remove(name))
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.note(format!("sync {}", self.name))
    }
}

impl File for Traced<dyn File> {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn bytes(&self) -> Result<u64, DiskError> {
        self.inner.bytes()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.inner.read(offset, buffer)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.note(format!("write {} {offset}+{}", self.name, bytes.len()))
            .and_then(|()| self.inner.write(offset, bytes))
    }

    fn resize(&self, bytes: u64) -> Result<(), DiskError> {
        self.note(format!("resize {} {bytes}", self.name)).and_then(|()| self.inner.resize(bytes))
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.note(format!("sync {}", self.name))
    }
}
