//! The read calls of [`Database`]: queries, `wait_for`, and subscriptions to events.
//!
//! A query first waits until this node has caught up. It then runs on this node's own file, on a connection from
//! `readers`.

use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use slimcluster::disk::DiskSubscriber;
use slimcluster::{EventPosition, StateEvent};

use crate::boxed::SyncBoxFuture;
use crate::engine::QUERY_TIME_MAX;
use crate::machine::EngineStage;
use crate::readers::View;
use crate::sql::results::Limit;
use crate::{Database, Error, Params, Result, Rows, Statement, Value};

impl Database {
    /// Returns all rows of one query. [`Rows::decode`] says which types fit.
    ///
    /// Queries run on the database's thread pool. If a query took less than 0.2 ms there, its next run uses the
    /// caller's thread, which saves the thread switch.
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
        let params = params.to_values()?;
        self.catch_up().await?;
        let engine = &self.engine;
        // A query that has proved to be fast runs inline, on this thread. The old engine of release 0.1.2 lacks that
        // path.
        if engine.local.stage() == EngineStage::Pages {
            // A loop of quick queries must let other tasks run.
            tokio::task::coop::consume_budget().await;
            if let Some(rows) = engine.inline.query(self.machine.cluster().wall_time(), sql, &params) {
                return Ok(rows);
            }
        }
        self.query_on_pool(sql, params).await
    }

    fn query_on_pool<'a>(&'a self, sql: &'a str, params: Vec<Value>) -> SyncBoxFuture<'a, Result<Rows>> {
        Box::pin(async move {
            let engine = &self.engine;
            let text = sql.to_owned();
            let timed = move |view: &View<'_>| {
                let began = Instant::now();
                // `Limit::Whole` collects all rows, and fails if they exceed the size limit of a result.
                Ok((view.query(&text, &params, Limit::Whole)?, began.elapsed()))
            };
            let (rows, time) =
                engine.read(self.query_time_max(), timed).await.map_err(|it| self.migrations.add_hint(it))?;
            // A query that was fast here may run inline the next time.
            engine.inline.record_pool_time(sql, time);
            Ok(rows)
        })
    }

    /// Waits until a query has a row, and returns the first one.
    ///
    /// The first run is linearizable. The query runs again whenever the database on this node has changed, so it should
    /// be quick. A row that exists only for a moment may be missed. The wait has no time limit.
    ///
    /// # Errors
    /// Like [`Database::query`], or this node has stopped.
    pub async fn wait_for<T: DeserializeOwned>(&self, sql: &str, params: impl Params) -> Result<T> {
        Ok(self.wait_for_row(Statement::new(sql, params)?).await?.one()?)
    }

    fn wait_for_row(&self, query: Statement) -> SyncBoxFuture<'_, Result<Rows>> {
        Box::pin(async move {
            self.migrations.wait_until_usable(self.cluster()).await?;
            // `wait_for` runs this again after each change of the database, until it returns `Some`.
            let condition = |_| {
                let query = query.clone();
                async move {
                    let first_row = move |view: &View<'_>| view.query(&query.sql, &query.params, Limit::FirstRow);
                    match self.engine.read(self.query_time_max(), first_row).await {
                        // The database file is being replaced by a copy from another node. That counts as a change, so
                        // the query runs again afterwards.
                        Err(Error::Unavailable(_)) if !self.engine.is_open() => Ok(None),
                        rows => Ok::<_, Error>(Some(rows?).filter(|rows| !rows.rows.is_empty())),
                    }
                }
            };
            self.machine.wait_for(condition).await
        })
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
        // The bookmark is the position in the log that this view includes. The subscription begins right after it.
        let both = move |view: &View<'_>| Ok((view.bookmark()?, view.query(&query.sql, &query.params, Limit::Whole)?));
        self.catch_up().await?;
        let (bookmark, rows) = self.engine.read(self.query_time_max(), both).await?;
        let subscriber = self.machine.subscribe_at(bookmark).await?;
        Ok((rows.decode()?, subscriber))
    }

    /// Continues after an event that a subscriber has got, on this node or on another one.
    pub fn subscribe_after<E: StateEvent>(&self, position: EventPosition) -> DiskSubscriber<E> {
        self.machine.subscribe_after(position)
    }

    /// Waits until this node has everything that a query must see.
    pub(crate) async fn catch_up(&self) -> Result<()> {
        self.migrations.wait_until_usable(self.cluster()).await?;
        self.engine.catch_up(self.is_local).await
    }

    pub(crate) fn query_time_max(&self) -> Duration {
        self.options.within.max(QUERY_TIME_MAX)
    }
}
