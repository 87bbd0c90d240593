//! Keeps the descriptors of all stores of a process within a limit, like the virtual descriptors of PostgreSQL.
//!
//! A [`Descriptor`] stays open until the limit is reached. Then one that was not used lately is closed, and its next
//! use opens it again by its path. So thousands of idle databases need no descriptor, and a few busy ones never wait.
//!
//! Closing a file loses no write, and a later `fsync` through another descriptor covers it. If the kernel has dropped
//! a failed write meanwhile, the checksums of the store show that.

use std::collections::VecDeque;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

use slimcluster_core::machine::disk::DiskError;
use slimcluster_wal::{disk_error, files};

use crate::answer::lock;

/// The open descriptors that may be closed, in the order in which they are considered.
static CLOSABLE: Mutex<VecDeque<Weak<Descriptor>>> = Mutex::new(VecDeque::new());
static OPEN: AtomicUsize = AtomicUsize::new(0);
static KEPT: AtomicUsize = AtomicUsize::new(0);
static OPEN_MAX: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Limits the descriptors that the stores of this process keep open between two calls. Without this, there is no limit.
pub fn limit_open_files(count: usize) {
    OPEN_MAX.store(count, Ordering::Relaxed);
}

pub(super) struct Descriptor {
    state: Mutex<State>,
    is_folder: bool,
    /// It was used since it was last considered for closing.
    is_used: AtomicBool,
}

struct State {
    path: PathBuf,
    file: Option<Arc<fs::File>>,
    /// The path no longer leads to this file, so it is never closed, and never opened again.
    is_detached: bool,
}

impl Descriptor {
    /// `file` is the open file or folder at `path`.
    pub fn new(path: PathBuf, file: fs::File, is_folder: bool) -> Arc<Self> {
        let state = Mutex::new(State { path, file: Some(Arc::new(file)), is_detached: false });
        let descriptor = Arc::new(Descriptor { state, is_folder, is_used: true.into() });
        descriptor.on_opened();
        descriptor
    }

    /// A file that cannot be opened again, such as one without a name. It does not count for the limit.
    pub fn permanent(path: PathBuf, file: fs::File) -> Arc<Self> {
        KEPT.fetch_add(1, Ordering::Relaxed);
        let state = Mutex::new(State { path, file: Some(Arc::new(file)), is_detached: true });
        Arc::new(Descriptor { state, is_folder: false, is_used: false.into() })
    }

    pub fn path(&self) -> PathBuf {
        lock(&self.state).path.clone()
    }

    pub fn is_at(&self, path: &Path) -> bool {
        let state = lock(&self.state);
        !state.is_detached && state.path == path
    }

    pub fn file(self: &Arc<Self>) -> io::Result<Arc<fs::File>> {
        self.is_used.store(true, Ordering::Relaxed);
        let mut state = lock(&self.state);
        if let Some(file) = &state.file {
            return Ok(Arc::clone(file));
        }
        if state.is_detached {
            return Err(ErrorKind::NotFound.into());
        }
        let file = Arc::new(with_room(|| match self.is_folder {
            true => files::open_for_sync(&state.path),
            false => files::open(fs::File::options().read(true).write(true), &state.path),
        })?);
        state.file = Some(Arc::clone(&file));
        drop(state);
        self.on_opened();
        Ok(file)
    }

    /// Renames the file with `rename`. No thread opens it meanwhile.
    pub fn move_to(&self, path: PathBuf, rename: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut state = lock(&self.state);
        rename().map(|()| state.path = path)
    }

    /// The file will lose its name. It stays usable, unless it cannot be opened now.
    pub fn detach(self: &Arc<Self>) {
        let file = self.file().ok();
        let mut state = lock(&self.state);
        if !std::mem::replace(&mut state.is_detached, true) {
            OPEN.fetch_sub(state.file.is_some().into(), Ordering::Relaxed);
            KEPT.fetch_add(file.is_some().into(), Ordering::Relaxed);
            state.file = file;
        }
    }

    /// Whether further files may stay open without a name. They take at most as many descriptors as the others.
    pub fn may_detach() -> bool {
        KEPT.load(Ordering::Relaxed) < OPEN_MAX.load(Ordering::Relaxed) / 2
    }

    fn on_opened(self: &Arc<Self>) {
        let open = OPEN.fetch_add(1, Ordering::Relaxed) + 1;
        let mut closable = lock(&CLOSABLE);
        // Dropped descriptors are removed only when they are the majority, which keeps the average cost constant.
        if closable.len() > 2 * open {
            closable.retain(|descriptor| descriptor.strong_count() > 0);
        }
        closable.push_back(Arc::downgrade(self));
        drop(closable);
        let are_too_many = || OPEN.load(Ordering::Relaxed) > OPEN_MAX.load(Ordering::Relaxed);
        while are_too_many() && close_one() {}
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        let state = lock(&self.state);
        (if state.is_detached { &KEPT } else { &OPEN }).fetch_sub(state.file.is_some().into(), Ordering::Relaxed);
    }
}

/// Calls `open`. If the process has no free descriptor, this closes some of the stores' own, and tries again.
pub(super) fn with_room<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    const ATTEMPTS: usize = 4;
    let may_pass = |error: &io::Error| matches!(disk_error(Path::new(""), error), DiskError::Full(_));
    for _ in 1..ATTEMPTS {
        match open() {
            Err(error) if may_pass(&error) && error.kind() != ErrorKind::StorageFull && close_one() => {}
            result => return result,
        }
    }
    open()
}

/// Closes a descriptor by the clock algorithm. Returns false if none can be closed.
fn close_one() -> bool {
    let attempts = 2 * lock(&CLOSABLE).len();
    for _ in 0..attempts {
        let Some(next) = lock(&CLOSABLE).pop_front() else { return false };
        let Some(descriptor) = next.upgrade() else { continue };
        let was_used = descriptor.is_used.swap(false, Ordering::Relaxed);
        // A file on a hung disk may keep its lock.
        match descriptor.state.try_lock() {
            Ok(state) if state.is_detached => {}
            Ok(mut state) if !was_used => {
                let file = state.file.take();
                OPEN.fetch_sub(file.is_some().into(), Ordering::Relaxed);
                return true;
            }
            _ => lock(&CLOSABLE).push_back(next),
        }
    }
    false
}
