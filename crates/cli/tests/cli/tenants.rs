//! `slimcluster databases`, and the other commands on a cluster whose databases come and go.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;
use rusqlite::Connection;
use slimcluster::testing::TestCluster;
use slimcluster::{Cluster, ClusterBuilder, Raft, Wal};
use slimcluster_harness::eventually;
use slimcluster_vfs::{DatabaseFile, Databases};
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::{AGENT, PATIENCE};

const CREATE: &str = "CREATE TABLE t (a, padding DEFAULT (randomblob(9000)))";
const NAMES: [&str; 4] = ["a", "b", "c", "d"];

/// The rows of each database. No two rows of a test are equal.
type Model = BTreeMap<&'static str, Vec<u32>>;

struct Service {
    nodes: TestCluster<Databases>,
    folder: TempDir,
}

impl Service {
    /// The data directories are `0`, `1` and `2`. A small log makes a node that was away need a snapshot.
    async fn start() -> Service {
        let folder = TempDir::new().unwrap();
        let path = folder.path().to_owned();
        let settings = move |n: usize, node: ClusterBuilder| {
            node.storage(Wal::at(path.join(n.to_string()))).consensus(Raft::nodes(3).snapshot_after(128 << 10))
        };
        let attach = async |node: Cluster| Ok(Databases::attach(&node).await?);
        Service { nodes: TestCluster::start_with(3, settings, attach).await.unwrap(), folder }
    }

    fn path(&self, name: impl ToString) -> PathBuf {
        self.folder.path().join(name.to_string())
    }

    fn cli(&self, line: &str) -> Result<String, String> {
        let mut command = Command::new(AGENT);
        let output = command.args(line.split(' ')).current_dir(&self.folder).stdin(Stdio::null()).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(matches!(output.status.code(), Some(0 | 1)), "{said}");
        if output.status.success() { Ok(said) } else { Err(said) }
    }

    /// Runs a command for a running node.
    async fn ask(&self, node: usize, line: &str) -> Result<String, String> {
        self.while_serving(node, |address| self.cli(&format!("{line} --url http://{address}"))).await
    }

    async fn while_serving<T>(&self, node: usize, client: impl FnOnce(SocketAddr) -> T) -> T {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, node) = (listener.local_addr().unwrap(), self.nodes.node(node));
        let routes = node.admin_router::<()>().merge(node.ops_router());
        let server = axum::serve(listener, routes.into_make_service_with_connect_info::<SocketAddr>());
        let server = tokio::spawn(server.into_future());
        let said = client(address);
        server.abort();
        said
    }

    /// Deletes the file too.
    fn rows_in(&self, file: &str) -> Vec<u32> {
        let rows = rows(&Connection::open(self.path(file)).unwrap());
        fs::remove_file(self.path(file)).unwrap();
        rows
    }

    async fn assert_has(&self, node: usize, model: &Model) {
        assert_eq!(self.nodes[node].list().await.unwrap(), Vec::from_iter(model.keys().copied()), "node {node}");
        for (name, expected) in model {
            assert_eq!(rows(&connect(&self.nodes[node].open(name).await.unwrap())), *expected, "{name} on {node}");
        }
    }

    /// Stops a node that has the whole log, and reads its directory.
    async fn stop_and_read(&mut self, node: usize, model: &Model) {
        self.assert_has(node, model).await;
        self.nodes.node(node).shutdown().await;
        self.nodes.crash(node).await.unwrap();
        self.cli(&format!("log verify {node}")).unwrap();
        for name in NAMES {
            let rows = self.cli(&format!("extract {node} {name} file")).map(|_| self.rows_in("file"));
            assert_eq!(rows.as_ref().ok(), model.get(name), "{name}: {rows:?}");
        }
    }

    /// Starts the cluster again from the directory of node 0.
    async fn begin_anew(&mut self) {
        for node in 0..3 {
            if node > 0 {
                fs::remove_dir_all(self.path(node)).unwrap();
            }
            self.nodes.restart(node).await.unwrap();
        }
        self.until_healthy().await;
    }

    async fn until_healthy(&self) {
        let check = || {
            let all = Vec::from_iter(self.nodes.nodes().map(|node| node.status()));
            let problems = Vec::from_iter(all.iter().map(|status| &status.problems));
            if all.iter().all(|status| status.tolerates == Some(1)) { Ok(()) } else { Err(format!("{problems:?}")) }
        };
        eventually(PATIENCE, "three voters", async || check()).await;
        self.nodes.ready().await.unwrap();
    }

    fn folders_on(&self, node: usize) -> Vec<String> {
        let stores = self.path(node).join("machines").read_dir().into_iter().flatten().flatten();
        let entries = stores.flat_map(|store| store.path().read_dir()).flatten().flatten();
        let mut names: Vec<_> = entries.flat_map(|it| it.file_name().into_string()).collect();
        names.retain(|name| NAMES.contains(&&**name));
        names.sort();
        names
    }
}

fn connect(db: &DatabaseFile) -> Connection {
    let db = Connection::open(db.uri()).unwrap();
    db.busy_timeout(PATIENCE).unwrap();
    db
}

fn rows(db: &Connection) -> Vec<u32> {
    assert_eq!(db.query_row("PRAGMA integrity_check", (), |row| row.get(0)), Ok("ok".to_owned()));
    let mut query = db.prepare("SELECT a FROM t ORDER BY rowid").unwrap();
    query.query_map((), |row| row.get(0)).unwrap().map(Result::unwrap).collect()
}

fn first_row(db: &Connection, row: u32) -> Vec<u32> {
    db.execute_batch(&format!("{CREATE}; INSERT INTO t (a) VALUES ({row})")).unwrap();
    vec![row]
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_creates_exports_replaces_and_removes_a_database() {
    let service = Service::start().await;
    assert_eq!(service.ask(0, "databases create acme").await.unwrap(), "acme is created\n");
    assert!(service.ask(1, "databases create acme").await.unwrap_err().contains("exists"));
    let db = connect(&service.nodes[2].open("acme").await.unwrap());
    first_row(&db, 1);
    service.ask(1, "databases export acme before").await.unwrap();
    assert!(service.ask(1, "databases export acme before").await.unwrap_err().contains("File exists"));
    assert!(service.ask(1, "databases export none other").await.unwrap_err().contains("no database is named"));
    db.execute("INSERT INTO t (a) VALUES (2)", ()).unwrap();

    fs::write(service.path("text"), "hello").unwrap();
    for (line, reason) in [
        ("databases remove acme", "add --yes"),
        ("databases replace acme before", "add --yes"),
        ("databases replace acme text --yes", "no SQLite database"),
        ("databases remove none --yes", "no database is named"),
    ] {
        let said = service.ask(0, line).await.unwrap_err();
        assert!(said.contains(reason), "{line}: {said}");
    }
    assert_eq!(rows(&db), [1, 2]);
    service.ask(0, "databases replace acme before --yes").await.unwrap();
    assert_eq!(rows(&db), [1]);
    let listed = format!("[{{\"bytes\":{},\"name\":\"acme\"}}]\n", service.path("before").metadata().unwrap().len());
    let json = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
    assert_eq!(json(&service.ask(2, "databases list --json").await.unwrap()), json(&listed));
    service.ask(1, "databases remove acme --yes").await.unwrap();
    assert_eq!(service.ask(0, "databases list --json").await.unwrap(), "[]\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_confirmation_does_not_reach_a_later_database_of_the_same_name() {
    let service = Service::start().await;
    let post = async |action: &str| {
        let url = |address| format!("http://{address}/admin/slimcluster/database/{action}");
        service.while_serving(0, |address| ureq::post(url(address)).send_empty()?.body_mut().read_to_string()).await
    };
    service.nodes[0].create("acme").await.unwrap();
    let listed: serde_json::Value = serde_json::from_str(&post("list?name=").await.unwrap()).unwrap();
    let creation = listed[0]["creation"].as_u64().unwrap();
    service.nodes[1].remove("acme").await.unwrap();
    let later = connect(&service.nodes[1].create("acme").await.unwrap());
    first_row(&later, 7);
    for action in ["replace", "remove"] {
        let refused = post(&format!("{action}?name=acme@{creation}")).await;
        assert!(matches!(refused, Err(ureq::Error::StatusCode(404))), "{action}: {refused:?}");
    }
    assert_eq!(rows(&later), [7]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shell_reaches_a_database_that_the_status_does_not_show() {
    let service = Service::start().await;
    for number in 0..100 {
        service.nodes[0].create(&format!("t{number}")).await.unwrap();
    }
    first_row(&connect(&service.nodes[0].create("z").await.unwrap()), 4711);
    assert!(!service.nodes.node(0).metrics().to_string().contains("database=\"z\""));
    assert!(service.ask(0, "sql z SELECT(a)FROM(t)").await.unwrap().contains("4711"));
    assert!(service.ask(0, "sql y SELECT(1)").await.unwrap_err().contains("and 81 more"));
}

/// `TENANT_SEEDS=N` runs more seeds.
#[tokio::test(flavor = "multi_thread")]
async fn no_row_is_lost_returns_or_reaches_another_tenant_through_crashes_backups_and_restores() {
    for seed in 0..std::env::var("TENANT_SEEDS").map_or(1, |count| count.parse().unwrap()) {
        println!("seed {seed}");
        live_through_mishaps(&mut Xoshiro256PlusPlus::seed_from_u64(seed)).await;
    }
}

async fn live_through_mishaps(random: &mut Xoshiro256PlusPlus) {
    let mut service = Service::start().await;
    let (mut model, mut backed_up, mut row) = (Model::new(), Model::new(), 0);
    for mishap in ["backup", "crash", "wipe", "stop", "recover", "restore", "crash"] {
        let victim = random.random_range(0..3);
        println!("{mishap} of {victim}");
        match mishap {
            "crash" | "wipe" => service.nodes.crash(victim).await.unwrap(),
            "stop" => service.stop_and_read(victim, &model).await,
            _ => {}
        }
        service.nodes.ready().await.unwrap();
        for _ in 0..random.random_range(8..40) {
            row += 1;
            change(&service, (victim + random.random_range(1..3)) % 3, &mut model, random, row).await;
        }
        match mishap {
            "backup" => {
                service.ask(victim, "backup backup").await.unwrap();
                backed_up = model.clone();
            }
            "recover" | "restore" => {
                service.stop_and_read(0, &model).await;
                service.nodes.crash(1).await.unwrap();
                service.nodes.crash(2).await.unwrap();
                if mishap == "restore" {
                    fs::remove_dir_all(service.path(0)).unwrap();
                    model = backed_up.clone();
                }
                service.cli(if mishap == "restore" { "restore backup 0 --force" } else { "recover 0" }).unwrap();
                service.begin_anew().await;
            }
            _ => {
                if mishap == "wipe" {
                    fs::remove_dir_all(service.path(victim)).unwrap();
                }
                service.nodes.restart(victim).await.unwrap();
                service.until_healthy().await;
            }
        }
        for node in 0..3 {
            service.assert_has(node, &model).await;
            eventually(PATIENCE, "only the files of the tenants", async || {
                service.folders_on(node).iter().eq(model.keys())
            })
            .await;
        }
    }
}

/// Creates, writes, replaces or removes one database.
async fn change(service: &Service, node: usize, model: &mut Model, random: &mut Xoshiro256PlusPlus, row: u32) {
    let (databases, name) = (&service.nodes[node], NAMES[random.random_range(0..NAMES.len())]);
    let Some(rows) = model.get_mut(name) else {
        println!("{row}: {node} creates {name}");
        model.insert(name, first_row(&connect(&databases.create(name).await.unwrap()), row));
        return;
    };
    let db = databases.open(name).await.unwrap();
    match random.random_range(0..8) {
        0 | 1 => {
            println!("{row}: {node} removes {name}");
            databases.remove(name).await.unwrap();
            model.remove(name);
        }
        2 => {
            let file = service.path(format!("replacement-{row}"));
            *rows = first_row(&Connection::open(&file).unwrap(), row);
            db.replace(&file).await.unwrap();
        }
        _ => {
            connect(&db).execute("INSERT INTO t (a) VALUES (?)", [row]).unwrap();
            rows.push(row);
        }
    }
}
