//! Disk faults under a running store: failed calls, lost writes and flipped bits. Many tests try every possible place.

use std::sync::Arc;

use slimcluster_core::io::Input;
use slimcluster_core::io::write_queue::Job;
use slimcluster_core::log::storage::{Identity, Write};
use slimcluster_core::{GroupId, Index, Instant, NodeId, Term, WriteQueue};
use slimcluster_wal::{Space, Wal, WalError};

use crate::damage::records;
use crate::support::disk::{Failure, MemoryDisk, Operation};
use crate::support::model::{Expectation, Op};
use crate::support::power::{PowerLoss, Tears};
use crate::support::{FIRST_SEGMENT, Place, create, hard_state, open, options, runs};

use Op::{Adopt, Append, Batch, Elect, Fill, Idle, Peers, Prepare, Splice, Vote};

/// The steps of three processes. They use every operation of the store and change the segment twice.
const LIVES: &[&[Op]] = &[
    &[Vote, Adopt, Append, Fill, Prepare, Prepare, Peers, Elect, Fill],
    &[Idle, Batch, Splice, Vote, Adopt, Prepare],
    &[Fill, Elect, Fill, Idle],
];

/// All calls of these processes, with the files that they name.
fn calls(lives: &[&[Op]]) -> Vec<(Operation, Arc<str>)> {
    let (disk, mut expected) = (MemoryDisk::default(), Expectation::default());
    for (salt, life) in lives.iter().enumerate() {
        let mut wal = expected.reopen(&disk);
        life.iter().for_each(|op| op.perform(salt as u8, &mut wal, &mut expected).unwrap());
    }
    std::mem::take(&mut disk.state().calls)
}

/// How a store reacts to a failed call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reaction {
    /// The store does not open.
    Refuses,
    Poisoned,
    /// The store lacked space for a file, and continued when there was space.
    BackPressure,
    /// The caller noticed nothing. Either the store repeated the call, or only the known peers were lost.
    None,
}

#[test]
pub fn a_failure_of_any_call_loses_nothing_acknowledged_and_poisons() {
    let mut reactions = Vec::new();
    for (at, (operation, file)) in calls(LIVES).into_iter().enumerate() {
        use Failure::*;
        let failures: &[Failure] = match operation {
            Operation::Write => &[Device, Full, Short, Interrupted],
            Operation::Read => &[Device, Short, Interrupted],
            Operation::Sync => &[Device, DeviceHalf, Full],
            Operation::Create => &[Device, DeviceHalf, Full, NoDescriptor],
            Operation::Rename | Operation::Remove | Operation::SyncDirectory => &[Device, DeviceHalf],
            Operation::List | Operation::Open => &[Device, NoDescriptor],
            Operation::Lock | Operation::Length | Operation::DropCache => &[Device],
        };
        for failure in failures {
            let _place = Place(|| format!("call {} of {file:?}, {operation:?}, {failure:?}", at + 1));
            reactions.push(fail(at + 1, operation, &file, *failure));
        }
    }
    let count = |reaction| reactions.iter().filter(|other| **other == reaction).count();
    let counts = [Reaction::Refuses, Reaction::Poisoned, Reaction::BackPressure, Reaction::None].map(count);
    assert!(counts[0] > 100 && counts[1] > 100 && counts[2] > 3 && counts[3] > 50, "{counts:?}");
}

/// Runs the processes of [`LIVES`], but call number `call` fails.
fn fail(call: usize, operation: Operation, file: &str, failure: Failure) -> Reaction {
    // The store repeats an interrupted or short call, so its caller never notices.
    let is_transient = matches!(failure, Failure::Short | Failure::Interrupted);
    // Without space, the store must refuse the step before it has written anything, and must not be poisoned.
    let lacks_room = failure == Failure::NoDescriptor
        || failure == Failure::Full && matches!(operation, Operation::Create | Operation::Write);
    let (disk, mut expected) = (MemoryDisk::default(), Expectation::default());
    disk.fail_at(call, failure);
    for (salt, life) in LIVES.iter().enumerate() {
        let (mut wal, mut recovered) = match open(&disk) {
            Err(error) if disk.calls() >= call && !is_transient => {
                assert!(!matches!(error, WalError::Damaged(_)) && error.is_retryable() == lacks_room, "{error}");
                check_next_process(&disk, &expected);
                return Reaction::Refuses;
            }
            opened => opened.unwrap(),
        };
        if file == "peers" && disk.calls() >= call && recovered.peers.is_empty() {
            // An unreadable list of peers is not an error. The next open may read it again.
            recovered.peers = expected.last().peers.clone();
        }
        expected.check(&recovered);
        for op in *life {
            let may_fail = disk.calls() < call;
            let result = op.perform(salt as u8, &mut wal, &mut expected);
            let has_failed = may_fail && disk.calls() >= call;
            match result {
                Ok(()) => {
                    let must_tell = has_failed && lacks_room && *op == Prepare;
                    assert!(!must_tell || wal.space() != Space::Free, "the lack of space is not told");
                }
                Err(WalError::Full { .. }) if has_failed && lacks_room => {
                    expected.withdraw();
                    op.perform(salt as u8, &mut wal, &mut expected).unwrap();
                }
                Err(_) if has_failed && !is_transient => {
                    check_poisoned(&mut wal);
                    check_next_process(&disk, &expected);
                    return Reaction::Poisoned;
                }
                Err(error) => panic!("{error}"),
            }
        }
    }
    assert!(is_transient || lacks_room || file == "peers", "the failure was not noticed");
    check_next_process(&disk, &expected);
    if lacks_room { Reaction::BackPressure } else { Reaction::None }
}

fn check_poisoned(wal: &mut Wal) {
    let fetched = wal.reader().fetch(GroupId::DEFAULT, Index(1), Index(9), 100).map(drop);
    let space = wal.prepare_segment().map(drop);
    for result in [wal.write(&[]), wal.idle(), wal.remember_peers(&[]), fetched, space] {
        assert!(matches!(result, Err(WalError::Poisoned { .. })), "{result:?}");
    }
}

/// The next process must find the expected data, both with the old page cache and after every power loss.
fn check_next_process(disk: &MemoryDisk, expected: &Expectation) {
    for state in PowerLoss::of(disk, &[(Tears::Few, 256), (Tears::None, 256)]).states() {
        expected.clone().check_crash(&state);
    }
    expected.clone().check_crash(&disk.fork());
}

#[test]
pub fn a_lost_write_is_noticed_unless_it_was_the_last() {
    let (noticed, last) = lose_writes(&[Vote, Append, Batch, Fill, Elect, Fill, Fill, Idle]);
    assert!(noticed > 5 && last == 0, "{noticed} noticed, {last} not");
    let (noticed, last) = lose_writes(&[Vote, Append, Batch, Fill, Elect, Fill, Fill]);
    assert!(noticed > 5 && last == 1, "{noticed} noticed, {last} not");
    assert_eq!(lose_writes(&[Append, Vote]).1, 1);
}

/// Runs the steps once for each write in them. The disk reports that write as done but loses it, and then the power
/// fails. Returns how many losses recovery noticed, and how many it missed. It may miss only the last batch or vote.
fn lose_writes(ops: &[Op]) -> (usize, usize) {
    let (mut noticed, mut last) = (0, 0);
    let calls = calls(&[ops]).into_iter().enumerate();
    for (at, (_, file)) in calls.filter(|(_, (operation, _))| *operation == Operation::Write) {
        let _place = Place(|| format!("call {} of {file}", at + 1));
        let (disk, mut expected) = (MemoryDisk::default(), Expectation::default());
        disk.fail_at(at + 1, Failure::Phantom);
        let opened = open(&disk);
        if matches!(opened, Err(WalError::Damaged(_))) {
            noticed += 1;
            continue;
        }
        let (mut wal, recovered) = opened.unwrap();
        expected.check(&recovered);
        let mut before_last = expected.clone();
        for op in ops {
            before_last = expected.clone();
            op.perform(0, &mut wal, &mut expected).unwrap();
        }
        disk.lose_power();
        let opened = open(&disk);
        if matches!(opened, Err(WalError::Damaged(_))) {
            noticed += 1;
            continue;
        }
        let (_, mut recovered) = opened.unwrap();
        if file.starts_with("peers") {
            recovered.peers = expected.last().peers.clone();
        }
        if expected.find(&recovered).is_none() {
            before_last.check(&recovered);
            last += 1;
        }
    }
    (noticed, last)
}

/// A directory, and the data that recovery must find in it.
struct Directory {
    disk: MemoryDisk,
    holds: Expectation,
    /// The data if the last step was damaged. The damage can go unnoticed only if no record follows the step.
    may_hold: Expectation,
}

impl Directory {
    fn of(ops: &[Op]) -> Self {
        let (disk, mut holds) = (MemoryDisk::default(), Expectation::default());
        let mut wal = holds.reopen(&disk);
        let mut may_hold = holds.clone();
        for op in ops {
            may_hold = holds.clone();
            op.announce(1, &mut may_hold);
            op.perform(1, &mut wal, &mut holds).unwrap();
        }
        Directory { disk, holds, may_hold }
    }

    /// Flips each bit of the files whose names start with `prefix`, one at a time.
    fn each_flip(&self, prefix: &str, mut look: impl FnMut(&str)) {
        for name in self.disk.names().into_iter().filter(|name| name.starts_with(prefix)) {
            let sound = self.disk.contents(&name);
            for bit in 0..sound.len() * 8 {
                let _place = Place(|| format!("{name}, byte {}, bit {}", bit / 8, bit % 8));
                let mut bytes = sound.clone();
                bytes[bit / 8] ^= 1 << (bit % 8);
                self.disk.tamper(&name, bytes);
                look(&name);
            }
            self.disk.tamper(&name, sound);
        }
    }

    /// Opens the directory with each flipped bit. Returns how many flips were reported as damage, how many changed
    /// nothing, and how many lost the last step.
    fn open_flipped(&self) -> (usize, usize, usize) {
        let (mut damaged, mut harmless, mut last) = (0, 0, 0);
        self.each_flip("", |name| match open(&self.disk.fork()) {
            Err(WalError::Damaged(_)) => damaged += 1,
            opened => {
                let (_, mut recovered) = opened.unwrap();
                if name == "peers" && recovered.peers.is_empty() {
                    recovered.peers = self.holds.last().peers.clone();
                }
                if self.holds.find(&recovered).is_some() {
                    harmless += 1;
                } else {
                    assert!(name == "hardstate" || name.starts_with("log-"));
                    self.may_hold.clone().check(&recovered);
                    last += 1;
                }
            }
        });
        (damaged, harmless, last)
    }
}

/// If a record follows the last batch and the last vote, every flip is noticed or harmless.
#[test]
#[cfg_attr(debug_assertions, ignore = "takes a minute: .ci/deep has it, in a release build")]
pub fn every_flipped_bit_is_noticed_or_harmless() {
    for ops in [&[Vote, Append, Batch, Peers, Fill, Fill, Prepare, Idle][..], &[Adopt, Append, Elect, Vote, Idle]] {
        let flipped = Directory::of(ops).open_flipped();
        assert!(flipped.0 > 5000 && flipped.1 > 50_000 && flipped.2 == 0, "{ops:?}: {flipped:?}");
    }
}

/// If no record follows the very last batch or vote, damage to it looks like a torn write.
#[test]
#[cfg_attr(debug_assertions, ignore = "takes a minute: .ci/deep has it, in a release build")]
pub fn only_the_rot_of_the_very_last_write_goes_unnoticed() {
    // The last write is a batch, a vote, or a batch that starts a new segment.
    for ops in [&[Vote, Append, Batch][..], &[Vote, Append, Vote], &[Fill, Fill]] {
        let flipped = Directory::of(ops).open_flipped();
        assert!(flipped.0 > 1000 && flipped.2 > 300, "{ops:?}: {flipped:?}");
    }
}

/// In this test, only the first record of a batch survives a crash. Recovery keeps it and closes the batch, and the log
/// continues. If that record is damaged later, recovery must report it, and must not treat it as a torn write.
#[test]
pub fn a_batch_that_was_closed_short_is_not_taken_for_torn_later() {
    let Directory { disk, mut holds, .. } = Directory::of(&[Append]);
    let mut wal = holds.reopen(&disk);
    let mut author = holds.last().author.clone();
    let batch = [runs(&[author.append(&[b"kept"]), author.append(&[b"lost"])])];
    holds.announce(&batch);
    wal.write(&batch).unwrap();
    let mut bytes = disk.contents(FIRST_SEGMENT);
    let (at, size) = *records(&bytes).last().unwrap();
    bytes[at..at + size].fill(0);
    disk.tamper(FIRST_SEGMENT, bytes);

    let mut wal = holds.reopen(&disk);
    let mut may_hold = holds.clone();
    Append.announce(1, &mut may_hold);
    Append.perform(1, &mut wal, &mut holds).unwrap();
    Directory { disk, holds, may_hold }.open_flipped();
}

#[test]
pub fn every_bit_flipped_under_a_running_store_is_noticed_by_the_fetch_that_meets_it() {
    let directory = Directory::of(&[Append, Batch, Elect, Append, Idle]);
    let (wal, _) = open(&directory.disk).unwrap();
    let mut noticed = 0;
    directory.each_flip("log-", |_| match directory.holds.last().author.check(&wal) {
        Err(WalError::Damaged(_)) => noticed += 1,
        result => result.unwrap(),
    });
    assert!(noticed > 5000, "{noticed}");
}

#[test]
fn a_read_error_is_told_by_the_fetch_and_poisons_nothing() {
    let Directory { disk, holds, .. } = Directory::of(&[Append, Batch, Idle]);
    let (mut wal, _) = open(&disk).unwrap();
    let mut author = holds.last().author.clone();
    disk.fail_at(1, Failure::Device);
    assert!(matches!(author.check(&wal), Err(WalError::Io { operation: "read", .. })));
    author.check(&wal).unwrap();
    wal.write(&[runs(&[author.append(&[b"goes on"])])]).unwrap();
}

/// Without space for the next segment the store loses nothing, is not poisoned, and continues when there is space.
#[test]
fn a_full_disk_is_back_pressure() {
    let (disk, mut author, mut wal) = create(options());
    disk.state().quota = Some(8192 + 4096 + 4096 + 3000);
    let mut refused = 0;
    let mut warned = false;
    for round in 0..40u8 {
        let batch = [runs(&[author.append(&[&[round; 300]])])];
        warned |= wal.prepare_segment().unwrap() != Space::Free;
        match wal.write(&batch) {
            Err(WalError::Full { .. }) => {
                assert!(warned, "the space was said to be full before a write was refused");
                refused += 1;
                assert!(matches!(wal.write(&batch), Err(WalError::Full { .. })));
                wal.idle().unwrap();
                assert!(matches!(wal.space(), Space::Full { .. }));
                disk.state().quota = None;
                wal.prepare_segment().unwrap();
                assert_eq!(wal.space(), Space::Free);
                wal.write(&batch).unwrap();
            }
            result => result.unwrap(),
        }
    }
    assert_eq!(refused, 1);
    author.check(&wal).unwrap();
    let (wal, recovered) = open(&disk).unwrap();
    assert_eq!(recovered.log, author.log);
    author.check(&wal).unwrap();
}

/// No command is written while the disk counts as full, so no write helps to prepare the next segment.
#[test]
fn one_step_ends_a_lack_of_space_that_is_over() {
    let (disk, mut author, mut wal) = create(slimcluster_wal::Options { segment_bytes: 4 << 20, ..options() });
    disk.state().quota = Some(0);
    while wal.prepare_segment().unwrap() == Space::Free {
        wal.write(&[runs(&[author.append(&[&[7; 3_000]])])]).unwrap();
    }
    disk.state().quota = None;
    assert_eq!(wal.prepare_segment().unwrap(), Space::Free);
}

#[test]
fn an_identity_without_space_is_back_pressure() {
    let disk = MemoryDisk::default();
    let (mut wal, recovered) = open(&disk).unwrap();
    let identity = Identity { node: NodeId(77), ..recovered.identity };
    let batch = [Write { identity: Some(identity), ..runs(&[]) }];
    disk.state().quota = Some(0);
    for _ in 0..2 {
        assert!(matches!(wal.write(&batch), Err(WalError::Full { .. })));
        assert!(disk.names().iter().all(|name| !name.ends_with(".new")));
    }
    disk.state().quota = None;
    wal.write(&batch).unwrap();
    assert_eq!(open(&disk).unwrap().1.identity.node, NodeId(77));
}

/// Without file descriptors, calls that need one are refused and can be tried again. All other calls succeed.
#[test]
fn a_process_without_file_descriptors_is_back_pressure() {
    let (disk, mut author, _) = create(options());
    let (mut wal, recovered) = open(&disk).unwrap();
    disk.state().lacks_descriptors = true;
    let identity = Identity { node: NodeId(77), ..recovered.identity };
    let batch = [Write { identity: Some(identity), ..runs(&[]) }];
    assert!(matches!(wal.write(&batch), Err(WalError::Full { .. })));
    assert!(matches!(wal.remember_peers(&[]), Err(WalError::Full { .. })));
    let refused = loop {
        let batch = [runs(&[author.append(&[&[1; 300]])])];
        match wal.write(&batch) {
            Err(WalError::Full { .. }) => break batch,
            result => result.unwrap(),
        }
        wal.prepare_segment().unwrap();
    };
    wal.write(&[hard_state(5, 7)]).unwrap();
    assert!(matches!(wal.prepare_segment().unwrap(), Space::Full { why } if why.contains("open files")));

    disk.state().lacks_descriptors = false;
    wal.write(&refused).unwrap();
    wal.write(&batch).unwrap();
    wal.remember_peers(&[]).unwrap();
    assert_eq!(wal.prepare_segment().unwrap(), Space::Free);
    let (wal, recovered) = open(&disk).unwrap();
    assert_eq!((recovered.identity.node, recovered.hard_state.term), (NodeId(77), Term(5)));
    author.check(&wal).unwrap();
}

/// A node that stops does not wait for space, but gives up the waiting batch. Later writes build on that batch, so none
/// of them may be written.
#[test]
fn nothing_is_written_after_an_abandoned_batch() {
    let (disk, mut author, mut wal) = create(options());
    let ten: Vec<Write> = (0..10).map(|byte| runs(&[author.append(&[&[byte; 10]])])).collect();
    wal.write(&[hard_state(1, 7)]).unwrap();
    wal.write(&ten).unwrap();
    let written = author.log.clone();

    disk.state().quota = Some(0);
    let mut queue = WriteQueue::new(Box::new(wal));
    // A new leader replaces the end of the log with a run that is too large for the disk. The next run would fit.
    let large = author.splice(2, 5, &[&[1; 6000]]);
    queue.push(Job::Write(Write { runs: vec![large], ..hard_state(2, 8) }));
    let told = queue.step(Instant::ZERO);
    assert!(matches!(told, Some(Input::StorageFull(Some(_)))), "{told:?}");
    queue.push(Job::Write(runs(&[author.append(&[b"small"])])));
    assert!(queue.finish(Instant::ZERO).is_empty());
    drop(queue);

    disk.state().quota = None;
    let (_, recovered) = open(&disk).unwrap();
    assert_eq!((recovered.log, recovered.hard_state.term), (written, Term(1)));
}
