//! Runs one statement of a client, and keeps a failed one from leaving half a transaction.
//!
//! A statement that passes a limit ends its transaction. SQLite also ends one by itself, for example after
//! `ON CONFLICT ROLLBACK`. Clients do not notice either, so the transaction then counts as *lost*: its further
//! statements fail until `ROLLBACK` or `COMMIT`, instead of committing one by one.

use std::time::Instant;

use slimcluster_script::{Kind, begins_with, is_among, words};

use super::answer::Answer;
use super::error::SqlError;
use super::wire::Statement;
use crate::Failure;
use crate::ffi::client::ClientConnection;
use crate::ffi::{OWN_NAMES, Prepared};
use crate::session::without_comments;
use crate::shell::drop_guard::DropGuard;

const CHANGES_ROWS: &str = "insert update delete replace with";
const MAY_BE_CACHED: &str = "select insert update delete replace with values begin commit rollback";

/// The state of a stream's transaction that SQLite does not know.
#[derive(Default)]
pub(super) struct Transaction {
    is_lost: bool,
    /// `BEGIN TRANSACTION READONLY` has begun it. SQLite takes that word for a name.
    is_read_only: bool,
    drops: DropGuard,
}

pub(super) struct Executor<'a> {
    pub connection: &'a ClientConnection,
    pub transaction: &'a mut Transaction,
    pub answer: &'a mut Answer,
    /// The caller's token is limited to the database.
    pub is_tenant: bool,
    pub deadline: Instant,
}

/// The form of a statement's result.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    Object,
    /// The lines of a cursor, for the step with this number.
    Lines(usize),
}

impl Transaction {
    pub fn is_open(&self, connection: &ClientConnection) -> bool {
        self.is_lost || connection.restricted().is_in_transaction()
    }
}

impl Executor<'_> {
    /// Appends the result to the answer. After an error, the answer is as before.
    pub fn execute(&mut self, sql: &str, statement: &Statement, layout: Layout) -> Result<(), SqlError> {
        let (kind, start) = (Kind::of(sql), self.answer.len());
        let was_open = self.is_in_transaction();
        let ends = matches!(kind, Kind::Commit | Kind::Rollback);
        let result = match kind {
            Kind::Rollback if self.transaction.is_lost || was_open => {
                self.roll_back();
                self.write_result(None, false, layout)
            }
            _ if self.transaction.is_lost => {
                let reason = "an earlier error has rolled the transaction back: end it with ROLLBACK, and begin again";
                Err(SqlError::new("SQLITE_ABORT", reason).ending_transaction())
            }
            _ if is_skipped(sql, &kind) => self.answer.check().and_then(|()| self.write_result(None, false, layout)),
            _ => self.run(sql, statement, layout),
        };
        if let Err(error) = &result {
            self.answer.truncate(start);
            let was_lost = self.transaction.is_lost;
            if error.ends_transaction || !self.is_in_transaction() {
                self.roll_back();
                self.transaction.is_lost |= (was_open || was_lost) && !ends;
            }
        } else if !was_open && self.is_in_transaction() {
            self.transaction.is_read_only = kind == Kind::Begin && words(sql).any(|word| is_among(word, "readonly"));
        }
        result.map_err(|error| error.for_tenant(self.is_tenant))
    }

    /// Appends the parameters and the columns of a statement, without running it.
    pub fn describe(&mut self, sql: &str) -> Result<(), SqlError> {
        self.admit()?;
        if is_skipped(sql, &Kind::of(sql)) {
            self.answer.push(r#"{"params":[],"cols":[],"is_explain":false,"is_readonly":true}"#);
            return Ok(());
        }
        // A cached statement may have the columns of an older schema, and SQLite checks its schema only in a query.
        let restricted = self.connection.restricted();
        if !self.transaction.is_open(self.connection) {
            restricted
                .own("SELECT 1 FROM sqlite_master LIMIT 0", 1)
                .map_err(|error| SqlError::from(error).for_tenant(self.is_tenant))?;
        }
        let compiled = restricted.prepare(sql).map_err(|error| SqlError::from(error).for_tenant(self.is_tenant))?;
        restricted.take_dropped_table();
        self.answer.push(r#"{"params":["#);
        for place in 0..compiled.parameter_count() {
            self.answer.push(if place == 0 { r#"{"name":"# } else { r#",{"name":"# });
            self.answer.push_value(&compiled.parameter_name(place)).push("}").check()?;
        }
        self.answer.push(r#"],"cols":"#).write_columns(&compiled)?;
        self.answer.push(r#","is_explain":"#).push_value(&begins_with(sql, &["explain"]));
        self.answer.push(r#","is_readonly":"#).push_value(&compiled.is_read_only()).push("}");
        Ok(())
    }

    fn run(&mut self, sql: &str, statement: &Statement, layout: Layout) -> Result<(), SqlError> {
        self.admit()?;
        let connection = self.connection;
        connection.with_statement(sql, begins_with(sql, &[MAY_BE_CACHED]), |compiled| {
            let objection = self.transaction.drops.objection(connection.restricted(), sql)?;
            if let Some(reason) = objection {
                return Err(SqlError::new("SQLITE_CONSTRAINT", reason).ending_transaction());
            }
            let changes_rows = !compiled.is_read_only() && begins_with(sql, &[CHANGES_ROWS]);
            self.check_rights(sql, compiled, changes_rows)?;
            compiled.bind(&statement.arguments(compiled)?)?;
            // Outside a transaction, `RETURNING` would commit before its rows have met the limits.
            let needs_transaction = changes_rows && compiled.has_columns() && !self.is_in_transaction();
            if !needs_transaction {
                return self.write_result(Some(compiled), statement.want_rows != Some(false), layout);
            }
            self.run_own("BEGIN IMMEDIATE")?;
            let written = self.write_result(Some(compiled), statement.want_rows != Some(false), layout);
            written.and_then(|()| self.run_own("COMMIT")).map_err(SqlError::ending_transaction)
        })
    }

    /// Fails if the pipeline has used up its time or its answer.
    fn admit(&mut self) -> Result<(), SqlError> {
        Failure::take_from_thread();
        if Instant::now() >= self.deadline { Err(SqlError::out_of_time()) } else { self.answer.check() }
    }

    fn check_rights(&self, sql: &str, compiled: &Prepared<'_>, changes_rows: bool) -> Result<(), SqlError> {
        if compiled.is_read_only() {
            return Ok(());
        }
        if self.transaction.is_read_only && self.is_in_transaction() {
            return Err(SqlError::new("SQLITE_READONLY", "this transaction only reads: begin one that may write"));
        }
        // The authorizer does not see the new name of a table, but the statement must spell it.
        if self.is_tenant && !changes_rows && sql.to_ascii_lowercase().contains(OWN_NAMES) {
            return Err(SqlError::refused());
        }
        Ok(())
    }

    /// Runs the statement to its end, and appends its result. Without a statement, the result is empty.
    fn write_result(
        &mut self,
        compiled: Option<&mut Prepared<'_>>,
        wants_rows: bool,
        layout: Layout,
    ) -> Result<(), SqlError> {
        let (after_columns, [first_row, next_row, after_row], after_rows) = match layout {
            Layout::Object => {
                self.answer.push(r#"{"cols":"#);
                (r#","rows":["#, ["", ",", ""], "],")
            }
            Layout::Lines(step) => {
                self.answer.push(r#"{"type":"step_begin","step":"#).push_value(&step).push(r#","cols":"#);
                ("}\n", [r#"{"type":"row","row":"#, r#"{"type":"row","row":"#, "}\n"], r#"{"type":"step_end","#)
            }
        };
        let (total_before, _) = self.connection.restricted().changes();
        let has_written = compiled.as_ref().is_some_and(|compiled| !compiled.is_read_only());
        if let Some(compiled) = compiled {
            // The first step may compile the statement again, with other columns.
            let mut has_row = compiled.step()?;
            self.answer.write_columns(compiled)?;
            self.answer.push(after_columns);
            let mut before_row = first_row;
            while has_row {
                if wants_rows {
                    self.answer.push(before_row).write_row(&compiled.cells()?)?;
                    self.answer.push(after_row);
                    before_row = next_row;
                }
                has_row = compiled.step()?;
            }
        } else {
            self.answer.push("[]").push(after_columns);
        }
        // SQLite keeps the count of the last statement that could change rows.
        let (total_after, changed) = self.connection.restricted().changes();
        let changed = if total_after == total_before { 0 } else { changed };
        self.answer.push(after_rows).push(r#""affected_row_count":"#).push_value(&changed);
        let rowid = has_written.then(|| self.connection.last_insert_rowid().to_string());
        self.answer.push(r#","last_insert_rowid":"#).push_value(&rowid);
        self.answer.push(if layout == Layout::Object { "}" } else { "}\n" });
        Ok(())
    }

    fn run_own(&self, sql: &str) -> Result<(), SqlError> {
        self.connection.with_statement(sql, true, |compiled| Ok(compiled.step().map(drop)?))
    }

    /// A rollback can fail too, at a limit. The transaction then stays lost.
    pub fn roll_back(&mut self) {
        if self.is_in_transaction() {
            let _ = self.run_own("ROLLBACK");
        }
        *self.transaction = Transaction { is_lost: self.is_in_transaction(), ..Transaction::default() };
    }

    fn is_in_transaction(&self) -> bool {
        self.connection.restricted().is_in_transaction()
    }
}

/// Comments do nothing, and neither do the pragmas that tune a local file.
fn is_skipped(sql: &str, kind: &Kind) -> bool {
    *kind == Kind::Tuning || without_comments(sql.as_bytes()).is_empty()
}
