//! How long a writer waits for others.

use std::pin::pin;
use std::time::Duration;

use slimcluster_core::health::SqlWrites;
use slimcluster_pages::{Intent, Kind, LockTimes, PageError};
use tempfile::TempDir;

use crate::node::{HOLD_MAX, Node, lock, poll, run, step, times, write};

fn cluster(count: u64) -> (Vec<Node>, Vec<TempDir>) {
    let open = |writer| {
        let (mut node, folder) = (Node::new(writer), TempDir::new().unwrap());
        node.open(folder.path()).unwrap();
        (node, folder)
    };
    (1..=count).map(open).unzip()
}

/// The time of one commit on the first node, rounded down to 100 ms.
fn time_of_a_commit(nodes: &mut [Node]) -> Duration {
    let (began, connection) = (nodes[0].now(), nodes[0].connect());
    run(nodes, write(connection, 0, b"row")).unwrap();
    Duration::from_millis(nodes[0].now().since(began).as_millis() as u64 / 100 * 100)
}

#[test]
fn an_idle_transaction_holds_up_another_node_for_hold_max() {
    let (mut nodes, _folders) = cluster(2);
    let mut idle = nodes[1].connect();
    run(&mut nodes, lock(&mut idle)).unwrap();
    assert_eq!(time_of_a_commit(&mut nodes), HOLD_MAX);
    assert_eq!(run(&mut nodes, idle.commit(Kind::Ordinary)), Err(PageError::TooSlow(HOLD_MAX)));
}

#[test]
fn hold_max_counts_from_the_grant_if_others_already_wait() {
    let (mut nodes, _folders) = cluster(1);
    let (mut first, mut second) = (nodes[0].connect(), nodes[0].connect());
    let (mut first, mut second) = (pin!(lock(&mut first)), pin!(lock(&mut second)));
    assert!(poll(first.as_mut()).is_pending() && poll(second.as_mut()).is_pending());
    step(&mut nodes);
    nodes[0].pass(HOLD_MAX);
    nodes[0].pages.poll_timeout();
    assert_eq!(run(&mut nodes, first), Err(PageError::TooSlow(HOLD_MAX)));
    assert_eq!(run(&mut nodes, second), Ok(()));
}

#[test]
fn a_dead_holder_and_all_dead_waiters_cost_one_second_together() {
    let (mut nodes, _folders) = cluster(4);
    let mut dead: Vec<_> = nodes[1..].iter().map(Node::connect).collect();
    for connection in &mut dead {
        assert!(poll(pin!(lock(connection))).is_pending());
    }
    step(&mut nodes);
    let living = &mut nodes[..1];
    assert_eq!(time_of_a_commit(living), Duration::from_secs(1));
    assert_eq!(time_of_a_commit(living), Duration::ZERO);
}

#[test]
fn a_slow_node_refuses_writes_only_while_others_write() {
    let (mut nodes, _folders) = cluster(2);
    let writes = |nodes: &mut [Node]| {
        let connection = nodes[1].connect();
        let result = run(nodes, write(connection, 0, b"slow"));
        assert_eq!(nodes[1].pages.figures().is_refusing, result.is_err());
        result.inspect_err(|error| assert_eq!(*error, PageError::slow_copy())).is_ok()
    };
    nodes[1].pages.allow(SqlWrites::Uncontested);
    assert!(writes(&mut nodes), "no other node writes");
    assert_eq!(time_of_a_commit(&mut nodes), Duration::ZERO);
    assert!(!nodes[1].pages.figures().is_refusing, "a copy that only reads stays ready");
    let commands = nodes[0].log.len();
    assert!(!writes(&mut nodes));
    assert_eq!(nodes[0].log.len(), commands, "the slow node does not even ask");

    nodes[1].pages.allow(SqlWrites::All);
    assert!(writes(&mut nodes), "the node has recovered");
    nodes[1].pages.allow(SqlWrites::Uncontested);
    assert!(!writes(&mut nodes));
    nodes.iter().for_each(|node| node.pass(Duration::from_secs(30)));
    assert!(writes(&mut nodes), "the others have stopped writing");
    nodes[1].pages.allow(SqlWrites::Essential);
    assert!(!writes(&mut nodes), "the node cannot know what the others do");

    let mut migration = nodes[1].connect();
    run(&mut nodes, migration.begin(Intent::Write, LockTimes { is_essential: true, ..times() }, async { Ok(()) }))
        .unwrap();
}
