//! Copies of the keys that follow their changes, on one process after the other, and the check that they miss nothing.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use slimcluster_core::Index;
use slimcluster_core::coordination::{Batch, Change, Changed, KeyEvent, Keys, Notifier, Position, Seen, Watcher};

use crate::checkers::{Verdict, Violation};
use crate::run::phases::Phase;
use crate::world::World;
use crate::world::network::Endpoint;

/// The copies have the keys with this prefix.
pub const PREFIX: &str = "k";
/// With so few, watchers are often too slow.
const BATCHES_KEPT: usize = 2;
const SEEN_AT_ONCE: u64 = 8;
/// With so few, the keys often change between two pages.
const PAGE: usize = 2;

type Values = BTreeMap<String, Bytes>;

/// All changes of the keys, as the first replica has made them.
pub type Changes = BTreeMap<Position, Change>;

/// The changes that wait for the watchers of one process.
#[derive(Default)]
pub struct Feed {
    notifier: Notifier,
    /// By the number of the watch. `None` if it was too slow.
    queues: BTreeMap<usize, Option<VecDeque<Batch>>>,
}

/// A copy that follows the changes. If its process ends, it continues at another one.
pub struct Watch {
    at: Option<Endpoint>,
    watcher: Watcher,
    is_reading: bool,
    copy: Values,
    /// The revision to continue from, as the watcher has last said.
    revision: Index,
    /// The latest revision in `copy`.
    latest: Index,
    /// What the copy must be, and the revision of that.
    right: (Index, Values),
}

impl Default for Watch {
    fn default() -> Self {
        let (copy, right) = Default::default();
        let watcher = Watcher::new(PREFIX).with_page(PAGE);
        Watch { at: None, watcher, is_reading: false, copy, revision: Index(0), latest: Index(0), right }
    }
}

pub fn apply(values: &mut Values, key: &str, value: Option<&Bytes>) {
    match value {
        Some(value) => drop(values.insert(key.to_owned(), value.clone())),
        None => drop(values.remove(key)),
    }
}

impl Feed {
    pub fn publish(&mut self, keys: &Keys, through: Index) {
        let (batch, _) = self.notifier.next(keys, through);
        let Some(batch) = batch.about(PREFIX) else { return };
        for queue in self.queues.values_mut() {
            *queue = queue.take().filter(|queue| queue.len() < BATCHES_KEPT);
            queue.iter_mut().for_each(|queue| queue.push_back(batch.clone()));
        }
    }
}

impl Watch {
    fn see(&mut self, seen: Seen) {
        match seen {
            Seen::Compacted => self.copy.clear(),
            Seen::Change(Changed { position, key, value, .. }) => {
                self.latest = self.latest.max(position.revision);
                apply(&mut self.copy, &key, value.as_ref());
            }
        }
    }

    /// Sees some changes.
    fn hear(&mut self, feed: &mut Feed, number: usize, most: u64) {
        for _ in 0..most {
            if let Some(seen) = self.watcher.poll_seen() {
                self.see(seen);
                continue;
            }
            if self.watcher.must_read() {
                self.is_reading = true;
                return;
            }
            let last = feed.notifier.told();
            let Some(Some(queue)) = feed.queues.get_mut(&number) else {
                // Too slow: the next visit begins anew.
                feed.queues.remove(&number);
                return;
            };
            match queue.pop_front() {
                Some(batch) if self.watcher.hear(&batch) => {}
                Some(_) => drop(feed.queues.remove(&number)),
                None => return self.watcher.heard_all(last),
            }
        }
    }

    /// Compares the copy with the keys at its revision.
    fn check(&mut self, revision: Index, changes: &Changes) -> Verdict {
        let (at, right) = &mut self.right;
        if revision < *at {
            // A change that the watcher has not heard yet may or may not be about its keys.
            return Ok(());
        }
        for (_, change) in changes.range(Position::end_of(*at)..=Position::end_of(revision)) {
            let value = if let KeyEvent::Put(value) = &change.event { Some(value) } else { None };
            if change.key.starts_with(PREFIX) {
                apply(right, &change.key, value);
            }
        }
        *at = revision;
        // Otherwise the copy has later changes already.
        if self.latest <= revision && self.copy != *right {
            let detail = format!("at {revision}, the copy is {:?} instead of {right:?}", self.copy);
            return Err(Violation::of("a watch misses nothing", detail));
        }
        Ok(())
    }
}

impl World {
    /// A watch of this process takes its next step, or one from elsewhere continues here.
    pub(super) fn use_watches(&mut self, endpoint: Endpoint) -> Verdict {
        let nodes = self.places.len();
        self.records.watches.resize_with(nodes, Watch::default);
        let rng = &mut self.places[endpoint.place].rng;
        let (most, moves) = (rng.below(SEEN_AT_ONCE), rng.chance(1, 8));
        let number = match self.phase {
            Phase::Faults => (endpoint.place + usize::from(moves)) % nodes,
            _ => {
                self.missing_watch(|at| at.is_none_or(|at| at == endpoint || !self.runs(at))).unwrap_or(endpoint.place)
            }
        };
        let is_lost = self.budget.exceeded_at().is_some();
        let World { places, records, .. } = self;
        let (watch, process) = (&mut records.watches[number], places[endpoint.place].process.as_mut());
        let Some(process) = process.filter(|process| process.endpoint == endpoint) else { return Ok(()) };
        let applied = process.host.applied();
        let Some(callers) = process.callers.as_mut() else { return Ok(()) };
        if watch.at != Some(endpoint) {
            if let Some(left) = watch.at.replace(endpoint) {
                let left = places[left.place].process.as_mut().filter(|process| process.endpoint == left);
                left.and_then(|process| process.callers.as_mut()).map(|callers| callers.feed.queues.remove(&number));
            }
            watch.watcher = Watcher::new(PREFIX).with_page(PAGE);
            if watch.revision > Index(0) || !watch.copy.is_empty() {
                watch.watcher = Watcher::new(PREFIX).with_page(PAGE).after(watch.revision);
            }
            return Ok(());
        }
        if let std::collections::btree_map::Entry::Vacant(missing) = callers.feed.queues.entry(number) {
            missing.insert(Some(VecDeque::new()));
            watch.is_reading = true;
            return Ok(());
        }
        if watch.is_reading {
            // A linearizable read waits until the replica is as far as any revision that somebody knows.
            let is_current = |keys: &Keys| keys.revision_at(applied) >= watch.right.0.max(watch.latest);
            let Some(keys) = callers.read(|state| state.keys().clone()).filter(is_current) else { return Ok(()) };
            watch.watcher.read(&keys, applied);
            watch.is_reading = false;
        }
        watch.hear(&mut callers.feed, number, most);
        let has_heard_all = matches!(callers.feed.queues.get(&number), Some(Some(queue)) if queue.is_empty());
        watch.revision = watch.watcher.revision(callers.feed.notifier.told(), has_heard_all);
        if is_lost || watch.revision == Index(0) { Ok(()) } else { watch.check(watch.revision, &records.changes) }
    }

    fn runs(&self, endpoint: Endpoint) -> bool {
        self.places[endpoint.place].process.as_ref().is_some_and(|process| process.endpoint == endpoint)
    }

    /// The first watch that has not seen all changes yet, and is at such a process.
    fn missing_watch(&self, is_at: impl Fn(Option<Endpoint>) -> bool) -> Option<usize> {
        let last = self.records.changes.last_key_value().map_or(Index(0), |(position, _)| position.revision);
        self.records.watches.iter().position(|watch| watch.right.0 < last && is_at(watch.at))
    }

    pub(super) fn missing_change(&self) -> Option<String> {
        let watch = self.missing_watch(|_| true).filter(|_| self.budget.exceeded_at().is_none())?;
        Some(format!("watch {watch} has seen the changes up to {} only", self.records.watches[watch].right.0))
    }
}
