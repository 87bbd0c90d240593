//! Turns the results of the drivers into answers, as the book advises. A duplicate key counts as proof of its row, so
//! the judge finds a lost write if that error is false.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Json;
use axum::body::to_bytes;
use axum::extract::{self, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use slimcluster::{Cluster, ProblemKind};
use slimcluster_vfs::{Cause, DatabaseFile};
use sqlx::{Executor as _, SqlitePool};
use tokio::sync::OnceCell;
use tokio::time::timeout;
use torture_node::{Answer, Begin, Outcome, Request, Step, Way};

use crate::{lists, with_diesel, with_sqlx};

/// One row for each element, which the trigger appends to its list.
const RECEIPTS: &str = "CREATE TABLE IF NOT EXISTS receipts (element INTEGER PRIMARY KEY, list INTEGER);
    CREATE TRIGGER IF NOT EXISTS appends AFTER INSERT ON receipts BEGIN
        INSERT INTO lists VALUES (new.list, randomblob(1950), new.element)
        ON CONFLICT (key) DO UPDATE SET elements = elements || ' ' || new.element;
    END";
/// More than the waits for a connection, the write lock and a majority together, with a pause of the process.
const CALL_MAX: Duration = Duration::from_secs(90);

pub struct Drivers {
    file: DatabaseFile,
    sqlx: SqlitePool,
    diesel: Arc<with_diesel::Pool>,
    tables: OnceCell<()>,
    requests: AtomicUsize,
}

#[derive(Clone, Copy)]
enum Driver {
    Sqlx,
    Diesel,
}

pub enum Error {
    Duplicate,
    Cluster(Cause),
    Other(String),
}

/// Leaves the other requests to rusqlite.
pub async fn take_some(State(drivers): State<Arc<Drivers>>, request: extract::Request, next: Next) -> Response {
    let (head, body) = request.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let request = serde_json::from_slice(&body).ok().filter(|request: &Request| request.way == Way::DriverOnFile);
    let turn = drivers.requests.fetch_add(request.iter().count(), Ordering::Relaxed);
    let Some((request, &driver)) = request.zip([Driver::Sqlx, Driver::Diesel].get(turn % 3)) else {
        return next.run(extract::Request::from_parts(head, body.into())).await;
    };
    // The task outlasts its client, so that a call that hangs is noticed.
    Json(tokio::spawn(async move { drivers.answer(driver, request).await }).await.expect("no panic")).into_response()
}

impl Drivers {
    pub fn start(cluster: &Cluster, file: &DatabaseFile) -> Arc<Self> {
        let mut status = cluster.watch_status();
        tokio::spawn(async move {
            let stuck = status.wait_for(|it| it.problems.iter().any(|it| it.kind == ProblemKind::NeedsRestart)).await;
            stuck.map(|status| Outcome::unexpected(format!("{:?}", status.problems)))
        });
        Arc::new(Drivers {
            // A further round would hide a fault of the layer.
            file: file.linearizable(),
            sqlx: SqlitePool::connect_lazy(&file.url()).expect("a valid address"),
            diesel: Arc::new(with_diesel::Pool::new(file.uri())),
            tables: OnceCell::new(),
            requests: AtomicUsize::new(0),
        })
    }

    async fn answer(&self, driver: Driver, Request { begin, steps, .. }: Request) -> Answer {
        let create = async || self.sqlx.execute(&*format!("{}; {RECEIPTS}", lists::CREATE)).await.map(drop);
        self.tables.get_or_try_init(create).await.map_err(|error| Outcome::NotCommitted(error.to_string()))?;
        let attempt = || self.attempt(driver, begin, steps.clone());
        if steps.iter().any(|step| matches!(step, Step::Read(..))) {
            return attempt().await;
        }
        // The request arrives twice, and is repeated if its outcome is unknown.
        match tokio::join!(attempt(), attempt()) {
            (Ok(steps), _) | (_, Ok(steps)) => Ok(steps),
            (Err(doubt @ Outcome::Unknown(_)), _) | (_, Err(doubt @ Outcome::Unknown(_))) => {
                attempt().await.or(Err(doubt))
            }
            (refused, _) => refused,
        }
    }

    async fn attempt(&self, driver: Driver, begin: Begin, steps: Vec<Step>) -> Answer {
        let run = async {
            match driver {
                Driver::Sqlx => with_sqlx::run(&self.sqlx, begin, steps.clone()).await.map_err(Error::from),
                Driver::Diesel => Arc::clone(&self.diesel).run(begin, steps.clone()).await,
            }
        };
        // A single statement must be true by itself.
        let confirmed = async { if begin == Begin::Single { Ok(run.await) } else { self.file.confirm(run).await } };
        let Ok(result) = timeout(CALL_MAX, confirmed).await else {
            return Err(Outcome::unexpected(format!("a call has not returned within {CALL_MAX:?}")));
        };
        result.unwrap_or_else(|failure| Err(Error::Cluster(failure.cause()))).or_else(|error| match error {
            Error::Duplicate => Ok(steps),
            Error::Cluster(Cause::Unknown) => Err(Outcome::Unknown("reported by a driver".to_owned())),
            Error::Cluster(cause) => Err(Outcome::NotCommitted(format!("{cause:?}"))),
            Error::Other(text) => Err(Outcome::unexpected(text)),
        })
    }
}
