//! Databases that the program attaches long after its start.

use slimcluster::Raft;
use slimcluster_vfs::{attach, attach_stored};

use super::*;

#[tokio::test]
async fn one_copy_adds_a_tenant_and_the_others_have_it_after_a_restart_and_a_lost_disk() {
    let setup = |node: Cluster| async move {
        attach_stored(&node).await?;
        Ok(attach(&node, "shop").await?)
    };
    let raft = Raft::nodes(3).snapshot_after(64 << 10).replace_after(Duration::from_secs(1));
    let mut copies = TestCluster::start_with(3, move |_, node| node.consensus(raft.clone()), setup).await.unwrap();
    let north = connect(&attach(copies.node(0), "north").await.unwrap());
    run(&connect(&copies[0]), &fill(1));
    run(&north, &fill(1));
    copies.restart(1).await.unwrap();
    assert_eq!(count(&connect(&copies[1])), 1);

    // Only a snapshot names the tenant from here on.
    let announced = copies.node(0).status().commit_index;
    wait_until(|| {
        run(&north, "UPDATE t SET a = randomblob(500000)");
        copies.nodes().all(|node| node.status().log.first > announced)
    });
    copies.wipe(2).await.unwrap();
    copies.restart(2).await.unwrap();
    copies.ready().await.unwrap();
    let small = Options::default().transaction_bytes_max(1 << 20);
    let claimed = connect(&small.attach(copies.node(2), "north").await.unwrap());
    assert_eq!(count(&claimed), 1);
    assert_eq!(cause(claimed.execute_batch(&fill(2_000))), Some(Cause::TooLarge));
    assert_eq!(count(&connect(&attach(copies.node(2), "north").await.unwrap())), 1);
}

#[tokio::test]
async fn without_that_call_the_refusal_and_the_readiness_name_it() {
    let mut copies = copies(2).await;
    let north = attach(copies.node(0), "north").await.unwrap();
    assert_eq!(cause(connect(&north).execute_batch(&fill(1))), Some(Cause::Unavailable));
    assert!(north.last_failure().unwrap().to_string().contains("attach_stored"));
    run(&connect(&attach(copies.node(1), "north").await.unwrap()), &fill(1));
    copies.restart(1).await.unwrap();
    wait_until(|| copies.node(1).why_not_ready().is_some_and(|reason| reason.contains("attach_stored")));
}
