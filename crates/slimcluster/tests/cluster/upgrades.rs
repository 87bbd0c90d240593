//! A changed build is deployed one node at a time, under load. Only requests that need the new build may fail.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::common::{leader, status, within};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use slimcluster::discovery::BoxFuture;
use slimcluster::prelude::*;
use slimcluster::{MemoryNetwork, Refused};
use tokio::task::JoinHandle;

/// The commands of one build.
trait Commands: Serialize + DeserializeOwned + Send + 'static {
    const VERSION: u32 = 1;

    /// A command that the old build can read.
    fn usual() -> Self;

    /// A command that only the new build can read.
    fn novel() -> Self {
        Self::usual()
    }

    fn since(&self) -> u32 {
        1
    }

    fn apply(self, counts: &mut BTreeMap<String, u64>, version: u32);
}

#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct Counts<C>(BTreeMap<String, u64>, std::marker::PhantomData<fn() -> C>);

impl<C> Default for Counts<C> {
    fn default() -> Self {
        Counts(BTreeMap::new(), std::marker::PhantomData)
    }
}

impl<C: Commands> StateMachine for Counts<C> {
    type Command = C;
    type Reply = ();
    const VERSION: u32 = C::VERSION;

    fn since(command: &C) -> u32 {
        command.since()
    }

    fn apply(&mut self, cx: &ApplyContext, command: C) {
        command.apply(&mut self.0, cx.version());
    }
}

fn add(counts: &mut BTreeMap<String, u64>, what: &str, count: u64) {
    *counts.entry(what.to_owned()).or_default() += count;
}

#[derive(Serialize, Deserialize)]
enum Old {
    Set { flag: String },
    Clear,
}

impl Commands for Old {
    fn usual() -> Self {
        Old::Set { flag: "dark".to_owned() }
    }

    fn apply(self, counts: &mut BTreeMap<String, u64>, _: u32) {
        match self {
            Old::Set { flag } => add(counts, &flag, 1),
            Old::Clear => counts.clear(),
        }
    }
}

/// With a new variant between the others.
#[derive(Serialize, Deserialize)]
enum NewVariant {
    Set { flag: String },
    Toggle(String),
    Clear,
}

impl Commands for NewVariant {
    fn usual() -> Self {
        NewVariant::Set { flag: "dark".to_owned() }
    }

    fn novel() -> Self {
        NewVariant::Toggle("dark".to_owned())
    }

    fn apply(self, counts: &mut BTreeMap<String, u64>, _: u32) {
        match self {
            NewVariant::Set { flag } => add(counts, &flag, 1),
            NewVariant::Toggle(flag) => add(counts, &flag, 1_000_000),
            NewVariant::Clear => counts.clear(),
        }
    }
}

/// With a new variant at the end, and a higher version.
#[derive(Serialize, Deserialize)]
enum NewVariantAndVersion {
    Set { flag: String },
    Clear,
    Toggle(String),
}

impl Commands for NewVariantAndVersion {
    const VERSION: u32 = 2;

    fn usual() -> Self {
        NewVariantAndVersion::Set { flag: "dark".to_owned() }
    }

    fn novel() -> Self {
        NewVariantAndVersion::Toggle("dark".to_owned())
    }

    fn apply(self, counts: &mut BTreeMap<String, u64>, _: u32) {
        match self {
            NewVariantAndVersion::Set { flag } => add(counts, &flag, 1),
            NewVariantAndVersion::Clear => counts.clear(),
            NewVariantAndVersion::Toggle(flag) => add(counts, &flag, 1_000_000),
        }
    }
}

/// With a new field, and another effect of the old command.
#[derive(Serialize, Deserialize)]
enum NewField {
    Set {
        flag: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    Clear,
}

impl Commands for NewField {
    const VERSION: u32 = 2;

    fn usual() -> Self {
        NewField::Set { flag: "dark".to_owned(), by: None }
    }

    fn novel() -> Self {
        NewField::Set { flag: "dark".to_owned(), by: Some("eve".to_owned()) }
    }

    fn since(&self) -> u32 {
        if let NewField::Set { by: Some(_), .. } = self { 2 } else { 1 }
    }

    fn apply(self, counts: &mut BTreeMap<String, u64>, version: u32) {
        match self {
            NewField::Set { flag, by } => {
                add(counts, &flag, if version >= 2 { 1_000 } else { 1 });
                by.into_iter().for_each(|by| add(counts, &by, 1));
            }
            NewField::Clear => counts.clear(),
        }
    }
}

type Submitted = BoxFuture<'static, Result<(), SubmitError>>;
type Submit = Box<dyn Fn() -> Submitted + Send + Sync>;

struct Node {
    cluster: Cluster,
    usual: Submit,
    novel: Submit,
    state: Box<dyn Fn() -> BoxFuture<'static, BTreeMap<String, u64>> + Send + Sync>,
    is_over: Arc<AtomicBool>,
    load: JoinHandle<u64>,
}

type Build = fn(Cluster) -> BoxFuture<'static, Node>;

/// Attaches the state machine, and submits usual commands until the node is stopped.
fn build<C: Commands>(cluster: Cluster) -> BoxFuture<'static, Node> {
    Box::pin(async move {
        let counts = cluster.replicate::<Counts<C>>("counts").await.unwrap();
        let (is_over, usual) = (Arc::new(AtomicBool::new(false)), counts.clone());
        let ends = Arc::clone(&is_over);
        let load = tokio::spawn(async move {
            let mut acknowledged = 0;
            while !ends.load(Ordering::Relaxed) {
                usual.submit(C::usual()).await.unwrap();
                acknowledged += 1;
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            acknowledged
        });
        let submit = |command: fn() -> C| -> Submit {
            let counts = counts.clone();
            Box::new(move || {
                let counts = counts.clone();
                Box::pin(async move { counts.submit(command()).await })
            })
        };
        Node {
            cluster,
            usual: submit(C::usual),
            novel: submit(C::novel),
            state: Box::new(move || {
                let counts = counts.clone();
                Box::pin(async move { counts.read(|counts| counts.0.clone()).await.unwrap() })
            }),
            is_over,
            load,
        }
    })
}

/// The new build has a second state machine.
fn build_with_another_machine(cluster: Cluster) -> BoxFuture<'static, Node> {
    Box::pin(async move {
        let more = cluster.replicate::<Counts<NewVariant>>("more").await.unwrap();
        let novel = move || -> Submitted {
            let more = more.clone();
            Box::pin(async move { more.submit(NewVariant::usual()).await })
        };
        Node { novel: Box::new(novel), ..build::<Old>(cluster).await }
    })
}

async fn start(network: &MemoryNetwork, data: &Path, port: u16, build: Build) -> Node {
    let name = format!("n{port}");
    let builder = Cluster::builder("test")
        .transport(network.port(port))
        .seeds(["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"])
        .membership(Swim::local())
        .consensus(Raft::nodes(3))
        .storage(Wal::at(data.join(&name)))
        .node_name(name)
        .handle_signals(false);
    build(builder.start().await.unwrap()).await
}

async fn stop(node: Node) -> u64 {
    node.is_over.store(true, Ordering::Relaxed);
    let acknowledged = node.load.await.unwrap();
    within("a shutdown", node.cluster.shutdown()).await;
    acknowledged
}

/// Starts three nodes with the old build, and then deploys the given builds on one node after the other.
async fn deploy(old: Build, settles: Duration, steps: &[(u16, Build)], new: Build) {
    let (network, data) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let (mut nodes, mut acknowledged) = (BTreeMap::new(), 0);
    for port in 1..=3 {
        nodes.insert(port, (start(&network, data.path(), port, old).await, old));
    }
    for (node, _) in nodes.values() {
        leader(&node.cluster).await;
    }
    tokio::time::sleep(settles).await;
    for (port, build) in steps {
        let (node, _) = nodes.remove(port).unwrap();
        acknowledged += stop(node).await;
        nodes.insert(*port, (start(&network, data.path(), *port, *build).await, *build));
        leader(&nodes[port].0.cluster).await;
        within("an old command", (nodes[port].0.usual)()).await.unwrap();
        let runs =
            |is_new: bool| nodes.iter().filter(move |(_, (_, build))| std::ptr::fn_addr_eq(*build, new) == is_new);
        let unable: Vec<String> = runs(false).map(|(port, _)| format!("n{port}")).collect();
        let expected = if unable.is_empty() { Ok(()) } else { Err(Refused::Unreadable { nodes: unable }.into()) };
        for (port, (node, _)) in runs(true) {
            let mut outcome = Err(SubmitError::NodeStopped);
            let settled = async {
                // After a rollback, it takes 10 s until the log says that a node lacks a state machine.
                while outcome != expected {
                    outcome = (node.novel)().await;
                    if let Err(SubmitError::NotCommitted(Refused::Unreadable { nodes })) = &mut outcome {
                        nodes.sort();
                    }
                    assert!(outcome.is_err() || expected.is_ok(), "accepted too early at n{port}");
                }
            };
            within(&format!("{expected:?} at n{port}"), settled).await;
        }
    }
    let mut states = Vec::new();
    for (node, _) in nodes.values() {
        node.is_over.store(true, Ordering::Relaxed);
    }
    for (node, _) in nodes.values_mut() {
        acknowledged += (&mut node.load).await.unwrap();
    }
    for (node, _) in nodes.values() {
        states.push(within("a read", (node.state)()).await);
    }
    assert!(states.iter().all(|state| *state == states[0]), "{states:?}");
    assert!(states[0]["dark"] >= acknowledged && acknowledged > 0, "{acknowledged} of {states:?}");
}

/// Node 1 goes back to the old build before the last node is upgraded.
fn with_a_rollback(old: Build, new: Build) -> [(u16, Build); 5] {
    [(1, new), (2, new), (1, old), (3, new), (1, new)]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_variant_is_refused_until_all_nodes_know_it() {
    let (old, new): (Build, Build) = (build::<Old>, build::<NewVariant>);
    deploy(old, Duration::ZERO, &with_a_rollback(old, new), new).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_variant_may_come_with_a_higher_version() {
    let (old, new): (Build, Build) = (build::<Old>, build::<NewVariantAndVersion>);
    deploy(old, Duration::ZERO, &with_a_rollback(old, new), new).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_field_and_a_new_effect_wait_for_the_last_node() {
    let (old, new): (Build, Build) = (build::<Old>, build::<NewField>);
    deploy(old, Duration::ZERO, &with_a_rollback(old, new), new).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_says_whether_one_can_go_back() {
    let (network, data) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let mut nodes = BTreeMap::new();
    for port in 1..=3 {
        nodes.insert(port, start(&network, data.path(), port, build::<Old>).await);
    }
    for (upgraded, versions, text) in [
        (None, [1, 1, 1], "version 1 is in force on all nodes"),
        (Some(1), [2, 1, 1], "version 1 is in force: you can still go back, until version 2 also runs on n2, n3"),
        (Some(2), [2, 2, 1], "version 1 is in force: you can still go back, until version 2 also runs on n3"),
        (Some(3), [2, 2, 2], "version 2 is in force on all nodes: you cannot go back to a lower version"),
    ] {
        if let Some(port) = upgraded {
            stop(nodes.remove(&port).unwrap()).await;
            nodes.insert(port, start(&network, data.path(), port, build::<NewField>).await);
        }
        for node in nodes.values() {
            let is_announced = |status: &Status| {
                let known = status.machines.iter().flat_map(|machine| &machine.nodes);
                status.ready && known.map(|node| node.version).eq(versions.map(Some))
            };
            let machine = status(&node.cluster, text, is_announced).await.machines.remove(0);
            assert_eq!((&*machine.name, &*machine.to_string()), ("counts", text));
        }
    }
    for node in nodes.values() {
        node.is_over.store(true, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_state_machine_waits_for_the_last_node() {
    let (old, new): (Build, Build) = (build::<Old>, build_with_another_machine);
    // A node has 10 s to attach its state machines at first.
    deploy(old, Duration::from_secs(12), &with_a_rollback(old, new), new).await;
}
