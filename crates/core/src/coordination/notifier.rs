//! Distributes the changes of the key-value store to the watchers on this node. The [`Notifier`] reads each change from
//! the replicated state once, and groups the changes into batches. Each watcher takes the part of a batch that has its
//! prefix.
//!
//! A *revision* numbers the write of one log entry, and can change several keys. A [`Position`] is a revision with the
//! number of one of its changes.

use std::sync::Arc;

use bytes::Bytes;

use super::keys::{Change, KeyEvent, Keys, Position};
use crate::Index;

/// The most changes in one batch, so that other work gets its turn between batches.
const CHANGES_AT_ONCE: usize = 1_000;

/// The change of one key. Clones share the key and the value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed {
    pub position: Position,
    pub key: Arc<str>,
    /// `None` if the key was deleted or has expired.
    pub value: Option<Bytes>,
    pub has_expired: bool,
}

/// The news that the watchers get in one step.
#[derive(Clone, Debug)]
pub enum Batch {
    /// The changes of some whole revisions.
    Changes(Arc<[Changed]>),
    /// The changes after this position are missing, because this node continued with a snapshot.
    Gap(Position),
}

/// Follows the changes of all keys, for the watchers of one node.
#[derive(Debug, Default)]
pub struct Notifier {
    /// The last change that was passed to the watchers.
    told: Position,
}

impl Changed {
    pub(super) fn new(position: Position, change: &Change) -> Self {
        let value = if let KeyEvent::Put(value) = &change.event { Some(value.clone()) } else { None };
        let has_expired = change.event == KeyEvent::Expire;
        Changed { position, key: change.key.as_str().into(), value, has_expired }
    }
}

impl Batch {
    /// Keeps only the changes of keys with this prefix. `None` if there are none.
    pub fn about(&self, prefix: &str) -> Option<Batch> {
        let Batch::Changes(changes) = self else { return Some(self.clone()) };
        let concerned: Arc<[Changed]> =
            changes.iter().filter(|change| change.key.starts_with(prefix)).cloned().collect();
        if concerned.is_empty() { None } else { Some(Batch::Changes(concerned)) }
    }
}

impl Notifier {
    /// The last change that was passed to the watchers.
    pub fn told(&self) -> Position {
        self.told
    }

    /// Skips the changes up to the entry `through`. Call this while there are no watchers.
    pub fn skip(&mut self, keys: &Keys, through: Index) {
        // Stop at the latest change, but not beyond the entry `through`.
        self.told = self.told.max(keys.position().min(Position::end_of(keys.revision_at(through))));
    }

    /// Takes the next changes, and says whether more follow. It stops at the entry `through`, because a later entry may
    /// be applied only in part.
    pub fn next(&mut self, keys: &Keys, through: Index) -> (Batch, bool) {
        // The state has forgotten changes that were not passed on. The watchers must then read the state themselves.
        let Some(changes) = keys.changes_for_notifier(self.told, through) else {
            let gap = Batch::Gap(self.told);
            self.skip(keys, through);
            return (gap, false);
        };
        let mut changes = changes.map(|(position, change)| Changed::new(*position, change)).peekable();
        let mut batch: Vec<Changed> = Vec::new();
        // A revision is never split.
        while let Some(next) = changes.peek()
            && (batch.len() < CHANGES_AT_ONCE
                || batch.last().is_some_and(|last| last.position.revision == next.position.revision))
        {
            batch.extend(changes.next());
        }
        self.told = batch.last().map_or(self.told, |last| last.position);
        (Batch::Changes(batch.into()), changes.peek().is_some())
    }
}
