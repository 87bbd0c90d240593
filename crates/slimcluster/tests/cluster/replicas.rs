//! The nodes compare their states in memory.

use std::collections::{HashMap, HashSet};

use serde::{Deserialize, Serialize};
use slimcluster::ProblemKind::ReplicasDiffer;
use slimcluster::prelude::*;
use slimcluster::testing::TestCluster;
use slimcluster_harness::eventually;

use crate::common::{LONG, problem, problems, three};

#[derive(Default, Serialize, Deserialize)]
struct Notes {
    by_number: HashMap<u32, String>,
    numbers: HashSet<u32>,
    /// A test sets this on one node, whose `apply` then differs.
    #[serde(skip)]
    is_odd: std::sync::atomic::AtomicBool,
}

impl StateMachine for Notes {
    type Command = (u32, String);
    type Reply = ();
    const INLINE: bool = true;

    fn apply(&mut self, _: &ApplyContext, (number, text): (u32, String)) {
        self.by_number.insert(number, text);
        self.numbers.insert(number + u32::from(*self.is_odd.get_mut()));
    }
}

async fn with_an_odd_node(notes: u32, bytes: usize) -> TestCluster<Replicated<Notes>> {
    let test = three::<Notes>().await;
    for number in 0..notes {
        test[0].submit((2 * number, "x".repeat(bytes))).await.unwrap();
    }
    test[2].read(|notes| notes.is_odd.store(true, std::sync::atomic::Ordering::Relaxed)).await.unwrap();
    test[0].submit((1_000, String::new())).await.unwrap();
    test
}

const SEEN_BY_N0: &str =
    "the state of \"machine\" differs from that on n2, and equals that on n1, so n2 is the odd node";

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_cluster_names_its_odd_node_until_that_is_repaired() {
    let mut test = with_an_odd_node(50, 1).await;
    eventually(LONG, "the odd node", async || problems(test.node(0), ReplicasDiffer) == [SEEN_BY_N0]).await;
    let is_alone =
        async || problems(test.node(2), ReplicasDiffer).concat().ends_with("n0, n1, and equals that on no other node");
    eventually(LONG, "the view of the odd node", is_alone).await;
    assert_eq!(test.node(2).why_not_ready(), None, "a difference is only reported");

    // The log still has all commands, so a restart repairs this node.
    test.restart(2).await.unwrap();
    eventually(LONG, "equal states", async || test.nodes().all(|node| problems(node, ReplicasDiffer).is_empty())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_difference_is_found_while_commands_never_pause() {
    let test = with_an_odd_node(1, 1).await;
    let load = async {
        for number in 0..u32::MAX {
            test[1].submit((number % 100, number.to_string())).await.unwrap();
        }
    };
    tokio::select! {
        () = load => unreachable!(),
        text = problem(test.node(0), ReplicasDiffer) => assert!(text.contains("from that on n2, and"), "{text}"),
    }
}

#[cfg(feature = "http")]
#[tokio::test(flavor = "multi_thread")]
async fn a_large_state_is_compared_on_request() {
    let test = with_an_odd_node(5, 900_000).await;
    let answer = crate::archives::services::call(test.node(0), "POST", "/admin/compare", String::new()).await;
    let expected = serde_json::json!({
        "node": "n0",
        "states": [
            {
                "machine": "machine", "equal": ["n1"], "differing": ["n2"],
                "other_build": [], "not_compared": [], "cannot_be_compared": [],
            },
        ],
    });
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&answer).unwrap(), expected);
    eventually(LONG, "the problem", async || problems(test.node(0), ReplicasDiffer) == [SEEN_BY_N0]).await;

    test.node(1).abort().await;
    let answer = crate::archives::services::call(test.node(0), "POST", "/admin/compare", String::new()).await;
    let answer = serde_json::from_slice::<serde_json::Value>(&answer).unwrap();
    assert_eq!(answer["states"][0]["not_compared"], serde_json::json!(["n1"]));
}

/// The next build of [`Notes`]. It has a new field, but the same version.
#[cfg(feature = "http")]
#[derive(Default, Serialize, Deserialize)]
struct NewNotes {
    #[serde(flatten)]
    notes: Notes,
    #[serde(default)]
    title: String,
}

#[cfg(feature = "http")]
impl StateMachine for NewNotes {
    type Command = (u32, String);
    type Reply = ();

    fn apply(&mut self, cx: &ApplyContext, command: (u32, String)) {
        self.notes.apply(cx, command);
    }
}

#[cfg(feature = "http")]
#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_raises_no_false_alarm() {
    let setup = |cluster: Cluster| async move {
        match cluster.node_name() {
            "n2" => drop(cluster.replicate::<NewNotes>("notes").await?),
            _ => drop(cluster.replicate::<Notes>("notes").await?),
        }
        Ok(())
    };
    let test = TestCluster::start(3, setup).await.unwrap();
    let notes = test.node(0).replicate::<Notes>("notes").await.unwrap();
    assert!(notes.submit_all((0..50).map(|number| (number, String::new()))).await.iter().all(Result::is_ok));
    let answer = crate::archives::services::call(test.node(0), "POST", "/admin/compare", String::new()).await;
    let state = serde_json::from_slice::<serde_json::Value>(&answer).unwrap()["states"][0].take();
    assert_eq!([&state["equal"][0], &state["other_build"][0]], ["n1", "n2"], "{state}");
    assert!(test.nodes().all(|node| problems(node, ReplicasDiffer).is_empty()));
}
