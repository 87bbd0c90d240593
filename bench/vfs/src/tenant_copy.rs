//! The part of the row `tenants` that runs in each copy of the service.

use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rustix::process::{Resource, Rlimit, setrlimit};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use slimcluster::{Cluster, ClusterBuilder};
use slimcluster_backup::Backups;
use slimcluster_vfs::{DatabaseFile, Tenant, Tenants, sqlx_pool_options};
use sqlx::{AssertSqlSafe, SqlitePool};

use crate::cluster::Result;
use crate::hosts;
use crate::load::{self, CREATE_EVENTS, Client, Samples, Workload};

/// Once this folder exists beside the data directories, a starting node makes backups into it.
pub const BACKUP_FOLDER: &str = "backups";
const DESCRIPTORS_MAX: u64 = 1_024;
const CREATED_TOGETHER: usize = 16;

#[derive(Serialize, Deserialize)]
pub enum Order {
    /// Creates the tenants with the numbers below this one, each with 100 kB.
    Fill(u16),
    /// Creates and migrates this many further tenants, one after another. The answer is the [`Samples`].
    SignUp(u16),
    /// Opens one connection to each of the tenants with the numbers below this one.
    Connect(u16),
    /// Each of these connections inserts. The answer is the [`Samples`].
    Insert(Duration),
    /// Adds 100 kB to this tenant. The answer is the last applied entry.
    Change(u16),
}

pub struct Copy {
    cluster: Cluster,
    tenants: Tenants<SqlitePool>,
    clients: Vec<Client>,
}

pub fn backups(folder: &Path) -> Result<Backups> {
    Ok(Backups::new(&folder.to_string_lossy(), hosts::KEY)?.schedule("*/20 * * * * *"))
}

pub async fn start(node: ClusterBuilder, data: &Path) -> Result<Cluster> {
    setrlimit(Resource::Nofile, Rlimit { current: Some(DESCRIPTORS_MAX), maximum: Some(DESCRIPTORS_MAX) })?;
    let target = data.with_file_name(BACKUP_FOLDER);
    Ok(if target.exists() { backups(&target)?.start(node).await? } else { node.start().await? })
}

impl Copy {
    pub async fn attach(cluster: &Cluster) -> Result<Copy> {
        let connect = |db: &DatabaseFile| sqlx_pool_options!().max_connections(4).connect_lazy(&db.url());
        let migrate = async |tenant: Tenant<SqlitePool>| {
            let tables = CREATE_EVENTS.replace("TABLE", "TABLE IF NOT EXISTS").replace("INDEX", "INDEX IF NOT EXISTS");
            let script = AssertSqlSafe(format!("BEGIN IMMEDIATE; {tables}; COMMIT"));
            sqlx::raw_sql(script).execute(&tenant.pool).await.map(drop)
        };
        let tenants = Tenants::attach(cluster, "t-", connect, migrate).await?;
        Ok(Copy { cluster: cluster.clone(), tenants, clients: Vec::new() })
    }

    pub async fn obey(&mut self, order: Order) -> Result<Value> {
        let tenants = &self.tenants;
        Ok(match order {
            Order::Fill(count) => {
                let create = async |number: u16| fill(tenants.create(&number.to_string()).await?).await;
                json!(stream::iter(0..count).map(Ok).try_for_each_concurrent(CREATED_TOGETHER, create).await?)
            }
            Order::SignUp(count) => {
                let mut samples = Samples::default();
                for number in 0..count {
                    let sent = Instant::now();
                    samples.add(sent, tenants.create(&format!("late-{number}")).await.map(drop));
                }
                json!(samples)
            }
            Order::Connect(count) => {
                self.clients.clear();
                for number in 0..count {
                    let db = slimcluster_vfs::attach(&self.cluster, &format!("t-{number}")).await?;
                    self.clients.push(Client::connect(&db.url()).await?);
                }
                json!(())
            }
            Order::Insert(time) => json!(load::run(&mut self.clients, None, Workload::Insert, time).await),
            Order::Change(number) => {
                fill(tenants.open(&number.to_string()).await?).await?;
                json!(self.cluster.status().applied_index.0)
            }
        })
    }
}

async fn fill(tenant: Tenant<SqlitePool>) -> Result<()> {
    Ok(sqlx::query("INSERT INTO events VALUES (0, 0, randomblob(100000))").execute(&tenant.pool).await.map(drop)?)
}
