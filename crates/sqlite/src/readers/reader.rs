//! One read-only SQLite connection. It runs a job on a [`View`], which is a consistent snapshot of the database.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::{Connection, OpenFlags};
use slimcluster::WallTime;
use slimcluster::disk::Bookmark;
use slimcluster_pages::Intent;
use slimcluster_vfs::direct::Attached;

use crate::machine::LocalState;
use crate::sql::connection::{PagedFile, add_functions_and_limits};
use crate::sql::limits::{self, Caller, Limits};
use crate::sql::results::{self, Limit};
use crate::sql::versions::{self, Checked as _};
use crate::sql::{Fault, double_quotes, slow_log, text};
use crate::{Rows, SqlError, SqlErrorKind, Value, legacy};

#[derive(Clone)]
pub(crate) enum Source {
    /// The files of the current engine, which replicates database pages.
    Pages(Attached, Arc<LocalState>),
    /// The file of the statement engine, for a database of release 0.1.2.
    File(PathBuf),
}

pub(super) struct Reader {
    connection: Option<Connection>,
    storage: Storage,
    cache_kib: i32,
}

enum Storage {
    Pages(PagedFile),
    File(PathBuf),
}

/// The database at one moment.
pub(crate) struct View<'a> {
    pub connection: &'a Connection,
    storage: &'a Storage,
}

impl Reader {
    pub fn new(source: &Source, cache_kib: i32) -> Self {
        let storage = match source {
            Source::Pages(attached, local) => Storage::Pages(PagedFile::new(attached.open(), local.main_file())),
            Source::File(path) => Storage::File(path.clone()),
        };
        Reader { connection: None, storage, cache_kib }
    }

    /// Runs `job` in one read transaction. `now` is the time that its SQL sees. The job is interrupted after
    /// `time_max`, or when `caller` stops waiting.
    pub fn read<T>(
        &mut self,
        now: WallTime,
        time_max: Duration,
        caller: Option<Arc<dyn Caller>>,
        job: impl FnOnce(&View<'_>) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        // Tell the VFS which file SQLite uses on this thread.
        let _entered = self.storage.pages().map(|pages| pages.file.enter(now));
        let result = self.begin().and_then(|connection| {
            let _limits = Limits::set(time_max, caller);
            job(&View { connection: self.connection.insert(connection), storage: &self.storage })
        });
        self.storage.pages().inspect(|pages| pages.file.end());
        // End the read transaction that `View::bookmark` may have begun. Drop the connection if that fails.
        self.connection.take_if(|it| !it.is_autocommit() && it.execute_batch("COMMIT").is_err());
        // Some functions of SQLite hide the errors of files.
        Fault::take_file_failure().map_or(result, Err)
    }

    /// Begins the read of the latest local state. Returns the previous connection if it is still usable, or a new one.
    fn begin(&mut self) -> Result<Connection, Fault> {
        // Discard the file errors that earlier work has left on this thread.
        legacy::begin_query();
        Fault::take_file_failure();
        let access = OpenFlags::SQLITE_OPEN_READ_ONLY;
        #[allow(unused_mut, reason = "the hooks need it from rusqlite 0.41 on")]
        let mut connection = match (&mut self.storage, self.connection.take()) {
            (Storage::Pages(pages), last) => {
                // A read takes no write lock, so the wait and the flag for essential writes do not matter. `begin`
                // returns whether the previous connection can be reused.
                match (pages.begin(Intent::Read, Duration::ZERO, false).map_err(Fault::transient)?, last) {
                    (true, Some(last)) => return Ok(last),
                    _ => pages.connect(access)?,
                }
            }
            (Storage::File(_), Some(last)) => return Ok(last),
            (Storage::File(path), None) => add_functions_and_limits(legacy::connect(path, access)?)?,
        };
        // A negative size is in KiB, and not in pages.
        connection.pragma_update(None, "cache_size", -self.cache_kib)?;
        connection.authorizer(Some(authorize)).checked()?;
        Ok(connection)
    }
}

impl Storage {
    fn pages(&self) -> Option<&PagedFile> {
        if let Storage::Pages(pages) = self { Some(pages) } else { None }
    }
}

impl View<'_> {
    /// The position of the last log entry in this view. A job with several reads must call this first, because the
    /// statement engine begins its read transaction here.
    pub fn bookmark(&self) -> Result<Bookmark, Fault> {
        if let Some(pages) = self.storage.pages() {
            return pages.file.with(|it| it.bookmark()).map_err(Fault::transient);
        }
        self.connection.execute_batch("BEGIN")?;
        legacy::bookmark(self.connection).map_err(Fault::Node)
    }

    pub fn query(&self, sql: &str, params: &[Value], mut limit: Limit<'_>) -> Result<Rows, Fault> {
        check_text(sql)?;
        // Triggers and views of an imported file may use "double quotes" for strings.
        let result = double_quotes::allow_in_schema(self.connection, sql, |sql| {
            let mut statement = versions::prepare_one(self.connection, sql)?;
            // `EXPLAIN` of a write only shows its plan, so it is allowed.
            if !statement.readonly() && statement.is_explain() == 0 {
                return Err(not_allowed("a query cannot write: execute this statement").into());
            }
            results::bind(&mut statement, params)?;
            let limit = limit.reborrow();
            match limit {
                // A stream is as slow as its reader, so it is not logged as a slow statement.
                Limit::Parts(_) => results::collect(&mut statement, limit),
                _ => slow_log::timed(sql, || results::collect(&mut statement, limit)),
            }
        });
        // `explain` names the limit that has ended the query, if any. This authorizer notes no reason, hence `None`.
        result.map_err(|failure| limits::explain(failure, None))
    }
}

/// Denies pragmas that change settings. They would affect the later queries on this connection.
fn authorize(context: AuthContext<'_>) -> Authorization {
    match context.action {
        AuthAction::Pragma { pragma_name, pragma_value } if !text::only_reads(pragma_name, pragma_value) => {
            Authorization::Deny
        }
        _ => Authorization::Allow,
    }
}

fn check_text(sql: &str) -> Result<(), SqlError> {
    let word = text::first_word(sql);
    if text::is_any_of(word, &["begin", "commit", "end", "rollback", "savepoint", "release"]) {
        Err(not_allowed(text::TRANSACTIONS))
    } else if text::is_any_of(word, &["attach", "detach"]) {
        Err(not_allowed(text::OTHER_FILES))
    } else {
        text::check_characters(sql)
    }
}

fn not_allowed(reason: &str) -> SqlError {
    SqlError::new(SqlErrorKind::NotAllowed, reason)
}
