//! SQLite's IO methods for an open database or journal: read, write, lock and file control.
//!
//! Each method passes its call to the safe code in `session`, and turns a failure or a panic into an error code. SQLite
//! never calls two of them on one file at the same time. The commit is the file control `SQLITE_FCNTL_COMMIT_PHASETWO`.
//!
//! `Hooks` is the state of the connection, with its trace hook. Its *veto* turns the result of a statement into an
//! error where SQLite accepts none from a file (`ffi/veto.rs`).
//!
//! # Assumption: SQLite sends `SQLITE_FCNTL_PDB` and `SQLITE_FCNTL_COMMIT_PHASETWO`
//!
//! The first file control tells the VFS which connection owns a file, so that it can find the statement that requests a
//! lock. The second tells it when to commit. A write fails if the VFS does not know its connection. SQLite has sent
//! both since version 3.15.

use std::ffi::{c_int, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::{ptr, slice};

use libsqlite3_sys::*;
use slimcluster::log;

use super::hooks::Hooks;
use super::owner::Owner;
use super::{pragmas, two_files};
use crate::mutants::mutant;
use crate::replica::Replica;
use crate::session::{DirectFile, Event, Journal, Session, temporary};
use crate::{Cause, Failure};

const ATTACHED: &str = "a local database cannot attach a shared one: open the shared one, and attach the local one";
const ROLLED_BACK: &str = "an earlier failure has undone this transaction: roll it back, and run it again";
const TRACE_TAKEN: &str = "a transaction has failed on a connection with the program's own trace hook. That hook is \
                           removed, because only the library's hook keeps the transaction from committing in part";
const WITHOUT_HOOKS: &str = "SQLite has not run our extension for this connection: use a bundled SQLite";
/// `SQLITE_FCNTL_PDB` of SQLite 3.15, which tells a file its connection.
const FCNTL_CONNECTION: c_int = 30;

/// SQLite provides the memory for this value, with an alignment of 8.
#[repr(C)]
pub(super) struct File {
    base: sqlite3_file,
    /// Leads to the connection that has opened the file.
    pub owner: Owner,
    content: Content,
    /// Only for the answer of `PRAGMA mmap_size`.
    mmap_size: i64,
}

const _: () = assert!(align_of::<File>() <= 8);

pub(super) enum Content {
    /// The database of a driver's connection.
    Database(Box<Session>),
    /// The database of a `Database` of `slimcluster-sqlite`.
    Direct(DirectFile),
    /// A rollback journal. It is private to its connection.
    Journal(Journal),
    /// A temporary file, such as that of a sort.
    Temporary(Journal),
    /// SQLite's list of the journals of a transaction over several files, with the path of its main file. See
    /// `ffi/two_files.rs`.
    SuperJournal(Arc<Replica>, String),
}

/// The methods for shared memory are missing, so SQLite cannot switch to WAL mode, and keeps its rollback journal.
static METHODS: sqlite3_io_methods = sqlite3_io_methods {
    iVersion: 3,
    xClose: Some(close),
    xRead: Some(read),
    xWrite: Some(write),
    xTruncate: Some(truncate),
    xSync: Some(sync),
    xFileSize: Some(file_size),
    xLock: Some(lock),
    xUnlock: Some(unlock),
    xCheckReservedLock: Some(check_reserved_lock),
    xFileControl: Some(file_control),
    xSectorSize: Some(sector_size),
    xDeviceCharacteristics: Some(device_characteristics),
    xFetch: Some(super::mapped::fetch),
    xUnfetch: Some(super::mapped::unfetch),
    // SAFETY: the other fields are optional functions.
    ..unsafe { std::mem::zeroed() }
};

impl File {
    /// # Safety
    /// `memory` has room for a `File`.
    pub unsafe fn place(memory: *mut sqlite3_file, content: Content) {
        let file = File { base: sqlite3_file { pMethods: &METHODS }, owner: Owner::default(), content, mmap_size: 0 };
        // SAFETY: see above.
        unsafe { memory.cast::<File>().write(file) }
    }

    /// # Safety
    /// `file` is open, and nothing else uses it during `'a`.
    unsafe fn of<'a>(file: *mut sqlite3_file) -> &'a mut File {
        // SAFETY: only `place` gives a file these methods.
        unsafe { &mut *file.cast() }
    }

    /// # Safety
    /// `file` is null or a file of any VFS, and nothing else uses it during `'a`.
    pub unsafe fn if_ours<'a>(file: *mut sqlite3_file) -> Option<&'a mut File> {
        // SAFETY: see above.
        unsafe { ptr::eq(file.as_ref()?.pMethods, &METHODS).then(|| File::of(file)) }
    }

    pub fn session(&mut self) -> Option<&mut Session> {
        if let Content::Database(session) = &mut self.content { Some(session) } else { None }
    }

    /// Turns a failure or a panic into a code. With `SQLITE_IOERR` as `primary`, SQLite then ends the transaction and
    /// drops its cache.
    fn call(&mut self, primary: c_int, work: impl FnOnce(&mut Content, &Owner) -> Result<c_int, Failure>) -> c_int {
        let failure = match catch_unwind(AssertUnwindSafe(|| work(&mut self.content, &self.owner))) {
            Ok(Ok(code)) => return code,
            Ok(Err(failure)) => failure,
            Err(_) => Failure::new(Cause::Unknown, "slimcluster-vfs has panicked: please report this"),
        };
        // Both calls of `explain` may replace the cause by a truer one, such as an unknown outcome or a full disk.
        let failure = match self.session() {
            Some(session) => session.explain(failure),
            None => failure,
        };
        let replica = match &self.content {
            Content::Database(session) => &session.replica,
            Content::Direct(file) => file.replica(),
            Content::Journal(journal) | Content::Temporary(journal) => &journal.replica,
            Content::SuperJournal(replica, _) => replica,
        };
        let failure = catch_unwind(AssertUnwindSafe(|| replica.explain(failure.clone()))).unwrap_or(failure);
        // This runs the program's own logger.
        let _ = catch_unwind(AssertUnwindSafe(|| replica.record_statement_failure(&failure)));
        let mut code = failure.code(primary);
        if let Content::Temporary(_) = self.content {
            // After `SQLITE_FULL`, SQLite may undo only the statement, and the rest of the transaction could commit.
            // So the primary code in the low byte is replaced, and the cause in the second byte stays.
            code = code & !0xff | SQLITE_IOERR;
            // A temporary file does not know its connection. The trace hook finds this flag on the thread instead.
            temporary::note_failure();
        }
        if let Some(session) = self.session().filter(|session| session.is_writing() && code != SQLITE_BUSY) {
            session.on_failed_write(&failure);
        }
        // For `Failure::take_from_thread`, because the code has no room for the details.
        failure.leave_on_thread();
        // This code ends no transaction, and the busy handler may try again.
        if code != SQLITE_BUSY {
            self.after_failure();
        }
        code
    }

    /// Keeps the driver from missing the failure. If the driver is known to ignore the error of this commit, the only
    /// safe way is to never return: the thread hangs, and the node reports a health problem.
    fn after_failure(&mut self) {
        if let Some(hooks) = self.owner.hooks() {
            hooks.report(Event::FileFailed);
            // The program's own trace hook would hide the later statements of the failed transaction.
            if hooks.take_trace_back()
                && let Content::Database(session) = &self.content
            {
                let _ =
                    catch_unwind(AssertUnwindSafe(|| log!(WARN, database = session.replica.name(), "{TRACE_TAKEN}")));
            }
        }
        if let Content::Database(session) = &mut self.content
            && self.owner.ignores_commit_error()
            && !session.has_committed_all()
        {
            let _ = catch_unwind(AssertUnwindSafe(|| (session.end(), session.replica.report_stuck())));
            // Any return would tell the program that its write has succeeded.
            loop {
                std::thread::park();
            }
        }
    }

    /// Like `call`, for work that concerns only the database file of a driver. It does nothing on other files.
    pub fn call_session(
        &mut self,
        primary: c_int,
        work: impl FnOnce(&mut Session, &Owner) -> Result<(), Failure>,
    ) -> c_int {
        self.call(primary, |content, owner| match content {
            Content::Database(session) => work(session, owner).map(|()| SQLITE_OK),
            _ => Ok(SQLITE_OK),
        })
    }
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    // SAFETY: SQLite closes an open file once.
    let file = unsafe { file.cast::<File>().read() };
    catch_unwind(AssertUnwindSafe(|| drop(file))).map_or(SQLITE_IOERR, |()| SQLITE_OK)
}

unsafe extern "C" fn read(file: *mut sqlite3_file, buffer: *mut c_void, length: c_int, offset: i64) -> c_int {
    let buffer = buffer.cast::<u8>();
    let length = length as usize;
    // SAFETY: SQLite passes an open file, and room for `length` bytes. A slice needs them initialised.
    let (file, buffer) = unsafe {
        buffer.write_bytes(0, length);
        (File::of(file), slice::from_raw_parts_mut(buffer, length))
    };
    file.call(SQLITE_IOERR, |content, _| {
        let found = match content {
            Content::Database(session) => session.read(offset as u64, buffer)?,
            Content::Direct(file) => file.lock().read(offset as u64, buffer)?,
            Content::Journal(journal) | Content::Temporary(journal) => journal.read(offset as u64, buffer)?,
            Content::SuperJournal(..) => 0,
        };
        Ok(if found == length { SQLITE_OK } else { SQLITE_IOERR_SHORT_READ })
    })
}

unsafe extern "C" fn write(file: *mut sqlite3_file, bytes: *const c_void, length: c_int, offset: i64) -> c_int {
    // SAFETY: SQLite passes an open file, and `length` bytes.
    let (file, bytes) = unsafe { (File::of(file), slice::from_raw_parts(bytes.cast(), length as usize)) };
    file.call(SQLITE_IOERR, |content, owner| match content {
        Content::Database(session) => session.write(offset as u64, bytes).map(|()| SQLITE_OK),
        Content::Direct(file) => file.write(offset as u64, bytes).map(|()| SQLITE_OK),
        Content::Journal(journal) | Content::Temporary(journal) => {
            owner.hooks().map_or(Ok(()), Hooks::admit_change)?;
            journal.write(offset as u64, bytes).map(|()| SQLITE_OK)
        }
        // Nothing is stored. The write names a journal of the transaction, and fails if another file was changed.
        Content::SuperJournal(_, main) => two_files::check(main, offset as u64, bytes).map(|()| SQLITE_OK),
    })
}

unsafe extern "C" fn truncate(file: *mut sqlite3_file, bytes: i64) -> c_int {
    // SAFETY: SQLite passes an open file.
    unsafe { File::of(file) }.call(SQLITE_IOERR, |content, _| match content {
        Content::Database(session) => session.truncate(bytes as u64).map(|()| SQLITE_OK),
        Content::Direct(file) => file.resize(bytes as u64).map(|()| SQLITE_OK),
        Content::Journal(journal) | Content::Temporary(journal) => journal.truncate(bytes as u64).map(|()| SQLITE_OK),
        Content::SuperJournal(..) => Ok(SQLITE_OK),
    })
}

/// The commit is durable through the log, whatever `PRAGMA synchronous` says.
extern "C" fn sync(_: *mut sqlite3_file, _: c_int) -> c_int {
    SQLITE_OK
}

unsafe extern "C" fn file_size(file: *mut sqlite3_file, bytes: *mut i64) -> c_int {
    // SAFETY: SQLite passes an open file, and a place for the result.
    unsafe {
        *bytes = match &File::of(file).content {
            Content::Database(session) => session.bytes(),
            Content::Direct(file) => file.with(|it| it.bytes()),
            Content::Journal(journal) | Content::Temporary(journal) => journal.bytes,
            Content::SuperJournal(..) => 0,
        } as i64;
    }
    SQLITE_OK
}

/// A failure here leaves an open transaction as it is, except for a full disk.
unsafe extern "C" fn lock(file: *mut sqlite3_file, level: c_int) -> c_int {
    // SAFETY: SQLite passes an open file.
    let file = unsafe { File::of(file) };
    // This code makes SQLite begin the statement again, now with the progress handler that `ffi/veto.rs` needs.
    if file.session().is_some() && file.owner.hooks().is_some_and(|hooks| hooks.veto.take_restart()) {
        return SQLITE_SCHEMA;
    }
    file.call_session(SQLITE_CANTOPEN, |session, owner| {
        // SQLite's `SHARED` lock begins a transaction, and `RESERVED` takes the write lock. Higher levels add nothing.
        let needs_lock = level >= SQLITE_LOCK_RESERVED && !session.is_writing();
        if session.is_reading() && !needs_lock {
            return Ok(());
        }
        // The main database of the connection is a local file, so it lacks the hooks that keep a failed transaction
        // from committing in part.
        if owner.is_local() {
            return Err(Failure::new(Cause::Refused, ATTACHED));
        }
        // SQLite has rolled the transaction back after a failure, and the driver may not know. A stand-in is the empty
        // transaction that has replaced it. Without one, it counts as lost, and only its writes fail.
        if owner.hooks().is_some_and(|hooks| hooks.is_stand_in() || needs_lock && hooks.is_lost()) {
            return Err(Failure::new(Cause::Interrupted, ROLLED_BACK));
        }
        // The session predicts from the statement whether the transaction will write.
        let requester = owner.requester(needs_lock)?;
        if !session.is_reading() {
            session.begin(&requester)?;
            if let Some(hooks) = owner.hooks() {
                hooks.on_version(session, requester.statement)?;
            }
        }
        if needs_lock {
            let hooks = owner.hooks().ok_or_else(|| Failure::new(Cause::Refused, WITHOUT_HOOKS))?;
            hooks.admit_lock()?;
            session.reserve(requester.statement)?;
            hooks.report(Event::Reserved);
            // An inferred migration is one that only its statements reveal. The trace hook then reports its pauses, in
            // which it may hold up other writers only for the usual time.
            hooks.is_migrating.set(session.is_in_inferred_migration());
        }
        Ok(())
    })
}

unsafe extern "C" fn unlock(file: *mut sqlite3_file, level: c_int) -> c_int {
    // SAFETY: SQLite passes an open file.
    let file = unsafe { File::of(file) };
    // The failure may have been one of a journal, which cannot reach the session.
    if file.session().is_some_and(|session| session.is_writing())
        && file.owner.hooks().is_some_and(Hooks::is_write_lost)
    {
        file.after_failure();
    }
    file.call(SQLITE_IOERR, |content, owner| {
        let Content::Database(session) = content else { return Ok(SQLITE_OK) };
        // Both calls fail if the transaction has read a stale version or a lost commit, or rolls back after an early
        // commit (`ffi/early_commit.rs`).
        let ended = if level == SQLITE_LOCK_NONE { session.end() } else { session.stop_writing() };
        // In both cases, SQLite's cache differs from the file. An error makes SQLite drop its cache, and end its open
        // queries.
        let may_read_on = level != SQLITE_LOCK_NONE && !mutant!(CursorOutlivesLostCommit);
        let code = match &ended {
            Err(failure) if may_read_on => {
                session.on_failed_write(failure);
                failure.code(SQLITE_IOERR)
            }
            _ => SQLITE_OK,
        };
        // SQLite ignores the errors of a rollback, so the veto fails the statement instead. A statement that has failed
        // already keeps its cause.
        if let Err(failure) = ended
            && owner
                .hooks()
                .is_some_and(|hooks| !hooks.has_failed_statement() && hooks.can_veto() && hooks.veto.request())
        {
            session.replica.record_statement_failure(&failure);
            failure.leave_on_thread();
        }
        Ok(code)
    })
}

/// SQLite asks this only about a journal that it has found.
unsafe extern "C" fn check_reserved_lock(_: *mut sqlite3_file, is_reserved: *mut c_int) -> c_int {
    // SAFETY: SQLite passes a place for the result.
    unsafe { *is_reserved = 0 };
    SQLITE_OK
}

unsafe extern "C" fn file_control(file: *mut sqlite3_file, operation: c_int, argument: *mut c_void) -> c_int {
    // SAFETY: SQLite passes an open file.
    let file = unsafe { File::of(file) };
    match operation {
        _ if matches!(file.content, Content::Temporary(_)) => SQLITE_NOTFOUND,
        SQLITE_FCNTL_COMMIT_PHASETWO => file.call_session(SQLITE_IOERR, |session, owner| {
            session.commit(owner.ignores_commit_error(), owner.has_open_query())
        }),
        // SAFETY: this operation comes with such an array.
        SQLITE_FCNTL_PRAGMA => unsafe { pragmas::on_pragma(file, &mut *argument.cast()) },
        // Both only tune a file in WAL mode. A program may check that they succeed.
        SQLITE_FCNTL_CHUNK_SIZE => SQLITE_OK,
        SQLITE_FCNTL_PERSIST_WAL => {
            // SAFETY: this operation comes with a number, and -1 asks for the setting.
            unsafe { *argument.cast::<c_int>() = argument.cast::<c_int>().read().max(0) };
            SQLITE_OK
        }
        SQLITE_FCNTL_MMAP_SIZE if file.session().is_some() => {
            // SAFETY: this operation comes with the new size, and gets the old one. A negative size only asks.
            let new = unsafe { argument.cast::<i64>().replace(file.mmap_size) };
            if new >= 0 {
                file.mmap_size = new;
            }
            SQLITE_OK
        }
        FCNTL_CONNECTION => {
            // SAFETY: the argument points into the B-tree that owns this file.
            unsafe { file.owner.connect(argument.cast()) };
            SQLITE_OK
        }
        _ => SQLITE_NOTFOUND,
    }
}

extern "C" fn sector_size(_: *mut sqlite3_file) -> c_int {
    512
}

/// No crash can show a part of a write, so SQLite may skip its precautions.
extern "C" fn device_characteristics(_: *mut sqlite3_file) -> c_int {
    SQLITE_IOCAP_SAFE_APPEND | SQLITE_IOCAP_SEQUENTIAL | SQLITE_IOCAP_POWERSAFE_OVERWRITE
}
