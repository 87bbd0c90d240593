//! Runs the statements of one request, up to the first error.

use std::fmt::Write as _;
use std::io::{BufRead, Read as _};
use std::time::{Duration, Instant};

use libsqlite3_sys::{
    SQLITE_AUTH, SQLITE_INTERRUPT, SQLITE_OPEN_READONLY, SQLITE_OPEN_READWRITE, SQLITE_OPEN_URI, SQLITE_READONLY,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc::Sender;

use crate::address::Reads;
use crate::ffi::{Cell, Handle, OperatorConnection, Prepared, SqliteError};
use crate::replica::Replica;
use crate::{Cause, Failure};

/// A forgotten query must not keep a core and an old version forever.
const TIME_MAX: Duration = Duration::from_secs(3_600);
const STEP_BYTES_MAX: u64 = 64 << 20;
const PIECE_BYTES: usize = 32 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Read,
    Write,
    /// Writes, and returns no rows.
    Import,
}

/// Why a request has ended early.
pub(super) struct Stop {
    pub reason: String,
    /// The last commit may have happened.
    pub is_unknown: bool,
}

#[derive(Deserialize)]
struct Step {
    sql: Option<String>,
    #[serde(default)]
    params: Vec<Option<String>>,
    /// The line in the user's file.
    line: Option<u64>,
}

/// Sends whole lines. Those of an import are dropped.
struct Output<'a> {
    lines: Option<&'a Sender<Vec<u8>>>,
    unsent: Vec<u8>,
    replica: &'a Replica,
    began: Instant,
    is_cut: bool,
}

/// Returns the number of changed rows.
pub(super) fn run(
    replica: &Replica,
    handle: Handle,
    mode: Mode,
    mut steps: impl BufRead,
    lines: &Sender<Vec<u8>>,
) -> Result<u64, Stop> {
    let began = Instant::now();
    let is_unwanted: &dyn Fn() -> bool = &|| lines.is_closed() || began.elapsed() > TIME_MAX;
    let connection = OperatorConnection::new(handle, &is_unwanted);
    let mut output =
        Output { lines: (mode != Mode::Import).then_some(lines), unsent: Vec::new(), replica, began, is_cut: false };
    let mut statement = None;
    let mut changes = 0;
    while let Some(Step { sql, params, line }) = next_step(&mut steps)? {
        if is_unwanted() {
            return Err(too_slow());
        }
        let was_in_transaction = connection.is_in_transaction();
        let stopped = |error| explained(error).at(line, was_in_transaction);
        if let Some(sql) = &sql {
            statement = Some(connection.prepare(sql).map_err(stopped)?);
        }
        let statement = statement.as_mut().ok_or_else(|| Stop::new("the first line has no `sql`"))?;
        let (total_before, _) = connection.changes();
        let result = statement.bind(&params).and_then(|()| output.send_rows(statement));
        output.flush();
        result.map_err(stopped)?;
        let (total, last) = connection.changes();
        changes += if total == total_before { 0 } else { last as u64 };
    }
    if output.is_cut {
        return Err(Stop { is_unknown: mode != Mode::Read, ..too_slow() });
    }
    if connection.is_in_transaction() {
        return Err(Stop::new("the transaction has no COMMIT, so it is rolled back"));
    }
    if mode != Mode::Read && changes > 0 {
        let node = replica.cluster().node_name();
        tracing::info!(node, database = replica.name(), "the statements of an operator have changed {changes} rows");
    }
    Ok(changes)
}

pub(super) fn open(replica: &Replica, mode: Mode) -> Result<Handle, SqliteError> {
    let access = if mode == Mode::Read { SQLITE_OPEN_READONLY } else { SQLITE_OPEN_READWRITE };
    let handle =
        Handle::open(format!("file:{}", replica.address(Reads::Linearizable)).as_ref(), access | SQLITE_OPEN_URI)?;
    handle.run(c"PRAGMA foreign_keys = ON")?;
    replica.wrapper().inspect(|wrapper| wrapper.equip(handle.raw()));
    Ok(handle)
}

fn next_step(steps: &mut impl BufRead) -> Result<Option<Step>, Stop> {
    let mut line = Vec::new();
    match steps.take(STEP_BYTES_MAX).read_until(b'\n', &mut line).map_err(Stop::new)? as u64 {
        0 => Ok(None),
        STEP_BYTES_MAX => Err(Stop::new(format!("a statement has more than {} MiB: split it", STEP_BYTES_MAX >> 20))),
        _ => {
            serde_json::from_slice(&line).map(Some).map_err(|error| Stop::new(format!("a line is malformed: {error}")))
        }
    }
}

impl Output<'_> {
    /// This always runs the statement to its end or its error. A write that is left earlier would still commit.
    fn send_rows(&mut self, statement: &mut Prepared<'_>) -> Result<(), SqliteError> {
        let mut has_row = statement.step()?;
        let columns = statement.columns();
        if !columns.is_empty() {
            self.push(&json!({ "columns": columns }));
        }
        while has_row {
            self.push(&statement.cells().into_iter().map(value_of).collect());
            has_row = statement.step()?;
        }
        Ok(())
    }

    fn push(&mut self, line: &Value) {
        self.unsent.extend(format!("{line}\n").into_bytes());
        if self.unsent.len() >= PIECE_BYTES {
            self.flush();
        }
    }

    fn flush(&mut self) {
        let piece = std::mem::take(&mut self.unsent);
        if let Some(lines) = self.lines.filter(|_| !piece.is_empty()) {
            // If the client has gone or the time is over, SQLite ends the statement soon.
            let time_left = TIME_MAX.saturating_sub(self.began.elapsed());
            let sent = self.replica.background.block_on(lines.send_timeout(piece, time_left));
            self.lines = sent.ok().map(|()| lines);
            self.is_cut = self.lines.is_none();
        }
    }
}

/// A real number travels as text, because parsers of JSON may round it.
fn value_of(cell: Cell<'_>) -> Value {
    match cell {
        Cell::Null => Value::Null,
        Cell::Integer(number) => number.into(),
        Cell::Real(number) => json!({ "real": format!("{number:?}") }),
        Cell::Text(text) => String::from_utf8_lossy(text).into(),
        Cell::Blob(bytes) => {
            let mut hex = String::with_capacity(2 * bytes.len());
            let _ = bytes.iter().try_for_each(|byte| write!(hex, "{byte:02x}"));
            json!({ "hex": hex })
        }
    }
}

fn explained(error: SqliteError) -> Stop {
    match (Failure::take_from_thread(), error.code) {
        (Some(failure), _) => Stop { is_unknown: failure.cause() == Cause::Unknown, reason: failure.to_string() },
        (_, SQLITE_READONLY) => Stop::new("this shell only reads: start it with --write"),
        (_, SQLITE_AUTH) => {
            Stop::new("this is refused: the shell reaches no other file, and has only harmless pragmas")
        }
        (_, SQLITE_INTERRUPT) => too_slow(),
        _ => Stop::new(error),
    }
}

fn too_slow() -> Stop {
    Stop::new("the SQL has run for an hour: add an index, or do the work in parts")
}

impl From<SqliteError> for Stop {
    fn from(error: SqliteError) -> Stop {
        explained(error)
    }
}

impl Stop {
    pub fn new(reason: impl ToString) -> Stop {
        Stop { reason: reason.to_string(), is_unknown: false }
    }

    fn at(self, line: Option<u64>, was_in_transaction: bool) -> Stop {
        let place = line.map(|line| format!("line {line}: ")).unwrap_or_default();
        let effect = if was_in_transaction && !self.is_unknown { ". The transaction is rolled back" } else { "" };
        Stop { reason: format!("{place}{}{effect}", self.reason), ..self }
    }
}
