//! The reference of the metrics explains each metric of a node, and no other, except those of the extensions.

use slimcluster::testing::TestCluster;

const PAGE: &str = include_str!("../../../docs/reference/metrics.md");
const OF_EXTENSIONS: [&str; 4] =
    ["slimcluster_backup_", "slimcluster_database_", "slimcluster_outbox_", "slimcluster_queue_"];

#[tokio::test]
async fn the_book_explains_each_metric() {
    let nodes = TestCluster::start(1, async |_| Ok(())).await.unwrap();
    let metrics = nodes.node(0).metrics();
    let mut names: Vec<&str> = metrics.iter().map(|metric| metric.name.as_str()).collect();
    let rows = PAGE.lines().filter_map(|line| line.strip_prefix("| `")?.split(['`', '{']).next());
    let mut explained: Vec<&str> = rows.filter(|name| name.starts_with("slimcluster_")).collect();
    explained.retain(|name| !OF_EXTENSIONS.iter().any(|prefix| name.starts_with(prefix)));
    names.sort_unstable();
    explained.sort_unstable();
    assert_eq!(names, explained);
}
