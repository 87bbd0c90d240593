//! The changes of keys, as a node tells them to all its watchers.

use std::sync::Arc;

use bytes::Bytes;

use super::keys::{Change, KeyEvent, Keys, Position};
use crate::Index;

/// The most changes of one step. Other work comes in between.
const CHANGES_AT_ONCE: usize = 1_000;

/// A change for all watchers of a prefix. Copies share key and value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed {
    pub position: Position,
    pub key: Arc<str>,
    /// `None` if the key was deleted or has expired.
    pub value: Option<Bytes>,
    pub has_expired: bool,
}

/// News for the watchers.
#[derive(Clone, Debug)]
pub enum Batch {
    /// All changes of some revisions, or those that concern a prefix.
    Changes(Arc<[Changed]>),
    /// This node has skipped changes after this one, because it continued with a snapshot.
    Gap(Position),
}

/// Tells the watchers of one node about each change.
#[derive(Debug, Default)]
pub struct Notifier {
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
    /// The part that concerns the keys with this prefix. `None` if there is none.
    pub fn about(&self, prefix: &str) -> Option<Batch> {
        let Batch::Changes(changes) = self else { return Some(self.clone()) };
        let concerned: Arc<[Changed]> =
            changes.iter().filter(|change| change.key.starts_with(prefix)).cloned().collect();
        (!concerned.is_empty()).then_some(Batch::Changes(concerned))
    }
}

impl Notifier {
    /// The last change that all watchers were told.
    pub fn told(&self) -> Position {
        self.told
    }

    /// Skips the changes up to the entry `through`, because nobody watches.
    pub fn skip(&mut self, keys: &Keys, through: Index) {
        self.told = self.told.max(keys.position().min(Position::end_of(keys.revision_at(through))));
    }

    /// Takes the next changes up to the entry `through`. Later ones may belong to an entry that is not applied as a
    /// whole yet. The flag tells whether there is more to tell.
    pub fn next(&mut self, keys: &Keys, through: Index) -> (Batch, bool) {
        let Some(changes) = keys.changes(self.told, through) else {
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
