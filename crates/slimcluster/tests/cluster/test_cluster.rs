//! The cluster for the tests of users: its faults, and its time.

use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::{Duration, SystemTime};

use slimcluster::prelude::*;
use slimcluster::testing::{TestCluster, TestError};
use slimcluster::{BoxError, MemoryNetwork};
use tokio::sync::mpsc::unbounded_channel;

use crate::common::{Command, Counter, LONG, three, within};
use crate::memory_network::alone;

const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);

#[tokio::test]
async fn the_state_survives_crashes_of_all_nodes_and_a_wipe() {
    let mut nodes = three::<Counter>().await;
    nodes[0].submit(Command::Add(7)).await.unwrap();
    let ids: Vec<NodeId> = nodes.nodes().map(Cluster::node_id).collect();
    for node in 0..3 {
        nodes.crash(node).await.unwrap();
    }
    assert_eq!(nodes[0].read(|counter| counter.value).await, Err(ReadError::ShuttingDown));
    nodes.wipe(2).await.unwrap();
    for node in 0..3 {
        nodes.restart(node).await.unwrap();
    }
    nodes.ready().await.unwrap();
    let is_same: Vec<bool> = nodes.nodes().zip(ids).map(|(node, id)| node.node_id() == id).collect();
    assert_eq!(is_same, [true, true, false]);
    // The wiped node votes again, so the cluster survives the loss of another one.
    nodes.crash(0).await.unwrap();
    assert_eq!(nodes[2].submit_within(LONG, Command::Add(1)).await, Ok(8));
}

#[tokio::test]
async fn only_nodes_with_a_majority_have_the_long_request_timeout() {
    let seconds = |nodes: &TestCluster<_>| Vec::from_iter(nodes.nodes().map(|it| it.request_timeout().as_secs()));
    let mut nodes = three::<Counter>().await;
    assert_eq!(seconds(&nodes), [30, 30, 30]);
    nodes.cut(0).unwrap();
    assert_eq!(seconds(&nodes), [5, 30, 30]);
    nodes.node(1).abort().await;
    assert_eq!(seconds(&nodes), [5, 5, 5]);
    nodes.heal();
    nodes.restart(1).await.unwrap();
    assert_eq!(seconds(&nodes), [30, 30, 30]);
    nodes.crash(1).await.unwrap();
    nodes.wipe(2).await.unwrap();
    nodes.restart(2).await.unwrap();
    assert_eq!(seconds(&nodes), [5, 5, 5], "a wiped node has no vote");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_outlasts_a_pause_beyond_the_usual_timeout() {
    let nodes = three::<Counter>().await;
    nodes[0].submit(Command::Add(1)).await.unwrap();
    let (reader, (begun, mut has_begun)) = (nodes[0].clone(), unbounded_channel());
    // No command is applied during a read.
    let pause = move |_: &Counter| begun.send(()).map(|()| std::thread::sleep(Duration::from_secs(6)));
    std::thread::spawn(move || reader.read_local(pause));
    has_begun.recv().await.unwrap();
    assert_eq!(nodes[0].submit(Command::Add(1)).await, Ok(2));
}

#[tokio::test]
async fn a_node_that_is_cut_off_misses_commands_until_it_is_healed() {
    let mut nodes = three::<Counter>().await;
    let old = nodes.ready().await.unwrap();
    nodes[old].submit(Command::Add(1)).await.unwrap();
    nodes.cut(old).unwrap();
    let new = nodes.ready().await.unwrap();
    assert_eq!(nodes[new].submit(Command::Add(1)).await, Ok(2));
    assert_eq!(nodes[old].read_local(|counter| counter.value), Ok(1));
    nodes.heal();
    nodes.ready().await.unwrap();
    assert_eq!(nodes[old].read_local(|counter| counter.value), Ok(2));
}

#[tokio::test]
async fn time_passes_for_keys_limits_and_sleeps_and_locks_stay() {
    let mut nodes = TestCluster::start(3, |cluster| async move { Ok(cluster.kv()) }).await.unwrap();
    let guard = nodes.node(0).lock("x").acquire().await.unwrap();
    let limit = nodes.node(1).rate_limit("daily", 1, DAY);
    nodes[0].put("session", "anna").expires_in(2 * HOUR).await.unwrap();
    assert_eq!([limit.try_acquire().await, limit.try_acquire().await], [Ok(true), Ok(false)]);
    let mut slept = std::pin::pin!(guard.sleep(DAY));
    assert!(tokio::time::timeout(Duration::ZERO, &mut slept).await.is_err());

    nodes.advance(HOUR).await.unwrap();
    assert!(nodes[2].get_local("session").is_some());
    assert!(tokio::time::timeout(Duration::ZERO, &mut slept).await.is_err());
    nodes.advance(DAY).await.unwrap();
    assert!(nodes[2].get_local("session").is_none());
    assert_eq!((within("the sleep", slept).await, limit.try_acquire().await), (Ok(()), Ok(true)));
    assert!(guard.is_held() && nodes.node(1).lock("x").try_acquire().await.unwrap().is_none());

    // The lock lasts no longer than usual afterwards.
    nodes.crash(0).await.unwrap();
    nodes.advance(Duration::from_secs(6)).await.unwrap();
    assert!(nodes.node(1).lock("x").try_acquire().await.unwrap().is_some());
}

#[tokio::test]
async fn a_nightly_job_runs_once_for_each_day() {
    let (sent, mut runs) = unbounded_channel();
    let setup = move |cluster: Cluster| {
        let sent = sent.clone();
        let run = move |tick: slimcluster::Tick| std::future::ready(sent.send(tick.due()).map_err(Into::into));
        std::future::ready(cluster.schedule("report", "0 3 * * *", run).map_err(Into::into))
    };
    let began = SystemTime::now();
    let mut nodes = TestCluster::start(3, setup).await.unwrap();
    nodes.advance(DAY).await.unwrap();
    let first = within("the first night", runs.recv()).await.unwrap();
    assert!(first > began);
    nodes.advance(DAY).await.unwrap();
    assert_eq!(within("the second night", runs.recv()).await, Some(first + DAY));
}

#[tokio::test]
async fn wrong_steps_are_refused_with_a_sentence() {
    let setup = |_| async { Ok(()) };
    for count in [0, 16] {
        let refused = TestCluster::start(count, setup).await.unwrap_err().to_string();
        assert!(refused.ends_with("a test cluster has 1 to 15 nodes"), "{refused}");
    }
    let failed = TestCluster::start(1, |_| async { Err::<(), BoxError>("no file".into()) }).await.unwrap_err();
    assert_eq!(failed.to_string(), "the setup of node 0 has failed: no file");
    let mut nodes = TestCluster::start(1, setup).await.unwrap();
    assert!(matches!(nodes.cut(1), Err(TestError::NoSuchNode { node: 1, count: 1 })));
    assert!(matches!(nodes.advance(Duration::MAX).await, Err(TestError::TooFar { .. })));
}

#[tokio::test(start_paused = true)]
async fn with_a_paused_clock_a_node_answers_and_a_test_cluster_names_the_remedy() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let counter = cluster.replicate::<Counter>("counter").await.unwrap();
    assert_eq!(counter.submit(Command::Add(1)).await, Ok(1));
    assert_eq!(counter.read(|counter| counter.value).await, Ok(1));
    assert!(cluster.kv().put("k", "v").await.is_ok() && cluster.lock("x").acquire().await.is_ok());
    let refused = TestCluster::start(3, |_| async { Ok(()) }).await.unwrap_err();
    assert!(refused.to_string().ends_with("remove start_paused, and call advance(..) instead"), "{refused}");
}

/// Delays the thread that wakes a task, as a busy machine may.
struct SlowWaker(Waker);

impl Wake for SlowWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake_by_ref();
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_status_after_a_restart_shows_the_stored_cluster() {
    let mut test = TestCluster::start(1, |cluster| async move { Ok(cluster.status()) }).await.unwrap();
    let before = test.node(0).status();
    let mut restart = Box::pin(test.restart(0));
    let restarted = std::future::poll_fn(move |cx| {
        let waker = Waker::from(Arc::new(SlowWaker(cx.waker().clone())));
        restart.as_mut().poll(&mut Context::from_waker(&waker))
    });
    restarted.await.unwrap();
    assert_eq!((&test[0].voters, test[0].uuid), (&before.voters, before.uuid));
}
