//! One copy of the measured service. It reads orders as lines of JSON, and answers each with a line.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use slimcluster::{Cluster, IpTransport, Raft, Wal};
use slimcluster_vfs::DatabaseFile;

use crate::cluster::Result;
use crate::load::{self, Client, Workload};
use crate::{hosts, outbox, rates, service, tenant_copy};

/// With this variable, the copy uses the database at that URL and starts no node.
pub const OTHER_DATABASE: &str = "BENCH_DATABASE_URL";
/// PostgreSQL has as much for its shared buffers.
pub const LARGE_CACHE_BYTES: u64 = 2 << 30;
/// The node sizes its cache by this setting as by the limit of a container.
const MEMORY_LIMIT_BYTES: u64 = 8 << 30;
const FIRST_PORT: u16 = 23_731;

/// The settings that differ from the defaults.
#[derive(Clone, Copy, clap::Args)]
pub struct Tuning {
    #[arg(long, hide = true)]
    large_cache: bool,
    #[arg(long, hide = true)]
    stable_plans: bool,
    #[arg(long, hide = true)]
    memory_limit: bool,
    #[arg(long, hide = true)]
    tenants: bool,
}

#[derive(Serialize, Deserialize)]
pub enum Order {
    /// Replaces the connections.
    Connect {
        count: usize,
        work: Workload,
    },
    /// The answer is the [`load::Samples`].
    Run {
        work: Workload,
        time: Duration,
    },
    /// From now on, each operation runs in `confirm`.
    Confirm,
    Execute(String),
    /// Starts the [`service`].
    Serve {
        socket: PathBuf,
        has_layer: bool,
        pool: service::Pool,
    },
    /// Starts the server of the row `http`.
    ServeSql(PathBuf),
    /// The answer is the API token for that server.
    IssueToken,
    /// Serves the routes for the CLI. The answer is their address.
    ServeAdmin,
    StartJobs {
        has_worker: bool,
    },
    /// One slice of the row `rates`, with this many clients. The answer is the [`load::Samples`].
    Rates(usize),
    Tenants(tenant_copy::Order),
    /// The answer is the [`State`].
    Describe,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    pub is_healthy: bool,
    pub is_leader: bool,
    pub term: u64,
}

/// Ends with its standard input, so it never outlives the benchmark.
pub async fn run(number: u16, data: &Path, tuning: Tuning) -> Result<()> {
    let (node, url, local_url) = match std::env::var(OTHER_DATABASE) {
        Ok(url) => (None, url.clone(), url),
        Err(_) => {
            let (cluster, db) = start(number, data, tuning).await?;
            let (url, local_url) = (db.url(), db.local().url());
            (Some((cluster, db)), url, local_url)
        }
    };
    let cluster = node.as_ref().map(|(cluster, _)| cluster).ok_or("this copy has no node");
    let mut clients = Vec::<Client>::new();
    let mut tenants = if tuning.tenants { Some(tenant_copy::Copy::attach(cluster?).await?) } else { None };
    let mut confirmed = None;
    let mut services = service::Services::default();
    // This blocks only the main thread, which runs no task.
    for line in std::io::stdin().lines() {
        let first = clients.first_mut().ok_or("this copy has no connection");
        let answer = match serde_json::from_str(&line?)? {
            Order::Connect { count, work } => {
                for client in clients.drain(..) {
                    client.close().await?;
                }
                for _ in 0..count {
                    clients.push(Client::connect(if work == Workload::LocalQuery { &local_url } else { &url }).await?);
                }
                json!(())
            }
            Order::Run { work, time } => {
                let mut samples = load::run(&mut clients, confirmed.as_ref(), work, time).await;
                if work == Workload::WithJob {
                    samples.time += outbox::drain(samples.nanos.len() as u64).await?;
                }
                json!(samples)
            }
            Order::Confirm => {
                confirmed = node.as_ref().map(|(_, db)| load::Confirmed::new(db)).transpose()?;
                json!(())
            }
            Order::Execute(sql) => json!(first?.execute(sql).await?),
            Order::Serve { socket, has_layer, pool } => {
                let layer = if has_layer { node.as_ref() } else { None };
                json!(services.start(number, &socket, &url, layer, pool).await?)
            }
            Order::ServeSql(socket) => json!(crate::http::serve(cluster.ok(), &url, &socket).await?),
            Order::IssueToken => json!(crate::http::issue_token(cluster?).await?),
            Order::ServeAdmin => json!(cluster?.serve_ops("127.0.0.1:0", cluster?.admin_router()).await?),
            Order::StartJobs { has_worker } => json!(outbox::start(node.as_ref(), &url, has_worker).await?),
            Order::Rates(clients) => json!(rates::check(cluster?, clients).await?),
            Order::Tenants(order) => tenants.as_mut().ok_or("this copy has no tenants")?.obey(order).await?,
            Order::Describe => {
                let status = cluster?.status();
                json!(State {
                    is_healthy: status.ready && status.tolerates == Some(1),
                    is_leader: cluster?.is_leader(),
                    term: status.term.0,
                })
            }
        };
        println!("{}", serde_json::to_string(&answer)?);
    }
    Ok(())
}

async fn start(number: u16, data: &Path, tuning: Tuning) -> Result<(Cluster, DatabaseFile)> {
    let port = |number| hosts::port(FIRST_PORT) + number;
    let builder = Cluster::builder("bench")
        .node_name(format!("n{number}"))
        .seeds((0..3).map(|number| format!("{}:{}", hosts::address(number), port(number))))
        .consensus(Raft::nodes(3))
        .transport(IpTransport::port(port(number)).bind(hosts::address(number).to_string()))
        .key(hosts::KEY)
        .storage(Wal::at(data));
    let builder = if tuning.large_cache { builder.sql_cache(LARGE_CACHE_BYTES) } else { builder };
    let builder = if tuning.memory_limit { builder.memory_limit(MEMORY_LIMIT_BYTES) } else { builder };
    let options = slimcluster_vfs::Options::default().stable_query_plans(tuning.stable_plans);
    let cluster = if tuning.tenants { tenant_copy::start(builder, data).await? } else { builder.start().await? };
    let db = options.attach(&cluster, "bench").await?;
    Ok((cluster, db))
}
