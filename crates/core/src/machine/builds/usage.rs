//! Remembers which kinds of commands (codec, version and enum variant) one state machine has applied in the part of the
//! log that this node still keeps. A build that cannot read one of them cannot replay the log, and `builds.rs` keeps
//! such a node from blocking the others.
//!
//! No snapshot holds this, so the nodes may differ in it. Only the leader acts on it, by writing log entries.

use super::admission::Variant;
use super::readable::{ReadableCommands, name_of_variant};
use crate::{Index, LogTime};

/// The most kinds that are remembered. The limit keeps the search short.
const KINDS_MAX: usize = 128;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::machine) struct CommandUsage {
    /// The log time at which this process first saw the machine. It may have been announced earlier, before the
    /// snapshot from which the process started.
    pub(in crate::machine) known_since: Option<LogTime>,
    kinds: Vec<UsedKind>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct UsedKind {
    codec: u8,
    /// The version of the state machine under which the command was applied.
    version: u32,
    variant: Option<Box<[u8]>>,
    /// Where this kind was last seen in the log.
    last: Index,
}

impl CommandUsage {
    /// Returns true if the kind is new.
    pub(in crate::machine) fn note(&mut self, index: Index, codec: u8, version: u32, variant: Variant<'_>) -> bool {
        let is_same =
            |kind: &&mut UsedKind| (kind.codec, kind.version, kind.variant.as_deref()) == (codec, version, variant);
        if let Some(known) = self.kinds.iter_mut().find(is_same) {
            known.last = index;
            return false;
        }
        let has_room = self.kinds.len() < KINDS_MAX;
        if has_room {
            self.kinds.push(UsedKind { codec, version, variant: variant.map(Box::from), last: index });
        }
        has_room
    }

    /// The log no longer has the entries up to `index`. Returns true if a kind is forgotten.
    pub(in crate::machine) fn forget_through(&mut self, index: Index) -> bool {
        let before = self.kinds.len();
        self.kinds.retain(|kind| kind.last > index);
        self.kinds.len() < before
    }

    /// Whether `build` can read all remembered kinds.
    pub(in crate::machine) fn is_read_by(&self, build: &ReadableCommands) -> bool {
        let reads =
            |kind: &UsedKind| build.reads(kind.codec, kind.version, kind.variant.as_deref().and_then(name_of_variant));
        self.kinds.iter().all(reads)
    }
}
