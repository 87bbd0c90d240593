//! Databases that are created, replaced and removed at run time, and the tenants on top of them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::routing::get;
use axum::{Extension, Router};
use futures_util::StreamExt as _;
use rusqlite::Connection;
use slimcluster::testing::TestCluster;
use slimcluster::{Cluster, Raft, Wal};
use slimcluster_vfs::{Cause, DatabaseFile, Databases, Error, Tenant, Tenants, attach};
use tempfile::TempDir;
use tower::ServiceExt as _;

use super::{assert_sound, cause, connect, count, one, run, wait_until};

type Nodes = TestCluster<Databases>;

/// The data directories are `0`, `1` and so on. A small log makes a node that was away need a snapshot.
async fn nodes_in(folder: &Path) -> Nodes {
    let folder = folder.to_owned();
    let settings = move |n: usize, node: slimcluster::ClusterBuilder| {
        node.storage(Wal::at(folder.join(n.to_string()))).consensus(Raft::nodes(3).snapshot_after(64 << 10))
    };
    TestCluster::start_with(3, settings, async |node: Cluster| Ok(Databases::attach(&node).await?)).await.unwrap()
}

/// The files and folders of this database on one node.
fn files_of(folder: &Path, node: usize, name: &str) -> Vec<PathBuf> {
    let stores = folder.join(format!("{node}/machines")).read_dir().into_iter().flatten().flatten();
    let paths = stores.flat_map(|store| store.path().read_dir()).flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| path.file_stem().is_some_and(|stem| stem == name)).collect()
}

fn file_with(folder: &Path, name: &str, sql: &str) -> PathBuf {
    let path = folder.join(name);
    run(&Connection::open(&path).unwrap(), sql);
    path
}

#[tokio::test]
async fn a_majority_creates_and_removes_databases_and_a_returning_node_follows() {
    let folder = TempDir::new().unwrap();
    let mut nodes = nodes_in(folder.path()).await;
    run(&connect(&nodes[2].create("old").await.unwrap()), "CREATE TABLE t (a); INSERT INTO t VALUES (1)");
    assert!(!files_of(folder.path(), 2, "old").is_empty());
    nodes.crash(2).await.unwrap();
    // The nodes of this process number their addresses, but a process with one node leaves this directory.
    let in_address = folder.path().join("2/files/old.slimcluster-db");
    std::fs::create_dir_all(&in_address).unwrap();
    nodes.ready().await.unwrap();
    run(&connect(&nodes[0].create("new").await.unwrap()), &super::fill(400));
    assert!(matches!(nodes[1].create("new").await, Err(Error::Exists { .. })));
    nodes[1].remove("old").await.unwrap();
    assert!(matches!(nodes[0].remove("old").await, Err(Error::NotFound { .. })));
    assert!(matches!(nodes[0].open("old").await, Err(Error::NotFound { .. })));
    nodes.restart(2).await.unwrap();
    nodes.ready().await.unwrap();
    assert_eq!(nodes[2].list().await.unwrap(), ["new"]);
    assert_eq!(count(&connect(&nodes[2].open("new").await.unwrap())), 400);
    wait_until(|| (0..3).all(|node| files_of(folder.path(), node, "old").is_empty()));
    wait_until(|| !in_address.exists());
}

#[tokio::test]
async fn attach_needs_only_a_majority_and_raises_the_format_only_then() {
    let folder = TempDir::new().unwrap();
    let mut nodes = nodes_in(folder.path()).await;
    let first = attach(nodes.node(0), "first").await.unwrap();
    run(&connect(&first), "CREATE TABLE t (a); INSERT INTO t VALUES (1)");
    let is_ordinary = |nodes: &Nodes| nodes.node(0).status().machines.iter().any(|machine| machine.name == "first");
    assert_eq!(nodes[1].list().await.unwrap(), ["first"]);
    assert!(matches!(nodes[1].remove("none").await, Err(Error::NotFound { .. })));
    assert!(is_ordinary(&nodes), "the catalog would end the way back to the last release");
    nodes.crash(2).await.unwrap();
    nodes.ready().await.unwrap();
    run(&connect(&attach(nodes.node(1), "second").await.unwrap()), "CREATE TABLE t (a)");
    run(&connect(&first), "INSERT INTO t VALUES (2)");
    wait_until(|| !is_ordinary(&nodes));
    nodes.restart(2).await.unwrap();
    nodes.ready().await.unwrap();
    assert_eq!(nodes[2].list().await.unwrap(), ["first", "second"]);
    assert_eq!(count(&connect(&nodes[2].open("first").await.unwrap())), 2);
    nodes[2].remove("first").await.unwrap();
    wait_until(|| (0..3).all(|node| files_of(folder.path(), node, "first").is_empty()));
}

#[tokio::test]
async fn nothing_is_created_while_a_node_lacks_the_catalog() {
    let setup = async |node: Cluster| {
        attach(&node, "shop").await?;
        Ok(if node.node_name().ends_with('1') { None } else { Some(Databases::attach(&node).await?) })
    };
    let nodes = TestCluster::start(3, setup).await.unwrap();
    let lacking = (0..3).find(|node| nodes[*node].is_none()).unwrap();
    let databases = nodes[(lacking + 1) % 3].as_ref().unwrap();
    let refusal = databases.create("new").await.unwrap_err().to_string();
    assert!(refusal.contains(&format!("because {} cannot follow", nodes.node(lacking).node_name())), "{refusal}");
    assert_eq!(databases.list().await.unwrap(), ["shop"]);
    assert!(databases.create("Not a name").await.unwrap_err().to_string().contains("use 1 to 40 of a-z"));
}

#[tokio::test]
async fn an_old_handle_never_reaches_a_later_database_with_its_name() {
    let folder = TempDir::new().unwrap();
    let nodes = nodes_in(folder.path()).await;
    run(&connect(&nodes[0].create("acme").await.unwrap()), "CREATE TABLE t (a); INSERT INTO t VALUES ('old')");
    let old = attach(nodes.node(1), "acme").await.unwrap();
    let (idle, local, open) = (connect(&old), connect(&old.local()), connect(&old));
    run(&open, "BEGIN IMMEDIATE; INSERT INTO t VALUES ('late')");
    let mut commits = old.commits();
    nodes[2].remove("acme").await.unwrap();
    run(&connect(&nodes[0].create("acme").await.unwrap()), "CREATE TABLE t (a); INSERT INTO t VALUES ('new')");
    let new = connect(&nodes[1].open("acme").await.unwrap());
    assert_eq!(one::<String>(&new, "SELECT group_concat(a) FROM t"), "new");
    assert!(cause(open.execute_batch("COMMIT")).is_some());
    assert_eq!(cause(idle.execute_batch("INSERT INTO t VALUES ('later')")), Some(Cause::Refused));
    assert_eq!(cause(local.execute_batch("SELECT * FROM t")), Some(Cause::Refused));
    assert!(old.last_failure().unwrap().to_string().contains("was removed"));
    while commits.changed().await.is_ok() {}
    assert!(Connection::open(old.uri()).is_err());
    assert_eq!(one::<String>(&new, "SELECT group_concat(a) FROM t"), "new");
}

#[tokio::test]
async fn a_name_that_is_attached_at_the_start_survives_the_replay_of_its_removal() {
    let folder = TempDir::new().unwrap();
    let path = folder.path().to_owned();
    let setup = async |node: Cluster| Ok((Databases::attach(&node).await?, attach(&node, "shop").await?));
    let mut nodes = TestCluster::start_with(1, move |_, node| node.storage(Wal::at(&path)), setup).await.unwrap();
    run(&connect(&nodes[0].1), "CREATE TABLE t (a); INSERT INTO t VALUES ('old')");
    nodes[0].0.remove("shop").await.unwrap();
    run(&connect(&nodes[0].0.create("shop").await.unwrap()), "CREATE TABLE t (a); INSERT INTO t VALUES ('new')");
    nodes.crash(0).await.unwrap();
    nodes.restart(0).await.unwrap();
    let shop = connect(&nodes[0].1);
    run(&shop, "INSERT INTO t VALUES ('newer')");
    assert_eq!(one::<String>(&shop, "SELECT group_concat(a) FROM t"), "new,newer");
}

#[tokio::test]
async fn a_replacement_keeps_the_live_outbox_and_ends_transactions_feeds_and_caches() {
    const OUTBOX: &str = "CREATE TABLE slimcluster_outbox (job);
        CREATE TRIGGER slimcluster_outbox_checks BEFORE INSERT ON slimcluster_outbox WHEN NEW.job = 'bad'
        BEGIN SELECT RAISE(ABORT, 'bad'); END;";
    let folder = TempDir::new().unwrap();
    let nodes = nodes_in(folder.path()).await;
    let db = nodes[0].create("acme").await.unwrap();
    let rows = "CREATE TABLE t (a); INSERT INTO t VALUES (1), (2), (3)";
    run(&connect(&db), &format!("{OUTBOX} INSERT INTO slimcluster_outbox VALUES ('live'); {rows}"));
    let sql = format!(
        "PRAGMA page_size = 8192; PRAGMA journal_mode = WAL; {OUTBOX} INSERT INTO slimcluster_outbox VALUES ('old');"
    );
    let file = file_with(folder.path(), "file", &format!("{sql} CREATE TABLE t (a); INSERT INTO t VALUES (7)"));

    let other = nodes[1].open("acme").await.unwrap();
    let reader = connect(&other);
    run(&reader, "BEGIN; SELECT * FROM slimcluster_outbox");
    let cache = other.cache::<(), i64>(1);
    let cached = async || cache.get((), async { Ok::<_, ()>(count(&connect(&other))) }).await.unwrap();
    assert_eq!(cached().await, 3);
    let mut feed = other.feed(0, |after| async move { Ok::<_, ()>(if after == 0 { vec![(1, ())] } else { vec![] }) });
    assert!(feed.next().await.is_some());

    nodes[2].open("acme").await.unwrap().replace(&file).await.unwrap();
    assert_eq!(cached().await, 1);
    assert!(feed.next().await.is_none());
    assert_eq!(cause(reader.execute_batch("SELECT * FROM t")), Some(Cause::Interrupted));
    let connection = connect(&db);
    assert_eq!(one::<String>(&connection, "SELECT group_concat(job) FROM slimcluster_outbox"), "live");
    assert!(connection.execute_batch("INSERT INTO slimcluster_outbox VALUES ('bad')").is_err());
    assert_eq!(one::<i64>(&connection, "SELECT sum(a) FROM t"), 7);
    assert_sound(&connection);
    assert_eq!(one::<String>(&Connection::open(&file).unwrap(), "SELECT job FROM slimcluster_outbox"), "old");

    std::fs::write(folder.path().join("text"), "no database").unwrap();
    assert!(matches!(db.replace(folder.path().join("text")).await, Err(Error::File { .. })));
    assert_eq!(count(&connection), 1);
}

/// The pool of a tenant is its address, with a count of the pools that exist.
type Pool = (String, Arc<()>);

struct Program {
    tenants: Tenants<Pool>,
    databases: Databases,
    pools: Arc<()>,
    migrations: Arc<AtomicUsize>,
}

async fn program(node: Cluster) -> Result<Program, slimcluster::BoxError> {
    let (pools, migrations) = (Arc::new(()), Arc::new(AtomicUsize::new(0)));
    let (made, counted) = (Arc::downgrade(&pools), Arc::clone(&migrations));
    let connect = move |db: &DatabaseFile| Ok::<_, Error>((db.uri(), made.upgrade().unwrap()));
    let migrate = move |tenant: Tenant<Pool>| {
        counted.fetch_add(1, Ordering::SeqCst);
        let sql = if tenant.name == "broken" { "NO SQL" } else { "CREATE TABLE IF NOT EXISTS t (a)" };
        async move { Connection::open(tenant.pool.0)?.execute_batch(sql) }
    };
    let tenants = Tenants::attach(&node, "t-", connect, migrate).await?.pools_max(2);
    Ok(Program { tenants, databases: Databases::attach(&node).await?, pools, migrations })
}

#[tokio::test]
async fn a_tenant_is_migrated_once_and_again_after_a_replacement() {
    let folder = TempDir::new().unwrap();
    let nodes = TestCluster::start(2, program).await.unwrap();
    let migrations = |node: usize| nodes[node].migrations.load(Ordering::SeqCst);
    nodes[0].databases.create("directory").await.unwrap();
    for name in ["a", "b", "c", "d"] {
        nodes[0].tenants.create(name).await.unwrap();
    }
    for name in ["a", "b", "c", "d"] {
        nodes[0].tenants.open(name).await.unwrap();
    }
    assert_eq!((migrations(0), Arc::strong_count(&nodes[0].pools) - 1), (4, 2));
    for name in ["unknown", "directory", "", "../a"] {
        assert!(matches!(nodes[1].tenants.open(name).await, Err(Error::NotFound { .. })), "{name}");
    }
    assert_eq!(nodes[1].tenants.list().await.unwrap(), ["a", "b", "c", "d"]);

    let file = file_with(folder.path(), "file", "CREATE TABLE earlier (a)");
    nodes[1].tenants.open("d").await.unwrap().db.replace(file).await.unwrap();
    assert_eq!(count(&connect(&nodes[0].tenants.open("d").await.unwrap().db)), 0);
    assert_eq!((migrations(0), migrations(1)), (5, 1));

    assert!(matches!(nodes[0].tenants.create("broken").await, Err(Error::Tenant { .. })));
    let mut seen = BTreeMap::new();
    let all = nodes[1].tenants.migrate_all(|it| _ = seen.insert(it.name.to_owned(), (it.error.is_some(), it.total)));
    assert!(matches!(all.await, Err(Error::Tenant { .. })));
    assert_eq!((seen.len(), seen["broken"], seen["d"], migrations(1)), (5, (true, 5), (false, 5), 6));
    nodes[1].tenants.remove("broken").await.unwrap();
    nodes[1].tenants.migrate_all(|_| ()).await.unwrap();
    assert_eq!(migrations(1), 6);
}

#[tokio::test]
async fn one_layer_serves_all_tenants_and_creates_none() {
    let nodes = TestCluster::start(3, program).await.unwrap();
    let rows = async |Extension(tenant): Extension<Tenant<Pool>>| count(&connect(&tenant.db)).to_string();
    let layer = nodes[1].tenants.layer(|request| Some(request.uri().path()[1..].to_owned()));
    let router = Router::new().route("/{name}", get(rows)).layer(layer);
    let ask = async |path: &str| {
        let response = router.clone().oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
        let status = response.status().as_u16();
        (status, String::from_utf8(axum::body::to_bytes(response.into_body(), 100).await.unwrap().to_vec()).unwrap())
    };
    assert_eq!(ask("/a").await.0, 404);
    for rows in 1..=3 {
        let tenant = nodes[0].tenants.create("a").await.unwrap();
        run(&connect(&tenant.db), &super::fill(rows));
        assert_eq!(ask("/a").await, (200, rows.to_string()));
        nodes[2].tenants.remove("a").await.unwrap();
    }
    assert_eq!(ask("/a").await.0, 404);
    assert!(nodes[0].tenants.list().await.unwrap().is_empty());
}

#[tokio::test]
async fn the_first_request_for_a_tenant_fails_without_a_majority() {
    let timeout = |_, node: slimcluster::ClusterBuilder| node.request_timeout(Duration::from_secs(5));
    let mut nodes = TestCluster::start_with(3, timeout, program).await.unwrap();
    nodes[0].tenants.create("a").await.unwrap();
    nodes[1].tenants.list().await.unwrap();
    nodes.cut(1).unwrap();
    let layer = nodes[1].tenants.layer(|_| Some("a".to_owned())).without_forwarding();
    let router = Router::new().route("/", axum::routing::any(async || ())).layer(layer);
    let ask = async |method| {
        let request = Request::builder().method(method).uri("/").body(Body::empty()).unwrap();
        tokio::time::timeout(super::HANG, router.clone().oneshot(request)).await.unwrap().unwrap().status().as_u16()
    };
    assert_eq!(tokio::join!(ask("GET"), ask("POST")), (503, 503));
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "LEFT OUT: needs /proc")]
async fn idle_databases_take_no_threads_no_descriptors_and_no_rows_of_metrics() {
    if slimcluster_harness::ran_in_own_process() {
        return;
    }
    slimcluster_harness::limit_descriptors(128);
    let folder = TempDir::new().unwrap();
    let path = folder.path().to_owned();
    let setup = async |node: Cluster| Ok(Databases::attach(&node).await?);
    let mut nodes = TestCluster::start_with(1, move |_, node| node.storage(Wal::at(&path)), setup).await.unwrap();
    // After the restart, the metrics read all last migrations together. A long schema makes those reads overlap.
    let schema = format!("CREATE TABLE t (a); CREATE VIEW v AS SELECT 1 IN ({}0)", "0,".repeat(10_000));
    for number in 0..150 {
        let db = nodes[0].create(&format!("t{number}")).await.unwrap();
        run(&connect(&db), &format!("BEGIN; {schema}; INSERT INTO t VALUES ({number}); PRAGMA user_version = 7; END"));
    }
    nodes.crash(0).await.unwrap();
    nodes.restart(0).await.unwrap();
    for number in 0..150 {
        assert_eq!(
            one::<i64>(&connect(&nodes[0].open(&format!("t{number}")).await.unwrap()), "SELECT a FROM t"),
            number
        );
    }
    assert_eq!(nodes.node(0).metrics().to_string().matches("slimcluster_database_bytes{").count(), 100);
    assert_eq!(nodes.node(0).status().problems, []);

    let is_read = |line: &&str| line.starts_with("slimcluster_database_last_migration{") && line.ends_with(" 7");
    wait_until(|| nodes.node(0).metrics().to_string().lines().filter(is_read).count() == 100);
    let entries = |folder: &str| std::fs::read_dir(folder).unwrap().flatten().map(|it| it.path());
    let threads = Vec::from_iter(entries("/proc/self/task").flat_map(|it| std::fs::read_to_string(it.join("comm"))));
    assert!(threads.len() < 40, "{} threads: {threads:?}", threads.len());
    let files = Vec::from_iter(entries("/proc/self/fd").flat_map(|it| it.read_link()));
    assert!(files.len() < 80, "{} descriptors: {files:?}", files.len());
}
