//! An owner for each key.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use slimcluster::prelude::*;
use slimcluster::testing::TestCluster;
use slimcluster::{MemoryNetwork, ShardError, Shards};
use tokio::sync::watch;

use crate::common::within;
use crate::memory_network::alone;

/// The tasks that run now, by shard, and how many have begun in all.
#[derive(Default)]
struct Tasks {
    running: BTreeMap<u32, (String, slimcluster::Shard)>,
    begun: usize,
    overlaps: usize,
}

async fn start(count: u32) -> (TestCluster<Shards>, watch::Sender<Tasks>) {
    let tasks = watch::Sender::<Tasks>::default();
    let shared = tasks.clone();
    let setup = move |cluster: Cluster| {
        let tasks = shared.clone();
        async move {
            let (shards, node) = (cluster.shards("customers", count)?, cluster.node_name().to_owned());
            shards.run(move |shard| {
                tasks.send_modify(|tasks| {
                    let before = tasks.running.insert(shard.number(), (node.clone(), shard.clone()));
                    tasks.overlaps += usize::from(before.is_some_and(|(_, before)| before.is_held()));
                    tasks.begun += 1;
                });
                async move { Ok(shard.sleep(Duration::MAX).await?) }
            })?;
            Ok(shards)
        }
    };
    (TestCluster::start(3, setup).await.unwrap(), tasks)
}

/// Waits until the nodes run these numbers of tasks, in any order. Returns how many tasks have begun so far.
async fn spread(tasks: &watch::Sender<Tasks>, wanted: &[usize]) -> usize {
    let is_spread = |tasks: &Tasks| {
        let mut counts = BTreeMap::<&str, usize>::new();
        let held = tasks.running.values().filter(|(_, shard)| shard.is_held());
        held.for_each(|(node, _)| *counts.entry(node).or_default() += 1);
        let mut counts: Vec<usize> = counts.into_values().collect();
        counts.sort_unstable();
        counts == wanted
    };
    let mut changes = tasks.subscribe();
    let tasks = within(&format!("{wanted:?} tasks"), changes.wait_for(is_spread)).await.unwrap();
    assert_eq!(tasks.overlaps, 0, "a shard had two owners");
    tasks.begun
}

#[tokio::test(flavor = "multi_thread")]
async fn each_key_has_one_owner_whom_all_nodes_know() {
    let (nodes, tasks) = start(64).await;
    spread(&tasks, &[21, 21, 22]).await;
    nodes.ready().await.unwrap();
    for shards in nodes.iter() {
        within("all owners", shards.ready()).await.unwrap();
    }
    for key in (0..200).map(|key| format!("customer-{key}")) {
        let owner = nodes[0].owner_of(&key).unwrap();
        for (cluster, shards) in nodes.nodes().zip(nodes.iter()) {
            assert_eq!(shards.owner_of(&key).as_ref(), Some(&owner));
            let own = shards.hold_of(&key).map(|shard| (shard.fencing_token(), shard.number(), shard.contains(&key)));
            let is_owner = cluster.node_name() == owner.node_name;
            assert_eq!(own, is_owner.then_some((owner.fencing_token, shards.shard_of(&key), true)));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_shards_of_a_node_that_comes_or_goes_move() {
    let (mut nodes, tasks) = start(60).await;
    let begun = spread(&tasks, &[20, 20, 20]).await;
    nodes.crash(0).await.unwrap();
    nodes.advance(Duration::from_secs(6)).await.unwrap();
    assert_eq!(spread(&tasks, &[30, 30]).await, begun + 20);
    nodes.restart(0).await.unwrap();
    assert_eq!(spread(&tasks, &[20, 20, 20]).await, begun + 40);

    nodes.cut(1).unwrap();
    nodes.advance(Duration::from_secs(6)).await.unwrap();
    assert_eq!(spread(&tasks, &[30, 30]).await, begun + 60);
    nodes.heal();
    assert_eq!(spread(&tasks, &[20, 20, 20]).await, begun + 80);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_node_owns_shards_only_if_no_other_one_does() {
    let setup = |cluster: Cluster| async move { Ok(cluster) };
    let nodes = TestCluster::start(3, setup).await.unwrap();
    let [drained, other] = [0, 1].map(|node| nodes[node].shards("rooms", 8).unwrap());
    within("all owners", drained.ready()).await.unwrap();
    nodes[0].drain().await.unwrap();
    for key in 0..=255u8 {
        if let Some(shard) = drained.hold_of([key]) {
            within("the move", shard.lost()).await;
        }
    }
    within("all owners", drained.ready()).await.unwrap();
    assert!((0..=255u8).all(|key| drained.owner_of([key]).unwrap().node_name == "n1"));
    drop(other);
    nodes[1].shutdown().await;
    nodes.ready().await.unwrap();
    within("the return", async {
        while (0..=255u8).any(|key| drained.hold_of([key]).is_none()) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_changes_the_count_and_tells_those_that_wait() {
    let count = Arc::new(Mutex::new(4));
    let deployed = Arc::clone(&count);
    let setup = move |cluster: Cluster| {
        std::future::ready(cluster.shards("rooms", *deployed.lock().unwrap()).map_err(Into::into))
    };
    let mut nodes = TestCluster::start(3, setup).await.unwrap();
    for shards in nodes.iter() {
        within("all owners", shards.ready()).await.unwrap();
    }
    *count.lock().unwrap() = 6;
    for node in 0..2 {
        nodes.restart(node).await.unwrap();
        let told = within("the error", nodes[node].ready()).await.unwrap_err();
        assert_eq!(told, ShardError::OtherCount { name: "rooms".to_owned(), count: 6, in_force: 4 });
        assert!((0..=255u8).all(|key| nodes[node].hold_of([key]).is_none()));
    }
    nodes.restart(2).await.unwrap();
    within("the new count", async {
        while (0..=255u8).any(|key| nodes.iter().filter(|shards| shards.hold_of([key]).is_some()).count() != 1) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    assert_eq!(within("all owners", nodes[0].ready()).await, Ok(()));
}

#[tokio::test]
async fn shards_that_cannot_exist_are_refused_with_a_sentence() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let refused = |name: &str, count| cluster.shards(name, count).unwrap_err().to_string();
    assert_eq!(refused("", 1), "the name \"\" of the shards is refused: give it 1 to 128 bytes");
    assert!(refused(&"x".repeat(129), 1).ends_with("give it 1 to 128 bytes"));
    for count in [0, 4_097, u32::MAX] {
        assert_eq!(refused("x", count), format!("{count} shards are refused: give 1 to 4096; 64 suit most services"));
    }
    let most = cluster.shards("x".repeat(128), 4_096).unwrap();
    assert_eq!(most.owner_of(""), None);
    within("all owners", most.ready()).await.unwrap();
    assert!(matches!(cluster.shards(most.name(), 8), Err(ShardError::InUse { .. })));
    cluster.shutdown().await;
    assert_eq!((most.ready().await, most.hold_of("").is_none()), (Err(ShardError::ShuttingDown), true));
}
