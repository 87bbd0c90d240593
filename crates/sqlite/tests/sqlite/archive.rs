//! Opens the data of a database that an earlier build wrote. An archive never changes.
//!
//! `compatibility/write-archive` adds one, through the variable `WRITE_ARCHIVE`.

use std::process::Command as Program;

use serde::{Deserialize, Serialize};
use slimcluster::{MemoryNetwork, Raft, Wal};
use slimcluster_sqlite::{Command, SqlError, Transaction};

use super::*;

const ALL: &str = "SELECT *, (SELECT group_concat(hash || applied_at) FROM _slimcluster_migrations),
                   (SELECT bookmark FROM _slimcluster_state), (SELECT a FROM imported) FROM accounts";

#[derive(Serialize, Deserialize)]
struct Open(String);

impl Command for Open {
    const NAME: &'static str = "open";
    type Reply = ();

    fn apply(self, tx: &mut Transaction<'_>) -> Result<(), SqlError> {
        tx.execute(
            "INSERT INTO accounts VALUES (NULL, ? || datetime() || hex(randomblob(9)), abs(random()))",
            [self.0],
        )?;
        Ok(())
    }
}

async fn start(folder: &Path) -> Database {
    let node = Cluster::builder("archive").node_name("n1").transport(MemoryNetwork::new().port(1));
    let node = node.consensus(Raft::nodes(1)).storage(Wal::at(folder.join("n1"))).request_timeout(HANG);
    let db = builder().command::<Open>().attach(&node.handle_signals(false).start().await.unwrap()).await.unwrap();
    db.migrated().await.unwrap();
    db
}

async fn state(db: Database) -> String {
    // Only the engine of statements has this table.
    let has_state = db.query_rows("SELECT 1 FROM _slimcluster_state", ()).await.is_ok();
    let all = if has_state { ALL.to_owned() } else { ALL.replace("bookmark FROM _slimcluster_state", "0") };
    let rows = db.query_rows(&all, ()).await.unwrap();
    db.cluster().abort().await;
    serde_json::to_string(&rows).unwrap()
}

fn tar(action: &str, archive: &Path, folder: &Path) {
    assert!(Program::new("tar").arg(action).arg(archive).arg("-C").arg(folder).arg(".").status().unwrap().success());
}

async fn write(archive: &Path) {
    let (folder, file) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    open(file.path())
        .execute_batch(&format!("{SCHEMA}; CREATE TABLE imported (a); INSERT INTO imported VALUES (1.5)"))
        .unwrap();
    let db = start(folder.path()).await;
    db.import(file.path(), |_| ()).await.unwrap();
    db.submit(Open("Ann".to_owned())).await.unwrap();
    db.execute("INSERT INTO accounts VALUES (?, ?, ?)", (None::<i64>, b"\0\xff", 2.5)).await.unwrap();
    std::fs::write(folder.path().join("expected.json"), state(db).await).unwrap();
    tar("-czf", archive, folder.path());
}

/// Without its file, the node applies the commands of the archive again. They must give the same rows and digest.
#[tokio::test(flavor = "multi_thread")]
async fn the_file_and_the_log_of_each_archive_give_its_rows() {
    let archives = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/archives");
    if let Ok(name) = std::env::var("WRITE_ARCHIVE") {
        write(&archives.join(format!("{name}.tar.gz"))).await;
    }
    let archives: Vec<_> = std::fs::read_dir(archives).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(!archives.is_empty());
    for (archive, has_file) in archives.iter().flat_map(|archive| [(archive, true), (archive, false)]) {
        let folder = tempfile::tempdir().unwrap();
        tar("-xzf", archive, folder.path());
        if !has_file {
            std::fs::remove_dir_all(folder.path().join("n1/machines")).unwrap();
        }
        let expected = std::fs::read_to_string(folder.path().join("expected.json")).unwrap();
        assert_eq!(state(start(folder.path()).await).await, expected, "{archive:?}, with its file: {has_file}");
        let db = start(folder.path()).await;
        db.execute("VACUUM", ()).await.unwrap();
        assert_eq!(state(db).await, expected, "{archive:?}, converted");
    }
}
