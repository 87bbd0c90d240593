//! The disk as a process sees it. Each call may fail.

use std::io;
use std::sync::{Arc, Mutex};

use slimcluster_wal::{Disk, DiskFile};

use super::hardware::{DiskFaults, FileId, MILLION, State, Survival, lock};

pub struct Mounted {
    pub(super) state: Arc<Mutex<State>>,
    pub(super) mount: u64,
}

impl Mounted {
    pub fn open_file(&self, name: &str) -> io::Result<Arc<OpenFile>> {
        let id = self.call(|state| {
            state.take_descriptor()?;
            state.names.find(name)
        })?;
        Ok(self.file(id))
    }

    pub fn create_file(&self, name: &str) -> io::Result<Arc<OpenFile>> {
        let id = self.call(|state| {
            state.take_descriptor()?;
            if state.names.find(name).is_ok() {
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, format!("{name} exists")));
            }
            if state.space == Some(0) {
                return Err(no_space());
            }
            let id = state.create();
            state.names.add(name, id);
            Ok(id)
        })?;
        Ok(self.file(id))
    }

    /// The free space, while a fault limits it.
    pub fn space(&self) -> Option<u64> {
        lock(&self.state).space
    }

    pub fn create_unnamed(&self) -> io::Result<Arc<OpenFile>> {
        Ok(self.file(self.call(|state| state.take_descriptor().map(|()| state.create()))?))
    }

    /// Executes a call. Fails if the process is dead, or dies during this call.
    fn call<T>(&self, call: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut state = lock(&self.state);
        match state.enter(self.mount)? {
            Survival::Lives => call(&mut state),
            Survival::Dies => Err(dead()),
        }
    }

    fn file(&self, id: FileId) -> Arc<OpenFile> {
        Arc::new(OpenFile { mounted: Mounted { state: self.state.clone(), mount: self.mount }, id })
    }
}

impl Disk for Mounted {
    /// No other process can hold the lock, because each mount ends the previous process.
    fn lock(&self) -> io::Result<()> {
        self.call(|_| Ok(()))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.call(|state| {
            state.take_descriptor()?;
            Ok(state.names.list())
        })
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.open_file(name)?)
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.create_file(name)?)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.call(|state| {
            state.give_back(to);
            state.names.rename(from, to)
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.call(|state| {
            state.give_back(name);
            state.names.remove(name)
        })
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.call(|state| {
            if state.inject("failed-sync", state.faults.sync_failure) {
                // Directory entries stay dirty. A journal writes them later or makes the file system read-only.
                state.fail_sync();
                return Err(io_error());
            }
            state.names.sync();
            Ok(())
        })
    }

    fn describe(&self) -> String {
        "simulated disk".to_owned()
    }
}

pub struct OpenFile {
    mounted: Mounted,
    id: FileId,
}

impl OpenFile {
    /// The new length is durable only after a sync. Growth takes no space, as in a sparse file.
    pub fn resize(&self, len: usize) -> io::Result<()> {
        self.mounted.call(|state| {
            let (content, _) = state.file(self.id)?;
            let freed = content.cache.len().saturating_sub(len);
            content.resize(len);
            state.space = state.space.map(|space| space + freed as u64);
            Ok(())
        })
    }

    /// Returns how many of `len` bytes a read or write moves.
    fn moved(&self, len: usize) -> io::Result<usize> {
        let mut state = lock(&self.mounted.state);
        let DiskFaults { interrupted, short, .. } = state.faults;
        if state.inject("interrupted-call", interrupted) {
            return Err(io::Error::new(io::ErrorKind::Interrupted, "interrupted"));
        }
        if len > 1 && state.inject("short-call", short) {
            return Ok(1 + state.rng.below(len as u64 - 1) as usize);
        }
        Ok(len)
    }
}

impl DiskFile for OpenFile {
    fn len(&self) -> io::Result<u64> {
        self.mounted.call(|state| Ok(state.file(self.id)?.0.cache.len() as u64))
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let len = self.moved(buffer.len())?;
        self.mounted.call(|state| {
            let (content, _) = state.file(self.id)?;
            let Ok(offset) = usize::try_from(offset) else { return Ok(0) };
            let Some(rest) = content.cache.get(offset..) else { return Ok(0) };
            let len = len.min(rest.len());
            if content.is_unreadable(offset, len) {
                state.failed = true;
                return Err(io_error());
            }
            buffer[..len].copy_from_slice(&rest[..len]);
            Ok(len)
        })
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        let len = self.moved(bytes.len())?;
        let mut state = lock(&self.mounted.state);
        let survival = state.enter(self.mounted.mount)?;
        let len = match survival {
            Survival::Lives => len,
            Survival::Dies => state.rng.below(bytes.len() as u64 + 1) as usize,
        };
        let offset = usize::try_from(offset).map_err(|_| io_error())?;
        let len = state.claim(self.id, offset, len)?;
        let rate = state.faults.write_back;
        // Kernels may write back at any time, so this does not count as a fault.
        let write_back = rate > 0 && state.rng.chance(rate, MILLION);
        let (content, rng) = state.file(self.id)?;
        content.write(&bytes[..len], offset);
        if write_back {
            content.write_back_one(rng);
        }
        match survival {
            Survival::Lives => Ok(len),
            Survival::Dies => Err(dead()),
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.mounted.call(|state| {
            if state.inject("failed-sync", state.faults.sync_failure) {
                let (content, rng) = state.file(self.id)?;
                content.fail_sync(rng);
                state.fail_sync();
                return Err(io_error());
            }
            state.sync(self.id);
            Ok(())
        })
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.mounted.call(|state| {
            state.file(self.id)?.0.drop_cache();
            Ok(())
        })
    }
}

pub(super) fn dead() -> io::Error {
    io::Error::other("the process has crashed")
}

pub(super) fn no_space() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "no space left on device")
}

fn io_error() -> io::Error {
    io::Error::other("input/output error")
}

pub(super) fn not_found(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{name} does not exist"))
}
