//! Restores the places of backups that releases wrote. `compatibility/write-archive` adds an archive with two of them.
//!
//! Each place has three backups. The numbers 2 and 3 were stored right before the backups with these numbers.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use slimcluster::{Cluster, MemoryNetwork, Raft, Wal};
use slimcluster_harness::free_address;
use slimcluster_sqlite::Database;

use super::backups::{KEY, cli_with};
use super::single::{Single, ask};
use super::{PATIENCE, output_of};

/// The restored directory of each backup with data, and the numbers that it must hold.
fn restored(place: &str) -> Vec<(Single, Vec<u64>)> {
    let mut all = Vec::new();
    for archive in Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/archives").read_dir().unwrap() {
        let archive = archive.unwrap().path();
        for number in [2, 3].into_iter().filter(|_| archive.is_file()) {
            let node = Single::new();
            output_of(Command::new("tar").arg("-xzf").arg(&archive).current_dir(&node.folder)).unwrap();
            let cli = |line: String| cli_with(KEY, node.folder.path(), &line).unwrap();
            assert_eq!(cli(format!("backup --verify {place}")).matches(" good\n").count(), 3, "{archive:?}");
            cli(format!("restore {place} data --name {number} --force"));
            all.push((node, (2..=number).collect()));
        }
    }
    assert!(!all.is_empty());
    all
}

#[test]
fn each_archived_place_gives_its_keys_and_jobs() {
    for (mut agent, numbers) in restored("agent") {
        let etcd = free_address();
        agent.start(&[("ETCD", &etcd.to_string())]).unwrap();
        let json = |node, request: &str, body| ask(node, request, &[], body).body().parse::<Value>().unwrap();
        let jobs = json(agent.http, "POST /v1/queues/mails/claim", r#"{"owner":"o","ttl_ms":60000,"max":9}"#);
        assert_eq!(jobs.as_array().unwrap().len(), numbers.len());
        for (at, number) in numbers.iter().enumerate() {
            assert_eq!(jobs[at]["payload"], number.to_string());
            assert_eq!(json(agent.http, &format!("GET /v1/kv/{number}"), ""), *number);
        }
        let key = &json(etcd, "POST /v3/kv/range", r#"{"key":"YQ=="}"#)["kvs"][0];
        assert_eq!([&key["value"], &key["version"]], ["Yg==", &numbers.len().to_string()]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_archived_place_gives_its_rows() {
    for (directory, numbers) in restored("sql") {
        let node = Cluster::builder("c").node_name("a").transport(MemoryNetwork::new().port(1));
        let node = node.consensus(Raft::nodes(1)).storage(Wal::at(directory.data())).request_timeout(PATIENCE);
        let node = node.handle_signals(false).start().await.unwrap();
        let db = Database::builder("main").attach(&node).await.unwrap();
        assert_eq!(db.query::<u64>("SELECT a FROM t WHERE a > 0", ()).await.unwrap(), numbers);
        assert_eq!(db.query_one::<u64>("SELECT length(hex(b)) FROM t WHERE a = 0", ()).await.unwrap(), 40_000);
        node.shutdown().await;
    }
}
