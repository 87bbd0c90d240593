//! The outbox for users of [`Database`]: the calls that add a job to a transaction, and the access to the outbox table
//! for the *relay*, the leader task that moves its rows to the job queues.

use serde::Serialize;
use serde::de::DeserializeOwned;
use slimcluster::Result;
use slimcluster_queue::internal::JobText;
use slimcluster_queue::{NewJob, Queue, QueueError, Schedules};
use slimcluster_sqlite::{Database, Params, SqlError, Statement, Transaction, Value};

use crate::table::{Boxed, INSERT, Sql, param_of};

/// Returns the statement that pushes a job, for [`Database::transaction`].
///
/// # Errors
/// Like [`param`](crate::param), as a [refusal](SqlError::refusal).
pub fn statement<J: Serialize + DeserializeOwned>(
    queue: &Queue<J>,
    job: impl Into<NewJob<J>>,
) -> Result<Statement, SqlError> {
    Statement::new(INSERT, [crate::param(queue, job).map_err(refusal)?])
}

/// Like [`statement`], with one job for each row of a query, in their order. Use it if the job depends on the earlier
/// statements of the transaction, as in `SELECT last_insert_rowid()`.
///
/// The only column of `select` is the payload as JSON: a number, or the result of `json_quote` or `json_object`. All
/// jobs have the options of `options`.
///
/// # Errors
/// Like [`statement`]. The transaction fails if a payload is no JSON or too large. Only the worker notices a payload
/// that does not fit `J`.
pub fn statement_for_each<J>(
    queue: &Queue<J>,
    options: NewJob<()>,
    select: &str,
    params: impl Params,
) -> Result<Statement, SqlError> {
    let job = JobText::for_queue(queue, options).map_err(refusal)?;
    let mut params = params.to_values()?;
    params.extend([job.queue, job.options].map(Value::Text));
    // The numbers of the two added SQL parameters, which follow those of the user.
    let queue = params.len() - 1;
    let options = params.len();
    let select = select.trim_end().trim_end_matches(';');
    // The line ends after the query, because the query may end with a comment.
    let sql = format!(
        "WITH slimcluster_jobs(payload) AS MATERIALIZED ({select}\n) \
         INSERT INTO slimcluster_outbox (queue, position, bytes, options, payload) SELECT ?{queue}, \
         (SELECT coalesce(max(position), 0) FROM slimcluster_outbox WHERE queue = ?{queue}) + row_number() OVER (), \
         length(CAST(payload AS BLOB)), ?{options}, CAST(payload AS TEXT) FROM slimcluster_jobs"
    );
    Statement::new(sql, params)
}

/// Pushes a job within a typed [`Command`](slimcluster_sqlite::Command), to the queue of this name.
///
/// # Errors
/// The name or the job is invalid, or the outbox is full. No job was added.
pub fn push<J: Serialize + DeserializeOwned>(
    tx: &mut Transaction<'_>,
    queue: &str,
    job: NewJob<J>,
) -> Result<(), SqlError> {
    // `None` keeps the default size limit of the queue, because there is no handle that could name another.
    tx.execute(INSERT, [param_of(&JobText::new(queue, job, None).map_err(refusal)?)]).map(drop)
}

/// Returns the statement that sets a stored schedule, for [`Database::transaction`].
///
/// # Errors
/// Like [`set_schedule_param`](crate::set_schedule_param), as a [refusal](SqlError::refusal).
pub fn set_schedule_statement<J: Serialize + DeserializeOwned>(
    schedules: &Schedules<J>,
    name: &str,
    cron: &str,
    job: impl Into<NewJob<J>>,
) -> Result<Statement, SqlError> {
    Statement::new(INSERT, [crate::set_schedule_param(schedules, name, cron, job).map_err(refusal)?])
}

/// Returns the statement that removes a stored schedule, for [`Database::transaction`].
///
/// # Errors
/// Like [`remove_schedule_param`](crate::remove_schedule_param), as a [refusal](SqlError::refusal).
pub fn remove_schedule_statement<J>(schedules: &Schedules<J>, name: &str) -> Result<Statement, SqlError> {
    Statement::new(INSERT, [crate::remove_schedule_param(schedules, name).map_err(refusal)?])
}

/// Sets a stored schedule within a typed [`Command`](slimcluster_sqlite::Command), in the queue of this name. It runs
/// only if the nodes call [`Queue::stored_schedules`] for that queue.
///
/// # Errors
/// A name, the expression or the job is invalid, or the outbox is full. Nothing has changed.
pub fn set_schedule<J: Serialize + DeserializeOwned>(
    tx: &mut Transaction<'_>,
    queue: &str,
    name: &str,
    cron: &str,
    job: NewJob<J>,
) -> Result<(), SqlError> {
    tx.execute(INSERT, [param_of(&JobText::set_schedule_in(queue, name, cron, job).map_err(refusal)?)]).map(drop)
}

/// Removes a stored schedule within a typed [`Command`](slimcluster_sqlite::Command), from the queue of this name.
///
/// # Errors
/// A name is invalid, or the outbox is full. Nothing has changed.
pub fn remove_schedule(tx: &mut Transaction<'_>, queue: &str, name: &str) -> Result<(), SqlError> {
    tx.execute(INSERT, [param_of(&JobText::remove_schedule_in(queue, name).map_err(refusal)?)]).map(drop)
}

fn refusal(error: QueueError) -> SqlError {
    SqlError::refusal(error.to_string())
}

impl Sql for Database {
    fn name(&self) -> &str {
        self.name()
    }

    fn query(&self, sql: String, params: Vec<String>) -> Boxed<'_, Result<Vec<String>>> {
        Box::pin(async move { Ok(self.local().query(&sql, params).await?) })
    }

    fn wait_for(&self, sql: String, params: Vec<String>) -> Boxed<'_, Result<()>> {
        Box::pin(async move { Ok(self.wait_for::<String>(&sql, params).await.map(drop)?) })
    }

    fn execute(&self, sql: &'static str, params: Vec<String>) -> Boxed<'_, Result<()>> {
        Box::pin(async move { Ok(self.execute(sql, params).await.map(drop)?) })
    }

    fn catch_up(&self) -> Boxed<'_, Result<()>> {
        // The first run of `wait_for` is linearizable, even with a local handle. This query always has a row, so the
        // call only catches up.
        Sql::wait_for(self, "SELECT ''".to_owned(), Vec::new())
    }
}
