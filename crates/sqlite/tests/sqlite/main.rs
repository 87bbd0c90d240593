//! Databases on running nodes.

mod archive;
mod error_log;
mod files;
mod hazards;
mod memory;
mod migration_files;
mod replicas;
#[cfg(all(feature = "chrono", feature = "jiff", feature = "time", feature = "uuid"))]
mod types;
mod using;
mod writes;

use std::path::Path;
use std::time::Duration;

use slimcluster::testing::TestCluster;
use slimcluster::{Cluster, ProblemKind};
use slimcluster_sqlite::{Database, DatabaseBuilder};

/// Generous: only a hang exceeds it.
const HANG: Duration = Duration::from_secs(60);
const SCHEMA: &str =
    "CREATE TABLE accounts (id INTEGER PRIMARY KEY, name TEXT UNIQUE, cents INTEGER CHECK (cents >= 0))";

fn builder() -> DatabaseBuilder {
    Database::builder("bank").migration(1, SCHEMA)
}

async fn cluster_of(count: usize, builder: fn() -> DatabaseBuilder) -> TestCluster<Database> {
    TestCluster::start(count, move |node: Cluster| async move { Ok(builder().attach(&node).await?) }).await.unwrap()
}

/// Waits until the node reports this kind of problem, or until it no longer does. Returns its text.
async fn wait_for_problem(node: &Cluster, kind: ProblemKind, is_wanted: bool) -> Option<String> {
    let find =
        |status: &slimcluster::Status| status.problems.iter().find(|it| it.kind == kind).map(|it| it.text.clone());
    let mut status = node.watch_status();
    let found = tokio::time::timeout(HANG, status.wait_for(|status| find(status).is_some() == is_wanted)).await;
    find(&found.unwrap_or_else(|_| panic!("{kind:?} must be {is_wanted} in {:?}", node.status().problems)).unwrap())
}

fn open(path: &Path) -> rusqlite::Connection {
    rusqlite::Connection::open(path).unwrap()
}
