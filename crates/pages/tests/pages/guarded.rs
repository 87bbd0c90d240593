//! Transactions that begin on pending commits, and read only committed bytes until their first write.

use std::pin::{Pin, pin};
use std::task::Poll;

use slimcluster_pages::{BLOCK_BYTES, Connection, Intent, Kind, PageError};
use tempfile::TempDir;

use crate::node::{HOLD_MAX, Node, lock, poll, run, times, write};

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

fn guarded(node: &Node) -> Connection {
    let mut connection = node.connect();
    at_once(connection.begin(Intent::WriteGuarded, times(), async { Ok(()) })).unwrap();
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
fn a_transaction_that_reads_other_bytes_shares_the_command() {
    let (_folder, mut nodes) = opened();
    let first = pending(write(nodes[0].connect(), 7, &[2]));
    let second = guarded(&nodes[0]);
    let asked = [0..7, 7..8, 8..2 * SECOND_BLOCK];
    assert_eq!(asked.map(|bytes| second.is_undecided(bytes)), [false, true, false]);
    let second = pending(finish(second, SECOND_BLOCK, 3));
    let commands = nodes[0].log.len();
    assert_eq!([first, second].map(|commit| run(&mut nodes, commit)), [Ok(()), Ok(())]);
    assert_eq!(nodes[0].log.len(), commands + 1);
}

#[test]
fn a_transaction_that_has_not_waited_ends_at_once_and_loses_its_cache() {
    let (_folder, [node]) = opened();
    let _first = pending(write(node.connect(), 7, &[2]));
    let mut second = guarded(&node);
    assert!(at_once(second.end()));
    assert_eq!(at_once(second.begin(Intent::WriteGuarded, times(), async { Ok(()) })), Ok(false));
}

#[test]
fn after_a_lost_commit_it_reads_the_committed_version_and_never_writes() {
    let (_folder, [mut node]) = opened();
    let _first = pending(write(node.connect(), 7, &[2]));
    let mut second = guarded(&node);
    let command = {
        let mut settled = pin!(second.settle());
        assert_eq!(poll(settled.as_mut()), Poll::Pending);
        let command = node.pages.poll_command().expect("no commit waits for a transaction that waits for it");
        node.pages.on_failure(command.serial, &PageError::Unknown(String::new()));
        assert_eq!(poll(settled), Poll::Ready(false));
        command
    };
    assert_eq!(byte(&second, 7), 1);
    assert_eq!(at_once(second.reserve(times())), Err(PageError::BaseLost));
    node.apply(command);
    assert_eq!((byte(&second, 7), at_once(second.reserve(times()))), (1, Err(PageError::BaseLost)));
}

#[test]
fn a_slow_log_does_not_cost_it_the_lock() {
    let (_folder, mut nodes) = opened();
    let _first = pending(write(nodes[0].connect(), 7, &[2]));
    let mut second = guarded(&nodes[0]);
    let _third = pending(write(nodes[0].connect(), 7, &[4]));
    {
        let mut settled = pin!(second.settle());
        assert_eq!(poll(settled.as_mut()), Poll::Pending);
        nodes[0].pass(2 * HOLD_MAX);
        assert!(run(&mut nodes, settled));
    }
    assert_eq!(byte(&second, 7), 2);
    assert_eq!(run(&mut nodes, finish(second, 7, 3)), Ok(()));
}

#[test]
fn it_does_not_begin_on_a_shorter_file_that_may_be_lost() {
    let (_folder, mut nodes) = opened();
    let mut first = nodes[0].connect();
    let _first = pending(async move {
        lock(&mut first).await?;
        first.resize(SECOND_BLOCK)?;
        first.commit(Kind::Ordinary).await
    });
    let mut second = nodes[0].connect();
    let mut begun = pin!(second.begin(Intent::WriteGuarded, times(), async { Ok(()) }));
    assert_eq!(poll(begun.as_mut()), Poll::Pending);
    assert_eq!(run(&mut nodes, begun), Ok(false));
}

fn reader(node: &Node) -> Connection {
    let mut reader = node.connect();
    at_once(reader.begin(Intent::ReadGuarded, times(), async { Ok(()) })).unwrap();
    reader
}

fn revealing(node: &Node) -> Connection {
    let mut writer = guarded(node);
    at_once(writer.reserve(times())).unwrap();
    writer.reveal();
    writer
}

#[test]
fn a_reader_waits_only_for_the_bytes_of_revealed_commits() {
    let (_folder, mut nodes) = opened();
    let _first = pending(write(nodes[0].connect(), 7, &[2]));
    let mut second = guarded(&nodes[0]);
    second.reveal();
    assert!(!reader(&nodes[0]).is_undecided(7..8), "the guarded writer has seen nothing yet");

    at_once(second.reserve(times())).unwrap();
    second.reveal();
    let mut late = reader(&nodes[0]);
    let _second = pending(finish(second, SECOND_BLOCK, 3));
    assert_eq!([7..8, SECOND_BLOCK..SECOND_BLOCK + 1].map(|bytes| late.is_undecided(bytes)), [true, false]);
    assert!(run(&mut nodes, late.settle()));
    assert_eq!([7, SECOND_BLOCK].map(|offset| byte(&late, offset)), [2, 1]);
    assert_eq!(byte(&reader(&nodes[0]), SECOND_BLOCK), 3);
}

#[test]
fn a_commit_stays_revealed_only_after_a_rollback() {
    for has_rolled_back in [false, true] {
        let (_folder, nodes) = opened();
        let _first = pending(write(nodes[0].connect(), 7, &[2]));
        if has_rolled_back {
            drop(revealing(&nodes[0]));
        }
        let _last = pending(finish(revealing(&nodes[0]), SECOND_BLOCK, 3));
        assert_eq!(reader(&nodes[0]).is_undecided(7..8), has_rolled_back);
    }
}
