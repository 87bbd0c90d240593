//! Format versions. A store keeps the lowest one that holds its data, and refuses those of newer builds.

use slimcluster_core::log::format::FORMAT_MAX;
use slimcluster_core::machine::MachineEntry;
use slimcluster_core::{GroupId, NodeId, Run, RunHeader, RunKind, Term};
use slimcluster_wal::{Wal, WalError};

use crate::damage::{contents, edit, forge};
use crate::freeing::{filled, free_log};
use crate::support::disk::{Failure, MemoryDisk};
use crate::support::{Author, CLUSTER, FRESH, create, hard_state, open, options, runs};

const FUTURE: u8 = FORMAT_MAX as u8 + 1;

#[track_caller]
fn assert_refused(disk: &MemoryDisk, name: &str) {
    let before = contents(disk);
    let error = Wal::open_or_repair(disk.process(), options(), CLUSTER, FRESH).err();
    let Some(error @ WalError::Version { .. }) = error else { panic!("{name}: {error:?}") };
    let expected =
        format!("{name} has format version {FUTURE}, and this build reads versions up to {FORMAT_MAX}: start");
    assert!(error.to_string().contains(&expected), "{error}");
    assert!(contents(disk) == before, "{name}: the directory has changed");
}

/// Gives the frame at `start` a newer version and a valid checksum.
fn renumber_frame(bytes: &mut [u8], start: usize) {
    let frame = &mut bytes[start..];
    frame[8] = FUTURE;
    let length = u32::from_le_bytes(frame[12..16].try_into().unwrap()) as usize;
    let sum = crc32c::crc32c_append(crc32c::crc32c(&frame[..16]), &frame[20..20 + length]);
    frame[16..20].copy_from_slice(&sum.to_le_bytes());
}

#[test]
fn every_file_of_a_newer_build_is_refused_and_not_repaired() {
    let (disk, _, mut wal, [older, _]) = filled();
    free_log(&mut wal, &older).unwrap();
    wal.remember_peers(&[]).unwrap();
    wal.write(&[hard_state(40, 7)]).unwrap();
    drop(wal);
    // Opening removes the spare segment, which has no contents.
    drop(open(&disk).unwrap());
    let names = disk.names();
    for kind in ["identity", "hardstate", "peers", "beginning", "snapshot-", "log-"] {
        let name = names.iter().find(|name| name.starts_with(kind)).expect(kind);
        let disk = disk.fork();
        edit(&disk, name, |bytes| {
            if kind == "log-" {
                bytes[8] = FUTURE;
                let sum = crc32c::crc32c(&bytes[..60]);
                bytes[60..64].copy_from_slice(&sum.to_le_bytes());
            } else {
                renumber_frame(bytes, 0);
            }
        });
        assert_refused(&disk, name);
    }
    let name = names.iter().find(|name| name.starts_with("snapshot-")).unwrap();
    edit(&disk, name, |bytes| renumber_frame(bytes, 64 << 10));
    assert_refused(&disk, name);
}

#[test]
fn an_entry_of_a_newer_build_is_refused_and_not_repaired() {
    let (disk, mut author, mut wal) = create(options());
    wal.write(&[runs(&[author.append(&[b"one"])])]).unwrap();
    drop(wal);
    forge(&disk, 1, |record| record[64] = FUTURE);
    assert_refused(&disk, crate::support::FIRST_SEGMENT);
}

fn announcement(author: &Author, format: Option<u32>) -> Run {
    let header = RunHeader::unplaced(GroupId::DEFAULT, RunKind::Machine, Term(9));
    let header = RunHeader { first: author.log.last().index.next(), chain: author.log.chain(), ..header };
    Run::single(header, MachineEntry { name: "counter".to_owned(), node: NodeId(7), readable: None, format }.encode())
}

fn version(disk: &MemoryDisk) -> u8 {
    disk.contents("identity")[8]
}

#[test]
fn the_version_rises_before_the_entry_that_needs_it_whichever_call_is_the_last() {
    let (disk, mut author, mut wal) = create(options());
    let plain = announcement(&author, None);
    author.put(&plain);
    wal.write(&[runs(&[plain])]).unwrap();
    drop(wal);
    let conversion = announcement(&author, Some(2));
    let convert = |failure: Option<(usize, Failure)>| {
        let disk = disk.fork();
        let (mut wal, _) = open(&disk).unwrap();
        assert_eq!(version(&disk), 1, "an older build can still open the store");
        let before = disk.calls();
        if let Some((call, failure)) = failure {
            disk.fail_at(before + call, failure);
        }
        let is_written = wal.write(&[runs(std::slice::from_ref(&conversion))]).is_ok();
        for loses_power in [false, true] {
            let disk = disk.fork();
            if loses_power {
                disk.lose_power();
            }
            let has_entry = open(&disk).unwrap().1.log.last() == conversion.last_id();
            assert!(has_entry >= is_written && (version(&disk) == 2) >= has_entry, "{failure:?}");
        }
        (is_written, disk.calls() - before)
    };
    let (is_written, calls) = convert(None);
    assert!(is_written && calls > 5, "the identity is replaced, and the log is synced");
    for call in 1..=calls {
        for failure in [Failure::Device, Failure::DeviceHalf] {
            convert(Some((call, failure)));
        }
    }
}
