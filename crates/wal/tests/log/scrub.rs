//! An open store finds all damage that would stop its next open, and gets rid of it.

use std::sync::Arc;

use slimcluster_core::log::storage::LatentDamage;
use slimcluster_core::{GroupId, Index};
use slimcluster_wal::{Space, Wal};

use crate::freeing::{filled, free_log, keep_snapshot};
use crate::support::disk::{Failure, MemoryDisk, Operation};
use crate::support::{Author, Place, hard_state, open, runs};

/// A store with a file of each kind.
fn store() -> (MemoryDisk, Author, Wal) {
    let (disk, author, mut wal, [older, _]) = filled();
    free_log(&mut wal, &older).unwrap();
    wal.write(&[hard_state(40, 7)]).unwrap();
    wal.idle().unwrap();
    (disk, author, wal)
}

/// The first finding of a whole pass.
fn scrub(wal: &mut Wal) -> Option<LatentDamage> {
    (0..20).find_map(|_| wal.verify().unwrap())
}

/// Does what the node does, and then starts again.
fn heal_and_reopen(disk: &MemoryDisk, mut author: Author, mut wal: Wal) {
    if scrub(&mut wal).is_some_and(|damage| damage.through > Index(0)) {
        let baseline = keep_snapshot(&mut wal, &author).unwrap();
        free_log(&mut wal, &baseline).unwrap();
    }
    assert_eq!(scrub(&mut wal), None);
    wal.write(&[runs(&[author.append(&[b"after the repair"])])]).unwrap();
    drop(wal);
    disk.lose_power();
    let (mut wal, recovered) = open(disk).unwrap();
    assert_eq!((recovered.log.last(), recovered.hard_state.term.0), (author.log.last(), 40));
    assert_eq!((recovered.damaged, scrub(&mut wal)), (Vec::new(), None));
}

#[test]
fn a_flipped_bit_in_any_file_is_healed() {
    let (specimen, _, mut wal) = store();
    assert_eq!(scrub(&mut wal), None);
    for name in specimen.names() {
        let bytes = specimen.contents(&name);
        let written: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
        for &at in written.iter().step_by(1 + written.len() / 16) {
            let _place = Place(|| format!("{name} at {at}"));
            let (disk, author, wal) = store();
            let mut bytes = bytes.clone();
            bytes[at] ^= 4;
            disk.tamper(&name, bytes);
            heal_and_reopen(&disk, author, wal);
        }
    }
}

#[test]
fn a_deleted_file_is_healed() {
    for name in store().0.names() {
        let _place = Place(|| name.clone());
        let (disk, author, wal) = store();
        disk.delete(&name);
        heal_and_reopen(&disk, author, wal);
    }
}

#[test]
fn a_damaged_segment_stays_until_a_snapshot_covers_all_its_entries() {
    let (disk, author, mut wal, [_, newer]) = filled();
    let last = author.log.last().index;
    let name = disk.names().into_iter().rfind(|name| name.starts_with("log-")).unwrap();
    disk.tamper(&name, vec![0; 4096]);
    assert!(wal.reader().fetch(GroupId::DEFAULT, last, last, 1).is_err());
    free_log(&mut wal, &newer).unwrap();
    assert_eq!(wal.verify().unwrap().map(|damage| damage.through), Some(last));
    assert!(disk.names().contains(&name));
}

#[test]
fn a_bit_that_flips_beneath_the_page_cache_is_found_in_any_file() {
    let specimen = store().0;
    for name in specimen.names().into_iter().filter(|name| !name.starts_with("spare")) {
        let _place = Place(|| name.clone());
        let (disk, _, mut wal) = store();
        let mut state = disk.state();
        let file = state.names[&*name];
        // The hard state has two slots, and only the newer one matters.
        for byte in Arc::make_mut(&mut state.files[file]).medium.iter_mut().filter(|byte| **byte != 0).skip(20) {
            *byte ^= 4;
        }
        let is_changed = state.files[file].medium != state.files[file].cache;
        drop(state);
        assert_eq!(scrub(&mut wal).is_some(), is_changed);
    }
}

#[test]
fn a_wrong_owner_of_the_directory_delays_the_side_jobs_and_stops_no_store() {
    let (disk, mut author, mut wal, [older, _]) = filled();
    disk.state().has_wrong_owner = true;
    for _ in 0..20 {
        assert!(wal.verify().unwrap_err().to_string().contains("needs write access"));
    }
    assert!(wal.remember_peers(&[]).unwrap_err().is_retryable());
    assert!(wal.free_log(&older).unwrap_err().is_retryable());
    while wal.prepare_segment().unwrap() == Space::Free {
        wal.write(&[runs(&[author.append(&[b"a write to an open file"])])]).unwrap();
    }
    disk.state().has_wrong_owner = false;
    assert_eq!((wal.prepare_segment().unwrap(), scrub(&mut wal)), (Space::Free, None));
    wal.write(&[hard_state(40, 7)]).unwrap();
    heal_and_reopen(&disk, author, wal);
}

#[test]
fn a_single_file_of_another_user_is_replaced() {
    for name in store().0.names().into_iter().filter(|name| !name.starts_with("spare")) {
        let _place = Place(|| name.clone());
        let (disk, author, mut wal) = store();
        let file = disk.state().names[&*name];
        disk.state().foreign_file = Some(file);
        assert!(scrub(&mut wal).is_some());
        heal_and_reopen(&disk, author, wal);
    }
}

#[test]
fn a_failed_repair_stops_the_store_only_if_a_sync_or_a_rename_has_failed() {
    for name in ["identity", "hardstate"] {
        let damaged = || {
            let (disk, author, wal) = store();
            disk.tamper(name, vec![1; 100]);
            (disk, author, wal)
        };
        let (specimen, _, mut wal) = damaged();
        let before = specimen.calls();
        assert!(scrub(&mut wal).is_some());
        let calls = specimen.state().calls[before..].to_vec();
        for (at, (operation, _)) in calls.iter().enumerate().skip_while(|(_, call)| call.0 != Operation::Create) {
            let _place = Place(|| format!("{name}: {operation:?}"));
            let (disk, author, mut wal) = damaged();
            disk.fail_at(at + 1, Failure::Device);
            assert!((0..20).any(|_| wal.verify().is_err()));
            let is_fatal = matches!(operation, Operation::Sync | Operation::SyncDirectory | Operation::Rename);
            assert_eq!(wal.prepare_segment().is_err(), is_fatal);
            if !is_fatal {
                heal_and_reopen(&disk, author, wal);
            }
        }
    }
}
