//! Opens the SQLite connections of `slimcluster sql`, and keeps those of interactive shells between their requests.
//!
//! So temporary tables and pragmas last from one input to the next. An open transaction does not.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use libsqlite3_sys::{SQLITE_OPEN_NOMUTEX, SQLITE_OPEN_READONLY, SQLITE_OPEN_READWRITE, SQLITE_OPEN_URI};
use tokio::sync::{Semaphore, oneshot};

use super::script::Mode;
use crate::base::address::Reads;
use crate::base::lock;
use crate::ffi::{Handle, SqliteError};
use crate::replica::Replica;

/// Each running request has a thread, and keeps an old version of the database.
pub(super) const RUNNING_MAX: usize = 8;
/// A killed shell leaves its connection behind. So a new one pushes out the oldest.
const KEPT_MAX: usize = 32;
/// An idle connection is closed after this time, because its temporary tables take room on the disk.
const KEPT_FOR: Duration = Duration::from_secs(12 * 3_600);

/// The shells of one database.
pub(crate) struct Shells {
    pub(super) replica: Arc<Replica>,
    /// One permit for each running request.
    pub(super) running: Arc<Semaphore>,
    kept: Mutex<VecDeque<IdleConnection>>,
}

struct IdleConnection {
    /// The shell has chosen this number, and resumes the connection by it.
    number: u64,
    only_reads: bool,
    handle: Handle,
    /// Dropping this cancels the timer that would close the connection.
    _ends_timer: oneshot::Sender<()>,
}

impl Shells {
    pub fn new(replica: Arc<Replica>) -> Arc<Self> {
        Arc::new(Shells { replica, running: Arc::new(Semaphore::new(RUNNING_MAX)), kept: Mutex::default() })
    }

    /// Takes a kept connection out of the list.
    pub(super) fn resume(&self, number: u64, mode: Mode) -> Option<Handle> {
        let mut kept = lock(&self.kept);
        let at = kept.iter().position(|it| it.number == number && it.only_reads == (mode == Mode::Read))?;
        kept.remove(at).map(|it| it.handle)
    }

    /// Rolls back, and keeps the connection for the next request of its shell.
    pub(super) fn keep(self: &Arc<Self>, number: u64, mode: Mode, handle: Handle) {
        // Usually no transaction is open, and a lone `ROLLBACK` would write its failure into SQLite's error log.
        let _ = handle.run(c"SAVEPOINT idle; ROLLBACK");
        // `BEGIN` shows that no transaction is left. The pragmas end any editing of the schema, and free the cache.
        if handle.run(c"BEGIN; ROLLBACK; PRAGMA writable_schema = RESET; PRAGMA shrink_memory").is_err() {
            return;
        }
        let (_ends_timer, ended) = oneshot::channel();
        let shells = Arc::downgrade(self);
        self.replica.background.runtime.spawn(async move {
            if tokio::time::timeout(KEPT_FOR, ended).await.is_err() {
                // Taking the connection out of the list and dropping it closes it.
                tokio::task::spawn_blocking(move || drop(shells.upgrade().map(|it| it.resume(number, mode))));
            }
        });
        let mut kept = lock(&self.kept);
        // The oldest connections are at the back. One place must be free for the new one.
        kept.truncate(KEPT_MAX - 1);
        kept.push_front(IdleConnection { number, only_reads: mode == Mode::Read, handle, _ends_timer });
    }
}

pub(super) fn open(replica: &Replica, mode: Mode) -> Result<Handle, SqliteError> {
    let access = if mode == Mode::Read { SQLITE_OPEN_READONLY } else { SQLITE_OPEN_READWRITE };
    // Only one thread at a time has the connection.
    let flags = access | SQLITE_OPEN_URI | SQLITE_OPEN_NOMUTEX;
    let handle = Handle::open(format!("file:{}", replica.address(Reads::Linearizable)).as_ref(), flags)?;
    // A `Database` of `slimcluster-sqlite` has SQL functions of its own, which its schema may need.
    replica.wrapper().inspect(|wrapper| wrapper.equip(handle.raw()));
    Ok(handle)
}
