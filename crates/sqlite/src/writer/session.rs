//! The connection that writes, and the effect of each kind of call.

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
use super::rules::Guarded;
use super::transaction::CallTransaction;
use super::{schema, script};
use crate::command::Backend;
use crate::events::{EVENTS_BYTES_MAX, Events, Recording};
use crate::machine::{Body, Done, Local};
use crate::sql::connection::PagedFile;
use crate::sql::limits::Limits;
use crate::sql::{Fault, text};
use crate::{Error, Executed, Result, SqlError, SqlErrorKind, Statement, Transaction, Value};

/// The call has failed, and may have left changes. Its batch must not commit.
pub(super) struct BatchAborted(pub Error);

/// The reply, and the events with their size.
pub(super) type Effect = (Done, Option<(Events, usize)>);

pub(super) struct Session {
    connection: Option<Guarded>,
    pub(super) pages: PagedFile,
    pub(super) local: Arc<Local>,
}

impl Session {
    pub fn new(file: DirectFile, local: Arc<Local>) -> Self {
        Session { connection: None, pages: PagedFile::new(file, local.main_file()), local }
    }

    pub fn begin(&mut self, wait: Duration, is_essential: bool) -> Result<(), PageError> {
        if !self.pages.begin(Intent::Write, wait, is_essential)? {
            self.connection = None;
        }
        Ok(())
    }

    /// A connection would keep the schema of a lost commit.
    pub fn end(&mut self, is_sound: bool) {
        self.connection.take_if(|_| !is_sound);
        self.pages.file.end();
    }

    pub fn run(&mut self, call: &Arc<Call>, now: WallTime) -> Result<Result<Effect>, BatchAborted> {
        Fault::of_files();
        let _entered = self.pages.file.enter(now);
        self.pages.file.limit_space(!call.is_large);
        let result = catch_unwind(AssertUnwindSafe(|| self.try_run(call, now)));
        let result = result.unwrap_or_else(|panic| Err(BatchAborted(panicked(&*panic).into())));
        // Some functions of SQLite hide the errors of files.
        result.and_then(|result| Fault::of_files().map_or(Ok(result), |fault| Err(BatchAborted(fault.into()))))
    }

    pub(super) fn connect(&self) -> Result<Guarded, Fault> {
        Ok(self.pages.connect(OpenFlags::SQLITE_OPEN_READ_WRITE).and_then(Guarded::new)?)
    }

    fn try_run(&mut self, call: &Arc<Call>, now: WallTime) -> Result<Result<Effect>, BatchAborted> {
        let aborted = |fault: Fault| BatchAborted(fault.into());
        let connection = self.connection.take().map_or_else(|| self.connect(), Ok).map_err(aborted)?;
        let limits = || Limits::set(call.time_max, Some(Arc::clone(call) as _));
        if call.is_large {
            let _limits = limits();
            return self.run_large(connection, &call.task).map(|done| Ok((done, None))).map_err(BatchAborted);
        }
        let is_bare = matches!(&call.task, Task::Write(Body::Statements(all)) if is_one_change(all));
        let writes_before = self.pages.file.writes();
        let mut work = if is_bare {
            CallTransaction::bare(&connection)
        } else {
            CallTransaction::begin(&connection).map_err(aborted)?
        };
        let limits = limits();
        let effect = match &call.task {
            Task::Write(Body::Statements(all)) => work.execute_all(all).map(|all| (Done::Statements(all), None)),
            Task::Write(Body::Typed { name, bytes, .. }) => self.run_typed(&mut work, name, bytes, now),
            _ => Err(SqlError::invalid("the write needs a batch of its own")),
        };
        drop(limits);
        let effect = work.end(effect).map_err(aborted)?;
        // SQLite commits a part of a failed statement after `OR FAIL`.
        if let Err(error) = &effect
            && is_bare
            && self.pages.file.writes() != writes_before
        {
            return Err(BatchAborted(error.clone().into()));
        }
        self.connection = Some(connection).filter(Guarded::is_clean);
        Ok(effect.map_err(Error::from))
    }

    /// Such a call may have several transactions of SQLite. After an error, its batch undoes them all.
    fn run_large(&self, connection: Guarded, task: &Task) -> Result<Done> {
        match task {
            Task::Write(Body::Statements(all)) => return Ok(Done::Statements(script::run_all(&connection, all)?)),
            Task::Write(Body::Migrate { number, sql }) => {
                history::adopt(&connection, &self.local.build.migrations, Origin::InPlace)?;
                schema::migrate(&connection, *number, sql)?;
            }
            Task::Import(import) => import.run(self, connection)?,
            Task::Write(_) => return Err(Error::Unavailable("it was just converted: import again".to_owned())),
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
        let handler = build.commands.get(name).ok_or_else(|| SqlError::invalid(format!("{name:?} is no command")))?;
        let mut recorder = Recorder {
            work,
            file: &self.pages.file,
            results: Default::default(),
            bytes: Default::default(),
            index: Default::default(),
        };
        let mut tx = Transaction::new(&mut recorder, handler.version, now);
        let applied = catch_unwind(AssertUnwindSafe(|| (handler.apply)(command, &mut tx)));
        let applied = applied.map_err(|panic| panicked(&*panic).within(format_args!("command {name:?}")))?;
        let reply = applied.map_err(SqlError::invalid)??;
        let emitted = tx.events;
        let index = recorder.index.take().unwrap_or(Ok(0))?;
        if index > 0 {
            recorder.work.own(|connection| schema::store_index(connection, index))?;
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

/// Keeps the results that a typed command gets, because its events may need them.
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
        // A small value counts with 16 bytes here, and takes one in the note.
        if self.bytes <= 16 * EVENTS_BYTES_MAX {
            self.results.push(result.clone());
        }
        result
    }

    /// The number is above all entries of the log, which commands got before the conversion.
    fn index(&self) -> Index {
        let next = |connection: &Guarded| {
            let applied = self.file.with(|it| it.bookmark()).map_err(Fault::passing)?.index();
            Ok(schema::last_index(connection)?.max(self.file.cluster().recovery_base() + applied.0) + 1)
        };
        Index(self.index.get_or_init(|| self.work.own(next)).clone().unwrap_or(0))
    }
}

/// Such a call saves `BEGIN` and `COMMIT`.
fn is_one_change(statements: &[Statement]) -> bool {
    matches!(statements, [only] if text::is_any_of(text::first_word(&only.sql), &["insert", "update", "delete"]))
}

fn panicked(panic: &(dyn Any + Send)) -> SqlError {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
    SqlError::new(SqlErrorKind::Panic, format!("the code has panicked: {}", text.unwrap_or("no message")))
}
