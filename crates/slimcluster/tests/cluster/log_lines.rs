//! The log says what an operator needs to know.

use std::io::Write;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use crate::common::{LONG, alive, leader, start};
use slimcluster::prelude::*;
use slimcluster::testing::TestCluster;
use slimcluster::{ClusterBuilder, MemoryNetwork};
use slimcluster_harness::{eventually, ran_in_own_process};
use tracing_subscriber::fmt::MakeWriter;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Talker;

impl StateMachine for Talker {
    type Command = String;
    type Reply = ();

    fn apply(&mut self, _: &ApplyContext, command: String) {
        tracing::info!("{command} is applied");
    }
}

#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Lines {
    type Writer = Lines;

    fn make_writer(&self) -> Lines {
        self.clone()
    }
}

/// This log gets the lines of the whole process.
static LOG: LazyLock<Lines> = LazyLock::new(|| {
    let lines = Lines::default();
    let subscriber =
        tracing_subscriber::fmt().with_env_filter("slimcluster=debug,cluster::log_lines=info").with_ansi(false);
    subscriber.with_writer(lines.clone()).init();
    lines
});

fn builder(network: &MemoryNetwork, prefix: &str, port: u16) -> ClusterBuilder {
    LazyLock::force(&LOG);
    Cluster::builder("talkers")
        .node_name(format!("{prefix}{port}"))
        .transport(network.port(port))
        .seeds(["127.0.0.1:1"])
        .membership(Swim::local())
        .consensus(Raft::nodes(3))
        .storage(Memory)
        .handle_signals(false)
}

/// Waits until `count` lines contain all `parts`, and returns them.
async fn logged(count: usize, parts: &[&str]) -> Vec<String> {
    eventually(LONG, &format!("{count} lines with {parts:?}"), async || {
        let text = String::from_utf8(LOG.0.lock().unwrap().clone()).unwrap();
        let found = text.lines().filter(|line| parts.iter().all(|part| line.contains(part)));
        let found: Vec<String> = found.map(str::to_owned).collect();
        (found.len() >= count).then_some(found)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_id_of_a_command_is_in_the_log_of_each_node() {
    if ran_in_own_process() {
        return;
    }
    let network = MemoryNetwork::new();
    let nodes = start::<Talker>((1..=3).map(|port| builder(&network, "a", port))).await;
    nodes[1].1.submit("hello".to_owned()).await.unwrap();
    let lines = logged(3, &["hello is applied"]).await;
    let ids: Vec<&str> =
        lines.iter().map(|line| line.split("command=").nth(1).unwrap().split('}').next().unwrap()).collect();
    assert!(ids.len() == 3 && ids[0].contains('-') && ids.iter().all(|id| *id == ids[0]), "{lines:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_majority_is_a_warning() {
    if ran_in_own_process() {
        return;
    }
    let network = MemoryNetwork::new();
    let nodes = start::<Talker>((1..=3).map(|port| builder(&network, "b", port))).await;
    leader(&nodes[0].0).await;
    for (cluster, _) in &nodes[1..] {
        cluster.abort().await;
    }
    logged(1, &["WARN", "this node waits for a leader: 1 of 3 voters in contact", "node=\"b1\""]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_tells_a_node_from_its_former_self() {
    if ran_in_own_process() {
        return;
    }
    let network = MemoryNetwork::new();
    let nodes = start::<Talker>((1..=3).map(|port| builder(&network, "c", port))).await;
    alive(&nodes[0].0, 3).await;
    let _newer = builder(&network, "c", 4).node_name("c3").start().await.unwrap();
    alive(&nodes[0].0, 4).await;
    nodes[2].0.abort().await;
    let older = format!("(id {}; another member has the same name)", nodes[2].0.self_node().id);
    logged(1, &["c3 is declared dead", &older, "node=\"c1\""]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::await_holding_lock, reason = "the lock stands for a full pipe")]
async fn a_blocked_output_stops_no_election_and_no_shutdown() {
    if ran_in_own_process() {
        return;
    }
    let network = MemoryNetwork::new();
    let mut nodes = start::<Talker>((1..=3).map(|port| builder(&network, "d", port))).await;
    leader(&nodes[0].0).await;
    nodes.sort_by_cached_key(|(cluster, _)| cluster.status().role != slimcluster::Role::Leader);
    let cluster = &nodes[1].0;
    let is_reported = || cluster.status().problems.iter().any(|problem| problem.name() == "log_blocked");

    let full_pipe = LOG.0.lock().unwrap();
    tokio::time::timeout(LONG, nodes[0].0.shutdown()).await.unwrap();
    eventually(LONG, "a write", async || cluster.kv().put("k", "v").await.ok()).await;
    eventually(LONG, "the problem", async || is_reported()).await;
    assert_eq!(cluster.why_not_alive(), None);
    (0..5_000).for_each(|number| slimcluster::log!(INFO, number, "a flood"));
    assert!(!cluster.metrics().to_string().contains("log_lines_lost_total 0"));

    drop(full_pipe);
    logged(1, &["a flood number=0"]).await;
    logged(1, &["log lines were lost"]).await;
    eventually(LONG, "the end of the problem", async || !is_reported()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_that_is_attached_after_a_wait_is_a_warning() {
    if ran_in_own_process() {
        return;
    }
    let cluster = builder(&MemoryNetwork::new(), "late", 1).consensus(Raft::nodes(1)).start().await.unwrap();
    cluster.replicate::<Talker>("early").await.unwrap();
    cluster.kv().get("settings").await.unwrap();
    for name in ["early", "late"] {
        cluster.replicate::<Talker>(name).await.unwrap();
    }
    let lines = logged(1, &["WARN", "its next start hangs"]).await;
    assert!(lines.len() == 1 && lines[0].contains("\"late\" is attached after"), "{lines:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_schedule_is_one_warning() {
    if ran_in_own_process() {
        return;
    }
    LazyLock::force(&LOG);
    let mut nodes = TestCluster::start(1, async |_| Ok(())).await.unwrap();
    let began = nodes.node(0).wall_time();
    drop(nodes.node(0).schedule("first", "* * * * *", |_| std::future::pending()).unwrap());
    // The second schedule becomes late after the first, which has had many chances for another warning by then.
    for name in ["first", "second"] {
        while !String::from_utf8_lossy(&LOG.0.lock().unwrap()).contains(&format!("the schedule {name:?} is")) {
            assert!(nodes.node(0).wall_time().since(began) < Duration::from_secs(86_400), "no warning");
            nodes.advance(Duration::from_secs(60)).await.unwrap();
        }
        drop(nodes.node(0).schedule("second", "*/10 * * * *", |_| std::future::pending()));
    }
    assert_eq!(logged(1, &["WARN", "the schedule \"first\" is", "s late: its run has taken"]).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_run_of_a_schedule_has_a_span() {
    if ran_in_own_process() {
        return;
    }
    let cluster = builder(&MemoryNetwork::new(), "cron", 1).consensus(Raft::nodes(1)).start().await.unwrap();
    let yesterday = std::time::SystemTime::now() - Duration::from_secs(86_400);
    let fail = |tick: slimcluster::Tick| {
        tracing::info!("due at {}", tick.due().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs());
        async { Err("no disk".into()) }
    };
    drop(cluster.schedule_since("report", &crate::schedules::daily(&cluster), yesterday, fail).unwrap());
    for (attempt, line) in (1..).zip(logged(2, &["due at"]).await) {
        let due = line.rsplit(' ').next().unwrap();
        assert!(line.contains(&format!("cron{{name=\"report\" id={due} attempt={attempt}}}")), "{line}");
    }
}
