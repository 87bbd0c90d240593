//! A connection that only reads, and the steps that all connections have in common.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Receiver;
use std::time::Duration;

use rusqlite::config::DbConfig;
use rusqlite::{Connection, ErrorCode, OpenFlags};
use slimcluster::disk::{Bookmark, DiskError};

use super::fault::{Fault, node_error};
use super::pool::{Counts, busy};
use super::rules::{self, OWN_MARK};
use super::versions::{self, Checked as _};
use super::vfs;
use super::work::{Failure, STEPS_MAX};
use crate::{Rows, SqlError, SqlErrorKind, Statement, Value};

/// The size of one value, and of one stored row.
pub(super) const VALUE_BYTES_MAX: i32 = 16 << 20;
/// SQLite asks after this many steps whether to go on.
pub(super) const STEPS_PER_LOOK: u16 = 1_000;
/// The time and the stack of `LIKE` and `GLOB` grow with their pattern.
const PATTERN_BYTES_MAX: i32 = 2_000;
const RESULT_BYTES_MAX: usize = 32 << 20;
/// A stream sends its rows in parts of this size.
const PART_BYTES: usize = 64 << 10;
const STATEMENTS_CACHED: usize = 128;
const LOOK_EVERY: Duration = Duration::from_millis(50);

pub(super) fn connect(path: &Path, access: OpenFlags) -> rusqlite::Result<Connection> {
    vfs::take_trouble();
    vfs::work_on(path);
    let connection = Connection::open_with_flags_and_vfs(path, access | OpenFlags::SQLITE_OPEN_NO_MUTEX, vfs::name())?;
    // A checkpoint would change the main file under an image.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    connection.set_limit(rusqlite::limits::Limit::SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX).checked()?;
    connection.set_limit(rusqlite::limits::Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, PATTERN_BYTES_MAX).checked()?;
    // Otherwise a misspelt "column" would be a text.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    connection.set_prepared_statement_cache_capacity(STATEMENTS_CACHED);
    Ok(connection)
}

pub(super) fn bookmark(connection: &Connection) -> Result<Bookmark, DiskError> {
    let query = connection.prepare_cached(&[OWN_MARK, "SELECT bookmark FROM _slimcluster_state"].concat());
    let bytes: Option<Vec<u8>> =
        query.and_then(|mut query| query.query_row([], |row| row.get(0))).map_err(node_error)?;
    bytes.map_or(Ok(Bookmark::default()), |bytes| Bookmark::from_bytes(&bytes))
}

/// Where a result ends.
pub(super) enum Limit<'a> {
    /// A larger result is an error.
    Bytes(usize),
    FirstRow,
    /// The function gets the result in parts, until it returns false.
    Parts(&'a mut dyn FnMut(Rows) -> Result<bool, Fault>),
}

impl Limit<'_> {
    pub(super) fn too_large(bytes_max: usize) -> SqlError {
        let message = format!("the result has more than {} MiB: add a LIMIT, or stream a query", bytes_max >> 20);
        SqlError::new(SqlErrorKind::Limit, message)
    }

    pub(super) fn too_long(steps_max: u64) -> SqlError {
        let message = format!("the SQL takes more than {steps_max} steps: add an index, or do the work in parts");
        SqlError::new(SqlErrorKind::Limit, message)
    }
}

/// Runs a statement, and gathers its rows.
pub(super) fn collect(
    statement: &mut rusqlite::Statement<'_>,
    params: &[Value],
    mut limit: Limit<'_>,
) -> Result<Rows, Failure> {
    let (wanted, given) = (statement.parameter_count(), params.len());
    if wanted != given {
        return Err(SqlError::invalid(format!("the statement has {wanted} parameters, but got {given} values")).into());
    }
    for (number, param) in (1_usize..).zip(params) {
        // For SQLite, `$2` is a name, and takes the place of its first use. People mean the second value.
        let meant = statement.parameter_name(number).and_then(|name| name.strip_prefix('$')?.parse::<usize>().ok());
        let param = meant.and_then(|meant| params.get(meant.checked_sub(1)?)).unwrap_or(param);
        versions::bind(statement, number, param)?;
    }
    let (mut found, mut result, mut bytes) = (statement.raw_query(), Rows::default(), 0);
    // The names are read after the first step, because a change of the schema may have changed them.
    let names = |statement: &rusqlite::Statement<'_>| versions::owned(statement.column_names());
    while let Some(row) = found.next()? {
        if result.columns.is_empty() {
            result.columns = names(row.as_ref());
        }
        let mut values = Vec::with_capacity(result.columns.len());
        for at in 0..result.columns.len() {
            let value = Value::read(row.get_ref(at)?)?;
            bytes += value.size();
            let bytes_max = if let Limit::Bytes(bytes_max) = limit { bytes_max } else { RESULT_BYTES_MAX };
            if bytes > bytes_max {
                return Err(Limit::too_large(bytes_max).into());
            }
            values.push(value);
        }
        result.rows.push(values);
        match &mut limit {
            Limit::FirstRow => break,
            Limit::Parts(take) if bytes >= PART_BYTES => {
                if !take(std::mem::take(&mut result)).map_err(Failure::Other)? {
                    break;
                }
                bytes = 0;
            }
            _ => {}
        }
    }
    drop(found);
    if result.columns.is_empty() {
        result.columns = names(statement);
    }
    Ok(result)
}

pub(crate) struct Reader {
    connection: Connection,
    counts: Arc<Counts>,
    present: Arc<Present>,
    /// The value of `Counts::commits` when the open transaction began.
    began_after: u64,
}

/// The present job.
#[derive(Default)]
struct Present {
    evictions: AtomicU64,
    steps: AtomicU64,
}

impl Reader {
    pub(super) fn open(path: &Path, counts: Arc<Counts>) -> Result<Self, Fault> {
        #[allow(unused_mut, reason = "the hooks need it from rusqlite 0.41 on")]
        let mut connection = connect(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
        connection.authorizer(Some(rules::authorize_query)).checked()?;
        let present = Arc::<Present>::default();
        let (of_pool, of_job) = (Arc::clone(&counts), Arc::clone(&present));
        let on_steps = move || {
            of_job.steps.fetch_add(STEPS_PER_LOOK.into(), Ordering::Relaxed) > STEPS_MAX
                || of_pool.evictions.load(Ordering::Relaxed) != of_job.evictions.load(Ordering::Relaxed)
        };
        connection.progress_handler(STEPS_PER_LOOK.into(), Some(on_steps)).checked()?;
        Ok(Reader { connection, counts, present, began_after: 0 })
    }

    /// Prepares the next job. If more are waiting, they share a transaction until the next commit. That saves the
    /// system calls for its locks, which take as long as a query by primary key.
    pub(super) fn prepare(&mut self, has_more: bool) -> Result<(), Fault> {
        vfs::begin_query();
        self.present.evictions.store(self.counts.evictions.load(Ordering::SeqCst), Ordering::Relaxed);
        self.present.steps.store(0, Ordering::Relaxed);
        let commits = self.counts.commits.load(Ordering::SeqCst);
        let may_commit = commits % 2 == 1;
        if std::mem::replace(&mut self.began_after, commits) != commits || may_commit {
            self.end()?;
        }
        if has_more && !may_commit { self.open_transaction() } else { Ok(()) }
    }

    /// All further reads of this job see one state. Returns its bookmark.
    pub fn begin(&mut self) -> Result<Bookmark, Fault> {
        self.open_transaction()?;
        bookmark(&self.connection).map_err(Fault::Node)
    }

    fn open_transaction(&self) -> Result<(), Fault> {
        if !self.is_in_transaction() {
            self.connection.prepare_cached("BEGIN")?.raw_execute()?;
        }
        Ok(())
    }

    pub(super) fn is_in_transaction(&self) -> bool {
        !self.connection.is_autocommit()
    }

    pub(super) fn end(&self) -> Result<(), Fault> {
        if self.is_in_transaction() {
            self.connection.prepare_cached("COMMIT")?.raw_execute()?;
        }
        Ok(())
    }

    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    pub fn rows(&self, query: &Statement) -> Result<Rows, Fault> {
        self.run(query, Limit::Bytes(RESULT_BYTES_MAX))
    }

    pub fn first_row(&self, query: &Statement) -> Result<Rows, Fault> {
        self.run(query, Limit::FirstRow)
    }

    /// Gives `take` the rows in parts, until it returns false. Each part may take all the steps of a query.
    pub fn parts(
        &self,
        query: &Statement,
        mut take: impl FnMut(&Self, Rows) -> Result<bool, Fault>,
    ) -> Result<(), Fault> {
        let mut take = |part| {
            self.present.steps.store(0, Ordering::Relaxed);
            take(self, part)
        };
        let rest = self.run(query, Limit::Parts(&mut take))?;
        take(rest).map(drop)
    }

    /// Waits a moment for a signal. Fails if the job must end.
    pub fn wait(&self, signal: &Receiver<()>) -> Result<(), Fault> {
        // The caller looks again, whatever has ended the wait.
        let _ = signal.recv_timeout(LOOK_EVERY);
        self.check_wanted()
    }

    pub fn check_wanted(&self) -> Result<(), Fault> {
        if self.counts.evictions.load(Ordering::Relaxed) == self.present.evictions.load(Ordering::Relaxed) {
            return Ok(());
        }
        Err(busy("the query was ended, because it held up writes, a transfer, or the stop of this node"))
    }

    fn run(&self, Statement { sql, params }: &Statement, limit: Limit<'_>) -> Result<Rows, Fault> {
        rules::check_text(sql)?;
        let result = versions::prepare_one(&self.connection, sql).and_then(|mut statement| {
            if !statement.readonly() && statement.is_explain() == 0 {
                return Err(
                    SqlError::new(SqlErrorKind::NotAllowed, "a query cannot write: execute this statement").into()
                );
            }
            collect(&mut statement, params, limit)
        });
        // Some functions of SQLite hide the errors of files.
        Fault::of_files().map_or(Ok(()), Err)?;
        result.map_err(|failure| match failure.code() {
            Some(ErrorCode::OperationInterrupted) => {
                self.check_wanted().err().unwrap_or_else(|| Limit::too_long(STEPS_MAX).into())
            }
            _ => failure.into_fault(None),
        })
    }
}
