//! The commands that a transaction waits for. Each takes one round trip on the leader, and two on a follower.

use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use slimcluster_pages::{Intent, Kind};
use tempfile::TempDir;

use crate::node::{Node, poll, run, step, times, write};

fn opened<const N: usize>() -> ([TempDir; N], [Node; N]) {
    let folders = [(); N].map(|()| TempDir::new().unwrap());
    let mut nodes = std::array::from_fn(|number| Node::new(1 + number as u64));
    nodes.iter_mut().zip(&folders).for_each(|(node, folder)| assert_eq!(node.open(folder.path()).unwrap(), 0));
    (folders, nodes)
}

#[test]
fn each_transaction_keeps_its_commands() {
    for (case, writers, pause_ms, is_home, expected) in [
        ("in a series", 1, 0, false, 1),
        ("after a pause", 1, 600, false, 2),
        ("after a pause, at home", 1, 600, true, 1),
        ("in turn", 3, 0, false, 2),
    ] {
        let (_folders, mut nodes) = opened::<3>();
        nodes[0].pages.set_home(is_home);
        let commands = [0, 1, 2, 3, 4, 5, 6, 7, 8].map(|turn| {
            (0..pause_ms).for_each(|_| step(&mut nodes));
            let (mut connection, before) = (nodes[turn % writers].connect(), nodes[0].log.len());
            let transaction = async {
                connection.begin(Intent::WriteCaughtUp, times(), async { Ok(()) }).await?;
                connection.reserve(times()).await?;
                connection.write(0, &[turn as u8])?;
                connection.commit(Kind::Ordinary).await
            };
            run(&mut nodes, transaction).unwrap();
            nodes[0].log.len() - before
        });
        assert_eq!(commands[6..], [expected; 3], "{case}");
    }
}

#[test]
fn commits_overlap_and_succeed_in_any_order_of_arrival() {
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [2, 1, 0]] {
        let (_folders, mut nodes) = opened::<1>();
        let first = write(nodes[0].connect(), 0, b"---");
        run(&mut nodes, first).unwrap();
        let mut writes = [(0, &b"abc"[..]), (0, b"---"), (2, b"z")]
            .map(|(offset, bytes)| Box::pin(write(nodes[0].connect(), offset, bytes)));
        let commands = writes.each_mut().map(|write| {
            assert_eq!(poll(pin!(write)), Poll::Pending);
            nodes[0].pass(Duration::from_millis(10));
            nodes[0].pages.poll_command().expect("no commit waits for the one before")
        });
        order.into_iter().for_each(|place| nodes[0].apply(commands[place].clone()));
        assert_eq!(writes.map(|write| run(&mut nodes, write)), [Ok(()), Ok(()), Ok(())], "{order:?}");
        assert_eq!(nodes[0].content().unwrap(), b"--z");
    }
}
