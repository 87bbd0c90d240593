//! A client that watches a replica. It reads slowly, stalls, and reconnects to nodes that lag.
//!
//! Each response must hold exactly the model's events between the client's position and the response's revision. So
//! watches are filtered, ordered, unique, atomic and reliable, with the right previous values and creations. The client
//! resumes from its position, which progress moves, too.

use std::collections::{BTreeMap, VecDeque};

use super::random::Dice;
use super::servers::{cancel, create, progress};
use super::simulated::revision_of;
use crate::proto::*;
use crate::store::{Budget, Span, Store};
use crate::watch::{Notifier, WatchStream};

pub struct Audience {
    events: Vec<Event>,
    /// The latest states of the replica. The node of the client is `lag` states behind.
    states: VecDeque<Store>,
    lag: usize,
    notifier: Notifier,
    stream: WatchStream,
    /// The start revision of each is the position of the client.
    watchers: BTreeMap<i64, WatchCreateRequest>,
    last_id: i64,
    stalled_for: i64,
}

impl Default for Audience {
    fn default() -> Self {
        let (events, states, notifier, watchers) = Default::default();
        let stream = WatchStream::new(&notifier);
        Audience { events, states, lag: 0, notifier, stream, watchers, last_id: 0, stalled_for: 0 }
    }
}

impl Audience {
    pub fn remember(&mut self, events: &[Event]) {
        let known = self.events.last().map_or(0, revision_of);
        self.events.extend_from_slice(&events[events.partition_point(|event| revision_of(event) <= known)..]);
    }

    pub fn step(&mut self, replica: &Store, dice: &mut Dice) {
        self.states.push_front(replica.clone());
        self.states.truncate(12);
        self.lag = self.lag.saturating_sub(dice.below(2) as usize);
        let store = &self.states[self.lag].clone();
        if dice.one_in(2) {
            self.notifier.advance(store);
        }
        self.stalled_for = (self.stalled_for - 1).max(dice.rarely(150, |dice| dice.below(200)));
        match dice.below(30) {
            _ if self.stalled_for > 0 => return,
            0 => return self.reconnect(dice),
            1 if self.lag == 0 => return self.drain(store),
            2..6 if self.watchers.len() < 8 => {
                self.last_id += 1;
                let mut watcher =
                    WatchCreateRequest { watch_id: self.last_id, progress_notify: true, ..dice.watcher() };
                watcher.start_revision =
                    if dice.one_in(4) { store.space.compacted.max(0) } else { watcher.start_revision };
                if !watcher.key.is_empty() && Span::new(&watcher.key, &watcher.range_end).contains(&watcher.key) {
                    self.stream.handle(store, &create(watcher.clone()));
                    self.watchers.insert(self.last_id, watcher);
                }
            }
            6 => self.stream.handle(store, &cancel(*self.watchers.keys().next().unwrap_or(&0))),
            7..11 => self.stream.handle(store, &progress()),
            11..15 => self.stream.tick(),
            _ => {}
        }
        self.read(store, dice.below(1_500) as u64 + 1);
    }

    fn reconnect(&mut self, dice: &mut Dice) {
        (self.lag, self.notifier) = (dice.below(self.states.len() as u64) as usize, Notifier::default());
        self.stream = WatchStream::new(&self.notifier);
        let store = &self.states[self.lag].clone();
        self.watchers.values().for_each(|watcher| self.stream.handle(store, &create(watcher.clone())));
        self.stream.handle(store, &progress());
        self.read(store, 1);
    }

    /// No watcher starves: once the stream has no work, all have their events.
    fn drain(&mut self, store: &Store) {
        self.notifier.advance(store);
        while futures_util::FutureExt::now_or_never(self.stream.wait_for_work()).is_some() {
            self.read(store, 5_000);
        }
        for watcher in self.watchers.values() {
            assert_eq!(expected(&self.events, watcher, store.revision), [], "a watcher starves");
        }
    }

    fn read(&mut self, store: &Store, budget: u64) {
        for response in self.stream.poll(|| Ok::<_, ()>(store.clone()), Budget::of(budget)).unwrap() {
            let (id, revision) = (response.watch_id, response.header.unwrap().revision);
            if response.canceled {
                let position = self.watchers.remove(&id).unwrap().start_revision;
                assert!(response.compact_revision == 0 || position < store.space.compacted, "a needless cancel");
                continue;
            }
            assert!(id == -1 || self.watchers.contains_key(&id), "a response after the cancel");
            for watcher in self.watchers.values_mut().filter(|watcher| [-1, watcher.watch_id].contains(&id)) {
                if !response.created {
                    assert!(revision + 1 >= watcher.start_revision, "the watch goes back in time");
                    let mut expected = expected(&self.events, watcher, revision);
                    for (expected, got) in expected.iter_mut().zip(&response.events) {
                        expected
                            .prev_kv
                            .take_if(|_| got.prev_kv.is_none() && revision_of(got) <= store.space.compacted);
                    }
                    assert_eq!(response.events, expected, "{watcher:?} up to {revision}");
                }
                if !response.created || watcher.start_revision == 0 {
                    watcher.start_revision = revision + 1;
                }
            }
        }
    }
}

fn expected(events: &[Event], watcher: &WatchCreateRequest, last: i64) -> Vec<Event> {
    events[events.partition_point(|event| revision_of(event) < watcher.start_revision)..]
        .iter()
        .filter(|event| revision_of(event) <= last && !watcher.filters.contains(&event.kind))
        .filter(|event| Span::new(&watcher.key, &watcher.range_end).contains(&event.kv.as_ref().unwrap().key))
        .map(|event| Event { prev_kv: event.prev_kv.clone().filter(|_| watcher.prev_kv), ..event.clone() })
        .collect()
}
