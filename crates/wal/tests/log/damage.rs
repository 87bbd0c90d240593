//! Damaged files. The store must distinguish them from a torn end, name the place, and leave them unchanged.

use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::storage::Recovered;
use slimcluster_core::{GroupId, Index, NodeId};
use slimcluster_wal::{Damage, FreshIds, Options, Wal, WalError};

use crate::support::disk::{MemoryDisk, SECTOR};
use crate::support::model::{Expectation, Op};
use crate::support::{Author, CLUSTER, FIRST_SEGMENT as FIRST, FRESH, create, hard_state, open, options, runs};

/// The size of a segment's header.
const HEAD: usize = 64;
/// The size of a record's header.
const HEADER: usize = 64;

/// The offset and full size of each record in a segment.
pub fn records(segment: &[u8]) -> Vec<(usize, usize)> {
    let mut records = Vec::new();
    let mut at = HEAD;
    while segment[at + 8] != 0 || segment[at + 9] != 0 {
        let length = u32::from_le_bytes(segment[at + 4..at + 8].try_into().unwrap()) as usize;
        let size = (HEADER + length).next_multiple_of(8);
        records.push((at, size));
        at += size;
    }
    records
}

/// Creates a store with several batches in one segment. The [`Author`] knows the expected log.
fn small() -> (MemoryDisk, Author) {
    let (disk, mut author, mut wal) = create(options());
    wal.write(&[hard_state(3, 7), runs(&[author.append(&[b"one"])])]).unwrap();
    wal.write(&[hard_state(4, 8), runs(&[author.append(&[b"two", b"2"]), author.append(&[b"and"])])]).unwrap();
    wal.write(&[runs(&[author.append(&[b"three"])])]).unwrap();
    wal.idle().unwrap();
    (disk, author)
}

/// A store with many segments and several batches in each.
fn large(fresh: FreshIds) -> MemoryDisk {
    let (disk, mut author) = (MemoryDisk::default(), Author::default());
    let (mut wal, _) = Wal::open(disk.process(), options(), CLUSTER, fresh).unwrap();
    for byte in 0..40u8 {
        wal.write(&[runs(&[author.append(&[&[byte; 300]])])]).unwrap();
        wal.prepare_segment().unwrap();
    }
    wal.idle().unwrap();
    disk
}

pub fn edit(disk: &MemoryDisk, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = disk.contents(name);
    change(&mut bytes);
    disk.tamper(name, bytes);
}

/// Changes a record of the first segment and gives it a valid checksum. Returns its offset.
pub fn forge(disk: &MemoryDisk, record: usize, change: impl FnOnce(&mut [u8])) -> u64 {
    let (at, size) = records(&disk.contents(FIRST))[record];
    edit(disk, FIRST, |segment| {
        let record = &mut segment[at..at + size];
        change(record);
        let crc = crc32c::crc32c(&record[4..]);
        record[..4].copy_from_slice(&crc.to_le_bytes());
    });
    at as u64
}

pub fn contents(disk: &MemoryDisk) -> Vec<(String, Vec<u8>)> {
    disk.names().into_iter().map(|name| (name.clone(), disk.contents(&name))).collect()
}

#[track_caller]
fn refused(disk: &MemoryDisk) -> Damage {
    let before = contents(disk);
    let damage = match open(disk) {
        Err(WalError::Damaged(damage)) => damage,
        Err(error) => panic!("{error}"),
        Ok((_, recovered)) => panic!("opened with {:?}", recovered.log.last()),
    };
    assert!(contents(disk) == before, "a damaged store was changed");
    damage
}

#[test]
fn garbage_after_the_end_is_zeroed_durably() {
    for garbage in [vec![0xff; 900], vec![0xff; 3], vec![1; 30], (0..=255).collect()] {
        let (disk, author) = small();
        let (at, size) = *records(&disk.contents(FIRST)).last().unwrap();
        let end = at + size;
        edit(&disk, FIRST, |bytes| {
            bytes[end..end + garbage.len()].copy_from_slice(&garbage);
            *bytes.iter_mut().nth_back(1).unwrap() = 7;
        });
        assert_eq!(open(&disk).unwrap().1.log, author.log);
        disk.lose_power();
        assert!(disk.contents(FIRST)[end..].iter().all(|byte| *byte == 0));
    }
}

#[test]
fn half_a_record_at_the_end_of_a_segment_is_cut() {
    let (disk, author) = small();
    let (at, _) = records(&disk.contents(FIRST))[2];
    edit(&disk, FIRST, |bytes| {
        let tail = bytes.len() - 40;
        bytes.copy_within(at..at + 40, tail);
    });
    assert_eq!(open(&disk).unwrap().1.log, author.log);
}

/// The checksum of each record is valid, but its contents are not.
#[test]
fn absurd_records_are_refused_before_anything_is_reserved() {
    let offsets = |record, field: usize, value: &[u8]| {
        let (disk, _) = small();
        let at = forge(&disk, record, |bytes| bytes[field..field + value.len()].copy_from_slice(value));
        (refused(&disk).offset, at)
    };
    for length in [u32::MAX, u32::MAX - 60, 1 << 31, 0, 4096] {
        let (found, at) = offsets(1, 4, &length.to_le_bytes());
        assert_eq!(found, at, "{length}");
    }
    // These fields of the run are its number of blocks, its number of entries, and the length of its data.
    for field in [64, 68, 72] {
        let (found, at) = offsets(1, HEADER + field, &[0xff; 4]);
        assert_eq!(found, at, "{field}");
    }
    // These fields of the record are its kind and its flags.
    for (field, value) in [(60, 9), (60, 3), (60, 1), (61, 0x80)] {
        let (found, at) = offsets(2, field, &[value]);
        assert_eq!(found, at, "{field} {value}");
    }
    // These fields of the run are its term, first index, chain and group. The new checksum breaks the link of the next
    // record, so the damage may be reported there.
    for (field, value) in [(16, 0u64), (16, u64::MAX), (24, 0), (24, 9), (24, u64::MAX), (56, 1), (8, 2)] {
        let (found, at) = offsets(2, HEADER + field, &value.to_le_bytes());
        assert!(found >= at, "{field} {value}");
    }
}

/// Some header fields name the place of a record. If such a field changes, the record seems to come from elsewhere.
#[test]
pub fn a_record_from_elsewhere_is_no_part_of_the_log() {
    for (field, at) in [("store", 8), ("use number", 24), ("offset", 32), ("batch", 40), ("previous", 56)] {
        let (disk, mut author, mut wal) = create(options());
        for command in [b"one", b"two"] {
            wal.write(&[runs(&[author.append(&[command])])]).unwrap();
        }
        let last = records(&disk.contents(FIRST)).len() - 1;
        forge(&disk, last, |record| record[at] ^= 2);
        match open(&disk) {
            Err(WalError::Damaged(_)) => {}
            opened => assert_ne!(opened.unwrap().1.log, author.log, "a record with another {field} is accepted"),
        }
    }
}

/// Continues one log in two ways, with batches of equal sizes. Then mixes the records or sectors of both, as lost
/// writes or stale reads would. Recovery must return one of the two logs, or report damage.
#[test]
pub fn a_mixture_of_two_histories_is_noticed_by_the_links() {
    let (disk, mut before) = (MemoryDisk::default(), Expectation::default());
    Op::Vote.perform(1, &mut before.reopen(&disk), &mut before).unwrap();
    let histories = ["one ", "two "].map(|text| {
        let (disk, mut expected) = (disk.fork(), before.clone());
        let mut wal = expected.reopen(&disk);
        for _ in 0..2 {
            let run = expected.last().author.clone().append(&[text.repeat(80).as_bytes()]);
            expected.write(&mut wal, &[runs(&[run])]).unwrap();
            // In this empty batch, the two histories differ only in the link: the checksum of the record before.
            wal.idle().unwrap();
        }
        (disk.contents(FIRST), disk, expected)
    });
    let [(one, disk, _), (two, ..)] = &histories;
    let pieces = &records(one)[1..];
    for mask in 0..1u32 << pieces.len() {
        for whole_records in [true, false] {
            let mut mixed = one.clone();
            for (at, (start, size)) in pieces.iter().enumerate().filter(|(at, _)| mask >> at & 1 == 1) {
                let place = if whole_records { *start..start + size } else { (at + 1) * SECTOR..(at + 2) * SECTOR };
                mixed[place.clone()].copy_from_slice(&two[place]);
            }
            let disk = disk.fork();
            disk.tamper(FIRST, mixed);
            let recovered = match open(&disk) {
                Err(WalError::Damaged(_)) => continue,
                opened => opened.unwrap().1,
            };
            // The last record may be missing. It is empty, so nothing that was acknowledged is lost.
            let is_one = histories.iter().any(|(_, _, expected)| expected.find(&recovered).is_some());
            assert!(is_one, "{mask:b}: a mixture of two histories is taken for one");
            let segment = disk.contents(FIRST);
            for pair in records(&segment).windows(2) {
                let [(before, _), (at, _)] = [pair[0], pair[1]];
                assert_eq!(segment[at + 56..at + 60], segment[before..before + 4], "{mask:b}: no link at {at}");
            }
        }
    }
}

#[test]
fn misplaced_missing_and_foreign_segments_are_refused() {
    let name = |number| format!("log-{number:016x}");
    let sound = large(FRESH);
    let with = |change: &dyn Fn(&MemoryDisk)| {
        let disk = sound.fork();
        change(&disk);
        refused(&disk)
    };
    let swapped = with(&|disk| {
        let (two, three) = (disk.contents(&name(2)), disk.contents(&name(3)));
        disk.tamper(&name(2), three);
        disk.tamper(&name(3), two);
    });
    assert_eq!((swapped.file, swapped.what.contains("wrong name")), (name(2), true));
    with(&|disk| disk.tamper(&name(3), disk.contents(&name(2))));
    with(&|disk| disk.tamper(&name(9), disk.contents(&name(2))));
    let missing = with(&|disk| disk.delete(&name(2)));
    assert_eq!(missing.file, name(1), "the log ends where the missing segment should follow");
    assert_eq!(with(&|disk| disk.delete(&name(1))).file, name(1));
    with(&|disk| disk.tamper(&name(2), vec![0; 4096]));
    with(&|disk| disk.tamper(&name(2), Vec::new()));
    with(&|disk| edit(disk, &name(2), |bytes| bytes.truncate(2000)));

    let last = sound.names().into_iter().rfind(|name| sound.contents(name)[HEAD..].iter().any(|byte| *byte != 0));
    let last = last.unwrap();
    let (first_end, _) = records(&sound.contents(&last))[2];
    let cut = with(&|disk| edit(disk, &last, |bytes| bytes.truncate(first_end)));
    assert_eq!(cut.file, last, "cut where a batch ends");

    let other = large(FreshIds { store: StoreId(99), ..FRESH });
    let foreign = with(&|disk| disk.tamper(&name(2), other.contents(&name(2))));
    assert!(foreign.what.contains("another data directory"), "{foreign:?}");
}

#[test]
fn a_hole_in_an_early_segment_is_damage_and_names_the_place() {
    let sound = large(FRESH);
    for number in 1..=4 {
        let name = format!("log-{number:016x}");
        for (at, size) in records(&sound.contents(&name)) {
            let disk = sound.fork();
            edit(&disk, &name, |bytes| bytes[at..at + size].fill(0));
            let damage = refused(&disk);
            if at > HEAD {
                assert_eq!((&damage.file, damage.offset), (&name, at as u64));
            }
        }
    }
}

/// The search for later records reads 256 KiB at a time, starting where the log ends. This test moves the header of the
/// only later record across the end of the first piece.
#[test]
fn a_later_record_is_found_wherever_a_search_divides_the_file() {
    const PIECE: usize = 256 << 10;
    for place in (PIECE - 2 * HEADER..=PIECE + HEADER).step_by(8) {
        let (disk, mut author, mut wal) = create(Options { segment_bytes: 1 << 20, ..options() });
        let around = author.clone().append(&[b""]).encoded_len() + HEADER;
        wal.write(&[runs(&[author.append(&[&vec![7; place - around]])])]).unwrap();
        wal.idle().unwrap();
        let [.., (damaged, _), (later, _)] = records(&disk.contents(FIRST))[..] else { panic!("two records") };
        assert_eq!(later - damaged, place);
        edit(&disk, FIRST, |bytes| bytes[damaged + HEADER] ^= 1);
        assert_eq!(refused(&disk).offset, damaged as u64, "{place}");
    }
}

#[test]
fn a_lost_log_is_noticed_by_what_the_other_files_remember() {
    // Yesterday's log with today's hard state.
    let (disk, mut author) = small();
    let yesterday = disk.contents(FIRST);
    let (mut wal, _) = open(&disk).unwrap();
    wal.write(&[runs(&[author.append(&[b"today"])])]).unwrap();
    wal.write(&[hard_state(9, 7)]).unwrap();
    disk.tamper(FIRST, yesterday.clone());
    assert!(refused(&disk).what.contains("was synced"));

    // Yesterday's log with today's identity.
    let (disk, mut author) = small();
    let (mut wal, _) = open(&disk).unwrap();
    wal.write(&[runs(&[author.append(&[b"today"])])]).unwrap();
    open(&disk).unwrap();
    disk.tamper(FIRST, yesterday);
    assert!(refused(&disk).what.contains("was synced"));

    // Yesterday's hard state with a log that names today's.
    let (disk, _) = small();
    let yesterday = disk.contents("hardstate");
    let (mut wal, _) = open(&disk).unwrap();
    wal.write(&[hard_state(9, 7)]).unwrap();
    wal.idle().unwrap();
    disk.tamper("hardstate", yesterday);
    assert_eq!(refused(&disk).file, "hardstate");
}

#[test]
fn without_a_readable_hard_state_the_store_is_refused() {
    let (sound, _) = small();
    let bytes = sound.contents("hardstate");
    // There were three writes, so the newest is in the second slot.
    let (old, new) = bytes.split_at(4096);
    let (zeros, garbage): (&[u8], &[u8]) = (&[0; 4096], &[0xff; 4096]);
    // A copy of the newest slot in the other slot counts as misplaced, but the newest slot itself is still valid.
    for readable in [[zeros, new], [new, new]] {
        let disk = sound.fork();
        disk.tamper("hardstate", readable.concat());
        open(&disk).unwrap();
    }
    for unreadable in [[old, garbage], [zeros, garbage], [old, &new[..4]], [&[], &[]]] {
        sound.tamper("hardstate", unreadable.concat());
        assert_eq!(refused(&sound).file, "hardstate");
    }
    sound.delete("hardstate");
    assert_eq!(refused(&sound).file, "hardstate");
}

#[test]
fn a_store_that_lost_its_identity_is_not_taken_for_a_new_one() {
    for file in ["hardstate", FIRST] {
        let (disk, _) = small();
        disk.delete("identity");
        disk.delete(file);
        assert_eq!(refused(&disk).file, "identity");
    }
}

#[test]
fn other_clusters_are_refused() {
    let (disk, _) = small();
    let before = contents(&disk);
    let other = Wal::open(disk.process(), options(), "other", FRESH);
    let message = other.err().unwrap().to_string();
    assert!(message.contains("\"shop\"") && message.contains("\"other\""), "{message}");
    assert!(contents(&disk) == before);
}

#[test]
fn rot_under_a_running_store_is_noticed_by_the_fetch_that_meets_it() {
    let (disk, _) = small();
    let (wal, _) = open(&disk).unwrap();
    let (at, size) = records(&disk.contents(FIRST))[2];
    edit(&disk, FIRST, |bytes| bytes[at + size - 9] ^= 0x40);
    let reader = wal.reader();
    assert!(reader.fetch(GroupId::DEFAULT, Index(1), Index(1), 1000).is_ok());
    match reader.fetch(GroupId::DEFAULT, Index(1), Index(9), 1000) {
        Err(WalError::Damaged(damage)) => assert_eq!((damage.file.as_str(), damage.offset), (FIRST, at as u64)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn what_a_crash_left_of_a_new_store_is_replaced() {
    let disk = MemoryDisk::default();
    disk.tamper("identity.new", vec![1; 30]);
    disk.tamper("hardstate", vec![0; 100]);
    disk.tamper(FIRST, vec![3; 10_000]);
    disk.tamper("notes.txt", b"not ours".to_vec());
    let (_, recovered) = open(&disk).unwrap();
    assert_eq!(recovered.identity.node, FRESH.node);
    assert_eq!(disk.names(), ["hardstate", "identity", FIRST, "notes.txt"]);
}

fn repair(disk: &MemoryDisk, number: u128) -> Result<(Wal, Recovered), WalError> {
    Wal::open_or_repair(disk.process(), options(), CLUSTER, FreshIds { node: NodeId(number), store: StoreId(number) })
}

/// A faulty build sees damage where there is none. The build before it must find everything again.
#[test]
fn a_store_counts_again_if_it_can_be_read_before_it_is_given_up() {
    let (disk, author) = small();
    let sound = disk.contents("identity");
    disk.tamper("identity", vec![1]);
    for number in [2, 3] {
        let (_, recovered) = repair(&disk, number).unwrap();
        assert_eq!((recovered.identity.node, recovered.damaged.len()), (NodeId(2), 1));
    }
    disk.tamper("identity", sound);
    let (wal, recovered) = repair(&disk, 4).unwrap();
    assert_eq!((recovered.identity.node, recovered.damaged.len()), (FRESH.node, 0));
    author.check(&wal).unwrap();
}

/// Without the later batch, the damaged one looks like a torn write.
#[test]
fn damage_stays_visible_if_only_an_unsynced_batch_shows_it() {
    let (disk, mut author, mut wal) = create(options());
    wal.write(&[runs(&[author.append(&[b"acknowledged"])])]).unwrap();
    drop(wal);
    let mut bytes = disk.contents(FIRST);
    let (damaged, size) = *records(&bytes).last().unwrap();
    let later = disk.fork();
    open(&later).unwrap().0.write(&[runs(&[author.append(&[b"later"])])]).unwrap();
    bytes[damaged + HEADER] ^= 1;
    disk.tamper(FIRST, bytes);
    let end = damaged + size;
    disk.process().open(FIRST).unwrap().write_at(&later.contents(FIRST)[end..], end as u64).unwrap();

    assert_eq!(repair(&disk, 2).unwrap().1.identity.node, NodeId(2));
    disk.lose_power();
    assert_eq!(repair(&disk, 3).unwrap().1.identity.node, NodeId(2));
}

#[test]
fn the_next_open_finishes_an_interrupted_move() {
    let (disk, _) = small();
    let log = disk.contents(FIRST);
    disk.tamper("identity", vec![1]);
    repair(&disk, 2).unwrap();
    disk.process().move_into("hardstate", "given-up-1", "hardstate").unwrap();
    let (_, recovered) = repair(&disk, 3).unwrap();
    assert_eq!((recovered.identity.node, recovered.damaged.len()), (NodeId(2), 0));
    assert_eq!(disk.contents(&format!("given-up-1/{FIRST}")), log);
}

#[test]
fn damaged_stores_do_not_pile_up() {
    let (disk, _) = small();
    for name in ["identity", "2.identity", "3.identity", "4.identity"] {
        repair(&disk, 2).unwrap();
        disk.tamper(name, vec![1]);
    }
    assert!(matches!(repair(&disk, 2), Err(WalError::DamagedAgain(damage)) if damage.file == "4.identity"));
}
