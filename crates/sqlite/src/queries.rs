//! Queries, and the calls that wait for changes.

use serde::de::DeserializeOwned;
use slimcluster::disk::{DiskError, DiskSubscriber, OnDisk};
use slimcluster::{EventPosition, StateEvent};

use crate::engine::{Fault, Machine, Pool, Reader};
use crate::{Database, Error, Params, Result, Rows, Statement};

impl Database {
    /// Returns all rows of one query. [`Rows::decode`] says which types fit.
    ///
    /// # Errors
    /// The query is wrong, would write, or has met a limit; a row does not fit `T`; or this node cannot read now.
    pub async fn query<T: DeserializeOwned>(&self, sql: &str, params: impl Params) -> Result<Vec<T>> {
        Ok(self.query_rows(sql, params).await?.decode()?)
    }

    /// Like [`Database::query`], for exactly one row.
    ///
    /// # Errors
    /// Also if there is no row or several.
    pub async fn query_one<T: DeserializeOwned>(&self, sql: &str, params: impl Params) -> Result<T> {
        Ok(self.query_rows(sql, params).await?.one()?)
    }

    /// Like [`Database::query`], for no row or one.
    ///
    /// # Errors
    /// Also if there are several rows.
    pub async fn query_optional<T: DeserializeOwned>(&self, sql: &str, params: impl Params) -> Result<Option<T>> {
        Ok(self.query_rows(sql, params).await?.optional()?)
    }

    /// Like [`Database::query`], but returns the names of the columns and the bare values.
    ///
    /// # Errors
    /// Like [`Database::query`].
    pub async fn query_rows(&self, sql: &str, params: impl Params) -> Result<Rows> {
        let query = Statement::new(sql, params)?;
        rows_of(&self.machine, self.pool().await?, query).await.map_err(|error| self.migrations.explain(error))
    }

    /// Waits until a query has a row, and returns the first one.
    ///
    /// The first run is linearizable. The query runs again whenever the database on this node has changed, so it should
    /// be quick. A row that exists only for a moment may be missed. There is no time limit.
    ///
    /// # Errors
    /// Like [`Database::query`], or this node has stopped.
    pub async fn wait_for<T: DeserializeOwned>(&self, sql: &str, params: impl Params) -> Result<T> {
        let query = Statement::new(sql, params)?;
        self.migrations.settled().await?;
        let condition = |pool: Pool| {
            let query = query.clone();
            async move {
                match read(&self.machine, &pool, move |reader| reader.first_row(&query)).await {
                    // The state is being replaced. That ends with a change.
                    Err(Error::Unavailable(_)) if !pool.is_open() => Ok(None),
                    rows => Ok::<_, Error>(Some(rows?).filter(|rows| !rows.rows.is_empty())),
                }
            }
        };
        Ok(self.machine.wait_for(condition).await?.one()?)
    }

    /// Subscribes to the events of the type `E` that commands [emit](crate::Transaction::emit). The subscriber gets
    /// those of all commands that are submitted after this call has returned, on any node.
    ///
    /// # Errors
    /// This node cannot read now.
    pub async fn subscribe<E: StateEvent>(&self) -> Result<DiskSubscriber<E>> {
        Ok(self.machine.subscribe().await?)
    }

    /// Runs a query, and subscribes to exactly the events that its result does not include.
    ///
    /// # Errors
    /// Like [`Database::query`].
    pub async fn query_and_subscribe<T: DeserializeOwned, E: StateEvent>(
        &self,
        sql: &str,
        params: impl Params,
    ) -> Result<(Vec<T>, DiskSubscriber<E>)> {
        let query = Statement::new(sql, params)?;
        let both = move |reader: &mut Reader| Ok((reader.begin()?, reader.rows(&query)?));
        let (bookmark, rows) = read(&self.machine, self.pool().await?, both).await?;
        let subscriber = self.machine.subscribe_at(bookmark).await?;
        Ok((rows.decode()?, subscriber))
    }

    /// Continues after an event that a subscriber has got, on this node or on another one.
    pub fn subscribe_after<E: StateEvent>(&self, position: EventPosition) -> DiskSubscriber<E> {
        self.machine.subscribe_after(position)
    }

    /// Waits until this node has everything that the query must see.
    pub(crate) async fn pool(&self) -> Result<&Pool> {
        self.migrations.settled().await?;
        Ok(if self.is_local { self.machine.local().await? } else { Box::pin(self.machine.latest()).await? })
    }
}

pub(crate) async fn rows_of(machine: &OnDisk<Machine>, pool: &Pool, query: Statement) -> Result<Rows> {
    read(machine, pool, move |reader| reader.rows(&query)).await
}

async fn read<T: Send + 'static>(
    machine: &OnDisk<Machine>,
    pool: &Pool,
    read: impl FnOnce(&mut Reader) -> Result<T, Fault> + Send + 'static,
) -> Result<T> {
    pool.run(read).await.map_err(|fault| error_of(machine, fault))
}

/// The node hears of damage here, and begins its repair.
pub(crate) fn error_of(machine: &OnDisk<Machine>, fault: Fault) -> Error {
    match fault {
        Fault::Sql(error) => Error::Sql(error),
        Fault::Node(error) => {
            if let DiskError::Damaged(reason) = &error {
                machine.report_damage(reason);
            }
            Error::Unavailable(error.to_string())
        }
    }
}
