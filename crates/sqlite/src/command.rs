//! Typed commands: Rust code that reads, decides and writes in one transaction.

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;
use slimcluster::{ApplyContext, Index, StateEvent, WallTime};

use crate::engine::Work;
use crate::{Executed, Params, SqlError};

/// A command whose code runs on every node, in one transaction. Name it in
/// [`DatabaseBuilder::command`](crate::DatabaseBuilder::command), and send it with
/// [`Database::submit`](crate::Database::submit).
///
/// `apply` must be deterministic: it may use only the command and the transaction. A panic halts every node.
pub trait Command: Serialize + DeserializeOwned + Send + 'static {
    /// The name in the log. It must never change.
    const NAME: &'static str;

    /// Raise it when the command gets a field, or `apply` changes. A node refuses to send the new version until all
    /// nodes have it. Commands of older versions may still come; see [`Transaction::version`].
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
/// A command may handle the error of a statement and go on. After a limit, or after `OR ROLLBACK`, the command fails
/// whatever it returns.
pub struct Transaction<'a> {
    pub(crate) work: Work<'a>,
    pub(crate) cx: &'a ApplyContext,
    pub(crate) version: u32,
    pub(crate) events: Vec<Box<Emit>>,
}

type Emit = dyn FnOnce(&ApplyContext);

impl Transaction<'_> {
    /// Runs one statement.
    ///
    /// # Errors
    /// The database has refused it.
    pub fn execute(&mut self, sql: &str, params: impl Params) -> Result<Executed, SqlError> {
        self.work.execute(sql, &params.to_values()?)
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
    pub fn emit<E: StateEvent>(&mut self, event: E) {
        self.events.push(Box::new(move |cx| cx.emit(event)));
    }

    /// The [`Command::VERSION`] of the node that has sent the command.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// The position of the command in the log. It is unique and rising.
    pub fn index(&self) -> Index {
        self.cx.index()
    }

    /// The leader's clock when it took the command. `'now'` in SQL is the same time.
    pub fn now(&self) -> WallTime {
        self.cx.wall_time()
    }
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("index", &self.index()).finish_non_exhaustive()
    }
}
