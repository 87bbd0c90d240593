//! PostgreSQL with one synchronous standby, and a table as the queue.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio_postgres::types::Type;
use tokio_postgres::{NoTls, Statement};

use super::broker::{BATCH, Broker, Failure};
use super::flow::Flow;
use crate::cluster::Result;
use crate::load::{Client, Put};
use crate::node::client_address;
use crate::servers::Servers;
use crate::standby;

/// The pushers share these connections, as with a pool. Each connection is a process of the server.
const CONNECTIONS: usize = 64;
/// A worker pauses after a batch that was not full. `NOTIFY` would make all commits wait for one lock.
const POLL: Duration = Duration::from_millis(10);

/// The statistics of a queue are always out of date, and its deleted rows must go soon.
const SETTINGS: &str = "
enable_seqscan = off
autovacuum_naptime = 1s
autovacuum_vacuum_cost_delay = 0
";

const TABLE: &str = "CREATE TABLE jobs (id bigserial PRIMARY KEY, payload bytea NOT NULL) WITH (vacuum_truncate = off)";
const PUSH: &str = "INSERT INTO jobs (payload) VALUES ($1)";

pub struct Postgresql(Servers);

impl Postgresql {
    pub async fn start() -> Result<Postgresql> {
        let servers = standby::start([1, 2, 3].map(|number| client_address(number).port()), SETTINGS).await?;
        connect(&servers.secret).await?.batch_execute(TABLE).await?;
        Ok(Postgresql(servers))
    }
}

async fn connect(password: &str) -> Result<tokio_postgres::Client> {
    let port = client_address(1).port();
    let settings = format!("host=127.0.0.1 port={port} user=bench dbname=postgres password={password}");
    let (client, connection) = tokio_postgres::connect(&settings, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

impl Broker for Postgresql {
    async fn pushers(&self, count: usize) -> Result<Vec<impl Client>> {
        let mut pushers = Vec::new();
        for _ in 0..count.min(CONNECTIONS) {
            let client = connect(&self.0.secret).await?;
            pushers.push(Pusher { push: client.prepare_typed(PUSH, &[Type::BYTEA]).await?, client: Arc::new(client) });
        }
        Ok(pushers.into_iter().cycle().take(count).collect())
    }

    async fn worker(&self, _: usize, flow: Arc<Flow>) -> Result<impl Future<Output = Failure> + Send + 'static> {
        let client = connect(&self.0.secret).await?;
        Ok(async move {
            let Err(failure) = work(client, &flow).await;
            failure
        })
    }

    async fn waiting(&self) -> Result<u64> {
        let row = connect(&self.0.secret).await?.query_one("SELECT count(*) FROM jobs", &[]).await?;
        Ok(row.try_get::<_, i64>(0)?.try_into()?)
    }
}

#[derive(Clone)]
struct Pusher {
    client: Arc<tokio_postgres::Client>,
    push: Statement,
}

impl Client for Pusher {
    async fn put(&mut self, put: Put) -> std::result::Result<(), String> {
        self.client.execute(&self.push, &[&&put.value[..]]).await.map(drop).map_err(|error| error.to_string())
    }
}

/// The open transaction is the claim, and its commit finishes the whole batch. This is the cheapest way that loses no
/// job. It counts no attempts.
async fn work(mut client: tokio_postgres::Client, flow: &Flow) -> std::result::Result<Infallible, Failure> {
    let oldest = format!("SELECT id FROM jobs ORDER BY id LIMIT {BATCH} FOR UPDATE SKIP LOCKED");
    let claim =
        client.prepare(&format!("DELETE FROM jobs WHERE id = ANY(ARRAY({oldest})) RETURNING id, payload")).await?;
    loop {
        let transaction = client.transaction().await?;
        let jobs = transaction.query(&claim, &[]).await?.len();
        transaction.commit().await?;
        flow.note_finished(jobs);
        if jobs < BATCH {
            tokio::time::sleep(POLL).await;
        }
    }
}
