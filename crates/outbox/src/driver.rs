//! The outbox for users of an SQLite driver (sqlx, diesel, rusqlite) on a [`DatabaseFile`]: the calls that add a job to
//! a transaction, and the access to the outbox table for the *relay*, the leader task that moves its rows to the job
//! queues.
//!
//! The relay has rusqlite connections of its own, so it works beside every driver.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use rusqlite::{Connection, params_from_iter};
use serde::Serialize;
use serde::de::DeserializeOwned;
use slimcluster::Result;
use slimcluster_queue::internal::JobText;
use slimcluster_queue::{NewJob, Queue, QueueError, Schedules};
use slimcluster_vfs::direct;
use slimcluster_vfs::{Cause, Commits, DatabaseFile, Failure};

use crate::table::{Boxed, Sql, param_of};

/// Returns the parameter with which [`INSERT`](crate::INSERT) pushes this job. Each run of the statement adds one job.
///
/// ```no_run
/// use slimcluster_outbox as outbox;
///
/// # type Mails = slimcluster_queue::Queue<String>;
/// # fn example(tx: rusqlite::Transaction<'_>, mails: Mails) -> Result<(), slimcluster::BoxError> {
/// tx.execute("INSERT INTO users (name) VALUES (?)", ["anna"])?;
/// tx.execute(outbox::INSERT, [outbox::param(&mails, "anna".to_owned())?])?;
/// tx.commit()?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// The job is invalid, or the queue is [within](Queue::within) your own state machine. The statement itself fails if
/// the date of the job is too late, or the outbox is full.
pub fn param<J: Serialize + DeserializeOwned>(
    queue: &Queue<J>,
    job: impl Into<NewJob<J>>,
) -> Result<String, QueueError> {
    Ok(param_of(&JobText::for_queue(queue, job.into())?))
}

/// Returns the parameter with which [`INSERT`](crate::INSERT) sets a stored schedule, like [`Schedules::set`].
///
/// The change takes effect soon after the commit, exactly once. It keeps its order among the other changes and the jobs
/// that this database has for the queue. All databases share the names of a queue's schedules.
///
/// # Errors
/// Like [`Schedules::set`], or the queue is [within](Queue::within) your own state machine.
pub fn set_schedule_param<J: Serialize + DeserializeOwned>(
    schedules: &Schedules<J>,
    name: &str,
    cron: &str,
    job: impl Into<NewJob<J>>,
) -> Result<String, QueueError> {
    Ok(param_of(&JobText::set_schedule(schedules, name, cron, job.into())?))
}

/// Like [`set_schedule_param`], for [`Schedules::remove`].
///
/// # Errors
/// The name is invalid, or the queue is [within](Queue::within) your own state machine.
pub fn remove_schedule_param<J>(schedules: &Schedules<J>, name: &str) -> Result<String, QueueError> {
    Ok(param_of(&JobText::remove_schedule(schedules, name)?))
}

/// Pushes a job in a transaction of sqlx. It is a macro, so that the program alone chooses the version of sqlx.
///
/// ```ignore
/// slimcluster_outbox::sqlx_push!(&mut *tx, &mails, mail).await?;
/// ```
///
/// # Errors
/// A `sqlx::Error`, as for your other statements. Its variant `Encode` has the errors of [`param`].
#[macro_export]
macro_rules! sqlx_push {
    (@insert $executor:expr, $param:expr) => {{
        let param = $param.map_err(|error| sqlx::Error::Encode(error.into()));
        let executor = $executor;
        async move { sqlx::query($crate::INSERT).bind(param?).execute(executor).await.map(drop) }
    }};
    ($executor:expr, $queue:expr, $job:expr $(,)?) => {
        $crate::sqlx_push!(@insert $executor, $crate::param($queue, $job))
    };
}

/// Sets a stored schedule in a transaction of sqlx, as [`set_schedule_param`] describes it.
///
/// ```ignore
/// slimcluster_outbox::sqlx_set_schedule!(&mut *tx, &schedules, "acme", "0 3 * * *", report).await?;
/// ```
///
/// # Errors
/// Like [`sqlx_push!`], with the errors of [`set_schedule_param`].
#[macro_export]
macro_rules! sqlx_set_schedule {
    ($executor:expr, $schedules:expr, $name:expr, $cron:expr, $job:expr $(,)?) => {
        $crate::sqlx_push!(@insert $executor, $crate::set_schedule_param($schedules, $name, $cron, $job))
    };
}

/// Removes a stored schedule in a transaction of sqlx.
///
/// ```ignore
/// slimcluster_outbox::sqlx_remove_schedule!(&mut *tx, &schedules, "acme").await?;
/// ```
///
/// # Errors
/// Like [`sqlx_push!`], with the errors of [`remove_schedule_param`].
#[macro_export]
macro_rules! sqlx_remove_schedule {
    ($executor:expr, $schedules:expr, $name:expr $(,)?) => {
        $crate::sqlx_push!(@insert $executor, $crate::remove_schedule_param($schedules, $name))
    };
}

/// Runs the relay's SQL on a [`DatabaseFile`].
pub(crate) struct Driver {
    db: DatabaseFile,
    /// Signals each commit to the database.
    commits: Commits,
    /// The connection for writes and linearizable reads.
    linearizable: Arc<LazyConnection>,
    /// The connection for local reads.
    local: Arc<LazyConnection>,
}

/// A connection that opens at its first use, and again after an error.
struct LazyConnection {
    uri: String,
    connection: Mutex<Option<Connection>>,
}

impl Driver {
    pub fn new(db: &DatabaseFile) -> Self {
        let lazy = |uri| Arc::new(LazyConnection { uri, connection: Mutex::new(None) });
        Driver {
            db: direct::unowned(db),
            commits: db.commits(),
            linearizable: lazy(db.linearizable().uri()),
            local: lazy(db.local().uri()),
        }
    }
}

impl Sql for Driver {
    fn name(&self) -> &str {
        self.db.name()
    }

    fn creation(&self) -> Option<u64> {
        direct::creation(&self.db)
    }

    fn is_removed(&self) -> bool {
        direct::is_removed(&self.db)
    }

    fn query(&self, sql: String, params: Vec<String>) -> Boxed<'_, Result<Vec<String>>> {
        Box::pin(self.local.run(sql, params))
    }

    fn wait_for(&self, sql: String, params: Vec<String>) -> Boxed<'_, Result<()>> {
        Box::pin(async move {
            let mut commits = self.commits.clone();
            while self.query(sql.clone(), params.clone()).await?.is_empty() {
                // Wait for the next commit to the database.
                commits.changed().await?;
            }
            Ok(())
        })
    }

    fn execute(&self, sql: &'static str, params: Vec<String>) -> Boxed<'_, Result<()>> {
        Box::pin(async move { self.linearizable.run(sql.to_owned(), params).await.map(drop) })
    }

    fn catch_up(&self) -> Boxed<'_, Result<()>> {
        // Any read on the linearizable connection waits until this node has all commits.
        self.execute("SELECT name FROM sqlite_schema LIMIT 1", Vec::new())
    }
}

impl LazyConnection {
    async fn run(self: &Arc<Self>, sql: String, params: Vec<String>) -> Result<Vec<String>> {
        let lazy = Arc::clone(self);
        // SQLite returns only an error code. The VFS leaves the real cause in a thread-local `Failure`.
        let explained = |error| Failure::take_from_thread().map_or_else(|| io::Error::other(error), io::Error::other);
        let rows = tokio::task::spawn_blocking(move || lazy.run_blocking(&sql, &params).map_err(explained));
        Ok(rows.await.map_err(io::Error::other)??)
    }

    fn run_blocking(&self, sql: &str, params: &[String]) -> rusqlite::Result<Vec<String>> {
        // Another user of this thread may have left a failure.
        let _ = Failure::take_from_thread();
        let mut kept = self.connection.lock().unwrap_or_else(PoisonError::into_inner);
        let connection = kept.take().map_or_else(|| Connection::open(&self.uri), Ok)?;
        let rows: rusqlite::Result<_> =
            connection.prepare_cached(sql)?.query_map(params_from_iter(params), |row| row.get(0))?.collect();
        // Drop the connection after an error, so that the next call opens a new one.
        *kept = rows.is_ok().then_some(connection);
        rows
    }
}

/// Whether a statement of a [`Driver`] has not got the write lock, or has lost it.
pub(crate) fn is_lock_taken(error: &slimcluster::Error) -> bool {
    let slimcluster::Error::Io(error) = error else { return false };
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref()).map(Failure::cause);
    matches!(cause, Some(Cause::Busy | Cause::Interrupted | Cause::TooSlow))
}
