//! Refuses the uses of SQLite in which a program would miss a failed commit.

use std::ffi::c_int;

use libsqlite3_sys::*;

use super::hooks::Hooks;
use super::owner::running;
use crate::{Cause, Failure};

const LONE_BLOB: &str = "a blob is written outside a transaction, and dropping it would hide a failed commit: open it \
                         within a transaction, or read-only";
const TRACED_RETURNING: &str = "the program has replaced the trace hook of this connection, so a write with RETURNING \
                                could not report a failed commit: run the statement within a transaction";

#[derive(PartialEq)]
enum Writer {
    Blob,
    Statement,
}

impl Hooks {
    /// SQLite takes the write lock.
    pub(super) fn admit_lock(&self) -> Result<(), Failure> {
        self.is_lock_of_blob.set(!self.is_in_transaction() && self.is_writer_running(Writer::Blob));
        // Without a journal file, a write to a blob would go unnoticed.
        if self.may_lack_journal.get() { self.admit_change() } else { Ok(()) }
    }

    /// SQLite is about to change a page, which it first writes to its journal. Outside a transaction, a writable blob
    /// commits when it is closed, together with each other write of its connection. A virtual table, such as that of
    /// sqlite-vec, may open a blob within a statement, which then reports the commit.
    pub(super) fn admit_change(&self) -> Result<(), Failure> {
        let has_lone_blob = !self.is_in_transaction()
            && self.is_writer_running(Writer::Blob)
            && (self.is_lock_of_blob.get() || !self.is_writer_running(Writer::Statement));
        if has_lone_blob { Err(Failure::new(Cause::Refused, LONE_BLOB)) } else { Ok(()) }
    }

    fn is_writer_running(&self, writer: Writer) -> bool {
        // An open blob is a running statement without SQL.
        let is_blob = writer == Writer::Blob;
        // SAFETY: see `Hooks`.
        unsafe {
            running(self.connection).any(|it| sqlite3_stmt_readonly(it) == 0 && sqlite3_sql(it).is_null() == is_blob)
        }
    }

    /// A statement with this many columns asks for the write lock to change rows.
    pub(super) fn admit_write(&self, columns: c_int) -> Result<(), Failure> {
        let is_unseen = columns > 0 && !self.is_in_transaction() && self.has_trace() == Some(false);
        if is_unseen { Err(Failure::new(Cause::Refused, TRACED_RETURNING)) } else { Ok(()) }
    }
}
