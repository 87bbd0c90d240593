//! Opens the databases of the statement engine that releases 0.1.2 and 0.1.8 wrote, and their backups.
//! `compatibility/write-statement-archives` describes each archive.

use std::path::Path;
use std::process::Command;

use slimcluster::{Cluster, MemoryNetwork, ProblemKind, Raft, Wal};
use slimcluster_harness::{eventually, ran_with_variables};
use slimcluster_sqlite::{Database, Error};
use tempfile::TempDir;

use super::backups::{KEY, cli_with};
use super::{PATIENCE, output_of};

fn unpacked(name: &str) -> TempDir {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/archives/statements/{name}.tar.gz"));
    let folder = TempDir::new().unwrap();
    output_of(Command::new("tar").arg("-xzf").arg(archive).current_dir(&folder)).unwrap();
    folder
}

/// Starts a node on each of these directories.
async fn start(folder: &TempDir, directories: &[&str]) -> Vec<Database> {
    let network = MemoryNetwork::new();
    let seeds: Vec<_> = (1..=directories.len()).map(|port| format!("127.0.0.1:{port}")).collect();
    let mut all = Vec::new();
    for (port, directory) in (1..).zip(directories) {
        let node = Cluster::builder("c").node_name(format!("n{port}")).transport(network.port(port)).seeds(&seeds);
        let node = node.consensus(Raft::nodes(directories.len())).storage(Wal::at(folder.path().join(directory)));
        let node = node.request_timeout(PATIENCE).handle_signals(false).start().await.unwrap();
        all.push(Database::builder("main").attach(&node).await.unwrap());
    }
    all
}

/// Each node has the rows 1 to `count`, before and after the conversion, and takes a write.
async fn assert_rows(nodes: Vec<Database>, count: u64) {
    for (db, count) in nodes.iter().zip(count..) {
        let rows = async || db.query::<u64>("SELECT a FROM t NOT INDEXED", ()).await.unwrap();
        assert_eq!(rows().await, Vec::from_iter(1..=count));
        db.execute("INSERT INTO t (a) VALUES (?)", [count + 1]).await.unwrap();
        assert_eq!(rows().await, Vec::from_iter(1..=count + 1));
        assert_eq!(db.query_one("SELECT * FROM pragma_integrity_check", ()).await, Ok("ok".to_owned()));
    }
    for db in nodes {
        db.cluster().abort().await;
    }
}

async fn assert_restored(folder: &TempDir, source: &str, count: u64) {
    let directory = format!("restored-{count}");
    cli_with(KEY, folder.path(), &format!("restore {source} {directory} --force")).unwrap();
    assert_rows(start(folder, &[&directory]).await, count).await;
}

fn remove_database(folder: &TempDir, directory: &str) {
    std::fs::remove_dir_all(folder.path().join(directory).join("machines")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_nodes_and_their_backups_give_their_rows() {
    for (name, rows, rows_of_backup) in [("killed", 320, 300), ("converting", 16, 16)] {
        for is_one_wiped in [false, true] {
            let folder = unpacked(name);
            if is_one_wiped {
                remove_database(&folder, "n3");
            }
            assert_rows(start(&folder, &["n1", "n2", "n3"]).await, rows).await;
        }
        assert_restored(&unpacked(name), "backup", rows_of_backup).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_file_and_the_log_of_a_single_node_give_its_rows() {
    for (name, rows) in [("unconverted", 30), ("converted", 20)] {
        assert_rows(start(&unpacked(name), &["n1"]).await, rows).await;
    }
    // This node has no snapshot, so it can apply its whole log again.
    let folder = unpacked("converted");
    remove_database(&folder, "n1");
    assert_rows(start(&folder, &["n1"]).await, 20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_and_the_shipped_log_of_an_unconverted_database_give_their_rows() {
    let folder = unpacked("unconverted");
    assert_restored(&folder, "place --name 2", 20).await;
    assert_restored(&folder, "place", 30).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_import_refuses_writes_until_the_next_import() {
    let folder = unpacked("importing");
    let nodes = start(&folder, &["n1"]).await;
    let db = &nodes[0];
    let is_shown = async || {
        let problems = db.cluster().status().problems;
        problems.iter().any(|it| it.kind == ProblemKind::NotConverted && it.text.contains("import a file again"))
    };
    eventually(PATIENCE, "the obstacle", is_shown).await;
    assert!((1..1_000).contains(&db.query_one::<u64>("SELECT count(*) FROM t", ()).await.unwrap()));
    assert!(matches!(db.execute("DELETE FROM t", ()).await, Err(Error::Unavailable(_))));
    db.import(folder.path().join("file.db"), |_| ()).await.unwrap();
    assert_rows(nodes, 1_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_never_ends_is_skipped() {
    let folder = unpacked("endless");
    let entry = std::fs::read_to_string(folder.path().join("skip")).unwrap();
    if !ran_with_variables(&[("SLIMCLUSTER_SQL_SKIP", entry.trim())]) {
        assert_rows(start(&folder, &["n1"]).await, 10).await;
    }
}
