//! Nodes that lose their state or their majority.

use slimcluster_harness::overwrite;
use std::path::PathBuf;

use slimcluster::Raft;

use super::*;

/// This reads every page.
const SUM: &str =
    "SELECT count(*), sum(length(name)) FROM accounts WHERE (SELECT * FROM pragma_integrity_check) = 'ok'";

/// A cluster whose logs no longer begin with the first command.
async fn with_short_log(count: usize) -> TestCluster<Database> {
    let raft = move || Raft::nodes(count).snapshot_after(64 << 10);
    let settings = move |_, node: slimcluster::ClusterBuilder| node.consensus(raft());
    let attach = |node: Cluster| async move { Ok(builder().attach(&node).await?) };
    let cluster = TestCluster::start_with(count, settings, attach).await.unwrap();
    let name = "x".repeat(20_000);
    while cluster.nodes().any(|node| node.status().snapshot.is_none() || node.status().log.first.0 < 50) {
        cluster[0].execute("INSERT INTO accounts (name) VALUES (random() || ?)", [&name]).await.unwrap();
    }
    cluster
}

async fn file_of(db: &Database) -> PathBuf {
    db.query_one("SELECT file FROM pragma_database_list WHERE seq = 0", ()).await.unwrap()
}

async fn assert_repaired(cluster: &TestCluster<Database>, node: usize, expected: (i64, i64)) {
    let read = async {
        loop {
            if let Ok(sum) = cluster[node].query_one::<(i64, i64)>(SUM, ()).await {
                return sum;
            }
        }
    };
    assert_eq!(tokio::time::timeout(HANG, read).await.unwrap(), expected);
    wait_for_problem(cluster.node(node), ProblemKind::StateOnDisk, false).await;
    cluster[node].within(HANG).execute("UPDATE accounts SET cents = 1", ()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_and_a_damaged_file_get_the_state_from_a_peer() {
    let mut cluster = with_short_log(3).await;
    let expected = cluster[0].query_one(SUM, ()).await.unwrap();
    cluster.wipe(2).await.unwrap();
    cluster.restart(2).await.unwrap();
    assert_repaired(&cluster, 2, expected).await;

    // This node has its rows from an image, so they are in its main file.
    let path = file_of(&cluster[2]).await;
    cluster.crash(2).await.unwrap();
    let at = std::fs::read(&path).unwrap().windows(4_000).rposition(|bytes| bytes.iter().all(|byte| *byte == b'x'));
    overwrite(&path, at.unwrap() as u64, &[0]);
    cluster.restart(2).await.unwrap();
    assert_repaired(&cluster, 2, expected).await;

    cluster.crash(2).await.unwrap();
    std::fs::remove_dir_all(path.parent().unwrap()).unwrap();
    cluster.restart(2).await.unwrap();
    assert_repaired(&cluster, 2, expected).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(windows, ignore = "LEFT OUT: Windows renames no folder that is in use")]
async fn a_running_node_whose_folder_has_vanished_gets_the_state_from_a_peer() {
    let cluster = with_short_log(3).await;
    let expected = cluster[0].query_one(SUM, ()).await.unwrap();
    let file = file_of(&cluster[2]).await;
    let folder = file.parent().unwrap();
    std::fs::rename(folder, folder.with_extension("away")).unwrap();
    slimcluster_harness::eventually(HANG, "a new file", async || file.exists()).await;
    assert_repaired(&cluster, 2, expected).await;
    assert_eq!(cluster.node(2).why_not_alive(), None);
}

/// A backup would lack the newest writes, so the remedy must name the restart first.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(windows, ignore = "LEFT OUT: Windows renames no folder that is in use")]
async fn a_single_node_whose_folder_has_returned_needs_only_a_restart() {
    let mut cluster = with_short_log(1).await;
    let expected = cluster[0].query_one(SUM, ()).await.unwrap();
    let folder = file_of(&cluster[0]).await.parent().unwrap().to_owned();
    let away = folder.with_extension("away");
    std::fs::rename(&folder, &away).unwrap();
    wait_for_problem(cluster.node(0), ProblemKind::StateOnDisk, true).await;
    assert!(ProblemKind::StateOnDisk.remedy().contains("put the files back and restart this node, or else restore"));
    assert_eq!(cluster.node(0).why_not_alive(), None);

    std::fs::rename(&away, &folder).unwrap();
    wait_for_problem(cluster.node(0), ProblemKind::NeedsRestart, true).await;
    assert!(cluster.node(0).why_not_alive().unwrap().contains("is back"));
    cluster.restart(0).await.unwrap();
    assert_repaired(&cluster, 0, expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_stopped_in_order_answers_local_queries_without_a_majority() {
    let mut cluster = cluster_of(3, builder).await;
    cluster[0].execute("INSERT INTO accounts (cents) VALUES (7)", ()).await.unwrap();
    cluster.node(0).shutdown().await;
    cluster.cut(0).unwrap();
    cluster.restart(0).await.unwrap();
    assert_eq!(cluster[0].local().query_one("SELECT cents FROM accounts", ()).await, Ok(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_that_waits_for_another_program_shows_in_the_health() {
    let test = TestCluster::start(2, |_| async { Ok(()) }).await.unwrap();
    let _other = Database::builder("other").attach(test.node(1)).await.unwrap();
    let _own = builder().attach(test.node(0)).await.unwrap();
    let text = wait_for_problem(test.node(0), ProblemKind::OlderBuild, true).await.unwrap();
    assert!(text.starts_with(test.node(1).node_name()), "{text}");
}
