//! [`Database::stream`]: a query whose rows come in parts, so that its result may be larger than memory.
//!
//! The query runs on a pool thread, and sends its parts through a bounded channel, which gives backpressure.

use std::fmt;
use std::time::Duration;
use std::vec;

use serde::de::DeserializeOwned;
use tokio::sync::mpsc::{self, error::TrySendError};

use crate::readers::{Pending, View};
use crate::sql::limits;
use crate::sql::results::Limit;
use crate::{Database, Params, Result, Rows, Statement};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The rows of [`Database::stream`]. All are from one moment. Dropping the stream ends the query.
pub struct RowStream<T> {
    database: Database,
    /// The decoded rows of the current part that the caller has not taken yet.
    ready: vec::IntoIter<T>,
    parts: mpsc::Receiver<Rows>,
    /// The thread of the query waits for this signal while `parts` is full.
    taken: std::sync::mpsc::SyncSender<()>,
    /// The end of the query. `None` once the caller has got it.
    end: Option<Pending<()>>,
}

impl Database {
    /// Like [`Database::query`], for a result of any size. The query runs only a little ahead of the caller.
    ///
    /// An open stream keeps the changes since its beginning in a file that grows. So the node ends a stream that lasts
    /// too long under many writes.
    ///
    /// # Errors
    /// This node cannot read now, or has eight streams and backups open. Errors of SQL come with the first row.
    pub async fn stream<T: DeserializeOwned>(&self, sql: &str, params: impl Params) -> Result<RowStream<T>> {
        let query = Statement::new(sql, params)?;
        let (sender, parts) = mpsc::channel(2);
        let (taken, has_room) = std::sync::mpsc::sync_channel(1);
        let run = move |view: &View<'_>| {
            // Returns false, which ends the query, if the caller has dropped the stream.
            let mut send = |mut part| loop {
                // The time that the query waits for the caller must not count toward its time limit.
                limits::restart()?;
                match sender.try_send(part) {
                    Ok(()) => return Ok(true),
                    Err(TrySendError::Closed(_)) => return Ok(false),
                    Err(TrySendError::Full(unsent)) => part = unsent,
                }
                // The timeout lets the loop notice a cancellation. In either case, it tries to send again.
                let _ = has_room.recv_timeout(POLL_INTERVAL);
            };
            // The query passes each full part to `send`, and returns the last, smaller one.
            let rest = view.query(&query.sql, &query.params, Limit::Parts(&mut send))?;
            send(rest).map(drop)
        };
        self.catch_up().await?;
        let end = Some(self.engine.begin_long_read(self.query_time_max(), run).await?);
        Ok(RowStream { database: self.clone(), ready: Vec::new().into_iter(), parts, taken, end })
    }
}

impl<T: DeserializeOwned> RowStream<T> {
    /// Returns the next row, or `None` after the last one. Dropping the future loses nothing.
    ///
    /// # Errors
    /// Like [`Database::query`]. An error ends the stream.
    pub async fn next(&mut self) -> Result<Option<T>> {
        loop {
            if let Some(row) = self.ready.next() {
                return Ok(Some(row));
            }
            let Some(end) = &mut self.end else { return Ok(None) };
            // The channel closes when the query has ended. `end` then has its result.
            let Some(part) = self.parts.recv().await else {
                let result = end.await;
                self.end = None;
                return result.map(|()| None).map_err(|fault| self.database.engine.error_of(fault));
            };
            // The send fails if a signal waits already, or the query has ended.
            let _ = self.taken.try_send(());
            let rows = part.decode().inspect_err(|_| {
                self.end = None;
                self.parts.close();
            });
            self.ready = rows?.into_iter();
        }
    }
}

impl<T> fmt::Debug for RowStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RowStream").field("database", &self.database.name()).finish_non_exhaustive()
    }
}
