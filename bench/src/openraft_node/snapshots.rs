//! The snapshots of the restartable variant. They are due by the rule of SlimCluster's `snapshot_schedule.rs`, with its
//! default settings.
//!
//! A thread writes each from a cheap copy of the map, with a checksum, an fsync and a rename. Unlike SlimCluster, it
//! keeps only one snapshot, and does not load it as a check. The snapshots bypass openraft's own policy, which counts
//! entries instead of bytes.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, mpsc};

use crate::load::Store;

const INTERVAL_MIN: u64 = 64 << 20;
const INTERVAL_MAX: u64 = 128 << 20;
/// A node waits for its turn for at most the interval divided by this number.
const WAIT_DIVISOR: u64 = 4;
const NODES: u64 = 3;
const WRITE_BYTES: usize = 256 << 10;

/// The bytes of log between two snapshots, without the wait for the node's turn.
pub fn interval(state_bytes: u64) -> u64 {
    (4 * state_bytes).clamp(INTERVAL_MIN, INTERVAL_MAX).max(state_bytes)
}

/// The last durable snapshot.
#[derive(Default)]
pub struct Saved {
    index: AtomicU64,
    bytes: AtomicU64,
    is_being_replaced: AtomicBool,
}

impl Saved {
    pub fn index(&self) -> u64 {
        self.index.load(SeqCst)
    }
}

pub struct Snapshots {
    saved: Arc<Saved>,
    writer: mpsc::Sender<(u64, Store)>,
    /// The place of this node in the rotation, from 0 on.
    position: u64,
    /// The log since the last snapshot began.
    bytes: u64,
    entries: u64,
    /// The index at which this node's turn begins, once the interval is over.
    turn: Option<u64>,
}

impl Snapshots {
    pub fn start(number: u16, folder: &Path, saved: Arc<Saved>) -> Snapshots {
        let (writer, copies) = mpsc::channel();
        let (folder, last) = (folder.to_owned(), Arc::clone(&saved));
        std::thread::spawn(move || {
            for (index, store) in copies {
                last.bytes.store(write(&folder, index, &store).expect("the disk works"), SeqCst);
                last.index.store(index, SeqCst);
                last.is_being_replaced.store(false, SeqCst);
            }
        });
        Snapshots { saved, writer, position: u64::from(number) - 1, bytes: 0, entries: 0, turn: None }
    }

    /// `store` has just applied the command at `index`, whose value has this many bytes.
    pub fn on_applied(&mut self, store: &Store, index: u64, bytes: u64) {
        self.bytes += bytes;
        self.entries += 1;
        let interval = interval(self.saved.bytes.load(SeqCst));
        if self.bytes <= interval {
            self.turn = None;
            return;
        }
        let turn = self.turn.unwrap_or_else(|| self.next_turn(index));
        self.turn = Some(turn);
        let is_due = turn <= index || self.bytes - interval > interval / WAIT_DIVISOR;
        if is_due && !self.saved.is_being_replaced.swap(true, SeqCst) {
            (self.bytes, self.entries, self.turn) = (0, 0, None);
            // The copy shares the values.
            self.writer.send((index, store.clone())).expect("the thread of the snapshots waits for more");
        }
    }

    /// The indices are divided into slots, which belong to the nodes in rotation.
    fn next_turn(&self, index: u64) -> u64 {
        let slot = 1 << (self.entries / WAIT_DIVISOR / NODES).max(1).ilog2();
        let rotation = slot * NODES;
        index + (self.position * slot + rotation - index % rotation) % rotation
    }
}

/// Returns the size of the snapshot.
fn write(folder: &Path, index: u64, store: &Store) -> io::Result<u64> {
    let unfinished = folder.join("snapshot.new");
    let mut file = File::create(&unfinished)?;
    let mut summed = crc32c::Crc32cWriter::new(&file);
    // `to_io` flushes the buffer.
    postcard::to_io(&(index, store), BufWriter::with_capacity(WRITE_BYTES, &mut summed)).map_err(io::Error::other)?;
    let checksum = summed.crc32c();
    file.write_all(&checksum.to_le_bytes())?;
    file.sync_data()?;
    fs::rename(unfinished, folder.join("snapshot"))?;
    File::open(folder)?.sync_all()?;
    Ok(file.metadata()?.len())
}
