//! Opens the data that an earlier build wrote. An archive never changes.
//!
//! `compatibility/write-archive` adds one, through the variable `WRITE_ARCHIVE`.

use std::process::Command;

use slimcluster::{MemoryNetwork, Raft};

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
    let archives = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/archives");
    if let Ok(name) = std::env::var("WRITE_ARCHIVE") {
        write(&archives.join(format!("{name}.tar.gz"))).await;
    }
    let archives: Vec<_> = archives.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(!archives.is_empty());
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
