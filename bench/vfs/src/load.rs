//! The tables and the clients, which are the same for all systems.
//!
//! Each client has its own connection, because a pool would cost PostgreSQL further round trips.

use std::fmt::Display;
use std::time::{Duration, Instant, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use slimcluster_vfs::DatabaseFile;
use sqlx::pool::PoolConnection;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqliteSynchronous};
use sqlx::{AssertSqlSafe, Connection as _, PgConnection, Sqlite, SqliteConnection, SqlitePool};
use tokio::task::JoinSet;

use crate::cluster::Result;

pub const BODY_BYTES: usize = 256;
pub const ITEMS: i32 = 100_000;

/// `events` has no primary key, because that would be a third index only in PostgreSQL. SQLite accepts any type name.
pub const CREATE_EVENTS: &str = "
    CREATE TABLE events (created BIGINT NOT NULL, token BIGINT NOT NULL, body BYTEA NOT NULL);
    CREATE INDEX events_by_created ON events (created);
    CREATE INDEX events_by_token ON events (token)";
pub const INSERT: &str = "INSERT INTO events VALUES ($1, $2, $3)";
const INSERT_RETURNING: &str = "INSERT INTO events VALUES ($1, $2, $3) RETURNING created";
const SCAN: &str = "SELECT count(*) FROM items WHERE id <= 5000 AND id % 7 = $1";
pub const SELECT: &str = "SELECT body FROM items WHERE id = $1";

/// The rows are small, so about 400 of them share a page of SQLite.
pub fn create_counters() -> String {
    format!(
        "CREATE TABLE counters (id INTEGER PRIMARY KEY, amount INTEGER NOT NULL);
         WITH RECURSIVE ids (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids WHERE id < {ITEMS})
         INSERT INTO counters SELECT id, 0 FROM ids;
         ANALYZE counters"
    )
}

pub fn create_items() -> String {
    format!(
        "CREATE TABLE items (id INTEGER PRIMARY KEY, body TEXT NOT NULL);
         WITH RECURSIVE ids (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids WHERE id < {ITEMS})
         INSERT INTO items SELECT id, '{}' FROM ids;
         ANALYZE items",
        "x".repeat(BODY_BYTES)
    )
}

pub fn new_event() -> (i64, i64, [u8; BODY_BYTES]) {
    let mut body = [0; BODY_BYTES];
    fastrand::Rng::new().fill(&mut body);
    (UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as i64, fastrand::i64(..), body)
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Workload {
    Insert,
    /// An insert with `RETURNING`, through `fetch_one`.
    Returning,
    /// `BEGIN`, a query, an insert and `COMMIT`.
    Plain,
    /// The same with `BEGIN IMMEDIATE`.
    Immediate,
    /// A plain `BEGIN` that reads one of this many counters, and writes it back plus one.
    Increment(i32),
    /// A plain `BEGIN`, an insert, a job and `COMMIT`.
    WithJob,
    /// A query that looks at 5,000 rows.
    Scan,
    Query,
    LocalQuery,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Samples {
    /// The latency of each operation that has succeeded.
    pub nanos: Vec<u64>,
    pub errors: u64,
    pub last_error: Option<String>,
    /// The time until the last answer.
    pub time: Duration,
}

impl Samples {
    pub fn add(&mut self, sent: Instant, outcome: std::result::Result<(), impl Display>) {
        match outcome {
            Ok(()) => self.nanos.push(sent.elapsed().as_nanos() as u64),
            Err(error) => {
                self.errors += 1;
                self.last_error = Some(format!("{error} (after {:.1?})", sent.elapsed()));
            }
        }
    }

    /// Adds the samples of a client that has run at the same time.
    pub fn merge(mut self, other: Samples) -> Samples {
        self.nanos.extend(other.nanos);
        Samples {
            nanos: self.nanos,
            errors: self.errors + other.errors,
            last_error: other.last_error.or(self.last_error),
            time: self.time.max(other.time),
        }
    }
}

pub enum Client {
    Sqlite(SqliteConnection),
    Pooled(PoolConnection<Sqlite>),
    Postgresql(PgConnection),
}

/// Compiles the same expression for both drivers. `sqlx::Any` would add its own costs.
macro_rules! on_either {
    ($client:expr, $connection:ident => $call:expr) => {
        match $client {
            Client::Sqlite($connection) => $call,
            Client::Pooled(pooled) => {
                let $connection = &mut **pooled;
                $call
            }
            Client::Postgresql($connection) => $call,
        }
    };
}

impl Client {
    pub async fn connect(url: &str) -> Result<Client> {
        if url.starts_with("postgres:") {
            return Ok(Client::Postgresql(PgConnection::connect(url).await?));
        }
        let options = url.parse::<SqliteConnectOptions>()?.create_if_missing(true);
        let options = options.journal_mode(SqliteJournalMode::Wal).synchronous(SqliteSynchronous::Full);
        Ok(Client::Sqlite(SqliteConnection::connect_with(&options).await?))
    }

    pub async fn execute(&mut self, sql: String) -> sqlx::Result<()> {
        on_either!(self, connection => sqlx::raw_sql(AssertSqlSafe(sql)).execute(connection).await.map(drop))
    }

    pub async fn close(self) -> sqlx::Result<()> {
        match self {
            Client::Sqlite(connection) => connection.close().await,
            Client::Pooled(connection) => connection.close().await,
            Client::Postgresql(connection) => connection.close().await,
        }
    }

    async fn insert(&mut self, sql: &'static str) -> sqlx::Result<()> {
        let (created, token, body) = new_event();
        on_either!(self, connection => {
            let query = sqlx::query(sql).bind(created).bind(token).bind(&body[..]);
            match sql {
                INSERT => query.execute(connection).await.map(drop),
                _ => query.fetch_one(connection).await.map(drop),
            }
        })
    }

    async fn transact(&mut self, begin: &str) -> sqlx::Result<()> {
        self.execute(if let Client::Postgresql(_) = self { "BEGIN" } else { begin }.to_owned()).await?;
        let worked = async {
            self.query().await?;
            self.insert(INSERT).await
        };
        let worked = worked.await;
        self.end(worked).await
    }

    async fn insert_with_job(&mut self) -> sqlx::Result<()> {
        let (push, job) = crate::outbox::push()?;
        self.execute("BEGIN".to_owned()).await?;
        let worked = async {
            self.insert(INSERT).await?;
            on_either!(&mut *self, connection => sqlx::query(push).bind(job).execute(connection).await.map(drop))
        };
        let worked = worked.await;
        self.end(worked).await
    }

    async fn increment(&mut self, counters: i32) -> sqlx::Result<()> {
        // Without its row lock, PostgreSQL would lose updates.
        let read = match self {
            Client::Sqlite(_) | Client::Pooled(_) => "SELECT amount FROM counters WHERE id = $1",
            Client::Postgresql(_) => "SELECT amount FROM counters WHERE id = $1 FOR UPDATE",
        };
        let id = fastrand::i32(1..=counters);
        self.execute("BEGIN".to_owned()).await?;
        let worked = async {
            on_either!(&mut *self, connection => {
                let amount: i32 = sqlx::query_scalar(read).bind(id).fetch_one(&mut *connection).await?;
                let write = sqlx::query("UPDATE counters SET amount = $1 WHERE id = $2");
                write.bind(amount + 1).bind(id).execute(connection).await.map(drop)
            })
        };
        let worked = worked.await;
        self.end(worked).await
    }

    async fn end(&mut self, worked: sqlx::Result<()>) -> sqlx::Result<()> {
        let ended = self.execute(if worked.is_ok() { "COMMIT" } else { "ROLLBACK" }.to_owned()).await;
        worked.and(ended)
    }

    async fn query(&mut self) -> sqlx::Result<String> {
        let id = fastrand::i32(1..=ITEMS);
        on_either!(self, connection => sqlx::query_scalar(SELECT).bind(id).fetch_one(connection).await)
    }

    async fn scan(&mut self) -> sqlx::Result<()> {
        on_either!(self, connection => sqlx::query(SCAN).bind(1).fetch_one(connection).await.map(drop))
    }

    async fn perform(&mut self, work: Workload) -> sqlx::Result<()> {
        match work {
            Workload::Insert => self.insert(INSERT).await,
            Workload::Returning => self.insert(INSERT_RETURNING).await,
            Workload::Plain => self.transact("BEGIN").await,
            Workload::Immediate => self.transact("BEGIN IMMEDIATE").await,
            Workload::Increment(counters) => self.increment(counters).await,
            Workload::WithJob => self.insert_with_job().await,
            Workload::Scan => self.scan().await,
            Workload::Query | Workload::LocalQuery => self.query().await.map(drop),
        }
    }

    async fn repeat(
        mut self,
        confirmed: Option<Confirmed>,
        work: Workload,
        began: Instant,
        time: Duration,
    ) -> (Client, Samples) {
        let mut samples = Samples::default();
        loop {
            let sent = Instant::now();
            let outcome = match &confirmed {
                Some(confirmed) => confirmed.perform(work).await,
                None => self.perform(work).await.map_err(Into::into),
            };
            samples.add(sent, outcome);
            samples.time = began.elapsed();
            if samples.time >= time {
                return (self, samples);
            }
        }
    }
}

/// Runs each operation in `confirm`. Only a connection that is acquired there knows its request, so this has a pool.
#[derive(Clone)]
pub struct Confirmed {
    db: DatabaseFile,
    pool: SqlitePool,
}

impl Confirmed {
    pub fn new(db: &DatabaseFile) -> Result<Self> {
        let db = db.per_request();
        Ok(Confirmed { pool: slimcluster_vfs::sqlx_pool_options!().max_connections(256).connect_lazy(&db.url())?, db })
    }

    async fn perform(&self, work: Workload) -> Result<()> {
        Ok(self.db.confirm(async { Client::Pooled(self.pool.acquire().await?).perform(work).await }).await??)
    }
}

/// Each client repeats its operation until `time` is over, and runs it at least once.
pub async fn run(clients: &mut Vec<Client>, confirmed: Option<&Confirmed>, work: Workload, time: Duration) -> Samples {
    let began = Instant::now();
    let tasks: JoinSet<_> =
        clients.drain(..).map(|client| client.repeat(confirmed.cloned(), work, began, time)).collect();
    let samples: Vec<Samples>;
    (*clients, samples) = tasks.join_all().await.into_iter().unzip();
    samples.into_iter().fold(Samples::default(), Samples::merge)
}
