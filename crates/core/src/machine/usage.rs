//! The kinds of commands that one state machine has lately applied.
//!
//! No snapshot holds this, so the nodes may differ in it. Only the leader acts on it, by writing log entries.

use super::admission::Variant;
use super::readable::{ReadableCommands, name_of_variant};
use crate::{Index, LogTime};

/// The limit keeps the search short.
const KINDS_MAX: usize = 128;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    /// The log has named the machine at this time, or before the snapshot with which this process began.
    pub(super) known_since: Option<LogTime>,
    kinds: Vec<Kind>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Kind {
    codec: u8,
    /// The version in force.
    version: u32,
    variant: Option<Box<[u8]>>,
    last: Index,
}

impl Usage {
    /// Returns true if the kind is new.
    pub(super) fn note(&mut self, index: Index, codec: u8, version: u32, variant: Variant<'_>) -> bool {
        let is_same =
            |kind: &&mut Kind| (kind.codec, kind.version, kind.variant.as_deref()) == (codec, version, variant);
        if let Some(known) = self.kinds.iter_mut().find(is_same) {
            known.last = index;
            return false;
        }
        let has_room = self.kinds.len() < KINDS_MAX;
        if has_room {
            self.kinds.push(Kind { codec, version, variant: variant.map(Box::from), last: index });
        }
        has_room
    }

    /// The log no longer has the entries up to `index`. Returns true if a kind is forgotten.
    pub(super) fn forget_through(&mut self, index: Index) -> bool {
        let before = self.kinds.len();
        self.kinds.retain(|kind| kind.last > index);
        self.kinds.len() < before
    }

    pub(super) fn is_read_by(&self, build: &ReadableCommands) -> bool {
        let reads =
            |kind: &Kind| build.reads(kind.codec, kind.version, kind.variant.as_deref().and_then(name_of_variant));
        self.kinds.iter().all(reads)
    }
}
