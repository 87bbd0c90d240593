//! Commits that overlap, on a log that delays, reorders and loses them.

use std::task::Poll;
use std::time::Duration;

use slimcluster_pages::{Command, Connection, Kind, PageError};
use tempfile::TempDir;

use crate::node::{Node, lock, poll};

fn opened() -> ([TempDir; 2], [Node; 2]) {
    let (folders, mut nodes) = ([(); 2].map(|()| TempDir::new().unwrap()), [1, 2].map(Node::new));
    nodes.iter_mut().zip(&folders).for_each(|(node, folder)| assert_eq!(node.open(folder.path()).unwrap(), 0));
    (folders, nodes)
}

async fn append(mut connection: Connection, bytes: Vec<u8>) -> Result<(), PageError> {
    lock(&mut connection).await?;
    connection.write(connection.bytes(), &bytes)?;
    connection.commit(Kind::Ordinary).await
}

#[test]
fn each_commit_ends_with_a_true_outcome() {
    for seed in 0..40_u64 {
        let mut state = seed;
        let mut below = |end: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % end
        };
        let (_folders, mut nodes) = opened();
        nodes[0].pages.set_home(seed % 2 == 0);
        let (mut open, mut ended, mut next) = (Vec::new(), Vec::new(), 1..=40_u8);
        // The sender is `None` once it has given the command up.
        let mut travelling: Vec<(Option<usize>, Command)> = Vec::new();
        while ended.len() < 40 || !travelling.is_empty() {
            assert!(nodes[0].now().as_micros() < 30_000_000, "seed {seed} hangs");
            if below(4) == 0
                && let Some(mark) = next.next()
            {
                let length = [0, 1, 1, 1, 1, 700, 700, 3_000, 9_000][below(9)];
                let connection = nodes[usize::from(below(12) == 0)].connect();
                open.push((mark, length, Box::pin(append(connection, vec![mark; length]))));
            }
            open.retain_mut(|(mark, length, work)| {
                poll(work.as_mut()).map(|outcome| ended.push((*mark, *length, outcome))) == Poll::Pending
            });
            for (sender, node) in nodes.iter().enumerate() {
                node.pass(Duration::from_millis(3));
                travelling.extend(node.pages.poll_command().map(|command| (Some(sender), command)));
            }
            if travelling.is_empty() || below(5) > 0 {
                continue;
            }
            match (travelling.remove(below(travelling.len())), below(25)) {
                ((Some(sender), command), 0) => {
                    nodes[sender].pages.on_failure(command.serial, &PageError::Unavailable(String::new()));
                }
                ((Some(sender), command), 1) => {
                    nodes[sender].pages.on_failure(command.serial, &PageError::Unknown(String::new()));
                    travelling.push((None, command));
                }
                ((_, command), _) => nodes.iter_mut().for_each(|node| node.apply(command.clone())),
            }
        }
        let content = nodes[1].content().unwrap();
        for (mark, length, outcome) in ended {
            let found = content.iter().filter(|byte| **byte == mark).count();
            let is_true = match outcome {
                Ok(()) => found == length,
                Err(PageError::Unknown(_)) => found == length || found == 0,
                Err(_) => found == 0,
            };
            assert!(is_true, "seed {seed}: {outcome:?} with {found} of {length} bytes");
        }
    }
}
