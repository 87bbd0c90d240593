//! rusqlite on running nodes. `examples/bank` has the tests with sqlx.
//!
//! Each test blocks the only thread of its runtime in SQLite, so each also shows that no commit needs that thread.

mod answers;
mod archive;
mod as_a_file;
mod between_rows;
mod block_cache;
mod caches_and_feeds;
mod failures;
mod files;
mod hazards;
mod late;
#[cfg(feature = "libsql")]
mod libsql;
mod long_waits;
mod migrations;
mod own_request;
mod per_request;
mod per_request_edges;
mod random;
mod random_returning;
mod refusals;
mod replicas;
mod returning;
mod rewrites;
mod starting;
mod tenants;
mod transactions;
mod tuning;
mod using;

use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use axum::response::IntoResponse as _;
use rusqlite::Connection;
use rusqlite::types::FromSql;
use slimcluster::testing::TestCluster;
use slimcluster::{Cluster, ClusterBuilder, Wal};
use slimcluster_vfs::{Cause, DatabaseFile, Options};

/// Generous: only a hang exceeds it.
const HANG: Duration = Duration::from_secs(60);

type Copies = TestCluster<DatabaseFile>;

async fn copies(count: usize) -> Copies {
    copies_with(count, Options::default().hold_max(HANG), |_, node| node).await
}

async fn copies_with(
    count: usize,
    options: Options,
    settings: impl Fn(usize, ClusterBuilder) -> ClusterBuilder + Send + Sync + 'static,
) -> Copies {
    let attach = move |node: Cluster| {
        let options = options.clone();
        async move { Ok(options.attach(&node, "shop").await?) }
    };
    TestCluster::start_with(count, settings, attach).await.unwrap()
}

/// The data directories are `0`, `1` and so on.
async fn copies_in(count: usize, folder: &Path) -> Copies {
    let folder = folder.to_owned();
    copies_with(count, Options::default(), move |n, node| node.storage(Wal::at(folder.join(n.to_string())))).await
}

fn main_file(folder: &Path, node: usize) -> PathBuf {
    let store = folder.join(format!("{node}/machines")).read_dir().unwrap().next().unwrap().unwrap();
    store.path().join("shop/database.sqlite")
}

fn connect(db: &DatabaseFile) -> Connection {
    let connection = Connection::open(db.uri()).unwrap();
    connection.busy_timeout(HANG).unwrap();
    connection
}

/// A commit hook could refuse the commit, so no statement commits before its first row.
fn with_late_commits(db: &DatabaseFile) -> Connection {
    let mut connection = connect(db);
    // Setting a hook has no result in rusqlite 0.37, which `.ci/floors` uses.
    let _ = connection.commit_hook(Some(|| false));
    connection
}

#[track_caller]
fn run(connection: &Connection, sql: &str) {
    if let Err(error) = connection.execute_batch(sql) {
        panic!("{sql}: {error:?}, {:?}", slimcluster_vfs::Failure::take_from_thread());
    }
}

#[track_caller]
fn one<T: FromSql>(connection: &Connection, sql: &str) -> T {
    connection.query_row(sql, (), |row| row.get(0)).unwrap()
}

#[track_caller]
fn count(connection: &Connection) -> i64 {
    one(connection, "SELECT count(*) FROM t")
}

#[track_caller]
fn cause(result: rusqlite::Result<impl Debug>) -> Option<Cause> {
    let error = result.unwrap_err();
    let cause = Cause::of_code(error.sqlite_error().unwrap().extended_code.into());
    let status = cause.map_or(500, |cause| slimcluster::Error::from(cause).into_response().status().as_u16());
    assert_eq!(slimcluster_vfs::http_status(&error), status, "{error:?}");
    cause
}

#[track_caller]
fn assert_sound(connection: &Connection) {
    assert_eq!(one::<String>(connection, "PRAGMA integrity_check"), "ok");
}

/// Adds rows of 1,000 bytes to the table `t`.
fn fill(rows: usize) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS t (a);
         WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows})
         INSERT INTO t SELECT printf('%01000d', i) FROM n"
    )
}

#[track_caller]
fn wait_until(holds: impl FnMut() -> bool) {
    slimcluster_harness::until(HANG, "a condition", holds);
}

/// The checkpoint of a large commit on the first copy ends by deleting the file of that commit's blocks.
fn wait_until_checkpoint_ends(data: &Path) {
    let names = || main_file(data, 0).parent().unwrap().read_dir().unwrap().flatten();
    wait_until(|| names().all(|file| !file.file_name().to_string_lossy().starts_with("blocks-")));
}

fn has_metric(node: &Cluster, column: &str, value: u64) -> bool {
    node.metrics().to_string().contains(&format!("slimcluster_database_{column}{{database=\"shop\"}} {value}\n"))
}
