//! Nodes join, leave and are replaced while the cluster works.

use std::path::Path;
use std::time::Duration;

use slimcluster::prelude::*;
use slimcluster::{ClusterBuilder, MemoryNetwork, ProblemKind, Role, StaticMembers, TransferError};

use crate::common::{Command, Counter, patient, status, within};

type Node = (Cluster, Replicated<Counter>);

/// The nodes find each other through the first five ports.
fn builder(network: &MemoryNetwork, name: &str, port: u16) -> ClusterBuilder {
    Cluster::builder("changing")
        .node_name(name)
        .transport(network.port(port))
        .seeds((1..=5).map(|port| format!("127.0.0.1:{port}")))
        .membership(Swim::local())
        .handle_signals(false)
}

fn raft() -> Raft {
    Raft::nodes(3).replace_after(Duration::from_secs(1))
}

async fn start(builder: ClusterBuilder) -> Node {
    let cluster = builder.start().await.unwrap();
    let counter = cluster.replicate("counter").await.unwrap();
    (cluster, counter)
}

async fn founders(data: &Path) -> (MemoryNetwork, Vec<Node>) {
    let network = MemoryNetwork::new();
    let mut nodes = Vec::new();
    for port in 1..=3 {
        nodes.push(on_disk(&network, data, port).await);
    }
    voters(&nodes[0], &["n1", "n2", "n3"]).await;
    (network, nodes)
}

async fn on_disk(network: &MemoryNetwork, data: &Path, port: u16) -> Node {
    let name = format!("n{port}");
    start(builder(network, &name, port).consensus(raft()).storage(Wal::at(data.join(name)))).await
}

/// Waits until exactly these nodes vote, and no learner is left.
async fn voters((cluster, _): &Node, names: &[&str]) {
    let is_so = |status: &Status| {
        let mut voters: Vec<&str> = status.voters.iter().map(String::as_str).collect();
        voters.sort_unstable();
        voters == names && status.learners.is_empty() && status.ready
    };
    within(&format!("the voters {names:?}"), cluster.watch_status().wait_for(is_so)).await.unwrap();
}

/// Crashes one of three voters, and waits until the leader has told the witness. Before that, the leader counts on it.
async fn crash_noticed((victim, _): &Node, (witness, _): &Node) {
    status(witness, "three voters", |status| status.tolerates == Some(1)).await;
    within("a crash", victim.abort()).await;
    status(witness, "two voters", |status| status.tolerates == Some(0)).await;
}

async fn add((_, counter): &Node, sum: i64) {
    assert_eq!(within("a submit", counter.submit(Command::Add(1))).await.unwrap(), sum);
}

#[tokio::test]
async fn a_node_that_lost_its_disk_takes_the_place_of_its_old_self() {
    let data = tempfile::tempdir().unwrap();
    let (network, mut nodes) = founders(data.path()).await;
    for (sum, port) in (1..).zip([1, 2, 3]) {
        let at = usize::from(port) - 1;
        add(&nodes[(at + 1) % 3], 2 * sum - 1).await;
        let old = nodes[at].0.node_id();
        within("a crash", nodes[at].0.abort()).await;
        std::fs::remove_dir_all(data.path().join(format!("n{port}"))).unwrap();
        nodes[at] = on_disk(&network, data.path(), port).await;
        let is_replaced = |status: &Status| status.ready && status.role != Role::Learner && status.voters.len() == 3;
        within("a vote", nodes[at].0.watch_status().wait_for(is_replaced)).await.unwrap();
        assert_ne!(nodes[at].0.node_id(), old);
        let successor = nodes[at].0.node_id().to_string();
        let other = &nodes[(at + 1) % 3].0;
        // Until this node has applied the change, it removes the former one.
        let refused = within("a refusal", async {
            loop {
                if let Err(error) = other.remove(&format!("n{port}")).await {
                    return error.reason;
                }
            }
        })
        .await;
        assert!(refused.contains(&successor) && refused.contains("another"), "{refused}");
        add(&nodes[at], 2 * sum).await;
    }
}

#[tokio::test]
async fn two_nodes_join_and_two_founders_leave() {
    let data = tempfile::tempdir().unwrap();
    let (network, mut nodes) = founders(data.path()).await;
    add(&nodes[0], 1).await;
    for port in [4, 5] {
        nodes.push(on_disk(&network, data.path(), port).await);
        let joined = |status: &Status| status.ready && status.role == Role::Learner;
        within("a learner", nodes.last().unwrap().0.watch_status().wait_for(joined)).await.unwrap();
        add(nodes.last().unwrap(), i64::from(port) - 2).await;
    }
    within("a removal", nodes[4].0.remove("n1")).await.unwrap();
    within("the end of n1", nodes[0].0.stopped()).await;
    within("a leave", nodes[1].0.leave_cluster()).await.unwrap();
    voters(&nodes[2], &["n3", "n4", "n5"]).await;
    add(&nodes[3], 4).await;

    let error = nodes[2].0.remove("n1").await.unwrap_err().to_string();
    assert!(error.contains("no node is named \"n1\"") && error.contains("n3, n4, n5"), "{error}");
    within("a smaller cluster", nodes[3].0.set_voters(1)).await.unwrap();
    let is_one = |status: &Status| status.voters.len() == 1 && status.learners.len() == 2;
    within("one voter", nodes[2].0.watch_status().wait_for(is_one)).await.unwrap();
    let voter = nodes[2].0.status().voters[0].clone();
    let last = nodes.iter().find(|(cluster, _)| cluster.node_name() == voter).unwrap();
    assert!(within("a refusal", nodes[2].0.set_voters(100)).await.unwrap_err().reason.contains("at most 64"));
    add(last, 5).await;
}

/// As a deployment without stable names and disks rolls: each new copy starts before an old one stops.
#[tokio::test]
async fn copies_in_memory_are_replaced_one_by_one() {
    let network = MemoryNetwork::new();
    let copy = |name: String, port| start(builder(&network, &name, port).consensus(raft()).storage(Memory));
    let mut nodes = Vec::new();
    for port in 1..=3 {
        nodes.push(copy(format!("old-{port}"), port).await);
    }
    voters(&nodes[0], &["old-1", "old-2", "old-3"]).await;
    for (sum, port) in (1..).zip([4, 5, 1]) {
        add(&nodes[0], sum).await;
        nodes.push(copy(format!("new-{port}"), port).await);
        within("a ready copy", nodes[3].0.watch_status().wait_for(|status| status.ready)).await.unwrap();
        let (old, _) = nodes.remove(0);
        within("a shutdown", old.shutdown()).await;
    }
    voters(&nodes[0], &["new-1", "new-4", "new-5"]).await;
    add(&nodes[0], 4).await;

    within("crashes", async { tokio::join!(nodes[0].0.abort(), nodes[1].0.abort()) }).await;
    let knows_the_remedy =
        |status: &Status| status.waiting().is_some_and(|text| text.contains("restart this node too"));
    within("a remedy", nodes[2].0.watch_status().wait_for(knows_the_remedy)).await.unwrap();
}

#[tokio::test]
async fn a_node_leaves_only_if_the_others_can_go_on() {
    let data = tempfile::tempdir().unwrap();
    let (network, mut nodes) = founders(data.path()).await;
    crash_noticed(&nodes[2], &nodes[1]).await;
    let refused = within("a refusal", nodes[1].0.leave_cluster()).await.unwrap_err().to_string();
    assert!(refused.contains("n3 would be 1 of 2 voters"), "{refused}");
    add(&nodes[1], 1).await;

    nodes[2] = on_disk(&network, data.path(), 3).await;
    within("n3", nodes[2].0.watch_status().wait_for(|status| status.ready)).await.unwrap();
    let left = within("both", async { tokio::join!(nodes[0].0.leave_cluster(), nodes[1].0.leave_cluster()) }).await;
    assert_eq!(left, (Ok(()), Ok(())));
    voters(&nodes[2], &["n3"]).await;
    add(&nodes[2], 2).await;
}

#[tokio::test]
async fn a_node_in_a_third_zone_gets_a_vote() {
    let (data, network) = (tempfile::tempdir().unwrap(), MemoryNetwork::new());
    let in_zone = async |name: &str, port| {
        let builder = builder(&network, name, port).zone(&name[..1]).storage(Wal::at(data.path().join(name)));
        start(builder.consensus(Raft::nodes(3))).await
    };
    let mut nodes = Vec::new();
    for (name, port) in [("a1", 1), ("b1", 2), ("b2", 3)] {
        nodes.push(in_zone(name, port).await);
    }
    status(&nodes[0].0, "a critical zone", |status| status.critical_zones == Some(vec!["b".to_owned()])).await;
    let (joined, _counter) = in_zone("c1", 4).await;
    let spread = status(&joined, "no critical zone", |status| status.critical_zones == Some(Vec::new())).await;
    assert_eq!(spread.voters.iter().map(|name| &name[..1]).collect::<String>(), "abc");
    add(&nodes[0], 1).await;
}

/// Without SWIM, no gossip says that a node leaves.
#[tokio::test]
async fn a_static_member_leaves() {
    let (data, network) = (tempfile::tempdir().unwrap(), MemoryNetwork::new());
    let list = || StaticMembers::new((1..=4).map(|port| format!("127.0.0.1:{port}")));
    let mut nodes = Vec::new();
    for port in 1..=4 {
        let name = format!("n{port}");
        let storage = Wal::at(data.path().join(&name));
        let builder = builder(&network, &name, port).membership(list());
        nodes.push(start(builder.consensus(patient(Raft::nodes(4))).storage(storage)).await);
    }
    voters(&nodes[0], &["n1", "n2", "n3", "n4"]).await;
    // The leader must see a follower leave.
    let leads = |name| nodes[0].0.leader().is_some_and(|leader| leader.name == name);
    let (leaver, rest) = if leads("n4") { (2, ["n1", "n2", "n4"]) } else { (3, ["n1", "n2", "n3"]) };
    within("a leave", nodes[leaver].0.leave_cluster()).await.unwrap();
    voters(&nodes[0], &rest).await;
    // This command follows any entry that would let the node join again.
    add(&nodes[0], 1).await;
    let Status { voters, learners, .. } = nodes[0].0.status();
    assert_eq!((voters, learners), (rest.map(str::to_owned).to_vec(), Vec::new()));
}

#[tokio::test]
async fn the_last_voter_cannot_leave() {
    let network = MemoryNetwork::new();
    let node = start(builder(&network, "n1", 1).consensus(Raft::nodes(1)).storage(Memory)).await;
    voters(&node, &["n1"]).await;
    let error = within("a refusal", node.0.leave_cluster()).await.unwrap_err().to_string();
    assert!(error.contains("n1 is the last voter"), "{error}");
    let error = within("a refusal", node.0.remove("n1")).await.unwrap_err();
    assert!(error.reason.contains("n1 is the last voter"), "{error}");
    add(&node, 1).await;
}

#[tokio::test]
async fn the_leadership_moves_only_to_a_voter_that_answers_and_lease_reads_follow_it() {
    let network = MemoryNetwork::new();
    let node = |port, raft: Raft| builder(&network, &format!("n{port}"), port).consensus(raft).storage(Memory);
    for drift in [0.0, 0.51, f64::NAN] {
        let error = node(1, raft().leases(drift)).start().await.unwrap_err().to_string();
        assert!(error.contains(&format!("\"{drift}\"")), "{error}");
    }
    let mut nodes = Vec::new();
    for (port, raft) in (1..).zip([raft(), raft(), raft(), raft().never_votes()]) {
        nodes.push(start(node(port, raft.leases(0.1))).await);
    }
    for (cluster, _) in &nodes {
        crate::common::leader(cluster).await;
    }
    for (sum, at) in (1..).zip([0, 2, 1, 0]) {
        nodes[3].0.transfer_leadership(nodes[at].0.node_name()).await.unwrap();
        add(&nodes[at], sum).await;
        assert!(nodes[at].0.is_leader());
        for (_, counter) in &nodes {
            assert_eq!(counter.read_leased(|counter| counter.value).await, Ok(sum));
        }
    }
    // A leased read needs no other thread, but must still let other tasks run.
    let other = tokio::spawn(async {});
    for _ in 0..1_000 {
        nodes[0].1.read_leased(|_| ()).await.unwrap();
    }
    assert!(other.is_finished());
    nodes[2].0.abort().await;
    add(&nodes[0], 5).await;
    for wanted in ["n3", "n4"] {
        let result = nodes[1].0.transfer_leadership(wanted).await;
        assert!(matches!(&result, Err(TransferError::Refused { name, .. }) if name == wanted), "{result:?}");
    }
    add(&nodes[1], 6).await;
}

#[tokio::test]
async fn an_operator_names_the_voters() {
    let data = tempfile::tempdir().unwrap();
    let (network, mut nodes) = founders(data.path()).await;
    nodes.push(on_disk(&network, data.path(), 4).await);
    let fourth = &nodes[3].0;
    status(fourth, "a learner", |status| status.ready).await;
    for (sum, names) in (1..).zip([&["n4", "n2", "n1"][..], &["n3"]]) {
        within("the change", fourth.change_voters(names)).await.unwrap();
        let now =
            status(fourth, "the voters", |status| names.iter().all(|name| status.voters.contains(&name.to_string())))
                .await;
        assert_eq!(
            (now.voters.len(), now.learners.len(), now.voters_wanted),
            (names.len(), 4 - names.len(), names.len())
        );
        add(&nodes[0], sum).await;
    }
    assert!(fourth.change_voters(&["n3", "n9"]).await.unwrap_err().reason.contains("no node is named \"n9\""));
    assert!(fourth.change_voters(&[""; 0]).await.unwrap_err().reason.contains("at least one"));
}

#[tokio::test]
async fn the_only_voter_gives_its_vote_to_a_learner_before_it_stops() {
    let data = tempfile::tempdir().unwrap();
    let (_network, nodes) = founders(data.path()).await;
    status(&nodes[2].0, "a sound cluster", |status| status.tolerates == Some(1)).await;
    within("the change", nodes[2].0.change_voters(&["n3"])).await.unwrap();
    for (sum, (cluster, _)) in (1..).zip(nodes[1..].iter().rev()) {
        within("a stop", cluster.shutdown()).await;
        add(&nodes[0], sum).await;
    }
}

#[tokio::test]
async fn a_stopped_voter_is_a_problem_until_it_is_removed_and_then_no_member() {
    let data = tempfile::tempdir().unwrap();
    let (_network, nodes) = founders(data.path()).await;
    let kinds = |status: &Status| status.problems.iter().map(|problem| problem.kind).collect::<Vec<_>>();
    let first = &nodes[0].0;
    status(first, "health", |status| status.problems.is_empty() && status.tolerates == Some(1)).await;
    within("a stop", nodes[2].0.shutdown()).await;
    assert_eq!(kinds(&nodes[2].0.status()), [ProblemKind::Stopped]);
    let seen = status(first, "the problem", |status| kinds(status) == [ProblemKind::VoterStopped]).await;
    assert!(seen.tolerates == Some(0) && seen.problems[0].text.contains("n3"), "{seen:?}");
    within("a removal", first.remove("n3")).await.unwrap();
    let has_left = || first.members().iter().any(|member| member.name == "n3" && member.state == MemberState::Left);
    status(first, "the end of n3", |status| has_left() && kinds(status) == [ProblemKind::FewVoters]).await;
}
