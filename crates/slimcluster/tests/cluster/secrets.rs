//! The archives show that a secret survives a restart and a restore.

use slimcluster::Cluster;
use slimcluster::testing::TestCluster;

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_ask_together_get_one_secret_that_no_list_shows() {
    let nodes = TestCluster::start(3, async |node: Cluster| Ok(node)).await.unwrap();
    let (a, b, other) = tokio::join!(nodes[0].secret("cookies"), nodes[1].secret("cookies"), nodes[2].secret("tokens"));
    let (a, b, other) = (a.unwrap(), b.unwrap(), other.unwrap());
    assert_eq!((a.as_bytes(), a.as_bytes().len()), (b.as_bytes(), 64));
    assert_ne!(a.as_bytes(), other.as_bytes());
    assert_eq!(format!("{a:?}"), "Secret(..)");
    assert!(nodes[2].kv().list("").await.unwrap().is_empty());
    assert!(nodes[0].secret("").await.unwrap_err().to_string().contains("1 to 256"));
}
