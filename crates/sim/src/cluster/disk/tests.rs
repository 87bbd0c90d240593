//! Tests of the data that the disk keeps and loses.

use std::sync::Arc;

use slimcluster_core::base::random::Random;
use slimcluster_wal::{Disk, DiskFile};

use super::*;

fn read(disk: &Arc<dyn Disk>, name: &str) -> Vec<u8> {
    let file = disk.open(name).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    assert_eq!(file.read_at(&mut bytes, 0).unwrap(), bytes.len());
    bytes
}

/// A disk with one synced file: eight sectors of ones.
fn filled(rng_seed: u64) -> (SimDisk, Arc<dyn Disk>, Arc<dyn DiskFile>) {
    let disk = SimDisk::new(Random::new(rng_seed));
    let mounted = disk.mount();
    let file = mounted.create("a").unwrap();
    file.write_at(&[1; 4096], 0).unwrap();
    file.sync().unwrap();
    mounted.sync_directory().unwrap();
    (disk, mounted, file)
}

#[test]
fn a_process_crash_keeps_what_was_never_synced() {
    let disk = SimDisk::new(Random::new(1));
    let mounted = disk.mount();
    mounted.create("a").unwrap().write_at(b"hello", 0).unwrap();
    disk.process_crash();
    assert!(mounted.list().is_err());
    assert_eq!(read(&disk.mount(), "a"), b"hello");
}

#[test]
fn a_power_loss_keeps_what_was_synced_and_perhaps_more() {
    let (mut lost, mut kept, mut partly) = (0, 0, 0);
    for rng_seed in 0..200 {
        let (disk, _, file) = filled(rng_seed);
        file.write_at(&[2; 2048], 3072).unwrap();
        disk.power_loss();
        let bytes = read(&disk.mount(), "a");
        assert_eq!(bytes[..3072], [1; 3072]);
        match bytes[3072..].iter().filter(|byte| **byte == 2).count() {
            0 => lost += 1,
            2048 => kept += 1,
            _ => partly += 1,
        }
    }
    assert!(lost > 10 && kept > 10 && partly > 10);
}

#[test]
fn a_name_without_a_synced_directory_may_vanish() {
    let survivors = (0..100)
        .filter(|rng_seed| {
            let disk = SimDisk::new(Random::new(*rng_seed));
            let mounted = disk.mount();
            let file = mounted.create("a").unwrap();
            file.write_at(b"hello", 0).unwrap();
            file.sync().unwrap();
            disk.power_loss();
            disk.mount().list().unwrap() == ["a"]
        })
        .count();
    assert!((10..90).contains(&survivors));
}

#[test]
fn a_failed_sync_hides_behind_the_cache() {
    let mut hidden = 0;
    for rng_seed in 0..50 {
        let (disk, mounted, file) = filled(rng_seed);
        file.write_at(&[7; 4096], 0).unwrap();
        disk.fail_next_sync();
        assert!(file.sync().is_err());
        assert!(disk.has_failed());
        file.sync().unwrap();
        assert_eq!(read(&mounted, "a"), [7; 4096]);
        disk.process_crash();
        let mounted = disk.mount();
        assert_eq!(read(&mounted, "a"), [7; 4096]);
        mounted.open("a").unwrap().drop_cache().unwrap();
        hidden += usize::from(read(&mounted, "a") != [7; 4096]);
    }
    assert!(hidden > 20);
}

#[test]
fn a_process_dies_between_two_calls() {
    let disk = SimDisk::new(Random::new(3));
    let mounted = disk.mount();
    disk.crash_after(2);
    let file = mounted.create("a").unwrap();
    file.write_at(b"one", 0).unwrap();
    assert!(file.write_at(b"two", 3).is_err());
    assert!(disk.is_dead() && file.len().is_err());
}

#[test]
fn rot_changes_one_bit_and_is_healed() {
    let mut at_once = 0;
    for rng_seed in 0..40 {
        let (disk, mounted, file) = filled(rng_seed);
        assert_eq!(disk.rot(&mut Random::new(rng_seed)).as_deref(), Some("a"));
        at_once += usize::from(read(&mounted, "a") != [1; 4096]);
        assert!(disk.is_wounded());
        file.drop_cache().unwrap();
        let rotten = read(&mounted, "a");
        let bits: u32 = rotten.iter().map(|byte| (byte ^ 1).count_ones()).sum();
        assert_eq!(bits, 1);
        disk.heal();
        assert_eq!(read(&mounted, "a"), [1; 4096]);
        assert!(!disk.is_wounded());
    }
    assert!((10..30).contains(&at_once));
}

#[test]
fn a_sector_goes_astray_and_the_disk_says_nothing() {
    for stray in [Stray::Phantom, Stray::Misdirected] {
        let mut hidden = 0;
        for rng_seed in 0..40 {
            let (disk, _, file) = filled(rng_seed);
            disk.stray_next_sync(stray);
            file.write_at(&[2; 1024], 1024).unwrap();
            file.sync().unwrap();
            assert!(disk.is_wounded() && !disk.has_failed());
            disk.power_loss();
            let bytes = read(&disk.mount(), "a");
            let mut expected = [1; 4096];
            expected[1024..2048].fill(2);
            hidden += usize::from(bytes != expected);
            disk.heal();
            assert_eq!(read(&disk.mount(), "a"), expected);
        }
        // A misdirected sector may land in the right place by chance.
        assert!(hidden > 30, "{stray:?}: {hidden}");
    }
}

#[test]
fn a_wounded_sector_is_healed_together_with_what_was_written_next_to_the_wound() {
    for rng_seed in 0..40 {
        let (disk, mounted, file) = filled(rng_seed);
        // Half of the sectors are written before the disk rots, the other half afterwards.
        for offset in (0..4096).step_by(512) {
            if offset == 2048 {
                disk.rot(&mut Random::new(rng_seed)).unwrap();
            }
            file.write_at(&[3], offset).unwrap();
        }
        disk.heal();
        assert!(read(&mounted, "a").chunks(512).all(|sector| sector[0] == 3 && sector[1..] == [1; 511]));
    }
}

/// Writes three sectors of a log one after the other. `stray` hits the last one.
fn strayed(rng_seed: u64, stray: Stray) -> SimDisk {
    let disk = SimDisk::new(Random::new(rng_seed));
    let mounted = disk.mount();
    let file = mounted.create("log-1").unwrap();
    mounted.sync_directory().unwrap();
    for sector in 0..3 {
        if sector == 2 {
            disk.stray_next_sync(stray);
        }
        file.write_at(&[1 + sector as u8; 512], sector * 512).unwrap();
        file.sync().unwrap();
    }
    disk
}

#[test]
fn a_stray_write_is_hidden_only_at_the_end() {
    let of = |stray| (0..40).map(move |rng_seed| strayed(rng_seed, stray));
    // The misdirected third sector overwrites a random one. If that is the first, the intact second sector reveals the
    // wound. Otherwise the wound is hidden.
    let hidden = of(Stray::Misdirected).filter(|disk| disk.is_astray_to_the_end("log-")).count();
    assert!((10..40).contains(&hidden), "{hidden}");
    assert!(of(Stray::Phantom).all(|disk| disk.is_astray_to_the_end("log-")));
    assert!(of(Stray::Phantom).all(|disk| !disk.is_astray_to_the_end("other-")));
    for disk in of(Stray::Phantom) {
        // One flipped bit leaves the rest of its sector readable.
        let mut rng = Random::new(7);
        while disk.rot(&mut rng).is_none() {}
        assert!(!disk.is_astray_to_the_end("log-"));
    }
    for disk in of(Stray::Phantom) {
        // Later data in the same sector reveals that something is missing before it.
        let file = disk.mount().open("log-1").unwrap();
        file.write_at(&[4; 100], 2 * 512 + 300).unwrap();
        file.sync().unwrap();
        assert!(!disk.is_astray_to_the_end("log-"));
    }
}

#[test]
fn an_unreadable_sector_fails_until_it_is_written() {
    let (disk, mounted, file) = filled(1);
    disk.break_sector(&mut Random::new(1));
    file.drop_cache().unwrap();
    assert!(file.read_at(&mut [0; 4096], 0).is_err());
    file.write_at(&[3; 4096], 0).unwrap();
    assert_eq!(read(&mounted, "a"), [3; 4096]);
    file.sync().unwrap();
    file.drop_cache().unwrap();
    assert_eq!(read(&mounted, "a"), [3; 4096]);
}

#[test]
fn space_runs_out_and_comes_back() {
    let (disk, mounted, file) = filled(1);
    disk.limit_space(Some(100));
    assert_eq!(file.write_at(&[2; 300], 4000).unwrap(), 196);
    assert_eq!(file.write_at(&[2; 1], 4196).unwrap_err().kind(), std::io::ErrorKind::StorageFull);
    assert_eq!(file.write_at(&[2; 8], 0).unwrap(), 8);
    assert_eq!(mounted.create("b").err().unwrap().kind(), std::io::ErrorKind::StorageFull);
    mounted.remove("a").unwrap();
    mounted.create("b").unwrap();
    disk.limit_space(None);
    assert_eq!(mounted.open("b").unwrap().write_at(&[2; 9999], 0).unwrap(), 9999);
}
