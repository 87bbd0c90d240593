//! Opens the data that an earlier build wrote. An archive never changes.
//!
//! `compatibility/write-archive` adds one, through the variable `WRITE_ARCHIVE`.

use std::process::Command;

use slimcluster::{MemoryNetwork, Raft};
use slimcluster_vfs::Databases;

use super::*;

async fn start(folder: &Path) -> (Cluster, Connection) {
    let node = Cluster::builder("archive").node_name("n1").transport(MemoryNetwork::new().port(1));
    let node = node.consensus(Raft::nodes(1)).storage(Wal::at(folder.join("0"))).request_timeout(HANG);
    let node = node.handle_signals(false).start().await.unwrap();
    let db = connect(&slimcluster_vfs::attach(&node, "shop").await.unwrap());
    (node, db)
}

fn tar(action: &str, archive: &Path, folder: &Path) {
    assert!(Command::new("tar").arg(action).arg(archive).arg("-C").arg(folder).arg(".").status().unwrap().success());
}

fn folder_of_archives() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/archives")
}

fn archives(has_tenants: bool) -> Vec<PathBuf> {
    let all = folder_of_archives().read_dir().unwrap().map(|entry| entry.unwrap().path());
    let chosen: Vec<_> =
        all.filter(|path| path.to_str().unwrap().ends_with("-tenants.tar.gz") == has_tenants).collect();
    assert!(!chosen.is_empty());
    chosen
}

/// The node still runs, so the last row is only in the journal.
async fn write(archive: &Path) {
    let folder = tempfile::tempdir().unwrap();
    let (node, db) = start(folder.path()).await;
    run(&db, &fill(2_000));
    node.shutdown().await;
    let (_node, db) = start(folder.path()).await;
    run(&db, &fill(1));
    tokio::time::sleep(Duration::from_secs(2)).await;
    tar("-czf", archive, folder.path());
}

#[tokio::test]
async fn the_files_and_the_log_of_each_archive_give_its_rows() {
    if let Ok(name) = std::env::var("WRITE_ARCHIVE") {
        write(&folder_of_archives().join(format!("{name}.tar.gz"))).await;
    }
    let archives = archives(false);
    for (archive, has_files) in archives.iter().flat_map(|archive| [(archive, true), (archive, false)]) {
        let folder = tempfile::tempdir().unwrap();
        tar("-xzf", archive, folder.path());
        if !has_files {
            std::fs::remove_dir_all(folder.path().join("0/machines")).unwrap();
        }
        let (node, db) = start(folder.path()).await;
        run(&db, &fill(1));
        assert_eq!(one::<f64>(&db, "SELECT total(a) FROM t"), 2_001_002.0, "{archive:?}, with its files: {has_files}");
        assert_sound(&db);
        node.shutdown().await;
    }
}

/// The snapshot and the log after it each have creations and removals.
async fn write_tenants(archive: &Path) {
    let folder = tempfile::tempdir().unwrap();
    let (node, shop) = start(folder.path()).await;
    run(&shop, &fill(1));
    let databases = Databases::attach(&node).await.unwrap();
    let create = async |name, rows| run(&connect(&databases.create(name).await.unwrap()), &fill(rows));
    for (name, rows) in [("kept", 2), ("early", 3), ("late", 4), ("again", 5)] {
        create(name, rows).await;
    }
    databases.remove("early").await.unwrap();
    drop(node.export().await.unwrap());
    databases.remove("late").await.unwrap();
    databases.remove("again").await.unwrap();
    create("again", 6).await;
    databases.create("empty").await.unwrap();
    node.abort().await;
    tar("-czf", archive, folder.path());
}

#[tokio::test]
async fn the_catalog_of_each_archive_gives_its_databases() {
    if let Ok(name) = std::env::var("WRITE_ARCHIVE") {
        write_tenants(&folder_of_archives().join(format!("{name}-tenants.tar.gz"))).await;
    }
    for archive in archives(true) {
        let folder = tempfile::tempdir().unwrap();
        tar("-xzf", &archive, folder.path());
        let (node, _) = start(folder.path()).await;
        let databases = Databases::attach(&node).await.unwrap();
        assert_eq!(databases.list().await.unwrap(), ["again", "empty", "kept", "shop"], "{archive:?}");
        for (name, rows) in [("again", 6), ("kept", 2), ("shop", 1)] {
            assert_eq!(count(&connect(&databases.open(name).await.unwrap())), rows, "{archive:?}, {name}");
        }
        node.shutdown().await;
    }
}
