//! A node with a database, and the clients that run inside it. The benchmark directs them with orders.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use slimcluster::prelude::*;
use slimcluster_backup::Backups;
use slimcluster_sqlite::Database;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};

use super::QUERIED_ROWS;
use super::schema::{BODY, CREATE, INSERT, SELECT};
use crate::cluster::Result;
use crate::load::{self, Client, Put, Workload};
use crate::node::{self, Node};
use crate::table::percentile;

/// `Fill` sends this many rows in one statement, each as a parameter. So all data passes through the log.
pub const ROWS_PER_STATEMENT: u32 = 250;
const FILLERS: u32 = 16;
/// The steady load is 1,000 inserts per second.
const STEADY_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Order {
    /// The number of rows must be a multiple of [`ROWS_PER_STATEMENT`].
    Fill { rows: u32 },
    /// Repeats a linearizable query until it succeeds. The answer is the largest id, which is the number of rows.
    LastId,
    /// Gives the rows with these ids new bodies of the same size.
    Change { first: u64, last: u64 },
    /// Local queries. The answer is the [`load::Figures`].
    Query { clients: usize, seconds: u64 },
    /// Starts inserts at a fixed rate. They do not wait for each other, so a stall delays all inserts of its time.
    BeginSteady,
    /// Waits for the inserts in flight. The answer is the [`Latencies`].
    EndSteady,
}

#[derive(Serialize, Deserialize)]
pub struct Latencies {
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub max_ms: f64,
    pub errors: u64,
}

#[derive(Clone)]
struct Sql {
    cluster: Cluster,
    database: Database,
    steady: Arc<Mutex<Option<Steady>>>,
}

struct Steady {
    end: oneshot::Sender<()>,
    task: JoinHandle<Latencies>,
}

/// The first `voters` nodes form the cluster. Later nodes join it as learners.
pub async fn run(number: u16, folder: &Path, voters: u16, backups: Option<Backups>) -> Result<()> {
    let founders = Raft::initial_names((1..=voters).map(|number| format!("n{number}")));
    let node = Cluster::builder("bench")
        .node_name(format!("n{number}"))
        .seeds((1..=voters).map(|number| node::peer_address(number).to_string()))
        .consensus(if number <= voters { founders } else { Raft::nodes(voters.into()).never_votes() })
        .transport(IpTransport::port(node::peer_address(number).port()))
        .storage(Wal::at(folder));
    let cluster = if let Some(backups) = backups { backups.start(node).await? } else { node.start().await? };
    let database = Database::builder("main").migration(1, CREATE).attach(&cluster).await?;
    node::obey(number, Sql { cluster, database, steady: Arc::default() }).await
}

impl Client for Sql {
    async fn put(&mut self, _: Put) -> std::result::Result<(), String> {
        self.database.execute(INSERT, (BODY,)).await.map(drop).map_err(|error| error.to_string())
    }
}

impl Node for Sql {
    fn is_leader(&self) -> bool {
        self.cluster.is_leader()
    }

    async fn obey(&self, order: node::Order) -> Result<Value> {
        let node::Order::Sql(order) = order else { return Err(format!("this node cannot carry out {order:?}").into()) };
        let steady = || self.steady.lock().expect("no holder panics");
        Ok(match order {
            Order::Fill { rows } => json!(self.fill(rows).await?),
            Order::LastId => json!(self.last_id().await?),
            Order::Change { first, last } => {
                let update = "UPDATE events SET body = hex(randomblob(length(body) / 2)) WHERE id BETWEEN ? AND ?";
                json!(self.database.within(Duration::from_secs(300)).execute(update, (first, last)).await?.changes)
            }
            Order::Query { clients, seconds } => {
                let reader = |number| Reader { database: self.database.local(), ids: Ids::new(number) };
                json!(load::run((0..clients).map(reader).collect(), Workload::Get, seconds).await)
            }
            Order::BeginSteady => {
                let (end, ended) = oneshot::channel();
                *steady() = Some(Steady { end, task: tokio::spawn(insert_steadily(self.database.clone(), ended)) });
                Value::Null
            }
            Order::EndSteady => {
                let Steady { end, task } = steady().take().ok_or("the steady load has not begun")?;
                drop(end);
                json!(task.await?)
            }
        })
    }

    async fn serve(self, address: SocketAddr, app: axum::Router) -> std::result::Result<(), String> {
        let app = app.merge(self.cluster.ops_router()).merge(self.cluster.admin_router());
        self.cluster.serve(address.to_string(), app).await.map_err(|error| error.to_string())
    }
}

impl Sql {
    async fn fill(&self, rows: u32) -> Result<()> {
        let bodies = vec![BODY; ROWS_PER_STATEMENT as usize];
        let sql = format!("INSERT INTO events (body) VALUES {}", vec!["(?)"; bodies.len()].join(", "));
        let mut fillers = JoinSet::new();
        for first in 0..FILLERS {
            let (database, sql, bodies) = (self.database.clone(), sql.clone(), bodies.clone());
            fillers.spawn(async move {
                for _ in (first..rows / ROWS_PER_STATEMENT).step_by(FILLERS as usize) {
                    database.execute(&sql, bodies.as_slice()).await.map_err(|error| error.to_string())?;
                }
                Ok::<_, String>(())
            });
        }
        Ok(fillers.join_all().await.into_iter().collect::<std::result::Result<(), _>>()?)
    }

    async fn last_id(&self) -> Result<u64> {
        let began = Instant::now();
        loop {
            match self.database.query::<(u64,)>("SELECT coalesce(max(id), 0) FROM events", ()).await {
                Ok(rows) => return Ok(rows[0].0),
                Err(error) if began.elapsed() > Duration::from_secs(300) => return Err(error.into()),
                Err(_) => tokio::time::sleep(Duration::from_millis(1)).await,
            }
        }
    }
}

async fn insert_steadily(database: Database, mut ended: oneshot::Receiver<()>) -> Latencies {
    let (mut ticks, mut inserts) = (tokio::time::interval(STEADY_INTERVAL), JoinSet::new());
    let mut outcomes = Vec::new();
    loop {
        ticks.tick().await;
        // A finished task keeps its memory until it is joined, and that would count as memory of the node.
        while let Some(outcome) = inserts.try_join_next() {
            outcomes.push(outcome.expect("an insert does not panic"));
        }
        let (database, sent) = (database.clone(), Instant::now());
        inserts.spawn(async move { (database.execute(INSERT, (BODY,)).await.is_ok(), sent.elapsed()) });
        if ended.try_recv() != Err(oneshot::error::TryRecvError::Empty) {
            break;
        }
    }
    outcomes.extend(inserts.join_all().await);
    let times_ms: Vec<f64> = outcomes.iter().map(|(_, time)| time.as_secs_f64() * 1e3).collect();
    let [p50_ms, p99_ms, max_ms] = [50, 99, 100].map(|percent| percentile(times_ms.clone(), percent));
    Latencies { p50_ms, p99_ms, max_ms, errors: outcomes.iter().filter(|(is_ok, _)| !is_ok).count() as u64 }
}

/// The ids that one client asks for. They jump across the whole table.
pub struct Ids(u32);

impl Ids {
    pub fn new(client: usize) -> Ids {
        Ids(client as u32 * 1_543 % QUERIED_ROWS)
    }

    /// The step has no common divisor with the number of rows, so each id has its turn.
    pub fn pick(&mut self) -> u32 {
        self.0 = (self.0 + 61_803) % QUERIED_ROWS;
        self.0 + 1
    }
}

struct Reader {
    database: Database,
    ids: Ids,
}

impl Client for Reader {
    async fn put(&mut self, _: Put) -> std::result::Result<(), String> {
        Err("this client only reads".to_owned())
    }

    async fn get(&mut self, _: u32) -> std::result::Result<(), String> {
        let id = self.ids.pick();
        let events = self.database.query::<(u32, String)>(SELECT, (id,)).await;
        match events.map_err(|error| error.to_string())?.as_slice() {
            [(found, _)] if *found == id => Ok(()),
            _ => Err(format!("the row {id} is missing")),
        }
    }
}
