//! Commits a transaction that has locked both a replicated database and attached files, as `BEGIN IMMEDIATE` does.
//!
//! SQLite lists the journals of all these files in a *super-journal*. Deleting that is its commit, and it ignores all
//! later errors. So the replicated (*shared*) database commits at this moment. No commit can be atomic in both, so the
//! transaction must have left the other files alone.

use std::ffi::c_int;
use std::io::{ErrorKind, Read as _};
use std::path::Path;

use libsqlite3_sys::SQLITE_IOERR;

use super::hooks::Hooks;
use crate::base::address;
use crate::os::path_from_sqlite;
use crate::session::Statement;
use crate::{Cause, Failure};

/// A journal that is not in use is missing, is empty, or begins with this many zeros.
const HEADER_BYTES: u64 = 28;

/// The path of the main file, if this is a super-journal, whose suffix begins with `-mj`.
pub(super) fn main_path(path: &str) -> Option<&str> {
    address::split(path).filter(|(_, suffix)| suffix.starts_with("-mj")).map(|(main, _)| main)
}

/// SQLite writes the name of a journal into the super-journal, that of the main file first. Fails if the transaction
/// has written any other file.
pub(super) fn check(main: &str, offset: u64, journal: &[u8]) -> Result<(), Failure> {
    let journal = journal.strip_suffix(b"\0").unwrap_or(journal);
    // The first name must be the journal of the replicated main file. Each further one must belong to a local file that
    // the transaction has not written.
    let is_allowed = match offset {
        0 => journal.strip_suffix(b"-journal") == Some(main.as_bytes()),
        _ => address::split(&String::from_utf8_lossy(journal)).is_none() && is_unused(&path_from_sqlite(journal)),
    };
    let reason = "one transaction cannot write a shared database and another file: use a plain BEGIN, and commit each \
                  file alone";
    if is_allowed { Ok(()) } else { Err(Failure::new(Cause::Refused, reason)) }
}

/// Commits the replicated database now, ahead of SQLite's usual call, whose error would be ignored.
///
/// # Safety
/// SQLite deletes the super-journal of the connection with this main file.
pub(super) unsafe fn commit(main: &str) -> c_int {
    // SAFETY: see above.
    let Some(hooks) = (unsafe { Hooks::of(main.as_bytes()) }) else { return SQLITE_IOERR };
    // No single statement causes this commit, so it gets the default `Statement`.
    let committed = hooks.with_file(|file| {
        file.call_session(SQLITE_IOERR, |session, owner| {
            session.commit_early(Statement::default(), owner.has_open_query())
        })
    });
    committed.unwrap_or(SQLITE_IOERR)
}

/// Whether the transaction has not written the file of this journal.
fn is_unused(journal: &Path) -> bool {
    let mut header = Vec::new();
    match std::fs::File::open(journal).and_then(|file| file.take(HEADER_BYTES).read_to_end(&mut header)) {
        Ok(_) => header.iter().all(|byte| *byte == 0),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}
