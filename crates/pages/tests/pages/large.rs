//! A file that is large beside the free space, or beside the lifetime of a process.

use slimcluster_wal::files::PositionalIo as _;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;

use slimcluster_pages::{BLOCK_BYTES, Limits, MAIN_FILE, PageError, StdFolder};

use crate::node::{Node, poll, run, step, write};
use crate::traced::Traced;

const BLOCK: u64 = BLOCK_BYTES as u64;

fn fill(nodes: &mut [Node], letter: u8, blocks: usize) -> Result<(), PageError> {
    let connection = nodes[0].connect();
    run(nodes, write(connection, 0, &vec![letter; blocks * BLOCK_BYTES]))
}

fn opened(folder: &Path) -> Node {
    let mut node = Node::new(1);
    node.open(folder).unwrap();
    node
}

#[test]
fn the_scrub_reaches_each_block_despite_restarts() {
    for (note, damaged, found_by) in [(&[][..], 99, 2), (&[0xff; 9], 99, 2), (&[90], 1, 0)] {
        let folder = tempfile::tempdir().unwrap();
        let mut nodes = [opened(folder.path())];
        fill(&mut nodes, b'a', 100).unwrap();
        nodes[0].store.close().unwrap();
        std::fs::write(folder.path().join("scrub.note"), note).unwrap();
        let main = std::fs::File::options().write(true).open(folder.path().join(MAIN_FILE)).unwrap();
        main.write_all_at(b"b", damaged * BLOCK).unwrap();
        // Each process verifies 40 blocks, and then crashes.
        let finds_damage = |mut node: Node| (0..20).any(|_| node.store.upkeep().is_err());
        assert_eq!((0..9).position(|_| finds_damage(opened(folder.path()))), Some(found_by));
    }
}

#[test]
fn only_the_scrub_of_a_small_file_rests_between_its_passes() {
    // An upkeep verifies two blocks, so the first pass has just ended in each case.
    for (blocks, found_by) in [(2_usize, 9), (8, 6), (20, 0), (40, 0)] {
        let folder = tempfile::tempdir().unwrap();
        let mut nodes = [opened(folder.path())];
        fill(&mut nodes, b'a', blocks).unwrap();
        nodes[0].store.close().unwrap();
        let mut node = opened(folder.path());
        for _ in 0..blocks / 2 {
            node.store.upkeep().unwrap();
        }
        let main = std::fs::File::options().write(true).open(folder.path().join(MAIN_FILE)).unwrap();
        main.write_all_at(b"b", BLOCK).unwrap();
        assert_eq!((0..20).position(|_| node.store.upkeep().is_err()), Some(found_by), "{blocks}");
    }
}

#[test]
fn a_large_commit_needs_room_for_its_blocks_the_growth_and_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let traced = Traced { inner: StdFolder::open(folder.path()).unwrap(), name: String::new(), trace: Arc::default() };
    let trace = Arc::clone(&traced.trace);
    let mut nodes = [Node::with_limits(1, Limits { log_bytes: 5 * BLOCK, ..Limits::default() })];
    nodes[0].store.open(&(Arc::new(traced) as _)).unwrap();
    let mut fill_with = |available, letter, blocks| {
        trace.lock().unwrap().available = available;
        fill(&mut nodes, letter, blocks)
    };
    assert_eq!(fill_with(Some(0), b'a', 2), Ok(()));
    let needed = (10 + 8 + 5) * BLOCK;
    assert_eq!(fill_with(Some(needed - 1), b'b', 10), Err(PageError::NoRoom { needed, available: needed - 1 }));
    assert!(!trace.lock().unwrap().calls.iter().any(|call| call.contains("blocks-")));
    assert_eq!(fill_with(Some(needed), b'c', 10), Ok(()));
    assert_eq!(fill_with(Some(6 * BLOCK), b'd', 3), Ok(()));
    assert_eq!(fill_with(None, b'e', 20), Ok(()));

    // Something else takes the space after the first chunks.
    let before = nodes[0].content();
    let blocks = vec![b'f'; 20 * BLOCK_BYTES];
    let mut commit = pin!(write(nodes[0].connect(), 0, &blocks));
    while nodes[0].pages.figures().staging != Some((4, 20)) {
        assert!(poll(commit.as_mut()).is_pending());
        step(&mut nodes);
    }
    trace.lock().unwrap().available = Some(16 * BLOCK);
    assert!(matches!(run(&mut nodes, commit), Err(PageError::NoRoom { .. })));
    assert_eq!(nodes[0].content(), before);
    assert_eq!(fill(&mut nodes, b'g', 1), Ok(()));
}
