//! The replicated key-value store: the keys with their values, and a bounded history of changes for watchers.
//!
//! Each write gets a *revision*: the index of its log entry, plus a base that rises after a recovery. A key may expire
//! at a log time, or with the *presence* (the lease) of the process that wrote it.
//!
//! The maps are persistent (immutable trees), so that a snapshot can copy the store cheaply. Field names are part of
//! the stored format.

use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use super::presence::Owner;
use crate::{Index, LogTime};

/// The state keeps at most this many changes for watchers, with at most this many bytes.
const CHANGES_MAX: usize = 65_536;
const CHANGES_BYTES_MAX: usize = 16 << 20;
/// The changes of a compaction are freed after this many later ones. A notifier is never that far behind for long.
const COMPACTED_KEPT_FOR_CHANGES: usize = 4_096;
/// The most memory of all keys and values together.
pub(super) const BYTES_MAX: usize = 256 << 20;
/// The memory that a key takes beside its name and its value.
const KEY_OVERHEAD_BYTES: usize = 300;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    pub value: Bytes,
    /// The revision that wrote the value.
    pub revision: Index,
    /// When the key expires.
    pub until: Option<LogTime>,
    /// The key ends with the presence of this process, which the entry at this index opened.
    pub presence: Option<(Owner, Index)>,
}

/// The position of a change among all changes. One revision can have several changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Position {
    pub revision: Index,
    pub number: u32,
}

impl Position {
    /// The position after all changes of this revision.
    pub fn end_of(revision: Index) -> Self {
        Position { revision, number: u32::MAX }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Change {
    pub key: String,
    pub event: KeyEvent,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyEvent {
    Put(Bytes),
    Delete,
    /// The time of the key has run out, or its process has ended.
    Expire,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keys {
    entries: RedBlackTreeMapSync<String, Entry>,
    /// The keys that expire, the earliest first.
    by_end: RedBlackTreeSetSync<(LogTime, String)>,
    bytes: usize,
    changes: RedBlackTreeMapSync<Position, Change>,
    changes_bytes: usize,
    /// The changes up to this position are forgotten, so a watcher cannot continue from an earlier one.
    forgotten: Position,
    /// A revision is the index of its log entry plus this base. Release 0.1.1 can read the state only while it is 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    base: u64,
    /// No snapshot has this, and no command depends on it.
    #[serde(skip)]
    compacted: Option<Compacted>,
}

/// The changes that the last compaction has forgotten. The notifier runs a moment behind the log, and without them it
/// would report a gap to watchers that have missed nothing.
#[derive(Clone, Debug)]
struct Compacted {
    after: Position,
    until: Position,
    changes: RedBlackTreeMapSync<Position, Change>,
}

fn is_zero(base: &u64) -> bool {
    *base == 0
}

impl Keys {
    pub fn get(&self, key: &str) -> Option<&Entry> {
        self.entries.get(key)
    }

    /// All keys that begin with `prefix`, in order.
    pub fn list<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a String, &'a Entry)> {
        self.list_after(prefix, "")
    }

    /// Like [`Keys::list`], but only the keys after `after`.
    pub fn list_after<'a>(&'a self, prefix: &'a str, after: &'a str) -> impl Iterator<Item = (&'a String, &'a Entry)> {
        let from = if after < prefix { Included(prefix) } else { Excluded(after) };
        let keys = self.entries.range::<str, _>((from, Unbounded));
        keys.take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// The memory of all keys and values, including the overhead of each key.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn base(&self) -> u64 {
        self.base
    }

    /// The revision of the changes that this log entry makes.
    pub fn revision_at(&self, entry: Index) -> Index {
        Index(entry.0.saturating_add(self.base))
    }

    /// The position of the latest change.
    pub fn position(&self) -> Position {
        self.changes.last().map_or(self.forgotten, |(position, _)| self.forgotten.max(*position))
    }

    /// The changes after `after` up to the entry `through`, or `None` if some are forgotten.
    pub fn changes(&self, after: Position, through: Index) -> Option<impl Iterator<Item = (&Position, &Change)>> {
        if after >= self.forgotten { Some(self.kept_changes(after, through)) } else { None }
    }

    /// Like [`Keys::changes`], but also with those that a compaction has just forgotten.
    pub(super) fn changes_for_notifier(
        &self,
        after: Position,
        through: Index,
    ) -> Option<impl Iterator<Item = (&Position, &Change)>> {
        let last = Position::end_of(self.revision_at(through)).max(after);
        let earlier = match &self.compacted {
            _ if after >= self.forgotten => None,
            Some(compacted) if after >= compacted.after && compacted.until == self.forgotten => {
                Some(compacted.changes.range((Excluded(after), Included(last))))
            }
            _ => return None,
        };
        Some(earlier.into_iter().flatten().chain(self.kept_changes(after, through)))
    }

    /// Like [`Keys::changes`], but returns the rest if some are forgotten.
    pub fn kept_changes(&self, after: Position, through: Index) -> impl Iterator<Item = (&Position, &Change)> {
        let last = Position::end_of(self.revision_at(through));
        // `range` must not get an end before its start, and a watcher may be ahead of `through`.
        self.changes.range((Excluded(after), Included(last.max(after))))
    }

    /// Raises the base. All watchers begin anew, because they may have seen changes that this log has lost.
    pub(super) fn rebase(&mut self, entry: Index, base: u64) {
        if base > self.base {
            self.base = base;
            self.compacted = None;
            self.forgotten = Position { revision: self.revision_at(entry), number: 0 };
        }
    }

    /// Forgets all changes, and returns the revision of the last one. A watcher that has seen it can continue.
    ///
    /// This is one step, although it may free [`CHANGES_MAX`] changes, so that the next snapshot has none of them.
    pub(super) fn compact(&mut self) -> Index {
        let (after, until) = (self.forgotten, self.position());
        if !self.changes.is_empty() {
            self.compacted = Some(Compacted { after, until, changes: std::mem::take(&mut self.changes) });
        }
        self.forgotten = until;
        self.changes_bytes = 0;
        self.forgotten.revision
    }

    pub(super) fn bytes_of(key: &str, value: &Bytes) -> usize {
        KEY_OVERHEAD_BYTES + key.len() + value.len()
    }

    /// Whether there is room for this many more bytes.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.bytes + bytes <= BYTES_MAX
    }

    /// When the next key expires.
    pub(super) fn first_end(&self) -> Option<LogTime> {
        self.by_end.first().map(|(end, _)| *end)
    }

    /// Removes the key that expires first, if its time is over.
    pub(super) fn expire(&mut self, entry: Index, now: LogTime) {
        if let Some((_, key)) = self.by_end.first().filter(|(end, _)| *end <= now).cloned() {
            self.remove(entry, &key, KeyEvent::Expire);
        }
    }

    /// Returns the entry that was replaced.
    pub(super) fn put(&mut self, key: &str, entry: Entry) -> Option<Entry> {
        let before = self.take(key);
        self.bytes += Keys::bytes_of(key, &entry.value);
        if let Some(end) = entry.until {
            self.by_end.insert_mut((end, key.to_owned()));
        }
        self.record_change(entry.revision, Change { key: key.to_owned(), event: KeyEvent::Put(entry.value.clone()) });
        self.entries.insert_mut(key.to_owned(), entry);
        before
    }

    /// Returns the removed entry. A key that does not exist causes no change.
    pub(super) fn remove(&mut self, entry: Index, key: &str, event: KeyEvent) -> Option<Entry> {
        let before = self.take(key)?;
        self.record_change(self.revision_at(entry), Change { key: key.to_owned(), event });
        Some(before)
    }

    fn take(&mut self, key: &str) -> Option<Entry> {
        let before = self.entries.get(key).cloned()?;
        self.entries.remove_mut(key);
        self.bytes -= Keys::bytes_of(key, &before.value);
        if let Some(end) = before.until {
            self.by_end.remove_mut(&(end, key.to_owned()));
        }
        Some(before)
    }

    /// Appends a change to the history.
    fn record_change(&mut self, revision: Index, change: Change) {
        let last = self.position();
        let number = if last.revision == revision { last.number + 1 } else { 0 };
        self.changes_bytes += change.bytes();
        self.changes.insert_mut(Position { revision, number }, change);
        if self.changes.size() == COMPACTED_KEPT_FOR_CHANGES {
            self.compacted = None;
        }
        self.forget_change();
    }

    /// Whether too many changes are kept. One large value can displace many small ones, so they are forgotten step by
    /// step.
    pub(super) fn has_old_changes(&self) -> bool {
        self.changes.size() > CHANGES_MAX || self.changes_bytes > CHANGES_BYTES_MAX
    }

    /// Forgets the oldest change, if the history is too large.
    pub(super) fn forget_change(&mut self) {
        if !self.has_old_changes() {
            return;
        }
        let first = self.changes.first();
        if let Some((position, bytes)) = first.map(|(position, change)| (*position, change.bytes())) {
            self.changes.remove_mut(&position);
            self.changes_bytes -= bytes;
            self.forgotten = self.forgotten.max(position);
        }
    }
}

impl Change {
    fn bytes(&self) -> usize {
        let value = if let KeyEvent::Put(value) = &self.event { value.len() } else { 0 };
        self.key.len() + value
    }
}
