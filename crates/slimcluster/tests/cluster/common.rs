//! A small state machine, nodes that replicate it, and waiting with a time limit.

use std::future::Future;
use std::time::Duration;

use bytes::BytesMut;
use serde::{Deserialize, Serialize};
use slimcluster::prelude::*;
use slimcluster::testing::TestCluster;
use slimcluster::{ClusterBuilder, Events, Leader, Problem, ProblemKind, StatusWatch};
use slimcluster_core::io::Meta;
use slimcluster_core::wire::message::{Hello, PeerMessage};
use slimcluster_core::wire::{Codec, encode_peer_message, put_frame};
use slimcluster_core::{Generation, LogId, Nonce};

#[derive(Default, Serialize, Deserialize)]
pub struct Counter {
    pub value: i64,
}

#[derive(Serialize, Deserialize)]
pub enum Command {
    Add(i64),
    Reset,
}

impl StateMachine for Counter {
    type Command = Command;
    type Reply = i64;

    fn apply(&mut self, _: &ApplyContext, command: Command) -> i64 {
        match command {
            Command::Add(n) => self.value += n,
            Command::Reset => self.value = 0,
        }
        self.value
    }
}

/// Only a hang takes longer.
pub const LONG: Duration = Duration::from_secs(30);

/// Raft for tests that count on their leader. On a busy machine, a pause can take more than the default
/// election timeout of 200 to 400 ms.
pub fn patient(raft: Raft) -> Raft {
    raft.election_timeout(Duration::from_millis(1_500)..Duration::from_millis(2_500))
}

pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(LONG, future).await {
        Ok(value) => value,
        Err(_) => panic!("nothing within {LONG:?}: {what}"),
    }
}

pub async fn status(cluster: &Cluster, what: &str, condition: impl FnMut(&Status) -> bool) -> Status {
    let mut watch: StatusWatch = cluster.watch_status();
    match tokio::time::timeout(LONG, watch.wait_for(condition)).await {
        Ok(Some(status)) => status,
        Ok(None) => panic!("{} stopped while waiting for {what}", cluster.node_name()),
        Err(_) => {
            panic!("{}: nothing within {LONG:?}: {what}; it stands at {:?}", cluster.node_name(), cluster.status())
        }
    }
}

pub async fn leader(cluster: &Cluster) -> Leader {
    let status = status(cluster, "a leader", |status| status.leader.is_some() && status.ready).await;
    status.leader.expect("just seen")
}

/// Waits until `count` members are alive, including the node itself.
pub async fn alive(cluster: &Cluster, count: usize) {
    let seen = cluster.clone();
    let enough =
        move |_: &Status| seen.members().iter().filter(|member| member.state == MemberState::Alive).count() == count;
    status(cluster, &format!("{count} members alive"), enough).await;
}

/// Waits for the first event for which `pick` returns a value.
pub async fn event<T>(events: &mut Events, what: &str, pick: impl Fn(EventKind) -> Option<T>) -> T {
    within(what, async {
        loop {
            let event = events.next().await.expect("the node runs");
            if let Some(picked) = pick(event.kind) {
                return picked;
            }
        }
    })
    .await
}

/// Starts nodes that all replicate one state machine.
pub async fn start<S: StateMachine>(
    builders: impl IntoIterator<Item = ClusterBuilder>,
) -> Vec<(Cluster, Replicated<S>)> {
    let mut nodes = Vec::new();
    for builder in builders {
        let cluster = builder.start().await.unwrap();
        let machine = cluster.replicate("machine").await.unwrap();
        nodes.push((cluster, machine));
    }
    nodes
}

/// Three nodes that replicate one state machine.
pub async fn three<S: StateMachine>() -> TestCluster<Replicated<S>> {
    TestCluster::start(3, |cluster| async move { Ok(cluster.replicate("machine").await?) }).await.unwrap()
}

/// Like [`three`], for tests that count on their leader.
pub async fn three_patient<S: StateMachine>() -> TestCluster<Replicated<S>> {
    let attach = |cluster: Cluster| async move { Ok(cluster.replicate("machine").await?) };
    TestCluster::start_with(3, |_, node| node.consensus(patient(Raft::nodes(3))), attach).await.unwrap()
}

/// The greeting of a node without a key, as it begins a stream.
pub fn greeting(cluster_id: &str) -> Vec<u8> {
    let hello = Hello {
        cluster_id: cluster_id.to_owned(),
        uuid: None,
        from: NodeId(7),
        to: None,
        name: "mallory".to_owned(),
        address: ([127, 0, 0, 1], 7_000).into(),
        generation: Generation(1),
        nonce: Nonce(1),
        last: LogId::default(),
        format_max: Some(slimcluster_core::log::format::FORMAT_MAX),
        protocol: slimcluster_core::wire::message::PROTOCOL,
        meta: Meta::default(),
        bootstrap: None,
    };
    let mut bytes = BytesMut::new();
    let frames = encode_peer_message(Codec::Protobuf, &PeerMessage::Hello(Box::new(hello)));
    frames.iter().for_each(|frame| put_frame(&mut bytes, frame));
    bytes.to_vec()
}

/// The texts of the node's problems of this kind.
pub fn problems(cluster: &Cluster, kind: ProblemKind) -> Vec<String> {
    cluster.status().problems.into_iter().filter(|problem| problem.kind == kind).map(|problem| problem.text).collect()
}

/// Waits for a problem of this kind, and returns its text.
pub async fn problem(cluster: &Cluster, kind: ProblemKind) -> String {
    let is_it = |problem: &&Problem| problem.kind == kind;
    let status = status(cluster, kind.name(), |status| status.problems.iter().any(|it| is_it(&it))).await;
    status.problems.iter().find(is_it).expect("just seen").text.clone()
}
