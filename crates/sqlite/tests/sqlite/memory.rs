//! The limit of memory. This test has its own process, because the limit is exact only if no other code has used
//! SQLite before.

use std::time::Duration;

use slimcluster::Cluster;
use slimcluster::testing::TestCluster;
use slimcluster_harness::ran_in_own_process;
use slimcluster_sqlite::Database;

#[tokio::test(flavor = "multi_thread")]
async fn sql_ends_at_its_limit_of_memory() {
    if ran_in_own_process() {
        return;
    }
    let attach = |node: Cluster| async move { Ok(Database::builder("main").attach(&node).await?) };
    let cluster = TestCluster::start(1, attach).await.unwrap();
    let db = cluster[0].within(Duration::from_secs(600));
    let values: Vec<_> = (0..10).map(|number| format!("zeroblob(6e7) || {number}")).collect();
    let greedy = format!("SELECT length(max({}))", values.join(", "));
    for error in [db.execute(&greedy, ()).await.unwrap_err(), db.query_rows(&greedy, ()).await.unwrap_err()] {
        assert!(error.to_string().contains("512 MiB of memory"), "{error}");
    }
    db.execute("CREATE TABLE t (a)", ()).await.unwrap();
}
