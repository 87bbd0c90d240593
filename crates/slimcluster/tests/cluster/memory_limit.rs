//! Nodes whose memory limit is far below the size of this process.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use slimcluster::prelude::*;
use slimcluster::testing::TestCluster;
use slimcluster::{ClusterBuilder, MemoryNetwork, Refused, Status, WriteError};

use crate::common::{LONG, within};
use crate::memory_network::alone;

const TINY: u64 = 1 << 20;

async fn await_full(node: &Cluster, expected: bool) {
    let is_full = |status: &Status| status.problems.iter().any(|problem| problem.kind.name() == "memory_full");
    within("the problem", node.watch_status().wait_for(|status| is_full(status) == expected)).await.unwrap();
}

#[tokio::test]
async fn one_full_voter_stops_only_growth_on_all_nodes() {
    let is_small = Arc::new(AtomicBool::new(false));
    let asked = Arc::clone(&is_small);
    let settings = move |_, node: ClusterBuilder| {
        node.request_timeout(LONG).memory_limit(if asked.load(Ordering::Relaxed) { TINY } else { u64::MAX })
    };
    let mut test = TestCluster::start_with(3, settings, |_| async { Ok(()) }).await.unwrap();
    test.node(0).kv().put("kept", "12").await.unwrap();
    is_small.store(true, Ordering::Relaxed);
    test.restart(2).await.unwrap();
    test.ready().await.unwrap();
    for node in test.nodes() {
        await_full(node, true).await;
        let kv = node.kv();
        assert!(kv.get("kept").await.unwrap().is_some());
        for growth in [kv.put("new", ""), kv.put("kept", "123"), kv.delete("other").put("new", "1")] {
            let refused = growth.await;
            let Err(WriteError::Submit(SubmitError::NotCommitted(Refused::MemoryFull { reason }))) = refused else {
                panic!("{refused:?}")
            };
            assert!(reason.contains(test.node(2).node_name()), "{reason}");
        }
        kv.put("kept", "34").delete("other").await.unwrap();
        // Schedules write such keys.
        kv.put("slimcluster/run/clean", "").await.unwrap();
        drop(within("a lock", node.lock("lock").acquire()).await.unwrap());
        assert_eq!(node.why_not_ready(), None);
        assert!(node.members().iter().all(|member| member.tags.is_empty()));
    }
    is_small.store(false, Ordering::Relaxed);
    test.restart(2).await.unwrap();
    await_full(test.node(0), false).await;
    test.node(0).kv().put("new", "1").await.unwrap();
}

#[tokio::test]
async fn a_full_learner_stops_no_other_node() {
    let network = MemoryNetwork::new();
    let voter = alone(&network).start().await.unwrap();
    let learner = alone(&network).node_name("n2").transport(network.port(2)).consensus(Raft::nodes(1).never_votes());
    let learner = learner.memory_limit(TINY).start().await.unwrap();
    await_full(&learner, true).await;
    within("the learner", voter.watch_status().wait_for(|status| status.learners == ["n2"])).await.unwrap();
    // All tags travel together.
    learner.tag("seen", "yes").unwrap();
    within("its tags", voter.watch_status().wait_for(|_| !voter.members_with("seen", "yes").is_empty())).await.unwrap();
    assert!(learner.check_memory().is_err() && voter.check_memory().is_ok());
}
