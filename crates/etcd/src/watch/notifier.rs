//! The watchers of one node that wait for a change. A change calls only those of its key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::sync::Notify;

use super::watcher::Watcher;
use crate::store::{Record, Span, Store};

#[derive(Clone, Default)]
pub struct Notifier(Arc<Mutex<Waiting>>);

// Invariant: no watcher in `of_keys` or `of_ranges` lacks an event up to `revision`.
#[derive(Default)]
pub(super) struct Waiting {
    revision: i64,
    of_keys: BTreeMap<Bytes, BTreeSet<WatcherId>>,
    of_ranges: BTreeMap<(Bytes, Bytes), BTreeSet<WatcherId>>,
    streams: BTreeMap<u64, Calls>,
    last_stream: u64,
    /// The memory of all watchers, also of those that are ready.
    bytes: usize,
}

/// The ids of a stream and of its watcher.
type WatcherId = (u64, i64);

#[derive(Default)]
struct Calls {
    wake_up: Arc<Notify>,
    /// The first revision that each called watcher must read.
    from: BTreeMap<i64, i64>,
}

impl Notifier {
    /// Calls the watchers of all keys that have changed. An older store than the last one does no harm.
    pub fn advance(&self, store: &Store) {
        let mut waiting = self.lock();
        let from = waiting.revision + 1;
        if store.revision < from {
            return;
        }
        waiting.revision = store.revision;
        if waiting.of_keys.is_empty() && waiting.of_ranges.is_empty() {
            return;
        }
        let mut changed: Vec<&[u8]> = store.keys.changes_from(from).map(Record::key).collect();
        // The node has skipped revisions, for example by a snapshot, so any key may have changed.
        let calls_all = from < store.space.floor;
        changed.sort_unstable();
        let mut called: Vec<WatcherId> = match calls_all {
            true => std::mem::take(&mut waiting.of_keys).into_values().flatten().collect(),
            false => changed.iter().filter_map(|key| waiting.of_keys.remove(*key)).flatten().collect(),
        };
        waiting.of_ranges.retain(|(key, end), watcher_ids| {
            let next = changed.get(changed.partition_point(|changed| **changed < **key));
            if calls_all || next.is_some_and(|next| Span::new(key, end).reaches(next)) {
                called.extend(std::mem::take(watcher_ids));
            }
            !watcher_ids.is_empty()
        });
        called.into_iter().for_each(|watcher_id| waiting.call(watcher_id, from));
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waiting {
    pub fn open(&mut self) -> (u64, Arc<Notify>) {
        self.last_stream += 1;
        (self.last_stream, Arc::clone(&self.streams.entry(self.last_stream).or_default().wake_up))
    }

    pub fn close(&mut self, stream: u64) {
        self.streams.remove(&stream);
    }

    pub fn admit(&mut self, watcher: &Watcher) -> bool {
        let fits = self.bytes + watcher.bytes() <= BYTES_MAX;
        self.bytes += if fits { watcher.bytes() } else { 0 };
        fits
    }

    pub fn dismiss(&mut self, watcher_id: WatcherId, watcher: &Watcher) {
        self.bytes -= watcher.bytes();
        remove_from(&mut self.of_keys, &watcher.key, watcher_id);
        remove_from(&mut self.of_ranges, &(watcher.key.clone(), watcher.end.clone()), watcher_id);
        if let Some(calls) = self.streams.get_mut(&watcher_id.0) {
            calls.from.remove(&watcher_id.1);
        }
    }

    pub fn wait(&mut self, watcher_id: WatcherId, watcher: &Watcher) {
        if watcher.next <= self.revision {
            self.call(watcher_id, watcher.next);
        } else if watcher.end.is_empty() {
            self.of_keys.entry(watcher.key.clone()).or_default().insert(watcher_id);
        } else {
            self.of_ranges.entry((watcher.key.clone(), watcher.end.clone())).or_default().insert(watcher_id);
        }
    }

    /// Returns the revision of the notifier, and the watchers of a stream that may lack events up to it.
    pub fn take_called(&mut self, stream: u64) -> (i64, BTreeMap<i64, i64>) {
        (self.revision, self.streams.get_mut(&stream).map(|calls| std::mem::take(&mut calls.from)).unwrap_or_default())
    }

    fn call(&mut self, (stream, watcher): WatcherId, from: i64) {
        if let Some(calls) = self.streams.get_mut(&stream) {
            calls.from.insert(watcher, from);
            calls.wake_up.notify_one();
        }
    }
}

fn remove_from<K: Ord>(waiting: &mut BTreeMap<K, BTreeSet<WatcherId>>, key: &K, watcher_id: WatcherId) {
    if waiting.get_mut(key).is_some_and(|watcher_ids| watcher_ids.remove(&watcher_id) && watcher_ids.is_empty()) {
        waiting.remove(key);
    }
}

/// About 500,000 watchers.
const BYTES_MAX: usize = 256 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{WatchCreateRequest, WatchRequest};
    use crate::watch::WatchStream;

    #[test]
    fn watchers_fill_the_memory_up_to_its_limit_and_a_closed_stream_leaves_nothing() {
        let notifier = Notifier::default();
        let others = BYTES_MAX - 2 * (512 + 5);
        notifier.lock().bytes = others;
        let create = WatchCreateRequest { key: "abc".into(), range_end: "zz".into(), ..Default::default() };
        let request = WatchRequest { create_request: Some(create), ..Default::default() };
        let mut stream = WatchStream::new(&notifier);
        (0..3).for_each(|_| stream.handle(&Store::default(), &request));
        assert_eq!(notifier.lock().bytes, BYTES_MAX);
        drop(stream);
        let waiting = notifier.lock();
        assert_eq!((waiting.bytes, waiting.streams.len()), (others, 0));
    }
}
