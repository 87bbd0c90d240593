//! Tests the store without failures.

use crate::support::disk::MemoryDisk;
use crate::support::model::peer;
use crate::support::{Author, CLUSTER, FIRST_SEGMENT, FRESH, create, hard_state, open, options, runs};
use slimcluster_core::base::types::COUNTER_MAX;
use slimcluster_core::log::configuration::{Configuration, ConfiguredNode, Standing};
use slimcluster_core::log::storage::{KnownPeer, Phase, Write};
use slimcluster_core::{
    ClusterUuid, Durability, Generation, GroupId, HardState, Index, LogId, NodeId, Nonce, Run, Term,
};
use slimcluster_wal::{Options, Space, Wal, WalError};

#[test]
fn a_new_store_is_empty_and_every_open_is_a_new_generation() {
    let disk = MemoryDisk::default();
    for generation in 1..4 {
        let (_, recovered) = open(&disk).unwrap();
        assert_eq!(recovered.identity.node, FRESH.node);
        assert_eq!(recovered.identity.generation, Generation(generation));
        assert_eq!(recovered.identity.phase, Phase::Fresh);
        assert_eq!(recovered.hard_state, HardState::default());
        assert_eq!(recovered.log.last(), LogId::ZERO);
    }
    assert_eq!(disk.names(), ["hardstate", "identity", FIRST_SEGMENT]);
}

#[test]
fn what_was_written_is_found_again() {
    let (disk, mut author, mut wal) = create(options());
    wal.write(&[hard_state(1, 7)]).unwrap();
    for round in 0..200u8 {
        // Two writes in one batch, one of them with two runs. Every tenth round also truncates the log.
        let mut batch = vec![
            runs(&[author.append(&[b"one", &[round; 40]])]),
            runs(&[author.append(&[b""]), author.append(&[&[round; 90]])]),
        ];
        if round % 10 == 9 {
            let last = author.log.last();
            batch.push(runs(&[author.splice(last.term.0 + 1, last.index.0 - 4, &[b"other"])]));
        }
        wal.write(&batch).unwrap();
        wal.prepare_segment().unwrap();
    }
    wal.write(&[hard_state(30, 8)]).unwrap();
    author.check(&wal).unwrap();
    assert!(disk.names().len() > 5, "the log spans several segments");

    let (wal, recovered) = open(&disk).unwrap();
    assert_eq!(recovered.log, author.log);
    assert_eq!(recovered.hard_state, HardState { term: Term(30), vote: Some(NodeId(8)) });
    author.check(&wal).unwrap();
    assert_eq!(recovered.tail.last().unwrap().chain_end(), author.log.chain());
}

#[test]
fn the_tail_is_contiguous_bounded_and_never_empty() {
    let (disk, mut author, mut wal) = create(options());
    for _ in 0..50 {
        wal.write(&[runs(&[author.append(&[&[1; 100], &[2; 100]])])]).unwrap();
    }
    wal.write(&[runs(&[author.splice(2, 90, &[b"cut in the middle of a run"]), author.append(&[b"a"])])]).unwrap();
    // Before the cut, a tail of 5,000 bytes holds 16 runs. The cut removes five and a half, and two new ones follow.
    for (tail_bytes_max, runs) in [(0, 1), (400, 2), (5000, 13), (1 << 20, 47)] {
        let options = Options { tail_bytes_max, ..options() };
        let (_, recovered) = Wal::open(disk.process(), options, CLUSTER, FRESH).unwrap();
        assert_eq!(recovered.tail.len(), runs, "{tail_bytes_max}");
        assert!(recovered.tail.windows(2).all(|pair| pair[0].last().next() == pair[1].first()));
        assert_eq!(recovered.tail.last().unwrap().last(), Index(91));
    }
}

#[test]
fn a_formed_cluster_starts_its_log_after_the_founding_configuration() {
    let disk = MemoryDisk::default();
    let (mut wal, recovered) = open(&disk).unwrap();
    let voter = |id, name: &str| ConfiguredNode {
        id: NodeId(id),
        name: name.into(),
        durability: Durability::Fsync,
        standing: Standing::Voter,
    };
    let founders = Configuration::new(vec![voter(7, "a"), voter(8, "b")]).unwrap();
    let mut identity = recovered.identity;
    identity.phase = Phase::Promised(founders.clone());
    wal.write(&[Write { identity: Some(identity.clone()), ..runs(&[]) }]).unwrap();
    identity.phase = Phase::Formed { uuid: ClusterUuid(5), founders };
    let mut author = Author { log: identity.phase.founding_log(GroupId::DEFAULT), ..Author::default() };
    let first = author.append(&[b"first"]);
    assert_eq!(first.first(), Index(2));
    let mut write = hard_state(1, 7);
    write.identity = Some(identity.clone());
    write.runs = vec![first];
    wal.write(&[write]).unwrap();
    author.check(&wal).unwrap();

    let (mut wal, recovered) = open(&disk).unwrap();
    assert_eq!(recovered.log, author.log);
    assert_eq!(recovered.identity.phase, identity.phase);
    // A log with entries cannot get another beginning. The attempt poisons the store.
    let mut other = recovered.identity;
    other.phase = Phase::Fresh;
    let refused = wal.write(&[Write { identity: Some(other), ..runs(&[]) }]);
    assert!(matches!(refused, Err(WalError::Invariant(_))));
    assert!(matches!(wal.write(&[]), Err(WalError::Poisoned { .. })));
}

#[test]
fn a_batch_larger_than_a_segment_gets_one_of_its_own_size() {
    let (disk, mut author, mut wal) = create(options());
    for size in [10, 5000, 10, 200_000, 3000, 10] {
        wal.write(&[runs(&[author.append(&[&vec![9; size]])])]).unwrap();
    }
    author.check(&wal).unwrap();
    let (wal, recovered) = open(&disk).unwrap();
    assert_eq!(recovered.log, author.log);
    author.check(&wal).unwrap();
}

#[test]
fn fetches_keep_to_their_bounds() {
    let (_, mut author, mut wal) = create(Options { segment_bytes: 1 << 20, ..options() });
    let run = author.append(&[&[1; 100], &[2; 100], &[3; 100]]);
    wal.write(&[runs(&[run.clone(), author.append(&[b"next"])])]).unwrap();
    let reader = wal.reader();
    let fetch = |first, last, bytes| reader.fetch(GroupId::DEFAULT, Index(first), Index(last), bytes).unwrap().runs;
    let ranges = |runs: Vec<Run>| -> Vec<(u64, u64)> { runs.iter().map(|run| (run.first().0, run.last().0)).collect() };
    assert_eq!(ranges(fetch(1, 9, 1 << 20)), [(1, 3), (4, 4)]);
    assert_eq!(ranges(fetch(2, 9, 1 << 20)), [(2, 3), (4, 4)]);
    assert_eq!(ranges(fetch(2, 2, 1 << 20)), [(2, 2)]);
    assert_eq!(ranges(fetch(1, 9, 0)), [(1, 1)]);
    assert_eq!(ranges(fetch(1, 9, run.encoded_len())), [(1, 3)]);
    assert_eq!(ranges(fetch(1, 9, run.encoded_len() - 1)), [(1, 2)]);
    for (first, last) in [(0, 9), (5, 9), (4, 3)] {
        assert_eq!(ranges(fetch(first, last, 1 << 20)), [(0, 0); 0]);
    }
    assert!(reader.fetch(GroupId(2), Index(1), Index(1), 9).unwrap().runs.is_empty());
}

#[test]
fn the_idle_record_is_written_once() {
    let (disk, mut author, mut wal) = create(options());
    assert!(wal.needs_idle_record());
    wal.idle().unwrap();
    for write in [runs(&[author.append(&[b"a"])]), hard_state(2, 7)] {
        assert!(!wal.needs_idle_record());
        wal.write(&[write]).unwrap();
        assert!(wal.needs_idle_record());
        wal.idle().unwrap();
    }
    let calls = disk.calls();
    wal.idle().unwrap();
    assert_eq!(disk.calls(), calls);
    let (wal, _) = open(&disk).unwrap();
    assert!(!wal.needs_idle_record(), "the log ends with the empty batch");
}

#[test]
fn syncs_are_one_per_batch_and_two_at_elections() {
    let (disk, mut author, mut wal) = create(Options { segment_bytes: 1 << 20, ..options() });
    let mut calls = |batch: &[Write]| {
        let before = disk.calls();
        wal.write(batch).unwrap();
        disk.calls() - before
    };
    let batch: Vec<_> = (0..20).map(|_| runs(&[author.append(&[b"x"]), author.append(&[b"y"])])).collect();
    assert_eq!(calls(&batch), 2, "one write, one sync");
    let mut election = hard_state(2, 7);
    election.runs = vec![author.append(&[b"z"])];
    assert_eq!(calls(&[election.clone()]), 4);
    election.runs = vec![author.append(&[b"z"])];
    assert_eq!(calls(&[election]), 2, "the same term and vote are not written again");
    assert_eq!(calls(&[runs(&[])]), 0);
}

#[test]
fn the_log_says_when_it_has_reached_its_limit() {
    let (_, mut author, mut wal) = create(Options { log_bytes_max: 10_000, ..options() });
    let mut written = 0;
    while wal.space() == Space::Free {
        wal.write(&[runs(&[author.append(&[&[5; 500]])])]).unwrap();
        written += 500;
        assert!(written < 10_000);
    }
    assert!(written > 5_000);
    wal.write(&[runs(&[author.append(&[b"still accepted"])])]).unwrap();
}

#[test]
fn peers_are_remembered() {
    let disk = MemoryDisk::default();
    let (mut wal, recovered) = open(&disk).unwrap();
    assert_eq!(recovered.peers, []);
    let address = "[::1]:60001".parse().unwrap();
    let peers = [peer(1), KnownPeer { id: NodeId(u128::MAX), address, nonce: Nonce(u64::MAX), ..peer(2) }];
    wal.remember_peers(&peers[..1]).unwrap();
    wal.remember_peers(&peers).unwrap();
    assert_eq!(open(&disk).unwrap().1.peers, peers);
    disk.tamper("peers", vec![1; 60]);
    assert_eq!(open(&disk).unwrap().1.peers, [], "a damaged list is a lost comfort");
}

#[test]
fn impossible_runs_poison_the_store_before_they_are_written() {
    for first in [3, 7] {
        let (disk, mut author, mut wal) = create(options());
        wal.write(&[runs(&[author.append(&[b"1"])])]).unwrap();
        let mut foreign = Author::default();
        foreign.append(&[b"other", b"2", b"3", b"4", b"5", b"6"]);
        let run = foreign.runs[0].slice(Index(first), Index(9)).unwrap_or_else(|| foreign.append(&[b"7"]));
        assert!(matches!(wal.write(&[runs(&[run])]), Err(WalError::Invariant(_))));
        assert!(matches!(wal.write(&[]), Err(WalError::Poisoned { .. })));
        assert!(matches!(wal.reader().fetch(GroupId::DEFAULT, Index(1), Index(1), 1), Err(WalError::Poisoned { .. })));
        assert_eq!(open(&disk).unwrap().1.log.last().index, Index(1));
    }
}

/// The store refuses a term that the next open would refuse. The attempt poisons the store, but the old data stays.
#[test]
fn a_term_beyond_the_bound_is_refused_and_the_one_at_the_bound_is_kept() {
    let (disk, _, mut wal) = create(options());
    wal.write(&[hard_state(COUNTER_MAX, 7)]).unwrap();
    assert!(matches!(wal.write(&[hard_state(COUNTER_MAX + 1, 7)]), Err(WalError::Invariant(_))));
    assert!(matches!(wal.write(&[]), Err(WalError::Poisoned { .. })));
    assert_eq!(open(&disk).unwrap().1.hard_state.term, Term(COUNTER_MAX));
}

#[test]
fn a_longer_segment_is_filled_with_zeros_in_small_steps() {
    const SECOND: &str = "log-0000000000000002";
    let (disk, mut author, mut wal) = create(Options { segment_bytes: 8 << 20, ..options() });
    let mut length = 0;
    while length < 8 << 20 {
        wal.write(&[runs(&[author.append(&[&vec![1; 500_000]])])]).unwrap();
        wal.prepare_segment().unwrap();
        let before = length;
        length = if disk.names().contains(&SECOND.to_owned()) { disk.contents(SECOND).len() } else { 0 };
        assert!(length - before <= 2 << 20, "a commit waited for {} bytes of zeros", length - before);
    }
}
