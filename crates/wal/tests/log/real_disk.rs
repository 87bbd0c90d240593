//! The store on the real file system: locks, read-only access and speed. The speed is printed but not checked.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use crate::support::{Author, CLUSTER, FRESH, options, runs};
use slimcluster_wal::{Disk, Options, StdDisk, Wal, WalError};

pub fn open_at(path: &Path, options: Options) -> Result<(Wal, slimcluster_core::log::storage::Recovered), WalError> {
    Wal::open(Arc::new(StdDisk::open(path).unwrap()), options, CLUSTER, FRESH)
}

#[test]
fn a_store_is_found_again() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("above/data");
    let mut author = Author::default();
    let (mut wal, _) = open_at(&path, options()).unwrap();
    for byte in 0..50u8 {
        wal.write(&[runs(&[author.append(&[&[byte; 1000]])])]).unwrap();
        wal.prepare_segment().unwrap();
    }
    author.check(&wal).unwrap();
    drop(wal);
    let (wal, recovered) = open_at(&path, options()).unwrap();
    assert_eq!(recovered.log, author.log);
    author.check(&wal).unwrap();
}

#[test]
fn a_directory_has_one_writer_at_a_time() {
    let root = tempfile::tempdir().unwrap();
    let (wal, _) = open_at(root.path(), options()).unwrap();
    let error = open_at(root.path(), options()).err().unwrap();
    assert!(matches!(error, WalError::InUse { .. }));
    assert!(error.to_string().contains(root.path().to_str().unwrap()), "{error}");
    drop(wal);
    open_at(root.path(), options()).unwrap();
}

#[test]
fn a_reader_that_outlives_the_writer_does_not_hold_the_directory() {
    let root = tempfile::tempdir().unwrap();
    let (wal, _) = open_at(root.path(), options()).unwrap();
    let reader = wal.reader();
    drop(wal);
    open_at(root.path(), options()).unwrap();
    drop(reader);
}

#[test]
fn looking_changes_nothing() {
    let root = tempfile::tempdir().unwrap();
    assert!(StdDisk::open_read_only(root.path().join("missing")).is_err());
    assert!(!root.path().join("missing").exists());
    drop(open_at(root.path(), options()).unwrap());
    let disk = StdDisk::open_read_only(root.path()).unwrap();
    for result in [disk.create("new").err(), disk.rename("identity", "x").err(), disk.remove("identity").err()] {
        assert_eq!(result.unwrap().kind(), io::ErrorKind::ReadOnlyFilesystem);
    }
    let file = disk.open("identity").unwrap();
    assert!(file.write_at(b"x", 0).is_err());
    assert!(file.len().unwrap() > 0);
}

#[test]
fn speed_of_group_commit() {
    let root = tempfile::tempdir().unwrap();
    let started = Instant::now();
    let (mut wal, _) = open_at(root.path(), Options::default()).unwrap();
    println!("a new store: {:?}", started.elapsed());
    let mut author = Author::default();
    for size in [100, 4_000, 64_000] {
        let (rounds, command) = (300, vec![7; size]);
        let batches: Vec<_> = (0..rounds).map(|_| runs(&[author.append(&[&command])])).collect();
        let mut times = Vec::new();
        for batch in batches {
            let started = Instant::now();
            wal.write(&[batch]).unwrap();
            times.push(started.elapsed());
            wal.prepare_segment().unwrap();
        }
        times.sort_unstable();
        println!("a batch of {size} bytes: median {:?}, p99 {:?}", times[rounds / 2], times[rounds * 99 / 100]);
    }
    drop(wal);
    let started = Instant::now();
    let (wal, recovered) = open_at(root.path(), Options::default()).unwrap();
    println!("{} entries recovered in {:?}", recovered.log.last().index, started.elapsed());
    let started = Instant::now();
    author.check(&wal).unwrap();
    println!("and read back one by one in {:?}", started.elapsed());
}
