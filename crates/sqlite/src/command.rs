//! Typed commands: Rust code that reads, decides and writes in one transaction.

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;
use slimcluster::{Index, StateEvent, WallTime};

use crate::events::Event;
use crate::{Executed, Params, SqlError, Value};

/// Code that runs as one transaction, in the process that submits it. Name it in
/// [`DatabaseBuilder::command`](crate::DatabaseBuilder::command), and run it with
/// [`Database::submit`](crate::Database::submit).
///
/// A panic fails that call alone. `apply` runs again if its commit was lost, so it should change only the database.
///
/// Release 0.1.2 stored commands in the log instead of database pages. If your database comes from that release, keep
/// those commands as they are: a node may replay them, and a panic there halts it.
pub trait Command: Serialize + DeserializeOwned + Send + 'static {
    /// The name in the log. It must never change.
    const NAME: &'static str;

    /// Raise it with each change of the command while the database is not converted. The new version is then refused
    /// until all nodes have it; see [`Transaction::version`].
    const VERSION: u32 = 1;

    /// The result for the caller of `submit`.
    type Reply: Serialize + DeserializeOwned + Send + 'static;

    /// Reads and writes through `tx`.
    ///
    /// # Errors
    /// An error undoes all changes and events of the command, and goes to the caller.
    fn apply(self, tx: &mut Transaction<'_>) -> Result<Self::Reply, SqlError>;
}

/// The transaction of a [`Command`]. Its queries see its own changes. They take the same types as those of
/// [`Database`](crate::Database).
///
/// A command may handle the error of a statement and go on. After it has exceeded a limit (of time, memory or size), or
/// after `OR ROLLBACK`, the command fails whatever it returns.
pub struct Transaction<'a> {
    backend: &'a mut dyn Backend,
    version: u32,
    now: WallTime,
    pub(crate) events: Vec<Box<dyn Event>>,
}

/// Runs the statements of a [`Transaction`]: on an SQLite connection, or from recorded results when another node
/// replays the command to get its events.
pub(crate) trait Backend {
    fn execute(&mut self, sql: &str, params: &[Value]) -> Result<Executed, SqlError>;
    fn index(&self) -> Index;
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(backend: &'a mut dyn Backend, version: u32, now: WallTime) -> Self {
        Transaction { backend, version, now, events: Vec::new() }
    }
}

impl Transaction<'_> {
    /// Runs one statement.
    ///
    /// # Errors
    /// The database has refused it.
    pub fn execute(&mut self, sql: &str, params: impl Params) -> Result<Executed, SqlError> {
        self.backend.execute(sql, &params.to_values()?)
    }

    /// Returns all rows of one statement.
    ///
    /// # Errors
    /// The database has refused it, or a row does not fit `T`.
    pub fn query<T: DeserializeOwned>(&mut self, sql: &str, params: impl Params) -> Result<Vec<T>, SqlError> {
        self.execute(sql, params)?.returned.decode()
    }

    /// Like [`Transaction::query`], for exactly one row.
    ///
    /// # Errors
    /// Also if there is no row or several.
    pub fn query_one<T: DeserializeOwned>(&mut self, sql: &str, params: impl Params) -> Result<T, SqlError> {
        self.execute(sql, params)?.returned.one()
    }

    /// Like [`Transaction::query`], for no row or one.
    ///
    /// # Errors
    /// Also if there are several rows.
    pub fn query_optional<T: DeserializeOwned>(
        &mut self,
        sql: &str,
        params: impl Params,
    ) -> Result<Option<T>, SqlError> {
        self.execute(sql, params)?.returned.optional()
    }

    /// Gives `event` to the [subscribers](crate::Database::subscribe) on every node, if the command succeeds.
    /// Name its type in [`DatabaseBuilder::event`](crate::DatabaseBuilder::event).
    pub fn emit<E: StateEvent>(&mut self, event: E) {
        self.events.push(Box::new(event));
    }

    /// The [`Command::VERSION`] of the node that has sent the command.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// A number that is unique and rising among the committed commands of this database, also across a restore.
    pub fn index(&self) -> Index {
        self.backend.index()
    }

    /// The time at which the command began. `'now'` in SQL is the same time.
    pub fn now(&self) -> WallTime {
        self.now
    }
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("now", &self.now).finish_non_exhaustive()
    }
}
