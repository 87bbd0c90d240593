//! The calls with which a host fills a batch.

use std::pin::pin;
use std::task::Poll;

use slimcluster_core::machine::disk::Bookmark;
use slimcluster_pages::{BLOCK_BYTES, Command};
use tempfile::TempDir;

use crate::node::{Node, poll, run, step, write};

fn opened() -> (TempDir, [Node; 1]) {
    let folder = TempDir::new().unwrap();
    let mut node = Node::new(1);
    node.open(folder.path()).unwrap();
    (folder, [node])
}

/// Each commit adds two blocks, and each command is a batch of its own. Returns the commands.
fn commit_one_by_one(writer: &mut Node, commits: u64) -> Vec<Command> {
    let mut log = Vec::new();
    for number in 0..commits {
        let mut commit = pin!(write(writer.connect(), (2 * number + 1) * BLOCK_BYTES as u64, b"x"));
        while poll(commit.as_mut()).map(Result::unwrap).is_pending() {
            let command = writer.pages.poll_command().unwrap();
            log.push(command.clone());
            writer.store.apply(|draft| draft.apply(command, None).map(|()| Bookmark::default())).unwrap();
        }
    }
    log
}

#[test]
fn a_batch_ends_at_1024_blocks_and_a_repeated_commit_changes_nothing() {
    let (_folder, [mut writer]) = opened();
    let log = commit_one_by_one(&mut writer, 512);
    let (_folder, [mut reader]) = opened();
    let applied = reader.store.apply(|draft| {
        for command in &log {
            assert!(draft.has_room());
            draft.apply(command.clone(), None)?;
            assert!(draft.has_accepted());
        }
        draft.apply(log[1].clone(), None)?;
        assert!(!draft.has_room() && !draft.has_accepted());
        Ok(Bookmark::default())
    });
    assert!(applied.is_ok() && reader.content() == writer.content());
}

/// A backup uploads only changed bytes, also if another node has made the one before.
#[test]
fn an_image_is_the_same_however_the_commands_were_batched() {
    let (_folder, [mut writer]) = opened();
    let log = commit_one_by_one(&mut writer, 3);
    let (_folder, [mut reader]) = opened();
    let applied = reader.store.apply(|draft| {
        log.into_iter().try_for_each(|command| draft.apply(command, None))?;
        Ok(Bookmark::default())
    });
    assert!(applied.is_ok());
    let [one_by_one, at_once] = [writer, reader].map(|mut node| {
        let image = node.store.export().unwrap();
        let mut bytes = vec![0; image.bytes() as usize];
        image.read(0, &mut bytes).unwrap();
        bytes
    });
    assert!(one_by_one == at_once, "the images differ");
}

#[test]
fn a_commit_that_was_refused_fails_and_cannot_come_later() {
    let (_folder, mut nodes) = opened();
    let mut commit = pin!(write(nodes[0].connect(), 0, b"old"));
    assert!(poll(commit.as_mut()).is_pending());
    step(&mut nodes);
    assert!(poll(commit.as_mut()).is_pending());
    let command = nodes[0].pages.poll_command().unwrap();
    let refused = nodes[0].store.apply(|draft| {
        draft.refuse(&command);
        Ok(Bookmark::default())
    });
    assert!(refused.is_ok() && matches!(poll(commit), Poll::Ready(Err(_))));

    let connection = nodes[0].connect();
    run(&mut nodes, write(connection, 0, b"new")).unwrap();
    nodes[0].apply(command);
    assert_eq!(nodes[0].content().unwrap(), b"new");
}

#[test]
fn a_large_commit_that_has_begun_twice_outlasts_a_restart() {
    let (_folder, mut writers) = opened();
    let connection = writers[0].connect();
    run(&mut writers, write(connection, 0, &[7; 9_000])).unwrap();
    let (folder, [mut follower]) = opened();
    let log = &writers[0].log;
    log[..2].iter().chain(&log[1..]).for_each(|command| follower.apply(command.clone()));
    let mut restarted = Node::new(2);
    restarted.open(folder.path()).unwrap();
    assert!(restarted.content() == writers[0].content());
}
