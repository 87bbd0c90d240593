//! Commands through a hold, and commands that are tried until a deadline.

use std::time::Duration;

use slimcluster::prelude::*;
use slimcluster::testing::TestCluster;
use slimcluster::{Json, Refused};

use crate::common::{Command, Counter, LONG, three, three_patient, within};

const LOST: Result<i64, SubmitError> = Err(SubmitError::NotCommitted(Refused::Lost));

#[tokio::test]
async fn commands_count_until_the_lock_is_released() {
    let setup = |cluster: Cluster| async move { Ok(cluster.replicate::<Counter>("counter").await?) };
    let nodes = TestCluster::start_with(3, |_, builder| builder.serialization(Json), setup).await.unwrap();
    let guard = nodes.node(1).lock("x").acquire().await.unwrap();
    let fenced = guard.fenced(&nodes[1]);
    assert_eq!(guard.submit(&nodes[1], Command::Add(1)).await, Ok(1));
    assert_eq!(fenced.submit_all([Command::Add(1), Command::Add(1)]).await, [Ok(2), Ok(3)]);
    guard.release().await.unwrap();
    assert_eq!(fenced.submit_within(LONG, Command::Add(1)).await, LOST);
    assert_eq!(fenced.read(|counter| counter.value).await, Ok(3));
}

/// The command waits on a node that is cut off, and reaches the log after the next holder has begun.
#[tokio::test]
async fn the_log_refuses_a_command_that_comes_after_the_next_holder() {
    let setup = |cluster: Cluster| async move { Ok(cluster.replicate::<Counter>("counter").await?) };
    let mut nodes = TestCluster::start_with(3, |_, builder| builder.request_timeout(LONG), setup).await.unwrap();
    let leader = nodes.ready().await.unwrap();
    let away = (leader + 1) % 3;
    let guard = nodes.node(away).lock("x").acquire().await.unwrap();
    let fenced = guard.fenced(&nodes[away]);
    assert_eq!(fenced.submit(Command::Add(1)).await, Ok(1));
    nodes.cut(away).unwrap();
    let mut late = std::pin::pin!(fenced.submit_within(LONG, Command::Add(100)));
    assert!(tokio::time::timeout(Duration::ZERO, &mut late).await.is_err());

    nodes.advance(Duration::from_secs(10)).await.unwrap();
    assert!(!guard.is_held());
    let next = nodes.node(leader).lock("x").acquire().await.unwrap();
    assert_eq!(next.submit(&nodes[leader], Command::Add(1)).await, Ok(2));
    nodes.heal();
    assert_eq!(within("the outcome", late).await, LOST);
    // A replay of the log decides in the same way.
    nodes.restart(leader).await.unwrap();
    nodes.ready().await.unwrap();
    for counter in nodes.iter() {
        assert_eq!(counter.read(|counter| counter.value).await, Ok(2));
    }
}

#[tokio::test]
async fn a_leader_task_submits_through_its_hold() {
    let nodes = three_patient::<Counter>().await;
    let (sent, mut holds) = tokio::sync::mpsc::unbounded_channel();
    for cluster in nodes.nodes() {
        let sent = sent.clone();
        cluster.run_on_leader("task", move |hold| std::future::ready(sent.send(hold).map_err(Into::into))).unwrap();
    }
    let first = within("the first leader", holds.recv()).await.unwrap();
    let leader = nodes.ready().await.unwrap();
    assert_eq!(first.submit(&nodes[leader], Command::Add(1)).await, Ok(1));
    nodes.node(leader).drain().await.unwrap();
    let second = within("the next leader", holds.recv()).await.unwrap();
    assert_eq!(first.submit(&nodes[leader], Command::Add(1)).await, LOST);
    assert_eq!(second.submit(&nodes[leader], Command::Add(1)).await, Ok(2));
}

#[tokio::test]
async fn a_hold_of_another_cluster_fences_nothing() {
    // Both clusters have the same term.
    let setup = |cluster: Cluster| async move { Ok(cluster.replicate::<Counter>("counter").await?) };
    let (own, other) = (TestCluster::start(1, setup).await.unwrap(), TestCluster::start(1, setup).await.unwrap());
    let (sent, mut holds) = tokio::sync::mpsc::unbounded_channel();
    other.node(0).run_on_leader("task", move |hold| std::future::ready(sent.send(hold).map_err(Into::into))).unwrap();
    let hold = within("the hold", holds.recv()).await.unwrap();
    assert_eq!(hold.submit(&own[0], Command::Add(1)).await, LOST);
}

#[tokio::test]
async fn submit_within_ends_when_its_node_has_stopped() {
    let mut nodes = three::<Counter>().await;
    let leader = nodes.ready().await.unwrap();
    nodes[leader].submit(Command::Add(1)).await.unwrap();
    nodes.cut(leader).unwrap();
    let (patient, stop) = (nodes[leader].submit_within(Duration::MAX, Command::Add(1)), nodes.node(leader).shutdown());
    let (result, ()) = within("the end", async { tokio::join!(biased; patient, stop) }).await;
    assert!(result.is_err());
}

#[tokio::test]
async fn submit_within_outlasts_a_lost_majority_and_applies_once() {
    let settings = |_, builder: ClusterBuilder| builder.request_timeout(Duration::from_millis(200));
    let setup = |cluster: Cluster| async move { Ok(cluster.replicate::<Counter>("counter").await?) };
    let mut nodes = TestCluster::start_with(3, settings, setup).await.unwrap();
    let leader = nodes.ready().await.unwrap();
    let counter = nodes[leader].clone();
    assert_eq!(counter.submit_within(LONG, Command::Add(1)).await, Ok(1));
    nodes.cut(leader).unwrap();
    let patient = counter.submit_within(Duration::MAX, Command::Add(10));
    let hasty = async {
        let failed = counter.submit_within(Duration::from_secs(1), Command::Add(0)).await;
        nodes.heal();
        failed
    };
    let (patient, hasty) = within("both outcomes", async { tokio::join!(patient, hasty) }).await;
    assert!(matches!(hasty, Err(SubmitError::Unknown { .. } | SubmitError::NotCommitted(_))), "{hasty:?}");
    assert_eq!((patient, counter.submit_within(LONG, Command::Add(0)).await), (Ok(11), Ok(11)));
}
