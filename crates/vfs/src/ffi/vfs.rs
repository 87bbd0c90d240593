//! Registers the virtual file system (VFS) with SQLite, and implements its calls on paths: open, delete, access.
//!
//! A path of a replicated database gets the files of `ffi/file.rs`. All other paths go to the system's VFS, such as
//! those of `ATTACH` and `VACUUM INTO`.

use std::ffi::{CStr, c_char, c_int};
use std::panic::catch_unwind;
use std::ptr;
use std::sync::OnceLock;
use std::time::Duration;

use libsqlite3_sys::*;
use slimcluster::log;

use super::file::{Content, File};
use super::{direct, hooks, memory, two_files, veto, wal_answers};
use crate::base::address::{self, Access};
use crate::os::SYSTEM_VFS;
use crate::replica::registry;
use crate::session::{Journal, Purpose, Session, defer_sleep, temporary};
use crate::{Cause, Error, Failure};

const NO_EXTENSIONS: &str = "this SQLite refuses sqlite3_auto_extension, as that of macOS does, so half a transaction \
                             could commit: turn on the feature `bundled` of libsqlite3-sys or of your driver";

/// Calls a method of the system's VFS.
macro_rules! system {
    ($method:ident($($argument:expr),*)) => {{
        let system = sqlite3_vfs_find(SYSTEM_VFS.as_ptr());
        system.as_ref().and_then(|it| it.$method).map_or(SQLITE_IOERR, |method| method(system, $($argument),*))
    }};
}

/// Registers a VFS for each kind of address, and one for `slimcluster-sqlite`.
/// They stay for the life of the process, so no connection outlives its VFS.
pub(crate) fn register() -> Result<(), Error> {
    static REGISTERED: OnceLock<Result<(), &str>> = OnceLock::new();
    let registered = REGISTERED.get_or_init(|| {
        // This wraps SQLite's allocator, which works only before any other call of SQLite.
        memory::count_memory();
        if !hooks::install() {
            return Err(NO_EXTENSIONS);
        }
        // Two features rely on behaviour that SQLite does not document, so they test it first.
        veto::probe_linked_sqlite();
        wal_answers::probe_linked_sqlite();
        let has_all = Access::all().all(|access| register_one(|base| for_drivers(access, base)));
        if has_all && register_one(direct::vfs) {
            Ok(())
        } else {
            Err("SQLite lacks its VFS for ordinary files, or threads: use a bundled SQLite")
        }
    });
    registered.map_err(|reason| Error::System(reason.to_owned()))
}

fn for_drivers(access: Access, base: sqlite3_vfs) -> sqlite3_vfs {
    sqlite3_vfs {
        zName: access.vfs().as_ptr(),
        xOpen: Some(open),
        xDelete: Some(delete),
        xAccess: Some(exists),
        xFullPathname: Some(full_pathname),
        xSleep: Some(sleep),
        ..base
    }
}

fn register_one(from_base: impl FnOnce(sqlite3_vfs) -> sqlite3_vfs) -> bool {
    // SAFETY: a VFS of SQLite is static. The methods that are not replaced ignore their first argument.
    unsafe {
        let Some(&system) = sqlite3_vfs_find(SYSTEM_VFS.as_ptr()).as_ref() else { return false };
        // SQLite allocates `szOsFile` bytes for each file, which may be one of ours or one of the system's VFS.
        let vfs = from_base(sqlite3_vfs { szOsFile: system.szOsFile.max(size_of::<File>() as c_int), ..system });
        // The 0 keeps this VFS from becoming the default one of the process.
        sqlite3_threadsafe() != 0 && sqlite3_vfs_register(Box::into_raw(Box::new(vfs)), 0) == SQLITE_OK
    }
}

/// Whether the path names a replicated database, or one of its journals.
///
/// # Safety
/// `name` is null or a C string.
pub(super) unsafe fn is_ours(name: *const c_char) -> bool {
    // SAFETY: see above.
    !name.is_null() && unsafe { CStr::from_ptr(name) }.to_str().ok().and_then(address::split).is_some()
}

unsafe extern "C" fn open(
    vfs: *mut sqlite3_vfs,
    name: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    granted: *mut c_int,
) -> c_int {
    // SAFETY: SQLite passes one of our VFSs, `szOsFile` bytes for the file, and null or a C string as the name. The
    // name of a main database is followed by its parameters.
    unsafe {
        // A file without a name is a temporary one.
        if name.is_null()
            && let Ok(Some(content)) = catch_unwind(temporary::open)
        {
            File::place(file, Content::Temporary(content));
            granted.as_mut().into_iter().for_each(|granted| *granted = flags);
            return SQLITE_OK;
        }
        let is_main = flags & SQLITE_OPEN_MAIN_DB != 0 && !name.is_null();
        // A mistyped address must not become a local file.
        let names_vfs = is_main && !sqlite3_uri_parameter(name, c"vfs".as_ptr()).is_null();
        if !is_ours(name) && !names_vfs {
            return system!(xOpen(name, file, flags, granted));
        }
        // SQLite would otherwise call `xClose` after a failed open.
        (*file).pMethods = ptr::null();
        let path = CStr::from_ptr(name).to_string_lossy();
        let vfs = CStr::from_ptr((*vfs).zName);
        let is_set = |parameter: &CStr| sqlite3_uri_boolean(name, parameter.as_ptr(), 0) != 0;
        let opened = catch_unwind(|| {
            let opened = if is_main { open_database(&path, vfs, flags, is_set) } else { open_journal(&path) };
            opened.map_err(|failure| refuse(&path, failure))
        });
        match opened.unwrap_or(Err(SQLITE_CANTOPEN)) {
            Ok(content) => File::place(file, content),
            Err(code) => return code,
        }
        if is_main {
            // The program may have reset the extensions. SQLite runs them after it has opened this file.
            hooks::install();
        } else if let (Some(journal), Some((main, _))) = (File::if_ours(file), address::split(&path)) {
            // SQLite tells only a database file its connection. A journal finds it by the path, to report its failures.
            journal.owner.belong_to(main);
        }
        granted.as_mut().into_iter().for_each(|granted| *granted = flags);
        SQLITE_OK
    }
}

fn open_database(path: &str, vfs: &CStr, flags: c_int, is_set: impl Fn(&CStr) -> bool) -> Result<Content, Failure> {
    let replica = registry::find(path)?;
    if is_set(c"immutable") || is_set(c"nolock") {
        let reason = "with immutable or nolock, SQLite misses the commits of other nodes: leave them out";
        return Err(Failure::new(Cause::Refused, reason));
    }
    let purpose = match flags & SQLITE_OPEN_READONLY {
        // Only `transfer` sets these parameters, to copy a file into the database.
        0 if is_set(c"import") => Purpose::Import,
        0 if is_set(c"replace") => Purpose::Replace,
        0 => Purpose::ReadWrite,
        _ => Purpose::ReadOnly,
    };
    let access = Access::all().find(|access| access.vfs() == vfs).expect("only the VFS of a driver calls `open`");
    Ok(Content::Database(Box::new(Session::new(replica, access, purpose))))
}

fn open_journal(path: &str) -> Result<Content, Failure> {
    let replica = registry::find(path)?;
    match two_files::main_path(path) {
        Some(main) => Ok(Content::SuperJournal(replica, main.to_owned())),
        None if path.ends_with("-journal") => Ok(Content::Journal(Journal::new(replica))),
        None => Err(Failure::new(Cause::Refused, "a shared database has no WAL")),
    }
}

/// Logs why a file cannot be opened, and returns the code for SQLite.
fn refuse(path: &str, failure: Failure) -> c_int {
    match registry::find(path) {
        Ok(replica) => replica.record_failure(&failure),
        Err(_) => log!(WARN, "a statement fails: {failure}"),
    }
    let code = failure.code(SQLITE_CANTOPEN);
    failure.leave_on_thread();
    code
}

unsafe extern "C" fn delete(_: *mut sqlite3_vfs, name: *const c_char, syncs: c_int) -> c_int {
    // SAFETY: SQLite passes a C string.
    unsafe {
        if !is_ours(name) {
            return system!(xDelete(name, syncs));
        }
        // A super-journal lists the journals of a transaction over several files. SQLite asks for a sync only when its
        // deletion is the commit.
        match two_files::main_path(&CStr::from_ptr(name).to_string_lossy()) {
            Some(main) if syncs != 0 => two_files::commit(main),
            _ => SQLITE_OK,
        }
    }
}

/// No journal or WAL exists for another connection to find.
unsafe extern "C" fn exists(_: *mut sqlite3_vfs, name: *const c_char, flags: c_int, exists: *mut c_int) -> c_int {
    // SAFETY: SQLite passes a C string, and a place for the result.
    unsafe {
        *exists = 0;
        if is_ours(name) { SQLITE_OK } else { system!(xAccess(name, flags, exists)) }
    }
}

unsafe extern "C" fn full_pathname(_: *mut sqlite3_vfs, name: *const c_char, room: c_int, full: *mut c_char) -> c_int {
    // SAFETY: SQLite passes a C string, and `room` bytes for the result.
    unsafe {
        // Each connection gets its own spelling of the path, so that SQLite's shared cache never joins two of them.
        let Some(unique) = CStr::from_ptr(name).to_str().ok().and_then(address::unique) else {
            return system!(xFullPathname(name, room, full));
        };
        put_path(unique.as_bytes(), room, full)
    }
}

/// Writes the result of `xFullPathname`.
///
/// # Safety
/// `full` has `room` bytes.
pub(super) unsafe fn put_path(path: &[u8], room: c_int, full: *mut c_char) -> c_int {
    if path.len() >= room as usize {
        return SQLITE_CANTOPEN;
    }
    // SAFETY: the path and its final zero fit.
    unsafe {
        ptr::copy(path.as_ptr().cast(), full, path.len());
        full.add(path.len()).write(0);
    }
    SQLITE_OK
}

/// The sleeps of SQLite's busy handler become waiting time for the write lock; see `session/busy_handler.rs`.
extern "C" fn sleep(_: *mut sqlite3_vfs, micros: c_int) -> c_int {
    let time = Duration::from_micros(micros.max(0) as u64);
    if !defer_sleep(time) {
        std::thread::sleep(time);
    }
    micros
}
