//! Keeps the entries in memory for readers. A durable log also writes them to a file, which the benchmark never reads.
//! All appends that arrive during a sync share the next one.

use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, mpsc};

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::{LogState, RaftLogReader};

use super::{NO_SNAPSHOTS, Types};
use crate::ceiling::Ring;

#[derive(Clone, Default)]
pub struct Log {
    entries: Arc<Mutex<Vec<EntryOf<Types>>>>,
    vote: Arc<Mutex<Option<VoteOf<Types>>>>,
    disk: Option<mpsc::Sender<(Vec<u8>, IOFlushed<Types>)>>,
}

impl Log {
    pub fn new(ring: Option<Ring>) -> Log {
        let Some(mut ring) = ring else { return Log::default() };
        let (disk, appends) = mpsc::channel();
        std::thread::spawn(move || {
            while let Ok(first) = appends.recv() {
                let (parts, callbacks): (Vec<Vec<u8>>, Vec<IOFlushed<Types>>) =
                    std::iter::once(first).chain(appends.try_iter()).unzip();
                ring.append(&parts.concat()).expect("the disk works");
                callbacks.into_iter().for_each(|callback| callback.io_completed(Ok(())));
            }
        });
        Log { disk: Some(disk), ..Log::default() }
    }
}

/// Copies the entries with these indices, as far as they exist.
pub fn within<E: Clone>(entries: &[E], range: impl RangeBounds<u64>) -> Vec<E> {
    let first = match range.start_bound() {
        Bound::Included(first) => *first,
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };
    let count = (first..entries.len() as u64).take_while(|index| range.contains(index)).count();
    entries.iter().skip(first as usize).take(count).cloned().collect()
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(&mut self, range: R) -> io::Result<Vec<EntryOf<Types>>> {
        Ok(within(&self.entries.lock().unwrap(), range))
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
        let mut held = self.entries.lock().unwrap();
        let before = held.len();
        held.extend(entries);
        match &self.disk {
            Some(disk) => {
                let bytes = postcard::to_stdvec(&held[before..]).map_err(io::Error::other)?;
                disk.send((bytes, callback)).expect("the thread of the disk waits for more");
            }
            None => callback.io_completed(Ok(())),
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.entries.lock().unwrap().truncate(last.map_or(0, |last| last.index as usize + 1));
        Ok(())
    }

    async fn purge(&mut self, _: LogIdOf<Types>) -> io::Result<()> {
        unreachable!("{NO_SNAPSHOTS}")
    }
}
