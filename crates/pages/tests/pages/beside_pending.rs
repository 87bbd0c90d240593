//! Transactions beside pending commits: what each of them sees, and when it waits.

use std::pin::{Pin, pin};
use std::task::Poll;

use slimcluster_pages::{BLOCK_BYTES, Connection, Intent, Kind, PageError};
use tempfile::TempDir;

use crate::node::{HOLD_MAX, Node, poll, run, times, write};

const SECOND_BLOCK: u64 = BLOCK_BYTES as u64;

type Commit = Pin<Box<dyn Future<Output = Result<(), PageError>>>>;

/// The file has two blocks of ones.
fn opened() -> (TempDir, [Node; 1]) {
    let (folder, mut nodes) = (TempDir::new().unwrap(), [Node::new(1)]);
    nodes[0].open(folder.path()).unwrap();
    let first = write(nodes[0].connect(), 0, &[1; 2 * BLOCK_BYTES]);
    run(&mut nodes, first).unwrap();
    (folder, nodes)
}

fn pending(commit: impl Future<Output = Result<(), PageError>> + 'static) -> Commit {
    let mut commit = Box::pin(commit);
    assert_eq!(poll(commit.as_mut()), Poll::Pending);
    commit
}

fn at_once<T>(work: impl Future<Output = T>) -> T {
    let Poll::Ready(result) = poll(pin!(work)) else { panic!("it waits") };
    result
}

fn on_pending(node: &Node) -> Connection {
    let mut connection = node.connect();
    at_once(connection.begin(Intent::WriteCaughtUp, times(), async { Ok(()) })).unwrap();
    connection
}

fn byte(connection: &Connection, offset: u64) -> u8 {
    let mut byte = [0];
    connection.read(offset, &mut byte).unwrap();
    byte[0]
}

async fn finish(mut connection: Connection, offset: u64, value: u8) -> Result<(), PageError> {
    connection.reserve(times()).await?;
    connection.write(offset, &[value])?;
    connection.commit(Kind::Ordinary).await
}

#[test]
fn a_transaction_on_a_pending_commit_shares_the_command() {
    let (_folder, mut nodes) = opened();
    let first = pending(write(nodes[0].connect(), 7, &[2]));
    let second = on_pending(&nodes[0]);
    let second = pending(finish(second, SECOND_BLOCK, 3));
    let commands = nodes[0].log.len();
    assert_eq!([first, second].map(|commit| run(&mut nodes, commit)), [Ok(()), Ok(())]);
    assert_eq!(nodes[0].log.len(), commands + 1);
}

#[test]
fn a_commit_without_changes_shares_the_command_and_drops_the_writes() {
    let (_folder, mut nodes) = opened();
    let first = pending(write(nodes[0].connect(), 7, &[2]));
    let mut second = on_pending(&nodes[0]);
    at_once(second.reserve(times())).unwrap();
    second.write(7, &[3]).unwrap();
    let second = pending(async move { second.commit_nothing().await });
    let commands = nodes[0].log.len();
    assert_eq!([first, second].map(|commit| run(&mut nodes, commit)), [Ok(()), Ok(())]);
    assert_eq!(nodes[0].log.len(), commands + 1);
    assert_eq!(byte(&Connection::reader(nodes[0].pages.clone()).unwrap(), 7), 2);
}

#[test]
fn after_a_lost_commit_it_neither_settles_nor_writes() {
    let (_folder, [node]) = opened();
    let _first = pending(write(node.connect(), 7, &[2]));
    let mut second = on_pending(&node);
    {
        let mut settled = pin!(second.settle());
        assert_eq!(poll(settled.as_mut()), Poll::Pending);
        let command = node.pages.poll_command().expect("no commit waits for a transaction that waits for it");
        node.pages.on_failure(command.serial, &PageError::Unknown(String::new()));
        assert_eq!(poll(settled), Poll::Ready(Err(PageError::BaseLost)));
    }
    assert_eq!(at_once(second.settle()), Err(PageError::BaseLost));
    assert_eq!(at_once(second.reserve(times())), Err(PageError::Outdated));
}

#[test]
fn a_slow_log_does_not_cost_it_the_lock() {
    let (_folder, mut nodes) = opened();
    let _first = pending(write(nodes[0].connect(), 7, &[2]));
    let mut second = on_pending(&nodes[0]);
    let _third = pending(write(nodes[0].connect(), 7, &[4]));
    {
        let mut settled = pin!(second.settle());
        assert_eq!(poll(settled.as_mut()), Poll::Pending);
        nodes[0].pass(2 * HOLD_MAX);
        assert_eq!(run(&mut nodes, settled), Ok(()));
    }
    assert_eq!(byte(&second, 7), 2);
    assert_eq!(run(&mut nodes, finish(second, 7, 3)), Ok(()));
}

#[test]
fn a_reader_neither_sees_a_pending_commit_nor_waits_for_it() {
    let (_folder, [node]) = opened();
    let _first = pending(write(node.connect(), 7, &[2]));
    let mut writer = on_pending(&node);
    at_once(writer.reserve(times())).unwrap();
    let mut reader = node.connect();
    at_once(reader.begin(Intent::Read, times(), async { Ok(()) })).unwrap();
    assert_eq!((byte(&writer, 7), byte(&reader, 7), reader.builds_on_pending()), (2, 1, false));
}

#[test]
fn a_writer_waits_before_it_shows_rows_only_if_their_block_is_pending() {
    let (_folder, mut nodes) = opened();
    let _first = pending(write(nodes[0].connect(), 7, &[2]));
    let mut second = on_pending(&nodes[0]);
    at_once(second.reserve(times())).unwrap();
    second.note_rows(SECOND_BLOCK..2 * SECOND_BLOCK);
    assert_eq!(at_once(second.settle_reads()), Ok(()));
    second.note_rows(0..SECOND_BLOCK);
    let mut settled = pin!(second.settle_reads());
    assert_eq!(poll(settled.as_mut()), Poll::Pending);
    assert_eq!(run(&mut nodes, settled), Ok(()));
    assert_eq!(byte(&Connection::reader(nodes[0].pages.clone()).unwrap(), 7), 2);
}
