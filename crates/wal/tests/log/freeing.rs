//! Two snapshots cover the oldest segments, which are then deleted or used again.

use std::sync::Arc;

use slimcluster_core::base::random::Random;
use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::configuration::{Configuration, ConfiguredNode, Standing};
use slimcluster_core::log::storage::{Baseline, LogSummary, Write};
use slimcluster_core::{Durability, NodeId};
use slimcluster_wal::{FreshIds, Options, Wal, WalError};

use crate::support::disk::{Failure, MemoryDisk, Operation};
use crate::support::power::{PowerLoss, Tears};
use crate::support::{Author, CLUSTER, FIRST_SEGMENT, FRESH, create, hard_state, open, options, runs};

const SPARE: &str = "spare-segment";

fn baseline(author: &Author) -> Baseline {
    let (id, name, durability) = (NodeId(7), "a".to_owned(), Durability::Fsync);
    let voter = ConfiguredNode { id, name, durability, standing: Standing::Voter };
    let configuration = Configuration::new(vec![voter]).unwrap();
    let (last, chain, log_time) = (author.log.last(), author.log.chain(), author.log.log_time());
    Baseline { last, chain, log_time, configuration }
}

/// Keeps a snapshot of the state at the end of the log.
pub fn keep_snapshot(wal: &mut Wal, author: &Author) -> Result<Baseline, WalError> {
    let baseline = baseline(author);
    wal.snapshots().write(baseline.last.index, 0, b"the state")?;
    wal.keep_snapshot(&baseline)?;
    Ok(baseline)
}

/// The log of another node after its snapshot at `index`.
fn elsewhere(index: u64) -> (Author, Baseline) {
    let mut author = Author::default();
    author.append(&[&[7; 100][..]; 90]);
    author.splice(30, index, &[b"the last entry of the snapshot"]);
    let baseline = baseline(&author);
    author.log = LogSummary::new(baseline.clone());
    author.runs.clear();
    (author, baseline)
}

/// Keeps a snapshot of another node, and begins the log anew after it.
fn continue_after(wal: &mut Wal, author: &mut Author, baseline: &Baseline) -> Result<(), WalError> {
    wal.snapshots().write(baseline.last.index, 0, b"the state")?;
    wal.keep_snapshot(baseline)?;
    let run = author.append(&[b"the next entry"]);
    wal.write(&[Write {
        begins_after: Some(baseline.clone().into()),
        hard_state: hard_state(31, 7).hard_state,
        ..runs(&[run])
    }])
}

/// Deletes one segment after the other.
pub fn free_log(wal: &mut Wal, baseline: &Baseline) -> Result<(), WalError> {
    while wal.free_log(baseline)? {}
    Ok(())
}

/// Writes several segments and two snapshots. The last entries before each snapshot replace others.
pub fn filled() -> (MemoryDisk, Author, Wal, [Baseline; 2]) {
    let (disk, mut author, mut wal) = create(options());
    let baselines = [10, 20].map(|term| {
        for _ in 0..20 {
            wal.write(&[runs(&[author.append(&[&[1; 500]])])]).unwrap();
        }
        let last = author.log.last().index.0;
        for first in [last - 2, last - 8] {
            let replacement = author.splice(term + last - first, first, &[&[2; 500], &[3; 500], &[4; 10]]);
            wal.write(&[runs(&[replacement])]).unwrap();
        }
        keep_snapshot(&mut wal, &author).unwrap()
    });
    wal.write(&[runs(&[author.append(&[b"the last entry"])])]).unwrap();
    (disk, author, wal, baselines)
}

/// Checks that the store has everything after `baseline`.
fn check(disk: &MemoryDisk, author: &Author, [older, newer]: &[Baseline; 2]) {
    let (mut wal, recovered) = open(disk).unwrap();
    assert!(recovered.log.base().index <= older.last.index);
    assert_eq!((recovered.log.last(), recovered.log.chain()), (author.log.last(), author.log.chain()));
    assert_eq!(recovered.snapshots.last(), Some(newer));
    let mut rest = author.clone();
    rest.log.forget(recovered.log.baseline().clone());
    let after = recovered.log.base().index.next();
    rest.runs = author.runs.iter().filter_map(|run| run.slice(after, run.last())).collect();
    rest.check(&wal).unwrap();
    wal.write(&[runs(&[rest.append(&[b"one more"])])]).unwrap();
    rest.check(&wal).unwrap();
}

#[test]
fn an_owner_that_becomes_wrong_at_any_call_stops_no_store() {
    let compact = |wal: &mut Wal, author: &Author, newer: &Baseline| {
        keep_snapshot(wal, author)?;
        free_log(wal, newer)
    };
    for call in 0.. {
        let (disk, mut author, mut wal, [_, newer]) = filled();
        let after = disk.calls() + call;
        disk.state().wrong_owner_after = Some(after);
        let first = compact(&mut wal, &author, &newer);
        disk.state().wrong_owner_after = None;
        let was_wrong = std::mem::take(&mut disk.state().has_wrong_owner);
        let written = wal.write(&[runs(&[author.append(&[b"the owner is right again"])])]);
        assert!(written.is_ok(), "call {call}: {first:?}");
        compact(&mut wal, &author, &newer).unwrap();
        assert!(!disk.names().contains(&FIRST_SEGMENT.to_owned()), "call {call}: {:?}", disk.names());
        drop(wal);
        check(&disk, &author, &[newer, baseline(&author)]);
        if !was_wrong {
            break;
        }
    }
}

#[test]
fn a_log_without_its_beginning_is_recovered_after_a_crash_at_any_call() {
    let (disk, _, mut wal, baselines) = filled();
    let before = disk.calls();
    free_log(&mut wal, &baselines[0]).unwrap();
    let calls = disk.calls() - before;
    assert!(!disk.names().contains(&FIRST_SEGMENT.to_owned()), "{:?}", disk.names());
    for (call, power_loss) in (1..=calls + 1).flat_map(|call| [(call, false), (call, true)]) {
        let (disk, author, mut wal, baselines) = filled();
        disk.fail_at(call, Failure::Death);
        assert_eq!(free_log(&mut wal, &baselines[0]).is_ok(), call > calls);
        disk.state().plan = None;
        if power_loss {
            disk.lose_power();
        }
        check(&disk, &author, &baselines);
    }
}

/// Frees the log, and writes into the file of a freed segment.
fn reuse(wal: &mut Wal, author: &mut Author, baseline: &Baseline) -> Result<(), WalError> {
    free_log(wal, baseline)?;
    wal.write(&[runs(&[author.append(&[&[5; 2_700]])])])
}

#[test]
fn a_file_is_used_again_and_its_old_records_count_neither_as_entries_nor_as_a_torn_write() {
    let (disk, mut author, mut wal, baselines) = filled();
    free_log(&mut wal, &baselines[0]).unwrap();
    let old = disk.contents(&disk.names().into_iter().rfind(|name| name.starts_with(SPARE)).unwrap());
    reuse(&mut wal, &mut author, &baselines[0]).unwrap();
    let newest = disk.names().into_iter().rfind(|name| name.starts_with("log-")).unwrap();
    let (rest, old_rest) = (&disk.contents(&newest)[3_200..], &old[3_200..]);
    assert!(rest == old_rest && rest.iter().any(|byte| *byte != 0));
    drop(wal);
    assert!(!slimcluster_wal::inspect(disk.process(), &mut |_| {}).unwrap().has_torn_tail);
    check(&disk, &author, &baselines);
}

#[test]
fn a_file_that_is_used_again_is_recovered_after_a_power_loss_at_any_call() {
    let mut random = Random::new(1);
    let (disk, mut author, mut wal, baselines) = filled();
    let before = author.clone();
    disk.state().copies = Some(Vec::new());
    reuse(&mut wal, &mut author, &baselines[0]).unwrap();
    let copies = disk.state().copies.take().unwrap();
    for (_, copy) in copies {
        let loss = PowerLoss::of(&copy, &[(Tears::Many, 0)]);
        for disk in (0..20).map(|_| loss.any(&mut random)).chain([copy.fork()]) {
            let is_written = open(&disk.fork()).unwrap().1.log.last() == author.log.last();
            check(&disk, if is_written { &author } else { &before }, &baselines);
            assert!(!disk.names().iter().any(|name| name.starts_with(SPARE)));
        }
    }
}

/// The syncs of other stores on the same disk would wait for one large sync.
#[test]
fn an_open_clears_old_bytes_in_steps_and_a_crash_between_them_is_harmless() {
    const NEXT: &str = "log-0000000000000002";
    let options = || Options { segment_bytes: 8 << 20, ..options() };
    let (disk, mut author, mut wal) = create(options());
    wal.write(&[runs(&[author.append(&[b"an entry"])])]).unwrap();
    drop(wal);
    let mut old = vec![0; 5 << 20];
    old.iter_mut().skip(100).step_by(1 << 20).for_each(|byte| *byte = 7);
    disk.tamper(NEXT, old);
    let reopen = |disk: &MemoryDisk| Wal::open(disk.process(), options(), CLUSTER, FRESH);
    let is_clear = |disk: &MemoryDisk| disk.contents(NEXT) == vec![0; 5 << 20];

    let whole = disk.fork();
    reopen(&whole).unwrap();
    let calls = whole.state().calls.clone();
    let first_sync = calls.iter().position(|call| *call == (Operation::Sync, NEXT.into())).unwrap();
    assert_eq!(calls[first_sync + 1], (Operation::Write, NEXT.into()));
    whole.lose_power();
    assert!(is_clear(&whole));

    let crashed = disk.fork();
    crashed.fail_at(first_sync + 2, Failure::Death);
    assert!(reopen(&crashed).is_err());
    crashed.lose_power();
    assert!(!is_clear(&crashed));
    author.check(&reopen(&crashed).unwrap().0).unwrap();
    crashed.lose_power();
    assert!(is_clear(&crashed));
}

#[test]
fn a_rename_of_the_spare_without_space_is_no_failure() {
    let (disk, mut author, mut wal, baselines) = filled();
    let before = disk.calls();
    reuse(&mut wal, &mut author, &baselines[0]).unwrap();
    let is_of_the_spare = |(operation, name): &(Operation, Arc<str>)| {
        *operation == Operation::Rename && (name.starts_with(SPARE) || &**name == FIRST_SEGMENT)
    };
    let calls = disk.state().calls[before..].to_vec();
    let renames: Vec<usize> = (1..=calls.len()).filter(|call| is_of_the_spare(&calls[call - 1])).collect();
    assert_eq!(renames.len(), 2);
    for call in renames {
        let (disk, mut author, mut wal, baselines) = filled();
        disk.fail_at(call, Failure::Full);
        reuse(&mut wal, &mut author, &baselines[0]).unwrap();
        check(&disk, &author, &baselines);
    }
}

#[test]
fn three_freed_segments_are_used_again_before_the_log_creates_a_file() {
    let (disk, mut author, mut wal, baselines) = filled();
    free_log(&mut wal, &baselines[1]).unwrap();
    let files = disk.names().len();
    for spares in [2, 1, 0] {
        wal.write(&[runs(&[author.append(&[&[5; 2_700]])])]).unwrap();
        assert_eq!(disk.names().iter().filter(|name| name.starts_with(SPARE)).count(), spares);
        assert_eq!(disk.names().len(), files);
    }
    drop(wal);
    assert_eq!(open(&disk).unwrap().1.log.last(), author.log.last());
}

#[test]
fn a_snapshot_gets_the_space_of_the_spare() {
    let (disk, author, mut wal, baselines) = filled();
    free_log(&mut wal, &baselines[0]).unwrap();
    let others =
        disk.names().into_iter().filter(|name| !name.starts_with(SPARE)).map(|name| disk.contents(&name).len());
    // A snapshot begins with 64 KiB for its baseline.
    let quota = others.sum::<usize>() + (64 << 10) + 2_000;
    disk.state().quota = Some(quota);
    assert!(keep_snapshot(&mut wal, &author).is_err());
    keep_snapshot(&mut wal, &author).unwrap();
}

#[test]
fn a_spare_that_an_older_build_has_left_is_no_store() {
    let (disk, ..) = filled();
    disk.delete("hardstate");
    let fresh = FreshIds { node: NodeId(2), store: StoreId(2) };
    Wal::open_or_repair(disk.process(), options(), CLUSTER, fresh).unwrap().0.give_up_damaged().unwrap();
    disk.names().iter().filter(|name| name.starts_with("given-up-")).for_each(|name| disk.delete(name));
    disk.tamper(SPARE, vec![0; 4096]);
    assert_eq!(open(&disk).unwrap().1.identity.node, fresh.node);
}

fn spoil(disk: &MemoryDisk, baseline: &Baseline) {
    let name = format!("snapshot-{:016x}", baseline.last.index.0);
    let mut bytes = disk.contents(&name);
    *bytes.last_mut().unwrap() ^= 1;
    disk.tamper(&name, bytes);
}

#[test]
fn a_snapshot_that_is_written_again_does_not_replace_the_kept_one_too_early() {
    let (disk, author, mut wal, baselines) = filled();
    free_log(&mut wal, &baselines[0]).unwrap();
    let first_piece = vec![7; slimcluster_core::log::snapshots::PIECE_BYTES];
    wal.snapshots().write(baselines[1].last.index, 0, &first_piece).unwrap();
    wal.keep_snapshot(&baselines[1]).unwrap_err();
    drop(wal);
    check(&disk, &author, &baselines);
}

#[test]
fn one_damaged_snapshot_costs_nothing_and_two_are_reported() {
    let (disk, author, mut wal, baselines) = filled();
    free_log(&mut wal, &baselines[0]).unwrap();
    drop(wal);
    let newer_is_damaged = disk.fork();
    spoil(&newer_is_damaged, &baselines[1]);
    check(&newer_is_damaged, &author, &[baselines[0].clone(), baselines[0].clone()]);

    spoil(&disk, &baselines[0]);
    check(&disk.fork(), &author, &baselines);

    spoil(&disk, &baselines[1]);
    let refused = open(&disk).map(|_| ()).unwrap_err().to_string();
    assert!(refused.contains("a sound snapshot, so the state up to entry "), "{refused}");
    for baseline in &baselines {
        let place = format!("snapshot-{:016x} is damaged at offset ", baseline.last.index.0);
        assert!(refused.contains(&place), "{refused}");
    }
}

/// The log does not reach back to the older snapshot. A state from there would lack acknowledged entries.
#[test]
fn the_log_after_a_damaged_snapshot_is_not_given_up() {
    let (disk, old, mut wal, _) = filled();
    let last = [20, 40].map(|further| {
        let (mut author, baseline) = elsewhere(old.log.last().index.0 + further);
        continue_after(&mut wal, &mut author, &baseline).unwrap();
        baseline
    });
    drop(wal);
    spoil(&disk, &last[1]);
    let refused = open(&disk).map(|_| ()).unwrap_err().to_string();
    assert!(refused.contains("a sound snapshot"), "{refused}");
}

#[test]
fn a_log_that_begins_anew_is_recovered_after_a_crash_at_any_call() {
    let old = filled().1.log.last().index.0;
    // The old log is shorter than the snapshot, or it ends with entries that contradict the snapshot.
    for index in [old + 20, old] {
        let (disk, _, mut wal, _) = filled();
        let (mut author, baseline) = elsewhere(index);
        let before = disk.calls();
        continue_after(&mut wal, &mut author, &baseline).unwrap();
        let calls = disk.calls() - before;
        let mut found = [false; 3];
        for (call, power_loss) in (1..=calls + 1).flat_map(|call| [(call, false), (call, true)]) {
            found[state_after_a_crash(call, power_loss, index)] = true;
        }
        assert_eq!(found, [true; 3]);
    }
}

/// Returns 0 for the old log, 1 for one that begins after the snapshot, and 2 if it has the next entry too.
fn state_after_a_crash(call: usize, power_loss: bool, index: u64) -> usize {
    let (disk, old, mut wal, _) = filled();
    let (empty, baseline) = elsewhere(index);
    let mut complete = empty.clone();
    disk.fail_at(call, Failure::Death);
    let is_done = continue_after(&mut wal, &mut complete, &baseline).is_ok();
    disk.state().plan = None;
    if power_loss {
        disk.lose_power();
    }
    let (mut wal, recovered) = open(&disk).unwrap();
    let states = [old, empty, complete];
    let state = states.iter().position(|author| author.log.last() == recovered.log.last()).unwrap();
    assert!(state == 2 || !is_done, "{call}: {:?}", recovered.log);
    assert_eq!(recovered.snapshots.last() == Some(&baseline), state > 0);
    let mut author = states[state].clone();
    author.check(&wal).unwrap();
    wal.write(&[runs(&[author.append(&[b"one more"])])]).unwrap();
    drop(wal);
    let (wal, _) = open(&disk).unwrap();
    author.check(&wal).unwrap();
    state
}
