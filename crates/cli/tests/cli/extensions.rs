//! Backups together with other extensions, and the claims of variables.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use slimcluster::discovery::BoxFuture;
use slimcluster::storage::{Memory, Wal};
use slimcluster::{Cluster, ClusterBuilder, Extension, MemoryNetwork, ProblemKind, Raft, Result};
use slimcluster_backup::Backups;
use slimcluster_harness::eventually;
use tokio::time::timeout;

use super::{PATIENCE, assert_says};

/// Changes the builder before the start.
struct Changes<F>(F);

impl<F: Fn(ClusterBuilder) -> ClusterBuilder + Send + Sync + 'static> Extension for Changes<F> {
    fn start_node(&self, node: ClusterBuilder) -> BoxFuture<'_, Result<Cluster>> {
        Box::pin(async { Ok(self.0(node).start().await?) })
    }
}

fn node() -> ClusterBuilder {
    let node = Cluster::builder("c").node_name("n1").consensus(Raft::nodes(1)).storage(Memory);
    node.transport(MemoryNetwork::new().port(1)).handle_signals(false)
}

/// Loses a cluster that has a backup, and starts it with `later`. Returns whether the data is back.
async fn is_restored<E: Extension>(later: impl FnOnce(PathBuf) -> E) -> Result<bool> {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path().to_owned();
    std::fs::create_dir_all(folder.join("place")).unwrap();
    let backups = Backups::new(folder.join("place").to_str().unwrap(), &"ab".repeat(32)).unwrap();
    let backups = backups.restore_after(Duration::from_secs(4));
    let at = |name| node().storage(Wal::at(folder.join(name)));
    let steps = async {
        let old = at("old").start().await.unwrap();
        old.kv().put("key", "value").await.unwrap();
        old.shutdown().await;
        let old = at("old").with(backups.clone()).start().await.unwrap();
        eventually(PATIENCE, "a backup", async || !backups.list().await.unwrap().is_empty()).await;
        old.shutdown().await;
        let new = at("new").with(backups).with(later(folder.clone()));
        let new = new.start().await?;
        Ok(new.kv().get("key").await?.is_some())
    };
    timeout(3 * PATIENCE, steps).await.unwrap()
}

#[tokio::test]
async fn a_later_extension_that_tunes_raft_does_not_found_an_empty_cluster() {
    let tuned = |node: ClusterBuilder| node.consensus(Raft::nodes(1).snapshot_after(8 << 20));
    assert!(is_restored(|_| Changes(tuned)).await.unwrap());
}

#[tokio::test]
async fn a_later_extension_that_sets_the_storage_does_not_found_an_empty_cluster() {
    let moved = |folder: PathBuf| Changes(move |node: ClusterBuilder| node.storage(Wal::at(folder.join("moved"))));
    assert_says(is_restored(moved).await.unwrap_err().to_string(), "after the extension that changes");
}

/// Returns true if the variable is set. Otherwise runs the current test in a process that has it.
fn has_variable(name: &str, value: &str) -> bool {
    if std::env::var_os(name).is_some() {
        return true;
    }
    let mut test = Command::new(std::env::current_exe().unwrap());
    let output = test.args(["--exact", std::thread::current().name().unwrap()]).env(name, value).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    false
}

async fn warnings(node: ClusterBuilder) -> String {
    let (result, warnings) = slimcluster::internal::rehearse(node).await;
    assert!(result.is_ok());
    warnings.join("\n")
}

#[tokio::test]
async fn the_variable_that_health_asks_for_gets_no_warning() {
    if has_variable("SLIMCLUSTER_SQL_SKIP", "shop:1234") {
        assert_eq!(warnings(node()).await, "");
    }
}

#[tokio::test]
async fn the_queue_size_of_the_kubernetes_manifests_gets_no_warning() {
    if has_variable("SLIMCLUSTER_QUEUE_BYTES_MAX", "128Mi") {
        assert_eq!(warnings(node()).await, "");
    }
}

#[tokio::test]
async fn a_variable_that_the_source_does_not_pass_on_gets_a_warning() {
    if has_variable("SLIMCLUSTER_ELECTION_TIMEOUT", "5s") {
        let given = ["SLIMCLUSTER_CLUSTER", "SLIMCLUSTER_NODES", "SLIMCLUSTER_EPHEMERAL"];
        let node = Cluster::from_variables(|name| given.contains(&name).then(|| "1".to_owned())).unwrap();
        assert!(warnings(node.transport(MemoryNetwork::new().port(1))).await.contains("ELECTION_TIMEOUT"));
    }
}

#[tokio::test]
async fn a_variable_that_the_program_overrules_gets_a_warning() {
    let given = [("CLUSTER", "c"), ("NODES", "1"), ("EPHEMERAL", "true"), ("REPLACE_AFTER", "9s"), ("LEASES", "0.1")];
    let value = |name: &str| given.iter().find(|(short, _)| name == format!("SLIMCLUSTER_{short}"));
    let node = Cluster::from_variables(|name| value(name).map(|(_, value)| (*value).to_owned())).unwrap();
    let node = node.transport(MemoryNetwork::new().port(1));
    assert_eq!(warnings(node.clone()).await, "");
    let said = warnings(node.consensus(Raft::nodes(3).wan().leases(0.1))).await;
    assert_says(&said, "SLIMCLUSTER_NODES has no effect");
    assert_says(&said, "SLIMCLUSTER_REPLACE_AFTER has no effect");
    assert_eq!(said.lines().count(), 2, "{said}");
}

#[tokio::test]
async fn a_second_node_in_memory_does_not_deny_the_backups_of_its_program() {
    let place = concat!(env!("CARGO_TARGET_TMPDIR"), "/second");
    if has_variable("SLIMCLUSTER_BACKUP", place) {
        let _first = node().with(Backups::new(place, &"ab".repeat(32)).unwrap()).start().await.unwrap();
        let second = node().start().await.unwrap();
        let problems = second.watch_status().wait_for(|status| status.ready).await.unwrap().problems;
        assert!(problems.iter().all(|problem| problem.kind != ProblemKind::NoBackups), "{problems:?}");
    }
}
