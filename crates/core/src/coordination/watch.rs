//! One watcher of the key-value store. It first lists the present keys with its prefix, and then reports each change
//! once, in order.
//!
//! A watcher is only a position among the changes. The state keeps the latest changes, so a watcher that was cut off or
//! too slow reads the missed ones there.
//!
//! A watcher reads one page at a time, each from the latest state, so it never holds a copy of all keys. Before each
//! page of keys, it reads the changes of the keys that it has listed so far.
//!
//! Once it has caught up, the watcher no longer reads the state. It *hears* batches of new changes from the notifier,
//! which serves all watchers of the node (`notifier.rs`).
//!
//! A *revision* numbers the write of one log entry, and can change several keys. A [`Position`] is a revision with the
//! number of one of its changes.

use std::collections::VecDeque;

use super::keys::{Keys, Position};
use super::notifier::{Batch, Changed};
use crate::Index;
use crate::base::mutants::mutant;

/// A page ends after this many keys or changes, or after this many bytes of values.
const PAGE: usize = 512;
const PAGE_BYTES: usize = 256 << 10;

/// The changes of all keys that begin with a prefix, each one once, in order.
#[derive(Debug)]
pub struct Watcher {
    prefix: String,
    /// The most keys or changes in one page.
    page: usize,
    stage: WatchStage,
    pending: VecDeque<Seen>,
    /// All changes up to this one are in `pending`, or were returned.
    seen: Position,
    /// All changes of all revisions up to this one are in `pending`, or were returned.
    complete_through: Index,
    /// The revision at which the list of the present keys was complete.
    listed: Index,
}

#[derive(Debug, PartialEq, Eq)]
enum WatchStage {
    New,
    /// Changes are missing, so the application must discard its copy.
    Lost,
    /// The watcher lists the present keys, and has come up to the key `after`.
    Listing {
        after: String,
    },
    /// The watcher reads its changes from the state.
    CatchingUp,
    /// The watcher gets its changes from the notifier.
    Live,
}

/// An item of a watcher for the application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    Change(Changed),
    /// Some changes are missing. The present keys follow, and the application must delete all others.
    Compacted,
}

impl Watcher {
    /// Begins with the present keys.
    pub fn new(prefix: &str) -> Self {
        let prefix = prefix.to_owned();
        let pending = VecDeque::new();
        let seen = Position::default();
        Watcher {
            prefix,
            page: PAGE,
            stage: WatchStage::New,
            pending,
            seen,
            complete_through: Index(0),
            listed: Index(0),
        }
    }

    /// Continues after this revision, on any node.
    #[must_use]
    pub fn after(self, revision: Index) -> Self {
        Watcher { stage: WatchStage::CatchingUp, seen: Position::end_of(revision), complete_through: revision, ..self }
    }

    /// Reads fewer keys at a time, so that the simulator needs only a few.
    #[must_use]
    pub fn with_page(self, page: usize) -> Self {
        Watcher { page, ..self }
    }

    /// Begins anew with [`Seen::Compacted`], because the revision to continue from is not one of this cluster.
    pub fn lose(&mut self) {
        self.stage = WatchStage::Lost;
    }

    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    pub fn poll_seen(&mut self) -> Option<Seen> {
        self.pending.pop_front()
    }

    /// Whether the watcher must [`read`](Watcher::read) another page. Until it is done, it must get no batches.
    pub fn must_read(&self) -> bool {
        self.stage != WatchStage::Live
    }

    /// A revision from which a later watcher can continue: all changes up to it were returned. It is 0 while the list
    /// of the present keys is incomplete. `told` is the last change that the notifier has passed on. `has_heard_all`
    /// says that the watcher has got every batch up to there.
    pub fn revision(&self, told: Position, has_heard_all: bool) -> Index {
        let complete_through = match self.stage {
            WatchStage::Live if has_heard_all => self.complete_through.max(told.revision),
            WatchStage::Live | WatchStage::CatchingUp => self.complete_through,
            WatchStage::Listing { .. } if mutant!(ListCountsAsWhole) => self.seen.revision,
            WatchStage::New | WatchStage::Lost | WatchStage::Listing { .. } => Index(0),
        };
        let revision = match self.pending.front() {
            Some(Seen::Compacted) => Index(0),
            Some(Seen::Change(next)) if mutant!(RevisionSeenEarly) => complete_through.min(next.position.revision),
            // A revision may have several changes.
            Some(Seen::Change(next)) => complete_through.min(next.position.revision.prev()),
            None => complete_through,
        };
        // A revision from before the end of the listing would make a later watcher miss some of the listed keys.
        if revision < self.listed { Index(0) } else { revision }
    }

    /// The watcher has got every batch up to `told`. Its position moves there, so that it does not fall behind while
    /// its keys are quiet.
    pub fn heard_all(&mut self, told: Position) {
        mutant!(QuietWatcherLeftBehind => return);
        self.seen = self.seen.max(told);
        self.complete_through = self.complete_through.max(told.revision);
    }

    /// Takes a batch for the prefix of this watcher. Returns false if the watcher must read the state again.
    pub fn hear(&mut self, batch: &Batch) -> bool {
        match batch {
            Batch::Changes(changes) => {
                let new = changes.iter().filter(|change| change.position > self.seen);
                self.pending.extend(new.cloned().map(Seen::Change));
                if let Some(last) = changes.last() {
                    self.seen = self.seen.max(last.position);
                    self.complete_through = self.complete_through.max(last.position.revision);
                }
                true
            }
            Batch::Gap(after) => {
                // Everything before the gap has arrived.
                self.seen = self.seen.max(*after);
                false
            }
        }
    }

    /// Reads a page of the present keys, or of the changes that this watcher has missed.
    ///
    /// The caller must already collect new batches, and this node must have applied every revision that its cluster has
    /// shown. `keys` has all entries up to `through`, and perhaps a part of a later one.
    pub fn read(&mut self, keys: &Keys, through: Index) {
        // A revision from the future belongs to another cluster, or to a log that a recovery has lost.
        let is_unknown = self.seen.revision > keys.revision_at(through).max(keys.position().revision);
        let is_lost = match self.stage {
            WatchStage::New => false,
            WatchStage::Lost => true,
            _ => is_unknown || keys.changes(self.seen, through).is_none(),
        };
        if is_lost || self.stage == WatchStage::New {
            if is_lost {
                self.pending.push_back(Seen::Compacted);
            }
            self.stage = WatchStage::Listing { after: String::new() };
            self.seen = keys.position();
            self.complete_through = Index(0);
        }
        let last_listed_key = match std::mem::replace(&mut self.stage, WatchStage::CatchingUp) {
            WatchStage::Listing { after } => Some(after),
            _ => None,
        };
        // The next page of keys may be listed only if no more changes follow.
        let is_caught_up = self.catch_up(keys, through, last_listed_key.as_deref());
        self.stage = match (is_caught_up, last_listed_key) {
            (true, Some(after)) => self.list(keys, &after),
            (true, None) => WatchStage::Live,
            (false, Some(after)) => WatchStage::Listing { after },
            (false, None) => WatchStage::CatchingUp,
        };
    }

    /// Lists one page of the keys after `after`. Returns the next stage.
    fn list(&mut self, keys: &Keys, after: &str) -> WatchStage {
        let mut last = after;
        let mut bytes = 0;
        for (count, (key, entry)) in keys.list_after(&self.prefix, after).enumerate() {
            if count == self.page || bytes >= PAGE_BYTES {
                return WatchStage::Listing { after: last.to_owned() };
            }
            // A key of a later revision follows as a change, because that revision may be applied only in part.
            if entry.revision <= self.seen.revision {
                let position = Position { revision: entry.revision, number: 0 };
                let value = Some(entry.value.clone());
                let listed = Changed { position, key: key.as_str().into(), value, has_expired: false };
                self.pending.push_back(Seen::Change(listed));
                bytes += entry.value.len();
            }
            last = key;
        }
        self.listed = keys.position().revision;
        WatchStage::Live
    }

    /// Reads a page of changes, without those of keys after `listed`. Returns false if more changes follow.
    fn catch_up(&mut self, keys: &Keys, through: Index, listed: Option<&str>) -> bool {
        let mut bytes = 0;
        for (count, (position, change)) in keys.kept_changes(self.seen, through).enumerate() {
            // A page never ends inside a revision.
            if (count >= self.page || bytes >= PAGE_BYTES) && position.revision > self.seen.revision {
                self.complete_through = self.seen.revision;
                return false;
            }
            self.seen = *position;
            if change.key.starts_with(&self.prefix) && listed.is_none_or(|last| *change.key <= *last) {
                let changed = Changed::new(*position, change);
                bytes += changed.value.as_ref().map_or(0, |value| value.len());
                self.pending.push_back(Seen::Change(changed));
            }
        }
        self.complete_through = self.complete_through.max(keys.position().revision.min(keys.revision_at(through)));
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::keys::{Entry, KeyEvent};
    use super::super::notifier::Notifier;
    use super::*;

    /// Writes large values, so that only the latest changes are kept.
    fn write(keys: &mut Keys, revision: u64, names: &[&str]) {
        for name in names {
            let entry =
                Entry { value: vec![0; 1 << 20].into(), revision: Index(revision), until: None, presence: None };
            keys.put(name, entry);
        }
    }

    /// Returns the revision to continue from after each change.
    fn revisions(watcher: &mut Watcher, told: Position) -> Vec<u64> {
        std::iter::from_fn(|| watcher.poll_seen().map(|_| watcher.revision(told, true).0)).collect()
    }

    fn a_revision_counts_once_all_its_changes_were_returned() -> bool {
        let (mut keys, mut notifier, mut watcher) = (Keys::default(), Notifier::default(), Watcher::new("a"));
        watcher.read(&keys, Index(0));
        write(&mut keys, 5, &["a1", "b", "a2"]);
        write(&mut keys, 7, &["a1"]);
        let (batch, has_more) = notifier.next(&keys, Index(7));
        assert!(!has_more && watcher.hear(&batch.about("a").unwrap()));
        revisions(&mut watcher, notifier.told()) == [4, 6, 7]
    }

    fn a_quiet_watcher_is_not_left_behind() -> bool {
        let (mut keys, mut notifier, mut watcher) = (Keys::default(), Notifier::default(), Watcher::new("a"));
        write(&mut keys, 1, &["a"]);
        notifier.skip(&keys, Index(1));
        watcher.read(&keys, Index(1));
        assert_eq!(revisions(&mut watcher, notifier.told()), [1]);
        for revision in 2..50 {
            write(&mut keys, revision, &["b"]);
            let (batch, _) = notifier.next(&keys, Index(revision));
            assert!(batch.about("a").is_none());
            watcher.heard_all(notifier.told());
        }
        assert_eq!(watcher.revision(notifier.told(), true), Index(49));
        // The watcher must read again, for example because it was too slow for a moment.
        write(&mut keys, 50, &["a"]);
        watcher.read(&keys, Index(50));
        watcher.poll_seen().is_some_and(|seen| seen != Seen::Compacted) && watcher.poll_seen().is_none()
    }

    /// A deadline passes before the command of the same entry, and a watcher may read in between.
    #[test]
    fn a_half_applied_revision_does_not_count() {
        let (mut keys, mut notifier) = (Keys::default(), Notifier::default());
        write(&mut keys, 3, &["a0"]);
        notifier.skip(&keys, Index(3));
        keys.remove(Index(5), "a0", KeyEvent::Expire);
        let mut watchers = [Watcher::new("a"), Watcher::new("a").after(Index(3))];
        watchers.iter_mut().for_each(|watcher| watcher.read(&keys, Index(4)));
        write(&mut keys, 5, &["a1"]);
        let (batch, _) = notifier.next(&keys, Index(5));
        for watcher in &mut watchers {
            assert!(
                revisions(watcher, notifier.told()).is_empty() && watcher.revision(notifier.told(), false) <= Index(4)
            );
            watcher.hear(&batch);
            assert_eq!(revisions(watcher, notifier.told()).last(), Some(&5));
        }
    }

    fn put(keys: &mut Keys, entry: u64, key: &str) {
        let revision = keys.revision_at(Index(entry));
        keys.put(key, Entry { value: entry.to_string().into(), revision, until: None, presence: None });
    }

    /// Reads a page into `copy`. Returns whether it began with `Compacted`.
    fn read_page(watcher: &mut Watcher, keys: &Keys, through: u64, copy: &mut BTreeMap<String, Index>) -> bool {
        watcher.read(keys, Index(through));
        assert!(watcher.pending.len() <= 2 * PAGE + 1, "{} changes at once", watcher.pending.len());
        let was_compacted = watcher.pending.front() == Some(&Seen::Compacted);
        while let Some(seen) = watcher.poll_seen() {
            match seen {
                Seen::Compacted => copy.clear(),
                Seen::Change(Changed { key, value: None, .. }) => drop(copy.remove(&*key)),
                Seen::Change(Changed { key, position, .. }) => drop(copy.insert(key.to_string(), position.revision)),
            }
        }
        was_compacted
    }

    fn all(keys: &Keys) -> BTreeMap<String, Index> {
        keys.list("").map(|(key, entry)| (key.clone(), entry.revision)).collect()
    }

    /// Keys before and behind the end of each page change, and the connection breaks after one of the pages.
    #[test]
    fn a_long_list_comes_in_pages_and_may_break_anywhere() {
        for breaks_after in 0..12 {
            let (mut keys, mut watcher, mut copy) = (Keys::default(), Watcher::new(""), BTreeMap::new());
            (1..=5_000).for_each(|entry| put(&mut keys, entry, &format!("{entry:04}")));
            let mut entry = 5_000;
            for page in 0.. {
                read_page(&mut watcher, &keys, entry, &mut copy);
                let revision = watcher.revision(Position::default(), false);
                if !watcher.must_read() {
                    assert_eq!(revision, Index(entry));
                    break;
                }
                if page == breaks_after {
                    watcher = Watcher::new("").after(revision);
                }
                put(&mut keys, entry + 1, &format!("{:04}", 4_999 - page));
                keys.remove(Index(entry + 2), &format!("{:04}", page + 1), KeyEvent::Delete);
                entry += 2;
            }
            assert!(copy == all(&keys), "a break after page {breaks_after}");
        }
    }

    #[test]
    fn a_slow_list_ends_although_other_keys_push_out_all_changes() {
        let (mut keys, mut watcher, mut copy) = (Keys::default(), Watcher::new("a").with_page(1), BTreeMap::new());
        (1..=30).for_each(|entry| put(&mut keys, entry, &format!("a{entry}")));
        for entry in 31..=60 {
            write(&mut keys, entry, &["other"]);
            assert!(!read_page(&mut watcher, &keys, entry, &mut copy));
        }
        assert_eq!((copy.len(), watcher.must_read()), (30, false));
    }

    #[test]
    fn a_watcher_of_lost_entries_begins_anew() {
        let mut keys = Keys::default();
        put(&mut keys, 5, "kept");
        // The backup ends here. A watcher has seen the entries 6 and 7, which are lost.
        let mut restored = keys.clone();
        restored.rebase(Index(6), 1_000);
        put(&mut restored, 7, "new");
        for (keys, through, from) in [(&keys, 5, 7), (&restored, 7, 7), (&restored, 7, 5)] {
            let (mut watcher, mut copy) = (Watcher::new("").after(Index(from)), [("lost".to_owned(), Index(7))].into());
            assert!(read_page(&mut watcher, keys, through, &mut copy) && copy == all(keys), "from {from}");
        }
        assert_eq!(all(&restored).into_values().collect::<Vec<_>>(), [Index(5), Index(1_007)]);
        assert!(!read_page(&mut Watcher::new("").after(Index(1_006)), &restored, 7, &mut BTreeMap::new()));
    }

    #[test]
    fn a_notifier_that_lags_behind_a_compaction_reports_no_gap() {
        let (mut keys, mut notifier) = (Keys::default(), Notifier::default());
        put(&mut keys, 3, "before");
        keys.compact();
        put(&mut keys, 5, "after");
        let (Batch::Changes(changes), false) = notifier.next(&keys, Index(5)) else { panic!("a gap") };
        assert_eq!(changes.iter().map(|change| &*change.key).collect::<Vec<_>>(), ["before", "after"]);
    }

    #[test]
    fn a_compaction_concerns_only_watchers_that_are_behind() {
        let mut keys = Keys::default();
        put(&mut keys, 3, "kept");
        put(&mut keys, 4, "deleted");
        keys.remove(Index(5), "deleted", KeyEvent::Delete);
        assert_eq!([keys.compact(), keys.compact()], [Index(5); 2]);
        let saved = rmp_serde::to_vec(&keys).unwrap();
        assert!(!String::from_utf8_lossy(&saved).contains("deleted"));
        put(&mut keys, 8, "new");
        for (from, is_behind) in [(0, true), (4, true), (5, false)] {
            let (mut watcher, mut copy) = (Watcher::new("").after(Index(from)), [("kept".to_owned(), Index(3))].into());
            assert_eq!(read_page(&mut watcher, &keys, 8, &mut copy), is_behind, "from {from}");
            assert_eq!(copy, all(&keys), "from {from}");
        }
    }

    #[test]
    fn a_watcher_misses_nothing() {
        assert!(a_revision_counts_once_all_its_changes_were_returned());
        assert!(a_quiet_watcher_is_not_left_behind());
    }

    #[cfg(feature = "mutants")]
    #[test]
    fn the_mutants_miss_something() {
        let _planted = crate::base::mutants::plant(Some(crate::base::mutants::Mutant::QuietWatcherLeftBehind));
        assert!(!a_quiet_watcher_is_not_left_behind());
        let _planted = crate::base::mutants::plant(Some(crate::base::mutants::Mutant::RevisionSeenEarly));
        assert!(!a_revision_counts_once_all_its_changes_were_returned());
    }
}
