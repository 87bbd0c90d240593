//! Keeps the latest entries in memory for readers. A durable log also writes them to files, which the benchmark never
//! reads. All appends that arrive during a sync share the next one.

use std::collections::VecDeque;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, mpsc};

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::{EntryPayload, LogState, RaftLogReader};

use super::segments::{HEADER_BYTES, Segments};
use super::{NO_SNAPSHOTS, Types};
use crate::ceiling::Ring;

/// Older entries are freed, as a purge would do. Otherwise each new byte of the log would cost a page fault.
const KEPT_BYTES: usize = 256 << 20;

#[derive(Clone, Default)]
pub struct Log {
    entries: Arc<Mutex<Entries>>,
    vote: Arc<Mutex<Option<VoteOf<Types>>>>,
    disk: Option<mpsc::Sender<Append>>,
}

pub enum Disk {
    Bare(Ring),
    Restartable(Segments),
}

struct Append {
    encoded: Vec<u8>,
    /// 0 if the append has no entries.
    last_index: u64,
    callback: IOFlushed<Types>,
}

impl Log {
    pub fn on(mut disk: Disk) -> Log {
        let (sender, appends) = mpsc::channel::<Append>();
        std::thread::spawn(move || {
            let (mut batch, mut last_index) = (Vec::new(), 0);
            while let Ok(first) = appends.recv() {
                batch.resize(HEADER_BYTES, 0);
                let mut callbacks = Vec::new();
                for append in std::iter::once(first).chain(appends.try_iter()) {
                    batch.extend_from_slice(&append.encoded);
                    last_index = last_index.max(append.last_index);
                    callbacks.push(append.callback);
                }
                let written = match &mut disk {
                    Disk::Bare(ring) => ring.append(&batch[HEADER_BYTES..]),
                    Disk::Restartable(segments) => segments.append(&mut batch, last_index),
                };
                written.expect("the disk works");
                for callback in callbacks {
                    callback.io_completed(Ok(()));
                }
            }
        });
        Log { disk: Some(sender), ..Log::default() }
    }
}

/// The entries from the index `first` on.
#[derive(Default)]
struct Entries {
    first: u64,
    entries: VecDeque<EntryOf<Types>>,
    bytes: usize,
}

impl Entries {
    /// Copies the entries with these indices, as far as they exist.
    fn within(&self, range: impl RangeBounds<u64>) -> io::Result<Vec<EntryOf<Types>>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => self.first,
        };
        let skipped = start.checked_sub(self.first).ok_or_else(|| io::Error::other("a follower is too far behind"))?;
        let later = self.entries.range(self.entries.len().min(skipped as usize)..);
        Ok(later.take_while(|entry| range.contains(&entry.log_id.index)).cloned().collect())
    }

    fn append(&mut self, entries: Vec<EntryOf<Types>>) {
        self.bytes += entries.iter().map(bytes_of).sum::<usize>();
        self.entries.extend(entries);
        while self.bytes > KEPT_BYTES
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= bytes_of(&oldest);
            self.first += 1;
        }
    }

    fn truncate(&mut self, end: u64) {
        let kept = self.entries.len().min(end.saturating_sub(self.first) as usize);
        self.bytes -= self.entries.drain(kept..).map(|entry| bytes_of(&entry)).sum::<usize>();
    }
}

fn bytes_of(entry: &EntryOf<Types>) -> usize {
    size_of_val(entry) + if let EntryPayload::Normal(put) = &entry.payload { put.value.len() } else { 0 }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(&mut self, range: R) -> io::Result<Vec<EntryOf<Types>>> {
        self.entries.lock().unwrap().within(range)
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(*self.vote.lock().unwrap())
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        Ok(LogState::default())
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        *self.vote.lock().unwrap() = Some(*vote);
        Ok(())
    }

    async fn append<I: IntoIterator<Item = EntryOf<Types>> + Send>(
        &mut self,
        entries: I,
        callback: IOFlushed<Types>,
    ) -> io::Result<()> {
        let entries = Vec::from_iter(entries);
        let mut held = self.entries.lock().unwrap();
        match &self.disk {
            Some(disk) => {
                let encoded = postcard::to_stdvec(&entries).map_err(io::Error::other)?;
                let last_index = entries.last().map_or(0, |entry| entry.log_id.index);
                disk.send(Append { encoded, last_index, callback }).expect("the thread of the disk waits for more");
            }
            None => callback.io_completed(Ok(())),
        }
        held.append(entries);
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.entries.lock().unwrap().truncate(last.map_or(0, |last| last.index + 1));
        Ok(())
    }

    async fn purge(&mut self, _: LogIdOf<Types>) -> io::Result<()> {
        unreachable!("{NO_SNAPSHOTS}")
    }
}
