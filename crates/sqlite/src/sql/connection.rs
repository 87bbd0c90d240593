//! Opens SQLite connections with this crate's settings, SQL functions and limits.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rusqlite::config::DbConfig;
use rusqlite::limits::Limit;
use rusqlite::{Connection, OpenFlags};
use slimcluster_pages::{Intent, PageError};
use slimcluster_vfs::direct::{DirectFile, VFS};

use super::versions::Checked as _;
use super::{functions, limits};

/// SQLite asks after this many steps of its virtual machine whether to go on. A step with a large value may take a
/// millisecond.
const STEPS_PER_CHECK: u16 = 200;
/// The time and the stack of `LIKE` and `GLOB` grow with their pattern.
const PATTERN_BYTES_MAX: i32 = 2_000;
const STATEMENTS_CACHED: usize = 128;
/// The offsets of the page size, the reserved bytes and the text encoding in the header of a database.
const LAYOUT: [usize; 4] = [16, 17, 20, 59];

/// The settings of all connections. Logs of release 0.1.2 hold SQL, whose effect also depends on them, so they must not
/// change.
pub(crate) fn open(path: &Path, access: OpenFlags, vfs: &str, value_bytes_max: i32) -> rusqlite::Result<Connection> {
    let flags = access | OpenFlags::SQLITE_OPEN_NO_MUTEX | OpenFlags::SQLITE_OPEN_PRIVATE_CACHE;
    let connection = Connection::open_with_flags_and_vfs(path, flags, vfs)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, value_bytes_max).checked()?;
    connection.set_limit(Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, PATTERN_BYTES_MAX).checked()?;
    // Otherwise a misspelt "column" would be a text.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    connection.set_prepared_statement_cache_capacity(STATEMENTS_CACHED);
    Ok(connection)
}

/// Adds the math functions, and the progress handler that enforces the limits of a call.
#[allow(unused_mut, reason = "the hooks need it from rusqlite 0.41 on")]
pub(crate) fn add_functions_and_limits(mut connection: Connection) -> rusqlite::Result<Connection> {
    functions::add(&connection)?;
    connection.progress_handler(STEPS_PER_CHECK.into(), Some(|| limits::check().is_err())).checked()?;
    Ok(connection)
}

/// A handle to the replicated database pages, on which one connection at a time works.
pub(crate) struct PagedFile {
    pub file: DirectFile,
    /// SQLite only shows this path.
    path: PathBuf,
    /// The header bytes at [`LAYOUT`], as they were last read.
    layout: [u8; LAYOUT.len()],
}

impl PagedFile {
    pub fn new(file: DirectFile, path: PathBuf) -> Self {
        PagedFile { file, path, layout: Default::default() }
    }

    /// Begins a transaction on the pages. A writer waits at most `wait` for the write lock, and a slow node may refuse
    /// it unless it `is_essential`. Returns whether the previous connection can be reused: an import may have changed
    /// the page size or the encoding, which SQLite reads only once.
    pub fn begin(&mut self, intent: Intent, wait: Duration, is_essential: bool) -> Result<bool, PageError> {
        // True means that no other connection has changed the file since this one's last transaction.
        if self.file.begin(intent, wait, is_essential)? {
            return Ok(true);
        }
        // The header of an SQLite file has 100 bytes.
        let mut header = [0; 100];
        self.file.with(|it| it.read(0, &mut header))?;
        Ok(std::mem::replace(&mut self.layout, LAYOUT.map(|at| header[at])) == self.layout)
    }

    /// The caller must have called [`DirectFile::enter`], which tells the VFS on this thread which file to open.
    pub fn connect(&self, access: OpenFlags) -> rusqlite::Result<Connection> {
        add_functions_and_limits(open(&self.path, access, &VFS.to_string_lossy(), limits::VALUE_BYTES_MAX)?)
    }
}
