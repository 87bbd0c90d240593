//! Lists of commands, and more commands than a cluster can take.

use serde::{Deserialize, Serialize};
use slimcluster::prelude::*;
use slimcluster::{MemoryNetwork, Refused};
use tokio::task::JoinSet;

use crate::common::{Command, Counter, start, three, within};
use crate::memory_network::alone;

/// Remembers the length of each text.
#[derive(Default, Serialize, Deserialize)]
struct Lengths(Vec<usize>);

impl StateMachine for Lengths {
    type Command = String;
    type Reply = usize;

    fn apply(&mut self, _: &ApplyContext, text: String) -> usize {
        self.0.push(text.len());
        self.0.len()
    }
}

#[tokio::test]
async fn a_long_list_is_applied_in_its_order_from_every_node() {
    let nodes = three::<Counter>().await;
    for counter in nodes.iter() {
        within("a reset", counter.submit(Command::Reset)).await.unwrap();
        let replies = within("a list", counter.submit_all((1..=10_000).map(Command::Add))).await;
        assert_eq!(replies, (1..=10_000).map(|n| Ok(n * (n + 1) / 2)).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn a_refused_command_leaves_the_rest_of_its_list_alone() {
    let (_cluster, lengths) = start::<Lengths>([alone(&MemoryNetwork::new())]).await.remove(0);
    let list = [2 << 20, 1, 400 << 10, 400 << 10, 2 << 20, 1 << 20, 0, 2 << 20];
    let results = within("a list", lengths.submit_all(list.map(|length| "x".repeat(length)))).await;
    let replies = results.into_iter().map(|result| match result {
        Err(SubmitError::NotCommitted(Refused::TooLarge { .. })) => None,
        result => Some(result.unwrap()),
    });
    assert_eq!(replies.collect::<Vec<_>>(), [None, Some(1), Some(2), Some(3), None, Some(4), Some(5), None]);
    assert_eq!(lengths.read_local(|lengths| lengths.0.clone()).unwrap(), [1, 400 << 10, 400 << 10, 1 << 20, 0]);
    assert_eq!(lengths.submit_all([]).await, []);
}

#[tokio::test]
async fn no_part_of_a_list_is_sent_after_the_loss_of_the_majority() {
    let mut nodes = three::<Counter>().await;
    let leader = nodes.ready().await.unwrap();
    let counter = nodes[leader].clone();
    within("a submit", counter.submit(Command::Add(1))).await.unwrap();
    for follower in (0..3).filter(|node| *node != leader) {
        nodes.crash(follower).await.unwrap();
    }
    let results = within("a list", counter.submit_all((0..5_000).map(Command::Add))).await;
    let (first, rest) = results.split_at(4_096);
    assert!(first.iter().all(Result::is_err));
    assert_eq!(rest, vec![Err(SubmitError::NotCommitted(Refused::AfterFailure)); 904]);
}

#[tokio::test]
async fn no_part_of_a_list_is_sent_after_a_refused_part() {
    let (cluster, counter) = start::<Counter>([alone(&MemoryNetwork::new())]).await.remove(0);
    within("a submit", counter.submit(Command::Reset)).await.unwrap();
    within("a shutdown", cluster.shutdown()).await;
    let results = counter.submit_all((0..4_097).map(Command::Add)).await;
    assert_eq!(results[4_095..], [Refused::ShuttingDown, Refused::AfterFailure].map(|refused| Err(refused.into())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_command_of_a_flood_is_applied_once_or_refused() {
    let nodes = three::<Counter>().await;
    within("a submit", nodes[0].submit(Command::Reset)).await.unwrap();
    let mut callers = JoinSet::new();
    for counter in nodes.iter().cycle().take(90_000) {
        let counter = counter.clone();
        callers.spawn(async move {
            let mut result = counter.submit(Command::Add(1)).await;
            while let Err(SubmitError::Unknown { id }) = result {
                result = counter.resubmit(id).await;
            }
            result
        });
    }
    let results = within("all outcomes", callers.join_all()).await.into_iter();
    let mut replies: Vec<i64> =
        results.filter(|result| !matches!(result, Err(SubmitError::NotCommitted(_)))).map(Result::unwrap).collect();
    replies.sort_unstable();
    let value = within("a read", nodes[1].read(|counter| counter.value)).await.unwrap();
    assert!(value > 0 && replies.into_iter().eq(1..=value));
}
