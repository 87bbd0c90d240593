//! A node of another program stops only itself.

use serde::{Deserialize, Serialize};
use slimcluster::testing::TestCluster;
use slimcluster::{ApplyContext, Cluster, ProblemKind, Refused, StateMachine, Status, SubmitError};

use crate::common::{LONG, status};

#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl StateMachine for Count {
    type Command = ();
    type Reply = u64;

    fn apply(&mut self, _: &ApplyContext, (): ()) -> u64 {
        self.0 += 1;
        self.0
    }
}

async fn problem(node: &Cluster, kind: ProblemKind) -> String {
    let text = |status: &Status| status.problems.iter().find(|it| it.kind == kind).map(|it| it.text.clone());
    text(&status(node, kind.name(), |status| text(status).is_some()).await).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stray_voter_neither_blocks_commands_nor_sends_its_own() {
    let mut test =
        TestCluster::start_with(3, |_, node| node.request_timeout(LONG), |_| async { Ok(()) }).await.unwrap();
    let mut counts = Vec::new();
    for (node, name) in test.nodes().zip(["ours", "ours", "theirs"]) {
        let count = node.replicate::<Count>(name).await.unwrap();
        count.read(|_| ()).await.unwrap();
        counts.push(count);
    }
    let names: Vec<String> = test.nodes().map(|node| node.node_name().to_owned()).collect();
    let refused = counts[2].submit(()).await;
    assert!(matches!(refused, Err(SubmitError::NotCommitted(Refused::Unreadable { .. }))), "{refused:?}");
    assert!(problem(test.node(2), ProblemKind::OlderBuild).await.starts_with(&names[..2].join(", ")));

    let text = problem(test.node(0), ProblemKind::BuildsDiffer).await;
    assert!(text.starts_with(&format!("{} cannot apply the commands of \"ours\"", names[2])), "{text}");
    test.crash(2).await.unwrap();
    test.advance(LONG).await.unwrap();
    assert_eq!(counts[0].submit(()).await, Ok(1));
}
