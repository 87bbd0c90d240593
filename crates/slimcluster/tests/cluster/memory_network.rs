//! Clusters on a network in memory. All nodes run in this process.

use std::future::Future as _;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use crate::common::{Command, Counter, LONG, alive, event, leader, start, status, three, within};
use bytes::Bytes;
use slimcluster::discovery::BoxFuture;
use slimcluster::prelude::*;
use slimcluster::testing::TestCluster;
use slimcluster::transport::{BindOptions, DatagramSocket, Endpoint, MemoryTransport};
use slimcluster::{
    ClusterBuilder, Codec, CodecError, MemoryNetwork, MessagePack, Refused, Serialization, StartError, Transport,
};
use slimcluster_harness::eventually;

fn builder(network: &MemoryNetwork, port: u16) -> ClusterBuilder {
    Cluster::builder("test")
        .node_name(format!("n{port}"))
        .transport(network.port(port))
        .seeds(["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"])
        .membership(Swim::local())
        .handle_signals(false)
}

pub fn alone(network: &MemoryNetwork) -> ClusterBuilder {
    builder(network, 1).consensus(Raft::nodes(1)).storage(Memory)
}

#[tokio::test]
async fn a_cluster_of_one_works_without_anybody() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let counter = cluster.replicate::<Counter>("counter").await.unwrap();
    assert_eq!(within("a submit", counter.submit(Command::Add(2))).await.unwrap(), 2);
    assert_eq!(within("a read", counter.read(|counter| counter.value)).await.unwrap(), 2);
    assert!(cluster.is_leader());
    assert_eq!(cluster.self_node().name, "n1");
    within("a shutdown", cluster.shutdown()).await;
    assert!(cluster.is_stopped());
    assert_eq!(counter.submit(Command::Add(1)).await, Err(SubmitError::NotCommitted(Refused::ShuttingDown)));
    assert_eq!(counter.read(|counter| counter.value).await, Err(ReadError::ShuttingDown));
    assert_eq!(counter.read_local(|counter| counter.value), Ok(2), "what was applied can still be looked at");
}

/// Each surviving node holds more waiting bytes than a link may queue.
#[tokio::test]
async fn forty_megabytes_on_each_survivor_reach_the_next_leader() {
    #[derive(Default, serde::Serialize, serde::Deserialize)]
    struct Total(usize);
    impl StateMachine for Total {
        type Command = String;
        type Reply = usize;
        fn apply(&mut self, _: &ApplyContext, command: String) -> usize {
            self.0 += command.len();
            self.0
        }
    }

    let setup = |cluster: Cluster| async move { Ok(cluster.replicate::<Total>("total").await?) };
    let settings = |_, builder: ClusterBuilder| builder.request_timeout(LONG).storage(Memory);
    let mut nodes = TestCluster::start_with(3, settings, setup).await.unwrap();
    let dead = nodes.ready().await.unwrap();
    nodes.crash(dead).await.unwrap();
    let survivors = [&nodes[(dead + 1) % 3], &nodes[(dead + 2) % 3]];
    let mut submits = tokio::task::JoinSet::new();
    for total in survivors.into_iter().cycle().take(80) {
        let total = total.clone();
        submits.spawn(async move { total.submit("x".repeat(1_000_000)).await });
    }
    let outcomes = within("all outcomes", submits.join_all()).await;
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    assert_eq!(within("a read", survivors[0].read(|total| total.0)).await, Ok(80_000_000));
}

#[tokio::test]
async fn without_a_quorum_submits_and_reads_are_answered_in_time() {
    let network = MemoryNetwork::new();
    let timeout = Duration::from_millis(500);
    let cluster =
        builder(&network, 1).consensus(Raft::nodes(3)).storage(Memory).request_timeout(timeout).start().await.unwrap();
    let counter = cluster.replicate::<Counter>("counter").await.unwrap();
    let begin = std::time::Instant::now();
    let reason = "waiting for 2 of 3; here: n1".to_owned();
    let refused = Refused::NoLeader { reason: reason.clone() };
    assert_eq!(counter.submit(Command::Add(1)).await, Err(SubmitError::NotCommitted(refused)));
    assert_eq!(counter.read(|counter| counter.value).await, Err(ReadError::NoLeader { reason }));
    assert!(begin.elapsed() < timeout * 6, "{:?}", begin.elapsed());
    assert_eq!(counter.read_local(|counter| counter.value), Err(ReadError::Behind), "it may have held more before");
    assert!(matches!(cluster.status().stage, Stage::Forming { .. }), "{:?}", cluster.status());
    assert!(cluster.status().waiting().is_some());
    within("a shutdown", cluster.shutdown()).await;
}

/// After a restart, the first read can end before the node is ready.
#[tokio::test]
async fn a_local_read_works_after_a_linearizable_one() {
    let folder = tempfile::tempdir().unwrap();
    for starts in 0..5 {
        let node = builder(&MemoryNetwork::new(), 1).consensus(Raft::nodes(1)).request_timeout(LONG);
        let cluster = node.storage(Wal::at(folder.path())).start().await.unwrap();
        let counter = cluster.replicate::<Counter>("counter").await.unwrap();
        assert_eq!(counter.read(|counter| counter.value).await, Ok(starts));
        assert_eq!(counter.read_local(|counter| counter.value), Ok(starts));
        counter.submit(Command::Add(1)).await.unwrap();
        within("a shutdown", cluster.shutdown()).await;
    }
}

#[tokio::test]
async fn without_consensus_there_are_members_and_events_only() {
    let network = MemoryNetwork::new();
    let first = builder(&network, 1).start().await.unwrap();
    let mut events = first.events();
    let second = builder(&network, 2).advertise_http("127.0.0.1:8080").start().await.unwrap();
    alive(&first, 2).await;
    alive(&second, 2).await;
    let joined = |kind| if let EventKind::Joined(member) = kind { Some(member) } else { None };
    let joined = event(&mut events, "a joined event", joined).await;
    assert_eq!((joined.name.as_str(), joined.is_self), ("n2", false));
    assert_eq!(first.other_members()[0].http.as_deref(), Some("127.0.0.1:8080"));
    assert!(first.replicate::<Counter>("counter").await.is_err());
    assert!(first.leader().is_none());
    within("leaving", second.leave_cluster()).await.unwrap();
    let left = |kind| if let EventKind::Left(member) = kind { Some(member.name) } else { None };
    assert_eq!(event(&mut events, "a left event", left).await, "n2");
    within("a shutdown", first.shutdown()).await;
    within("the end of the events", async { while events.next().await.is_some() {} }).await;
}

#[tokio::test]
async fn static_members_need_no_swim() {
    let network = MemoryNetwork::new();
    let builders = (1..=3u16).map(|port| {
        builder(&network, port)
            .membership(StaticMembers::new(["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"]))
            .consensus(Raft::initial_names(["n1", "n2", "n3"]))
            .storage(Memory)
            .serialization(slimcluster::Json)
            .advertise_http(format!("127.0.0.1:808{port}"))
    });
    let nodes = start::<Counter>(builders).await;
    for (expected, (cluster, counter)) in nodes.iter().enumerate() {
        leader(cluster).await;
        assert_eq!(within("a submit", counter.submit(Command::Add(1))).await.unwrap(), expected as i64 + 1);
        alive(cluster, 3).await;
        let others = cluster.other_members();
        assert!(others.iter().all(|member| member.http.is_some()), "links carry what SWIM would: {others:?}");
    }
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Quick {
    value: i64,
    threads: std::collections::BTreeSet<String>,
}

impl StateMachine for Quick {
    type Command = i64;
    type Reply = i64;
    const INLINE: bool = true;

    fn apply(&mut self, _: &ApplyContext, command: i64) -> i64 {
        self.value += command;
        self.threads.extend(std::thread::current().name().map(str::to_owned));
        self.value
    }
}

#[tokio::test]
async fn inline_machines_are_applied_by_the_event_loop() {
    let nodes = three::<Quick>().await;
    for round in 1..=100 {
        let quick = &nodes[round % 3];
        assert_eq!(within("a submit", quick.submit(1)).await.unwrap(), round as i64);
    }
    for quick in nodes.iter() {
        let (value, threads) =
            within("a read", quick.read(|quick| (quick.value, quick.threads.clone()))).await.unwrap();
        assert_eq!(value, 100);
        // The apply thread may have applied some of the commands, but not all of them.
        assert!(threads.iter().any(|name| !name.starts_with("apply-")), "{threads:?}");
    }
}

#[tokio::test]
async fn a_slow_reader_holds_up_apply_and_not_the_event_loop() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let quick = cluster.replicate::<Quick>("quick").await.unwrap();
    assert_eq!(within("a submit", quick.submit(1)).await.unwrap(), 1);

    let (reads, is_reading) = tokio::sync::oneshot::channel();
    let (go_on, waits) = mpsc::channel::<()>();
    let reader = quick.clone();
    let reading = std::thread::spawn(move || {
        reader.read_local(|_| {
            reads.send(()).unwrap();
            let _ = waits.recv();
        })
    });
    is_reading.await.unwrap();
    let committed = cluster.status().commit_index;
    let submitted = tokio::spawn(async move { quick.submit(1).await });
    // The event loop hands the command to the apply thread before it publishes the commit index.
    within("a commit", async {
        while cluster.status().commit_index == committed {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert!(!submitted.is_finished(), "apply waits for the reader");
    drop(go_on);
    assert_eq!(within("the submit", submitted).await.unwrap().unwrap(), 2);
    reading.join().unwrap().unwrap();
}

#[tokio::test]
async fn dropping_every_handle_stops_the_node() {
    let network = MemoryNetwork::new();
    let cluster = builder(&network, 1).start().await.unwrap();
    let mut events = cluster.events();
    let taken = builder(&network, 1).start().await.expect_err("the port is taken");
    assert!(matches!(taken, StartError::Address { .. }), "{taken}");
    drop(cluster);
    within("the end of the events", async { while events.next().await.is_some() {} }).await;
}

#[tokio::test]
async fn two_nodes_of_one_name_are_reported() {
    let network = MemoryNetwork::new();
    let first = builder(&network, 1).start().await.unwrap();
    let mut events = first.events();
    let _second = builder(&network, 2).node_name("n1").start().await.unwrap();
    let is_said = |kind| match kind {
        EventKind::Warning(text) => text.contains("two members are named \"n1\"").then_some(()),
        _ => None,
    };
    event(&mut events, "a warning", is_said).await;
}

#[tokio::test]
async fn one_name_is_one_machine_of_one_type() {
    #[derive(Default, serde::Serialize, serde::Deserialize)]
    struct Other;
    impl StateMachine for Other {
        type Command = ();
        type Reply = ();
        fn apply(&mut self, _: &ApplyContext, (): ()) {}
    }

    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let first = cluster.replicate::<Counter>("counter").await.unwrap();
    let again = cluster.replicate::<Counter>("counter").await.unwrap();
    within("a submit", first.submit(Command::Add(3))).await.unwrap();
    assert_eq!(within("a read", again.read(|counter| counter.value)).await.unwrap(), 3);
    let other = cluster.replicate::<Other>("counter").await.unwrap_err();
    assert!(other.to_string().contains("another type"), "{other}");
    let other = cluster.replicate_with::<Counter, _>("counter", Text).await.unwrap_err();
    assert!(other.to_string().contains("without the codec 200"), "{other}");
    assert!(cluster.replicate::<Counter>("").await.is_err());
}

#[derive(Clone)]
struct Text;

impl Codec<Command> for Text {
    fn id(&self) -> u8 {
        200
    }

    fn encode(&self, command: &Command) -> Result<Bytes, CodecError> {
        Ok(match command {
            Command::Add(n) => format!("add {n}").into(),
            Command::Reset => "reset".into(),
        })
    }

    fn decode(&self, bytes: &[u8]) -> Result<Command, CodecError> {
        let text = std::str::from_utf8(bytes).map_err(|error| CodecError(error.to_string()))?;
        match text.strip_prefix("add ").map(str::parse) {
            Some(Ok(n)) => Ok(Command::Add(n)),
            None if text == "reset" => Ok(Command::Reset),
            _ => Err(CodecError(format!("{text:?} is no command"))),
        }
    }
}

#[tokio::test]
async fn nodes_of_different_serialization_and_a_codec_of_the_application_understand_each_other() {
    let network = MemoryNetwork::new();
    let mut nodes = Vec::new();
    for (port, serialization) in [(1, Serialization::Json), (2, Serialization::Protobuf), (3, Serialization::Json)] {
        let builder = builder(&network, port).consensus(Raft::nodes(3)).storage(Memory).serialization(serialization);
        let cluster = builder.start().await.unwrap();
        let plain = cluster.replicate::<Counter>("plain").await.unwrap();
        let text = cluster.replicate_with::<Counter, _>("text", Text).await.unwrap();
        nodes.push((cluster, plain, text));
    }
    leader(&nodes[0].0).await;
    for (expected, (_, plain, text)) in (1..).zip(&nodes) {
        assert_eq!(within("a submit", plain.submit(Command::Add(1))).await.unwrap(), expected);
        assert_eq!(within("a submit", text.submit(Command::Add(2))).await.unwrap(), expected * 2);
    }
    within("a reset", nodes[0].2.submit(Command::Reset)).await.unwrap();
    assert_eq!(within("a read", nodes[1].2.read(|counter| counter.value)).await.unwrap(), 0);
    assert_eq!(within("a read", nodes[1].1.read(|counter| counter.value)).await.unwrap(), 3);
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Bytewise(usize);

impl StateMachine for Bytewise {
    type Command = Vec<u8>;
    type Reply = usize;

    fn apply(&mut self, _: &ApplyContext, bytes: Vec<u8>) -> usize {
        self.0 += bytes.len();
        self.0
    }
}

#[tokio::test]
async fn a_cluster_with_json_takes_large_byte_strings_as_message_pack() {
    let cluster = alone(&MemoryNetwork::new()).serialization(Serialization::Json).start().await.unwrap();
    let json = cluster.replicate::<Bytewise>("bytes").await.unwrap();
    let refused = within("a submit", json.submit(vec![200; 1 << 20])).await;
    assert!(matches!(refused, Err(SubmitError::NotCommitted(Refused::TooLarge { .. }))), "{refused:?}");
    let packed = cluster.replicate_with::<Bytewise, _>("bytes", MessagePack).await.unwrap();
    assert_eq!(within("a submit", packed.submit(vec![200; 1 << 20])).await.unwrap(), 1 << 20);
}

/// MessagePack cannot read a byte string within an untagged enum.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(untagged)]
enum Shapeless {
    Add(Vec<u8>),
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Sum(i64);

impl StateMachine for Sum {
    type Command = Shapeless;
    type Reply = i64;

    fn apply(&mut self, _: &ApplyContext, Shapeless::Add(bytes): Shapeless) -> i64 {
        self.0 += bytes.len() as i64;
        self.0
    }
}

#[tokio::test]
async fn a_command_that_cannot_be_read_back_is_refused_and_halts_nothing() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let sum = cluster.replicate::<Sum>("sum").await.unwrap();
    let counter = cluster.replicate::<Counter>("counter").await.unwrap();
    let refused = within("a submit", sum.submit(Shapeless::Add(vec![7]))).await;
    let Err(SubmitError::NotCommitted(Refused::Codec(reason))) = &refused else { panic!("{refused:?}") };
    assert!(reason.contains("cannot be read back") && reason.contains("HUMAN_READABLE"), "{reason}");
    assert_eq!(within("a submit", counter.submit(Command::Add(2))).await, Ok(2), "apply goes on");
    within("a shutdown", cluster.shutdown()).await;

    let json = alone(&MemoryNetwork::new()).serialization(Serialization::Json);
    let sum = json.start().await.unwrap().replicate::<Sum>("sum").await.unwrap();
    assert_eq!(within("a submit", sum.submit(Shapeless::Add(vec![7]))).await, Ok(1));
}

#[tokio::test]
async fn a_command_beyond_the_limit_is_refused_and_a_machine_that_panics_halts_and_says_so() {
    #[derive(Default, serde::Serialize, serde::Deserialize)]
    struct Fragile;
    impl StateMachine for Fragile {
        type Command = String;
        type Reply = usize;
        fn apply(&mut self, _: &ApplyContext, command: String) -> usize {
            assert_ne!(command, "panic", "this machine does not take that");
            command.len()
        }
    }

    let builder = alone(&MemoryNetwork::new()).request_timeout(Duration::from_millis(500));
    let cluster = builder.start().await.unwrap();
    let fragile = cluster.replicate::<Fragile>("fragile").await.unwrap();
    leader(&cluster).await;
    let large = fragile.submit("x".repeat(2 << 20)).await;
    assert!(matches!(large, Err(SubmitError::NotCommitted(Refused::TooLarge { .. }))), "{large:?}");
    assert_eq!(fragile.submit("fine".to_owned()).await, Ok(4));

    // The command is in the log, but no node can ever apply it.
    let panicked = fragile.submit("panic".to_owned()).await;
    let names_the_panic = |reason: &str| reason.contains("this machine does not take that");
    assert!(matches!(&panicked, Err(SubmitError::Halted { reason, .. }) if names_the_panic(reason)), "{panicked:?}");
    let status = status(&cluster, "a halt", |status| matches!(status.stage, Stage::WaitingForMachine { .. })).await;
    assert!(status.waiting().is_some_and(names_the_panic), "{status:?}");
    let later = within("a later submit", fragile.submit("fine".to_owned())).await;
    let Err(SubmitError::NotCommitted(Refused::Failed { reason })) = &later else { panic!("{later:?}") };
    assert!(names_the_panic(reason), "{reason}");
    assert_eq!(fragile.read(|_| ()).await, Err(ReadError::Failed { reason: reason.clone() }));
    within("a shutdown", cluster.shutdown()).await;
}

/// `timeout(.., start())` and `select!` may drop the future just after the node has started.
#[tokio::test]
async fn a_start_that_is_given_up_leaves_no_node_behind() {
    struct Woken(mpsc::Sender<()>);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.send(()).expect("the test waits");
        }
    }
    /// Without this wait, the node could start before the first poll has ended.
    struct Waiting(MemoryTransport, Arc<tokio::sync::Notify>);
    impl Transport for Waiting {
        fn bind(&self, options: BindOptions) -> BoxFuture<'_, Result<Endpoint, StartError>> {
            Box::pin(async move {
                self.1.notified().await;
                self.0.bind(options).await
            })
        }
    }
    let (network, polled) = (MemoryNetwork::new(), Arc::default());
    let (woken, has_started) = mpsc::channel();
    let waker = Waker::from(Arc::new(Woken(woken)));
    let mut start = Box::pin(builder(&network, 1).transport(Waiting(network.port(1), Arc::clone(&polled))).start());
    assert!(start.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    polled.notify_one();
    // Wait until the node has started, and do not poll the future again.
    has_started.recv_timeout(Duration::from_secs(20)).expect("the node starts");
    drop(start);
    eventually(LONG, "the address of the dropped node", async || builder(&network, 1).start().await).await;
}

/// A transport that starts a local task from a task of `tokio::spawn`, and reports when that has run.
struct Spawning(MemoryTransport, tokio::sync::mpsc::Sender<()>);

impl Transport for Spawning {
    fn bind(&self, options: BindOptions) -> BoxFuture<'_, Result<Endpoint, StartError>> {
        let report = self.1.clone();
        tokio::spawn(async { drop(tokio::task::spawn_local(async move { report.send(()).await })) });
        self.0.bind(options)
    }
}

#[tokio::test]
async fn a_plug_in_can_start_a_local_task_from_any_of_its_tasks() {
    let (report, mut reports) = tokio::sync::mpsc::channel(1);
    let network = MemoryNetwork::new();
    let _cluster = alone(&network).transport(Spawning(network.port(1), report)).start().await.unwrap();
    assert_eq!(within("the local task", reports.recv()).await, Some(()));
}

/// A transport whose sockets panic when they send, once `is_armed` is true.
struct Panicking {
    transport: MemoryTransport,
    is_armed: Arc<AtomicBool>,
}

struct PanickingSocket(Box<dyn DatagramSocket>, Arc<AtomicBool>);

impl Transport for Panicking {
    fn bind(&self, options: BindOptions) -> BoxFuture<'_, Result<Endpoint, StartError>> {
        Box::pin(async move {
            let Endpoint { address, datagrams, streams, multicast } = self.transport.bind(options).await?;
            let datagrams = Box::new(PanickingSocket(datagrams, Arc::clone(&self.is_armed)));
            Ok(Endpoint { address, datagrams, streams, multicast })
        })
    }
}

impl DatagramSocket for PanickingSocket {
    fn poll_receive(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<(usize, SocketAddr)>> {
        self.0.poll_receive(cx, buffer)
    }

    fn try_send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        assert!(!self.1.load(Ordering::Relaxed), "the cable is cut");
        self.0.try_send(bytes, to)
    }
}

#[tokio::test]
async fn a_node_whose_transport_panics_says_that_it_has_stopped() {
    let is_armed = Arc::new(AtomicBool::new(false));
    let transport = Panicking { transport: MemoryNetwork::new().port(1), is_armed: Arc::clone(&is_armed) };
    let cluster = alone(&MemoryNetwork::new()).transport(transport).start().await.unwrap();
    leader(&cluster).await;
    is_armed.store(true, Ordering::Relaxed);
    within("the end of the node", cluster.stopped()).await;
    let status = cluster.status();
    assert!(matches!(status.stage, Stage::Stopped { .. }) && !status.ready && status.leader.is_none(), "{status:?}");
}
