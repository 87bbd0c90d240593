//! [`Database`], the handle of a replicated SQLite database, and its write calls. The queries are in `queries.rs`.

use std::any::TypeId;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use slimcluster::disk::OnDisk;
use slimcluster::{Cluster, Codec as _, Hold, MessagePack, Refused, SubmitError};
use slimcluster_vfs::DatabaseFile;

use crate::engine::Engine;
use crate::machine::{Body, Done, Machine};
use crate::migrations::Migrations;
use crate::writer::CallOptions;
use crate::{Command, Executed, Params, Result, Statement};

/// [`Database::file`] waits at least this long. A program usually exits if that call fails, and an operator needs time
/// to start the other nodes.
const FILE_WAIT_MIN: Duration = Duration::from_secs(300);

/// A database that all nodes share. Clones are cheap, and every method works on every node, leader or not.
///
/// Each write is one transaction, and is applied at most once. Queries are linearizable, except those of
/// [`Database::local`].
#[derive(Clone)]
pub struct Database {
    /// Keeps the node running.
    pub(crate) machine: OnDisk<Machine>,
    pub(crate) migrations: Migrations,
    pub(crate) engine: Arc<Engine>,
    /// Whether queries are local reads; see [`Database::local`].
    pub(crate) is_local: bool,
    pub(crate) options: CallOptions,
}

impl Database {
    /// The name that was passed to [`Database::builder`].
    pub fn name(&self) -> &str {
        self.machine.name()
    }

    /// The node that this database is attached to.
    pub fn cluster(&self) -> &Cluster {
        self.machine.cluster()
    }

    /// Waits until all migrations of this build are applied. During a deployment, that takes until the last node has
    /// this build. So do not wait for it before the service is ready. Attach all other state machines first, because a
    /// node may need them to catch up.
    ///
    /// # Errors
    /// A migration has failed or was changed. The database then works with the migrations before it.
    pub async fn migrated(&self) -> Result<()> {
        self.migrations.ended().await
    }

    /// Returns a handle whose queries ask no other node. They may be stale, but never go back in time, and they see the
    /// writes that this node has acknowledged.
    ///
    /// These queries never wait for a slow write. They work while a majority is unreachable, even after a graceful
    /// restart. After a crash, they fail until the node has caught up with the leader once.
    #[must_use]
    pub fn local(&self) -> Database {
        Database { is_local: true, ..self.clone() }
    }

    /// Returns a handle whose writes do not give up before `time` has passed, like
    /// [`Replicated::submit_within`](slimcluster::Replicated::submit_within). Each is still applied at most once.
    ///
    /// Its SQL may also run for `time`, if that is more than the usual 10 s of a write or 30 s of a query.
    #[must_use]
    pub fn within(&self, time: Duration) -> Database {
        Database { options: CallOptions { within: time, ..self.options.clone() }, ..self.clone() }
    }

    /// Returns a handle whose writes are applied only while `hold` lasts, like those of [`Hold::submit`].
    #[must_use]
    pub fn fenced(&self, hold: &Hold) -> Database {
        Database { options: CallOptions { hold: Some(hold.clone()), ..self.options }, ..self.clone() }
    }

    /// Returns the same database for sqlx, diesel, sea-orm or rusqlite. At the first start, this waits until the
    /// cluster has formed and the migrations have run, for up to five minutes.
    ///
    /// # Errors
    /// The cluster has not formed, or a database of release 0.1.2 is not converted yet.
    pub async fn file(&self) -> Result<DatabaseFile> {
        let wait = self.options.within.max(FILE_WAIT_MIN);
        self.migrations.wait_until_usable_within(wait).await?;
        self.engine.wait_for_page_engine(wait).await?;
        // `attached` is this database in `slimcluster-vfs`, the layer through which drivers reach its pages.
        Ok(self.engine.attached.for_drivers(self.cluster()))
    }

    /// Runs one statement. Dropping the future ends it, but it may have been applied by then.
    ///
    /// # Errors
    /// After [`Error::Sql`](crate::Error::Sql), nothing has changed. [`Error::Submit`](crate::Error::Submit) says
    /// whether the statement may have been applied.
    pub async fn execute(&self, sql: &str, params: impl Params) -> Result<Executed> {
        Ok(self.transaction([Statement::new(sql, params)?]).await?.pop().unwrap_or_default())
    }

    /// Runs the statements as one transaction: all of them, or none. Returns the result of each.
    ///
    /// # Errors
    /// Like [`Database::execute`].
    pub async fn transaction(&self, statements: impl IntoIterator<Item = Statement>) -> Result<Vec<Executed>> {
        match self.write(Body::Statements(statements.into_iter().collect())).await? {
            Done::Statements(results) => Ok(results),
            _ => Err(unexpected("the reply does not match the kind of the write")),
        }
    }

    /// Runs a typed command as one transaction.
    ///
    /// # Errors
    /// Like [`Database::execute`]. The error of [`Command::apply`] is an [`Error::Sql`](crate::Error::Sql).
    pub async fn submit<C: Command>(&self, command: C) -> Result<C::Reply> {
        // The type must be the registered one, and not merely another type with the same `NAME`.
        if self.engine.local.build.commands.get(C::NAME).is_none_or(|handler| handler.type_id != TypeId::of::<C>()) {
            let reason = format!("the command {:?} is unknown: name it in DatabaseBuilder::command", C::NAME);
            return Err(SubmitError::from(Refused::Codec(reason)).into());
        }
        // A command that does not decode is the caller's mistake, so it is refused here.
        let bytes = MessagePack.encode(&command).and_then(|bytes| MessagePack.decode(&bytes).map(|_: C| bytes));
        let bytes = bytes.map_err(|error| SubmitError::from(Refused::Codec(error.to_string())))?;
        match self.write(Body::Typed { name: C::NAME.to_owned(), version: C::VERSION, bytes }).await? {
            Done::Typed(reply) => MessagePack.decode(&reply).map_err(unexpected),
            _ => Err(unexpected("the reply does not match the kind of the write")),
        }
    }

    /// Waits for the migrations, and runs one write. `Body` is its content, and `Done` its reply.
    pub(crate) async fn write(&self, body: Body) -> Result<Done> {
        self.migrations.wait_until_usable(self.cluster()).await?;
        // The hint says that a migration is still missing, which may be the reason for an SQL error.
        self.engine.write(body, &self.options).await.map_err(|error| self.migrations.add_hint(error))
    }
}

fn unexpected(reason: impl ToString) -> crate::Error {
    SubmitError::Reply(reason.to_string()).into()
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").field("name", &self.name()).field("cluster", self.cluster()).finish()
    }
}
