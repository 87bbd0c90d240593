//! Replaces the content of a database by that of a SQLite file, in one transaction. All functions block.
//!
//! The outbox belongs to the present: its rows are jobs that have not reached their queue, and the rows in the file
//! have probably run. So a copy of the file gets the database's own outbox, while the write lock keeps that unchanged.

use std::ffi::CString;
use std::path::Path;

use libsqlite3_sys::{SQLITE_OPEN_CREATE, SQLITE_OPEN_READWRITE, SQLITE_OPEN_URI};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use slimcluster::internal::nodes_before_format_10;

use super::copy::{at, known_bytes, open_checked, open_source, scratch_folder};
use crate::base::address::Reads;
use crate::ffi::{Handle, SqliteError};
use crate::os::SYSTEM_VFS;
use crate::replica::Replica;
use crate::{Cause, Error, Failure};

/// Selects the tables of the outbox, with their triggers.
const OF_OUTBOX: &str = "tbl_name GLOB 'slimcluster_outbox*'";

pub(crate) fn replace(replica: &Replica, path: &Path) -> Result<(), Error> {
    if replica.slot.is_none() {
        let reason = "this is a Database of slimcluster-sqlite, which cannot be replaced: restore its tables instead";
        return Err(Failure::new(Cause::Refused, reason).into());
    }
    drop(replica.snapshot(Reads::Linearizable)?);
    // An older node would take the commit, but neither end its feeds nor migrate again.
    let older = nodes_before_format_10(replica.cluster());
    if !older.is_empty() {
        let reason = format!("nothing has changed, because {} must run release 0.1.9 or later first", older.join(", "));
        return Err(Failure::new(Cause::Unavailable, reason).into());
    }
    let bytes = known_bytes(path);
    replica.check_import(bytes, true)?;
    let _shown = replica.begin_import(bytes);
    let file = open_source(replica.cluster(), path, open_checked)?;
    let folder = scratch_folder(replica.cluster())?;
    let flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_URI;
    let copy_path = folder.path().join("replacement");
    let copy = Handle::open(&copy_path, flags | SQLITE_OPEN_CREATE).map_err(at(folder.path()))?;
    let replaced = prepare(&file.connection, &copy).and_then(|()| {
        let live = format!("file:{}", replica.address(Reads::Linearizable));
        let target = Handle::open(format!("{live}&replace=1").as_ref(), flags)?;
        copy.copy_after(&target, || {
            take_over_outbox(&copy, &copy_path, &Handle::open(format!("{live}&mode=ro").as_ref(), flags)?)
        })
    });
    // A failure of the cluster has left its details on the thread. Any other error concerns the file.
    replaced.map_err(|error| Failure::take_from_thread().map_or_else(|| at(path)(error), Error::Failed))
}

/// Copies the file without its outbox.
fn prepare(file: &Handle, copy: &Handle) -> Result<(), SqliteError> {
    copy.run(c"PRAGMA synchronous = OFF")?;
    file.copy_to(copy)?;
    // The transaction gives an empty file its first page.
    copy.run(c"PRAGMA journal_mode = OFF; PRAGMA secure_delete = ON; BEGIN IMMEDIATE; COMMIT")?;
    let drops =
        format!("SELECT printf('DROP TABLE \"%w\"', name) FROM sqlite_master WHERE type = 'table' AND {OF_OUTBOX}");
    run_each(copy, copy, &drops)
}

/// The triggers come last, because they would judge the old rows as new ones.
fn take_over_outbox(copy: &Handle, path: &Path, live: &Handle) -> Result<(), SqliteError> {
    let schema =
        |statement, kind| format!("SELECT {statement} FROM main.sqlite_master WHERE type {kind} AND {OF_OUTBOX}");
    run_each(copy, live, &schema("sql", "= 'table'"))?;
    let (escaped, vfs) =
        (percent_encode(path.as_os_str().as_encoded_bytes(), NON_ALPHANUMERIC), SYSTEM_VFS.to_string_lossy());
    live.run(&c_text(&format!("ATTACH 'file:{escaped}?vfs={vfs}' AS copy")))?;
    let rows = "printf('INSERT INTO copy.\"%w\" SELECT * FROM main.\"%w\"', name, name)";
    run_each(live, live, &schema(rows, "= 'table'"))?;
    run_each(copy, live, &schema("sql", "<> 'table' AND sql NOT NULL"))
}

/// Runs each row that the query finds in `source` as a statement.
fn run_each(connection: &Handle, source: &Handle, query: &str) -> Result<(), SqliteError> {
    let mut statements = Vec::new();
    source.for_each_row(&c_text(query), |row| statements.push(c_text(&String::from_utf8_lossy(row[0].1))))?;
    statements.iter().try_for_each(|statement| connection.run(statement).map(drop))
}

/// SQLite ends a text at a zero byte, so none can be in its schema.
fn c_text(text: &str) -> CString {
    CString::new(text).unwrap_or_default()
}
