//! An owner for each key.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use slimcluster::prelude::*;
use slimcluster::testing::TestCluster;
use slimcluster::{MemoryNetwork, ShardError, Shards};
use slimcluster_harness::eventually;
use tokio::sync::watch;

use crate::common::{Command, Counter, LONG, within};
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
    until_all_are_held([&drained].into_iter()).await;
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
    until_all_are_held(nodes.iter()).await;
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

/// How many of 256 keys none of these copies holds.
fn orphans<'a>(copies: impl Iterator<Item = &'a Shards> + Clone) -> usize {
    (0..=255u8).filter(|key| copies.clone().all(|shards| shards.hold_of([*key]).is_none())).count()
}

async fn until_all_are_held<'a>(copies: impl Iterator<Item = &'a Shards> + Clone) {
    eventually(LONG, "owners for all keys", async || orphans(copies.clone()) == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_waits_for_its_vote_is_no_candidate() {
    let settings = |_, builder: ClusterBuilder| builder.consensus(Raft::nodes(3));
    let setup = |cluster: Cluster| async move { Ok(cluster.shards("rooms", 30)?) };
    let mut nodes = TestCluster::start_with(3, settings, setup).await.unwrap();
    nodes.wipe(0).await.unwrap();
    nodes.restart(0).await.unwrap();
    // A lock needs no vote, so the permit of a candidate would be in the log by now.
    for _ in 0..2 {
        drop(within("a lock", nodes.node(0).lock("x").acquire()).await.unwrap());
    }
    let candidates = nodes.node(1).lock("slimcluster/shards/rooms/30/candidates").holders().await.unwrap();
    let is_candidate = candidates.iter().any(|holder| holder.node == nodes.node(0).node_id());
    assert!(!is_candidate || nodes.node(0).status().ready);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shards_of_a_node_that_applies_nothing_go_to_the_others() {
    let setup = |cluster: Cluster| async move {
        Ok((cluster.replicate::<Counter>("counter").await?, cluster.shards("rooms", 30)?))
    };
    let nodes = TestCluster::start(3, setup).await.unwrap();
    let leader = nodes.ready().await.unwrap();
    let (counter, shards) = nodes[(leader + 1) % 3].clone();
    within("all owners", shards.ready()).await.unwrap();
    counter.read(|_| ()).await.unwrap();

    // A reader that does not return stops apply, as a command that takes very long would.
    let (release, released) = std::sync::mpsc::channel::<()>();
    let (entered, has_entered) = tokio::sync::oneshot::channel();
    let reader = std::thread::spawn(move || counter.read_local(|_| (entered.send(()), released.recv())).is_ok());
    has_entered.await.unwrap();
    nodes[leader].0.submit(Command::Add(1)).await.unwrap();
    until_all_are_held([&nodes[leader].1, &nodes[(leader + 2) % 3].1].into_iter()).await;
    drop(release);
    assert!(reader.join().unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn advance_wakes_the_tasks_of_shards_that_have_just_moved() {
    let woken = watch::Sender::new(0);
    let shared = woken.clone();
    let setup = move |cluster: Cluster| {
        let woken = shared.clone();
        async move {
            let task = move |shard: slimcluster::Shard| {
                let woken = woken.clone();
                async move {
                    shard.sleep(Duration::from_secs(3_600)).await?;
                    woken.send_modify(|count| *count += 1);
                    Ok(())
                }
            };
            Ok(cluster.shards("rooms", 64)?.run(task)?)
        }
    };
    let mut nodes = TestCluster::start(3, setup).await.unwrap();
    nodes.restart(0).await.unwrap();
    nodes.advance(Duration::from_secs(3_600)).await.unwrap();
    within("all tasks", woken.subscribe().wait_for(|count| *count == 64)).await.unwrap();
}

#[tokio::test]
async fn the_task_of_shards_counts_as_running_while_one_shard_runs() {
    let mut nodes = TestCluster::start(1, |cluster| async move { Ok(cluster.shards("rooms", 30)?) }).await.unwrap();
    let task = |shard: slimcluster::Shard| async move {
        let time = if shard.number() == 0 { Duration::MAX } else { Duration::from_secs(60) };
        Ok(shard.sleep(time).await?)
    };
    nodes[0].run(task).unwrap();
    // The second call begins after the other tasks have ended.
    for _ in 0..2 {
        nodes.advance(Duration::from_secs(60)).await.unwrap();
    }
    let metrics = nodes.node(0).metrics().to_string();
    assert!(metrics.contains("slimcluster_task_runs{task=\"rooms\"} 1\n"), "{metrics}");
    assert!(metrics.contains("slimcluster_shards_owned{shards=\"rooms\"} 30\n"), "{metrics}");
}
