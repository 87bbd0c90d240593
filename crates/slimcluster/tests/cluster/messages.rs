//! Messages and tags between nodes with real sockets.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use slimcluster::prelude::*;
use slimcluster::{Message, MessageError, Subscription, Unanswered};
use slimcluster_harness::free_port;
use tokio::sync::Notify;

use crate::common::{LONG, alive, leader, status, within};

const MIB: usize = 1 << 20;

/// Starts nodes, and waits until they know each other.
async fn nodes(count: usize, options: impl Fn(usize, ClusterBuilder) -> ClusterBuilder) -> Vec<Cluster> {
    // A port of a stopped node may go to a node of another test, which must not join.
    let cluster_id = format!("messages-{}", free_port());
    let mut nodes: Vec<Cluster> = Vec::new();
    for at in 0..count {
        let builder = Cluster::builder(&cluster_id).node_name(format!("n{at}")).handle_signals(false);
        let seed = nodes.first().map(|first| first.self_node().address.to_string());
        nodes.push(options(at, builder.transport(IpTransport::port(0)).seeds(seed)).start().await.unwrap());
    }
    for node in &nodes {
        alive(node, count).await;
    }
    nodes
}

async fn with_a_static_list() -> Vec<Cluster> {
    let ports = [free_port(), free_port(), free_port()];
    let list = StaticMembers::new(ports.map(|port| format!("127.0.0.1:{port}")));
    nodes(3, |at, builder| builder.transport(IpTransport::port(ports[at])).membership(list.clone())).await
}

async fn next(subscription: &mut Subscription) -> Option<Message> {
    within("a message", subscription.next()).await
}

async fn next_heard(subscription: &mut Subscription) -> Bytes {
    loop {
        if let Message::Heard { bytes, .. } = next(subscription).await.unwrap() {
            return bytes;
        }
    }
}

#[tokio::test]
async fn messages_arrive_in_order_and_the_end_of_their_sender_is_reported() {
    for nodes in [nodes(3, |_, builder| builder).await, with_a_static_list().await] {
        let [mut own, mut first, mut second] = [0, 1, 2].map(|at| nodes[at].subscribe("news").unwrap());
        let (from, large) = (nodes[0].node_id(), (0..MIB).map(|at| (at % 251) as u8).collect::<Bytes>());
        nodes[0].send(&nodes[1].self_node(), "news", "for one").unwrap();
        nodes[0].broadcast("another topic", "ignored").unwrap();
        nodes[0].broadcast("news", large.clone()).unwrap();
        nodes[0].broadcast("news", "").unwrap();
        assert_eq!(next_heard(&mut first).await, "for one");
        for subscription in [&mut first, &mut second] {
            assert!(next_heard(subscription).await == large);
            assert_eq!(next(subscription).await, Some(Message::Heard { from, bytes: Bytes::new() }));
        }
        nodes[0].abort().await;
        assert_eq!(next(&mut first).await, Some(Message::Missed { from }));
        while let Some(message) = next(&mut own).await {
            assert!(matches!(message, Message::Missed { .. }), "a node does not hear itself");
        }
    }
}

#[tokio::test]
async fn a_request_gets_its_answer_or_the_reason() {
    let nodes = nodes(2, |_, builder| builder).await;
    let late = Arc::new(Notify::new());
    let waited = Arc::clone(&late);
    let handler = move |_, bytes: Bytes| {
        let waited = Arc::clone(&waited);
        async move {
            match &bytes[..] {
                b"panic" => panic!("as the test wants"),
                b"late" => waited.notified().await,
                _ => {}
            }
            bytes.repeat(2)
        }
    };
    nodes[1].answer("twice", handler.clone()).unwrap();
    assert!(matches!(nodes[1].answer("twice", handler), Err(MessageError::InUse { .. })));
    let member = nodes[1].node_id();
    for (topic, bytes, timeout, reason) in [
        ("other", Bytes::new(), LONG, Unanswered::NoHandler),
        ("twice", "panic".into(), LONG, Unanswered::Panicked),
        ("twice", vec![0; MIB].into(), LONG, Unanswered::TooLarge),
        ("twice", "late".into(), Duration::from_millis(50), Unanswered::Timeout),
    ] {
        let error = MessageError::Unanswered { member: "n1".to_owned(), topic: topic.to_owned(), reason };
        assert_eq!(nodes[0].request(member, topic, bytes, timeout).await, Err(error));
    }
    late.notify_one();
    let until_it_is_counted = async {
        while !nodes[0].dropped().contains(&("an answer after its deadline".to_owned(), 1)) {
            assert_eq!(nodes[0].request(member, "twice", "a", Duration::MAX).await.unwrap(), "aa");
        }
    };
    within("the late answer", until_it_is_counted).await;
    assert_eq!(nodes[1].request(member, "twice", "own", LONG).await.unwrap(), "ownown");
}

#[tokio::test]
async fn bad_input_is_refused_with_its_limit() {
    let node = &nodes(1, |_, builder| builder).await[0];
    let problem = |result: Result<(), MessageError>| result.unwrap_err().to_string();
    assert!(problem(node.broadcast("", "")).contains("1 to 64 bytes"));
    assert!(problem(node.subscribe(&"t".repeat(65)).map(drop)).contains("1 to 64 bytes"));
    assert!(problem(node.broadcast("t", vec![0; MIB + 1])).contains("at most 1048576"));
    assert!(problem(node.send(NodeId(7), "t", "")).contains("no living member"));
    assert!(node.tag("t", &"v".repeat(255)).unwrap_err().to_string().contains("256 are the most"));
}

#[tokio::test]
async fn tags_are_known_from_the_start_and_can_change() {
    let tagged = nodes(3, |at, builder| builder.tag("zone", ["a", "b", "a"][at])).await;
    let names = |node: &Cluster, zone| -> String {
        node.members_with("zone", zone).into_iter().map(|member| member.name).collect()
    };
    assert_eq!(names(&tagged[1], "a"), "n0n2");
    for nodes in [tagged, with_a_static_list().await] {
        nodes[2].tag("zone", "c").unwrap();
        status(&nodes[0], "the new tag", |_| names(&nodes[0], "c") == "n2").await;
    }
}

#[tokio::test]
async fn a_member_that_has_stopped_for_a_restart_is_not_found_by_its_tag() {
    let data = tempfile::tempdir().unwrap();
    let nodes = nodes(3, |at, builder| {
        builder.tag("zone", "a").consensus(Raft::nodes(3)).storage(Wal::at(data.path().join(at.to_string())))
    })
    .await;
    nodes[2].shutdown().await;
    status(&nodes[0], "the news", |_| nodes[0].members().iter().any(|member| member.restarting)).await;
    assert_eq!(nodes[0].members_with("zone", "a").len(), 2);
}

#[tokio::test]
async fn a_flood_loses_its_oldest_messages_and_commands_go_on() {
    let nodes = nodes(3, |_, builder| builder.consensus(Raft::nodes(3)).storage(Memory)).await;
    for node in &nodes {
        leader(node).await;
    }
    let [mut unread, mut end] = ["flood", "end"].map(|topic| nodes[1].subscribe(topic).unwrap());
    let large = Bytes::from(vec![0; MIB]);
    (0..30).for_each(|_| nodes[0].broadcast("flood", large.clone()).unwrap());
    nodes[0].broadcast("end", "").unwrap();
    nodes[0].kv().put("key", vec![0; 200_000]).await.unwrap();
    next_heard(&mut end).await;
    while next(&mut unread).await != Some(Message::Missed { from: nodes[0].node_id() }) {}
}

#[tokio::test]
async fn of_fifty_nodes_ten_are_killed_and_all_others_hear_a_broadcast() {
    let nodes = nodes(50, |_, builder| builder).await;
    let (killed, living) = nodes.split_at(10);
    for node in killed {
        node.abort().await;
    }
    let subscriptions: Vec<_> = living[1..].iter().map(|node| node.subscribe("news").unwrap()).collect();
    living[0].broadcast("news", "ten are gone").unwrap();
    for mut subscription in subscriptions {
        assert_eq!(next_heard(&mut subscription).await, "ten are gone");
    }
    for node in living {
        let present = || node.members().into_iter().filter(Member::is_present).count();
        status(node, "ten deaths", |_| present() == 40).await;
    }
}
