//! The writer thread's SQLite connection. It runs one write call at a time: statements, a typed command, a migration or
//! an import.
//!
//! The changes stay in private database pages until `batch.rs` commits them, together with those of other calls (a
//! *batch*). A failed call is normally rolled back alone. If that is not certain, the result is [`BatchAborted`].

use std::any::Any;
use std::cell::OnceCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rusqlite::OpenFlags;
use slimcluster::{Index, WallTime};
use slimcluster_pages::{Intent, PageError};
use slimcluster_vfs::direct::DirectFile;

use super::call::{Call, Task};
use super::history::{self, Origin};
use super::rules::GuardedConnection;
use super::transaction::CallTransaction;
use super::{schema, script};
use crate::command::Backend;
use crate::events::{EVENTS_BYTES_MAX, Events, Recording};
use crate::machine::{Body, Done, LocalState};
use crate::sql::connection::PagedFile;
use crate::sql::limits::Limits;
use crate::sql::{Fault, text};
use crate::{Error, Executed, Result, SqlError, SqlErrorKind, Statement, Transaction, Value};

/// The call has failed, and may have left changes. Its batch must not commit.
pub(super) struct BatchAborted(pub Error);

/// The reply, and the events with their size.
pub(super) type Effect = (Done, Option<(Events, usize)>);

pub(super) struct Session {
    connection: Option<GuardedConnection>,
    pub(super) pages: PagedFile,
    pub(super) local: Arc<LocalState>,
}

impl Session {
    pub fn new(file: DirectFile, local: Arc<LocalState>) -> Self {
        Session { connection: None, pages: PagedFile::new(file, local.main_file()), local }
    }

    /// Takes the write lock for a batch. A slow node may refuse that, unless the batch `is_essential`.
    pub fn begin(&mut self, wait: Duration, is_essential: bool) -> Result<(), PageError> {
        // An import may have changed the page size or the encoding, which SQLite reads only once.
        let can_reuse_connection = self.pages.begin(Intent::Write, wait, is_essential)?;
        if !can_reuse_connection {
            self.connection = None;
        }
        Ok(())
    }

    /// Ends the batch. After a failed one, the connection is dropped, because it may have cached the schema of the lost
    /// commit.
    pub fn end(&mut self, is_reusable: bool) {
        if !is_reusable {
            self.connection = None;
        }
        self.pages.file.end();
    }

    pub fn run(&mut self, call: &Arc<Call>, now: WallTime) -> Result<Result<Effect>, BatchAborted> {
        // Discard a file error that earlier work has left on this thread.
        Fault::take_file_failure();
        // Tell the VFS which file SQLite uses on this thread, and which time SQL sees.
        let _entered = self.pages.file.enter(now);
        // A *large* call (a migration, an import or a script) may grow the file without a limit.
        self.pages.file.limit_space(!call.is_large);
        let result = catch_unwind(AssertUnwindSafe(|| self.try_run(call, now)));
        let result = result.unwrap_or_else(|panic| Err(BatchAborted(panicked(&*panic).into())));
        // Some functions of SQLite hide the errors of files.
        result.and_then(|result| Fault::take_file_failure().map_or(Ok(result), |fault| Err(BatchAborted(fault.into()))))
    }

    pub(super) fn connect(&self) -> Result<GuardedConnection, Fault> {
        Ok(self.pages.connect(OpenFlags::SQLITE_OPEN_READ_WRITE).and_then(GuardedConnection::new)?)
    }

    fn try_run(&mut self, call: &Arc<Call>, now: WallTime) -> Result<Result<Effect>, BatchAborted> {
        let aborted = |fault: Fault| BatchAborted(fault.into());
        let connection = self.connection.take().map_or_else(|| self.connect(), Ok).map_err(aborted)?;
        // The limits end the call's SQL if it takes too much time or memory, or if its caller stops waiting.
        let limits = || Limits::set(call.time_max, Some(Arc::clone(call) as _));
        if call.is_large {
            let _limits = limits();
            return self.run_large(connection, &call.task).map(|done| Ok((done, None))).map_err(BatchAborted);
        }
        let is_autocommit = matches!(&call.task, Task::Write(Body::Statements(all)) if is_one_change(all));
        let writes_before = self.pages.file.writes();
        let mut work = if is_autocommit {
            CallTransaction::autocommit(&connection)
        } else {
            CallTransaction::begin(&connection).map_err(aborted)?
        };
        let limits = limits();
        let effect = match &call.task {
            Task::Write(Body::Statements(all)) => work.execute_all(all).map(|all| (Done::Statements(all), None)),
            Task::Write(Body::Typed { name, bytes, .. }) => self.run_typed(&mut work, name, bytes, now),
            _ => Err(SqlError::invalid(
                "internal error: a migration or an import was run as an ordinary write; please report this bug",
            )),
        };
        // Lift the limits first, so that they cannot interrupt the commit or the rollback.
        drop(limits);
        let effect = work.end(effect).map_err(aborted)?;
        // With `OR FAIL`, SQLite commits the part of a statement before its error. Only aborting the batch undoes that.
        if let Err(error) = &effect
            && is_autocommit
            && self.pages.file.writes() != writes_before
        {
            return Err(BatchAborted(error.clone().into()));
        }
        // Do not reuse a connection on which the call has left a setting or a temporary object.
        self.connection = Some(connection).filter(GuardedConnection::is_clean);
        Ok(effect.map_err(Error::from))
    }

    /// A large call may have several transactions of SQLite. After an error, its batch undoes them all.
    fn run_large(&self, connection: GuardedConnection, task: &Task) -> Result<Done> {
        match task {
            Task::Write(Body::Statements(all)) => {
                if script::is_vacuum(all) {
                    self.pages.file.show_vacuum();
                }
                return Ok(Done::Statements(script::run_all(&connection, all)?));
            }
            Task::Write(Body::Migrate { number, sql }) => {
                // First record the migrations that another tool has already applied.
                history::adopt(&connection, &self.local.build.migrations, Origin::InPlace)?;
                schema::migrate(&connection, *number, sql)?;
            }
            Task::Import(import) => import.run(self, connection)?,
            Task::Write(_) => {
                return Err(SqlError::invalid("only the engine of release 0.1.2 imports by commands").into());
            }
        }
        Ok(Done::Nothing)
    }

    fn run_typed(
        &self,
        work: &mut CallTransaction<'_>,
        name: &str,
        command: &Bytes,
        now: WallTime,
    ) -> Result<Effect, SqlError> {
        let build = &self.local.build;
        let handler = build.commands.get(name).ok_or_else(|| {
            SqlError::invalid(format!(
                "{name:?} is no command of this build: register it with DatabaseBuilder::command"
            ))
        })?;
        let mut recorder = Recorder {
            work,
            file: &self.pages.file,
            results: Default::default(),
            bytes: Default::default(),
            index: Default::default(),
        };
        let mut tx = Transaction::new(&mut recorder, handler.version, now);
        let applied = catch_unwind(AssertUnwindSafe(|| (handler.apply)(command, &mut tx)));
        let applied = applied.map_err(|panic| panicked(&*panic).with_context(format_args!("command {name:?}")))?;
        // The outer error says that the command cannot be decoded, and the inner one is its own.
        let reply = applied.map_err(SqlError::invalid)??;
        let emitted = tx.events;
        // 0 means that the command has not asked for its index, so nothing needs to be stored.
        let index = recorder.index.take().unwrap_or(Ok(0))?;
        if index > 0 {
            recorder.work.internal(|connection| schema::store_index(connection, index))?;
        }
        let events = (!emitted.is_empty()).then(|| {
            let name = name.to_owned();
            let command = command.clone();
            let results = recorder.results.into();
            Events::new(
                build,
                &emitted,
                Recording { name, version: handler.version, command, index, now: now.0, results },
            )
        });
        Ok((Done::Typed(reply), events))
    }
}

/// Records the results that a typed command gets, so that other nodes can replay it for its events; see `events.rs`.
struct Recorder<'a, 'b> {
    work: &'a mut CallTransaction<'b>,
    file: &'a DirectFile,
    results: Vec<Result<Executed, SqlError>>,
    bytes: usize,
    index: OnceCell<Result<u64, SqlError>>,
}

impl Backend for Recorder<'_, '_> {
    fn execute(&mut self, sql: &str, params: &[Value]) -> Result<Executed, SqlError> {
        let result = self.work.execute(sql, params);
        self.bytes += size_of::<Executed>() + result.as_ref().map_or(0, Executed::size);
        // Stop recording once the results certainly exceed the size limit for events. The factor is there because a
        // small value counts as 16 bytes here, but may take only one when it is encoded.
        if self.bytes <= 16 * EVENTS_BYTES_MAX {
            self.results.push(result.clone());
        }
        result
    }

    /// Computes `Transaction::index`. The statement engine of release 0.1.2 used the log index, so the number stays
    /// above that. That includes the recovery base, which keeps the index rising across a restore.
    fn index(&self) -> Index {
        let next = |connection: &GuardedConnection| {
            let applied = self.file.with(|it| it.bookmark()).map_err(Fault::transient)?.index();
            Ok(schema::last_index(connection)?.max(self.file.cluster().recovery_base() + applied.0) + 1)
        };
        // A failure is kept in `self.index`, and fails the command at its end. The 0 is only a placeholder.
        Index(self.index.get_or_init(|| self.work.internal(next)).clone().unwrap_or(0))
    }
}

/// Whether the call is a single `INSERT`, `UPDATE` or `DELETE`. That runs in autocommit mode, which saves `BEGIN` and
/// `COMMIT`.
fn is_one_change(statements: &[Statement]) -> bool {
    matches!(statements, [only] if text::is_any_of(text::first_word(&only.sql), &["insert", "update", "delete"]))
}

fn panicked(panic: &(dyn Any + Send)) -> SqlError {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
    SqlError::new(SqlErrorKind::Panic, format!("the code has panicked: {}", text.unwrap_or("no message")))
}
