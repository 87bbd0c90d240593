//! The SQLite transaction of one write call. It decides how much an error undoes:
//!
//! * **The statement,** for an ordinary SQL error. A typed command may handle that and go on.
//! * **The call,** if SQLite has rolled the transaction back, or a result was too large.
//! * **The whole batch** of calls that commit together, after a failure of a file, an interrupt or a lack of memory.

use std::cell::RefCell;

use rusqlite::ErrorCode;

use super::rules::{self, GuardedConnection};
use crate::sql::results::{self, Limit, RESULT_BYTES_MAX};
use crate::sql::{Failure, Fault, double_quotes, ffi, limits, slow_log, text, versions};
use crate::{Executed, SqlError, SqlErrorKind, Statement, Value};

pub(super) struct CallTransaction<'a> {
    connection: &'a GuardedConnection,
    /// Once this is set, all later statements fail. So a typed command cannot swallow the error and commit.
    broken: RefCell<Option<Broken>>,
    reply_bytes: usize,
}

enum Broken {
    /// A rollback undoes the call.
    Call(SqlError),
    /// The rollback may have failed, too.
    Batch(Fault),
}

impl<'a> CallTransaction<'a> {
    pub fn begin(connection: &'a GuardedConnection) -> Result<Self, Fault> {
        connection.control("BEGIN")?;
        Ok(CallTransaction::autocommit(connection))
    }

    /// For one statement, which is its own transaction.
    pub fn autocommit(connection: &'a GuardedConnection) -> Self {
        ffi::forget_last_rowid(connection);
        CallTransaction { connection, broken: RefCell::default(), reply_bytes: 0 }
    }

    pub fn execute_all(&mut self, statements: &[Statement]) -> Result<Vec<Executed>, SqlError> {
        let run = |(number, Statement { sql, params }): (usize, &Statement)| {
            let result = self.execute(sql, params).and_then(|executed| self.count_for_reply(executed));
            result.map_err(|error| match statements.len() {
                1 => error,
                _ => error.with_context(format_args!("statement {number}")),
            })
        };
        (1..).zip(statements).map(run).collect()
    }

    /// Counts a result that becomes a part of the reply.
    pub fn count_for_reply(&mut self, executed: Executed) -> Result<Executed, SqlError> {
        let has_others = self.reply_bytes > 0;
        self.reply_bytes += executed.size();
        // A single result has already passed its own limit, which is higher for one large row.
        let is_too_large = has_others && self.reply_bytes > RESULT_BYTES_MAX;
        if is_too_large { Err(Limit::too_large(RESULT_BYTES_MAX)) } else { Ok(executed) }
    }

    pub fn execute(&mut self, sql: &str, params: &[Value]) -> Result<Executed, SqlError> {
        // Fail at once if the transaction is broken, or the call has exceeded a limit.
        self.internal(|_| limits::check())?;
        rules::check_text(sql)?;
        let connection = self.connection;
        let before = connection.total_changes();
        // Triggers and views of an imported file may use "double quotes" for strings.
        let result = double_quotes::allow_in_schema(connection, sql, |sql| {
            let mut statement = versions::prepare_one(connection, sql)?;
            results::bind(&mut statement, params)?;
            slow_log::timed(sql, || results::collect(&mut statement, Limit::Whole))
        });
        let returned = result.map_err(|failure| self.classify(failure))?;
        // After other statements, SQLite still names the changes of an earlier one.
        let has_changes = connection.total_changes() > before
            && text::is_any_of(text::first_word(sql), &["insert", "update", "delete", "replace", "with"]);
        let changes = if has_changes { connection.changes() } else { 0 };
        Ok(Executed { changes, last_insert_rowid: connection.last_insert_rowid(), returned })
    }

    /// Runs a step of this crate itself, unless the transaction is broken. Its failure aborts the batch.
    pub fn internal<T>(&self, step: impl FnOnce(&GuardedConnection) -> Result<T, Fault>) -> Result<T, SqlError> {
        if let Some(broken) = &*self.broken.borrow() {
            return Err(broken.reply());
        }
        step(self.connection).map_err(|fault| self.mark_broken(Broken::Batch(fault)))
    }

    /// Keeps the changes if the call has succeeded. After the outer error, the batch must not commit.
    pub fn end<T>(self, result: Result<T, SqlError>) -> Result<Result<T, SqlError>, Fault> {
        let result = result.and_then(|value| {
            // This fails if an earlier error has broken the transaction.
            self.internal(|_| Ok(()))?;
            if !self.connection.is_autocommit() {
                self.connection.control("COMMIT").map_err(|error| self.classify(error.into()))?;
            }
            Ok(value)
        });
        let result = match self.broken.take() {
            Some(Broken::Batch(fault)) => return Err(fault),
            Some(Broken::Call(error)) => result.and(Err(error)),
            None => result,
        };
        if !self.connection.is_autocommit() {
            self.connection.control("ROLLBACK")?;
        }
        Ok(result)
    }

    /// Decides how much a failure undoes, and returns the error for the caller.
    fn classify(&self, failure: Failure) -> SqlError {
        // The reason, if the authorizer has denied the statement.
        let refusal = self.connection.take_refusal();
        if let Some(fault) = Fault::take_file_failure().or_else(|| limits::exceeded_limit(&failure)) {
            return self.mark_broken(Broken::Batch(fault));
        }
        // SQLite keeps the changes of a statement whose rows are not read to their end.
        let is_result_too_large =
            matches!(&failure, Failure::Other(Fault::Sql(error)) if error.kind == SqlErrorKind::Limit);
        let is_malformed = failure.code() == Some(ErrorCode::DatabaseCorrupt);
        match limits::explain(failure, refusal) {
            fault @ Fault::Node(_) => self.mark_broken(Broken::Batch(fault)),
            fault if is_malformed => self.mark_broken(Broken::Batch(fault)),
            // Autocommit mode means that no transaction is open any more, so the call cannot go on.
            Fault::Sql(error) if is_result_too_large || self.connection.is_autocommit() => {
                self.mark_broken(Broken::Call(error))
            }
            Fault::Sql(error) => error,
        }
    }

    fn mark_broken(&self, broken: Broken) -> SqlError {
        self.broken.borrow_mut().insert(broken).reply()
    }
}

impl Broken {
    fn reply(&self) -> SqlError {
        match self {
            Broken::Call(error) | Broken::Batch(Fault::Sql(error)) => error.clone(),
            Broken::Batch(Fault::Node(error)) => SqlError::invalid(error.to_string()),
        }
    }
}
