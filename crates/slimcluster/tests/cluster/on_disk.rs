//! The handle of a state machine on disk: the builds of the nodes, problems, fences and the time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use slimcluster::disk::OnDisk;
use slimcluster::testing::TestCluster;
use slimcluster::{Cluster, ProblemKind, Refused, Status};

use crate::archives::memos::Memos;
use crate::archives::notes::Notes;
use crate::common::{LONG, status, within};

const ADD: &str = "\u{1}add";

async fn start(count: usize) -> TestCluster<OnDisk<Notes>> {
    let attach = |node: Cluster| async move { Ok(node.replicate_on_disk("notes", Notes::default()).await?) };
    let nodes = TestCluster::start_with(count, |_, node| node.request_timeout(LONG), attach).await.unwrap();
    for notes in nodes.iter() {
        notes.latest().await.unwrap();
    }
    nodes
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_lacks_a_variant_until_the_log_says_that_it_has_it() {
    let mut nodes = start(3).await;
    let names: Vec<String> = nodes.nodes().map(|node| node.node_name().to_owned()).collect();
    nodes.cut(0).unwrap();
    let memos = nodes.node(0).replicate_on_disk("memos", Memos::default()).await.unwrap();
    assert_eq!(slimcluster::internal::nodes_without(&memos, ADD), names[..1]);
    nodes.heal();
    memos.latest().await.unwrap();
    assert_eq!(slimcluster::internal::nodes_without(&memos, ADD), names[1..]);

    nodes.node(1).replicate_on_disk("memos", Memos::default()).await.unwrap().latest().await.unwrap();
    nodes.node(2).replicate_on_disk("memos", Notes::default()).await.unwrap().latest().await.unwrap();
    memos.latest().await.unwrap();
    assert_eq!(slimcluster::internal::nodes_without(&memos, ADD), names[2..]);
    assert_eq!(slimcluster::internal::nodes_without(&memos, "other"), names);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_has_one_problem_of_each_kind_and_its_node_stays_ready() {
    let nodes = start(1).await;
    for (kind, text, expected) in [
        (ProblemKind::SlowStatement, Some("slow"), &["slow"][..]),
        (ProblemKind::Migration, Some("first"), &["first", "slow"]),
        (ProblemKind::Migration, Some("second"), &["second", "slow"]),
        (ProblemKind::SlowStatement, None, &["second"]),
        (ProblemKind::Migration, None, &[]),
    ] {
        nodes[0].report_problem(kind, text.map(str::to_owned));
        let mut watch = nodes.node(0).watch_status();
        let shown = watch.wait_for(|status| status.problems.iter().map(|problem| &problem.text).eq(expected));
        within("the problems", shown).await.unwrap();
        assert_eq!(nodes.node(0).why_not_ready(), None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handle_has_the_fence_of_its_hold_and_the_time_of_its_node() {
    let mut nodes = start(1).await;
    assert_eq!((nodes[0].fence(), nodes.node(0).request_timeout()), (Ok(None), LONG));
    let guard = nodes.node(0).lock("x").acquire().await.unwrap();
    let fenced = nodes[0].fenced(&guard);
    assert!(matches!(fenced.fence(), Ok(Some(_))));
    guard.release().await.unwrap();
    assert_eq!(fenced.fence(), Err(Refused::Lost));

    let (before, day) = (fenced.cluster().wall_time(), Duration::from_secs(86_400));
    nodes.advance(day).await.unwrap();
    assert!(fenced.cluster().wall_time() >= before + day);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_hands_over_if_its_machine_is_full_although_its_log_has_room() {
    let attach = |node: Cluster| async move {
        let notes = Notes::default();
        Ok((Arc::clone(&notes.is_full), node.replicate_on_disk("notes", notes).await?))
    };
    let nodes = TestCluster::start_with(3, |_, node| node.request_timeout(LONG), attach).await.unwrap();
    for (_, notes) in nodes.iter() {
        notes.latest().await.unwrap();
    }
    let leader = nodes.ready().await.unwrap();
    let other = (leader + 1) % 3;
    nodes[leader].0.store(true, Ordering::Relaxed);
    assert_eq!(nodes[other].1.submit("text".to_owned()).await, Ok(1));
    status(nodes.node(leader), "another leader", |status| status.leader.as_ref().is_some_and(|it| !it.is_self)).await;

    let is_reported = |status: &Status| status.problems.iter().any(|problem| problem.kind == ProblemKind::VoterUnfit);
    status(nodes.node(other), "an unfit voter", is_reported).await;
    nodes[leader].0.store(false, Ordering::Relaxed);
    status(nodes.node(other), "the end of the problem", |status| !is_reported(status)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_that_hangs_in_a_command_is_a_problem() {
    let nodes = start(1).await;
    let texts = Arc::clone(nodes[0].latest().await.unwrap());
    let (locked, is_locked) = tokio::sync::oneshot::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    std::thread::spawn(move || {
        let _reading = texts.read();
        locked.send(()).unwrap();
        released.recv()
    });
    is_locked.await.unwrap();
    let is_slow = |status: &Status| status.problems.iter().any(|problem| problem.kind == ProblemKind::SlowApply);
    let watch = async {
        status(nodes.node(0), "a slow machine", is_slow).await;
        drop(release);
    };
    assert_eq!(tokio::join!(nodes[0].submit("text".to_owned()), watch).0, Ok(1));
    status(nodes.node(0), "the end of the problem", |status| !is_slow(status)).await;
}
