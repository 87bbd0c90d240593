//! Newtypes for ids and numbers, so that functions cannot confuse them.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The highest term, index, generation or SWIM incarnation that a message may contain: 2^48. Higher values are
/// malformed, so no single packet can exhaust a counter.
pub const COUNTER_MAX: u64 = 1 << 48;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub u64);

        impl $name {
            /// The next number.
            #[must_use]
            pub const fn next(self) -> Self {
                $name(self.0 + 1)
            }

            /// The previous number; zero stays zero.
            #[must_use]
            pub const fn prev(self) -> Self {
                $name(self.0.saturating_sub(1))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

macro_rules! identifier {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub u128);

        impl $name {
            /// The 16 bytes used on the wire and in files, big-endian.
            pub const fn to_bytes(self) -> [u8; 16] {
                self.0.to_be_bytes()
            }

            /// The inverse of `to_bytes`.
            pub const fn from_bytes(bytes: [u8; 16]) -> Self {
                $name(u128::from_be_bytes(bytes))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                // Tests and simulations use small ids. Real ids are random, so 8 digits suffice.
                if self.0 < 1 << 32 { write!(f, "{}", self.0) } else { write!(f, "{:08x}", self.0 >> 96) }
            }
        }

        impl FromStr for $name {
            type Err = ParseIntError;

            fn from_str(text: &str) -> Result<Self, ParseIntError> {
                u128::from_str_radix(text, 16).map($name)
            }
        }
    };
}

identifier! {
    /// Identifies a node. The id is random and kept in the data directory, so a node with a wiped disk gets a new id.
    NodeId
}
identifier! {
    /// Identifies a cluster: a hash of the cluster id and the nodes that formed it. A recovery changes it.
    ClusterUuid
}
identifier! {
    /// Identifies a data directory. Every record in its log contains this id.
    StoreId
}
number! {
    /// Logical time of leadership, as in the Raft paper.
    Term
}
number! {
    /// A position in the log. The first entry has index 1. Index 0 is the position before it.
    Index
}
number! {
    /// Identifies a Raft group: one log and its configuration. Group ids are never reused.
    GroupId
}
number! {
    /// Identifies a session, which tracks the commands of one process. A later session has a higher id.
    SessionId
}
number! {
    /// Identifies a replicated state machine: the index of the log entry that registered its name.
    MachineId
}
number! {
    /// The number of a write in a node's stream of writes. An acknowledgement covers all earlier writes too.
    WriteSeq
}
number! {
    /// Counts the process starts of a node. The data directory keeps this number.
    Generation
}
number! {
    /// A random number of one process. It distinguishes processes with the same identity, for example on a cloned disk.
    Nonce
}

/// A cluster that is recovered or restored keeps the low 64 bits of its uuid, which name its founding. The next 40 bits
/// rise with the time of the recovery, and the rest is random.
impl ClusterUuid {
    const TIME_BITS: u32 = 40;

    /// The uuid of a cluster that takes the place of this one. `founding` is the uuid that the cluster had at its
    /// bootstrap, before any recovery.
    #[must_use]
    pub fn recovered(self, founding: ClusterUuid, unix_seconds: u64, random: u32) -> ClusterUuid {
        // The time must rise with each recovery, even if the clock is wrong.
        let seconds = unix_seconds.max(self.seconds_after(founding) + 1);
        // The time is stored as an offset from the hash bits of `founding`. So any two uuids of one cluster can be
        // compared without knowing `founding`.
        let time = ((founding.0 >> 64) + u128::from(seconds)) % (1 << Self::TIME_BITS);
        ClusterUuid(((u128::from(random) << Self::TIME_BITS | time) << 64) | u128::from(self.0 as u64))
    }

    /// Whether this cluster has taken the place of `other`, by a recovery or from a backup. Of two clusters that were
    /// recovered in the same second, the one with the higher random number wins.
    pub fn succeeds(self, other: ClusterUuid) -> bool {
        let seconds = self.seconds_after(other);
        // The time bits wrap around. As with TCP's sequence numbers, less than half of their range ahead means later.
        let is_later = if seconds == 0 { self > other } else { seconds < 1 << (Self::TIME_BITS - 1) };
        is_later && !self.is_foreign_to(other)
    }

    /// Whether the two clusters were founded separately.
    pub(crate) fn is_foreign_to(self, other: ClusterUuid) -> bool {
        self.0 as u64 != other.0 as u64
    }

    /// How much later this cluster was recovered than `other`, modulo the range of the time bits.
    pub(crate) fn seconds_after(self, other: ClusterUuid) -> u64 {
        (self.0 >> 64).wrapping_sub(other.0 >> 64) as u64 % (1 << Self::TIME_BITS)
    }
}

impl GroupId {
    /// The only group in this version. It contains all state machines.
    pub const DEFAULT: GroupId = GroupId(1);
}

/// Identifies a log entry. Log ids are ordered as Raft compares logs: by term, then by index.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    /// The term of the entry.
    pub term: Term,
    /// The position of the entry.
    pub index: Index,
}

impl LogId {
    /// The position before the first entry.
    pub const ZERO: LogId = LogId { term: Term(0), index: Index(0) };

    /// The entry of `term` at `index`.
    pub const fn new(term: Term, index: Index) -> Self {
        LogId { term, index }
    }
}

impl fmt::Debug for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The Raft state that must be durable before a node answers (paper, Figure 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term that this node has seen.
    pub term: Term,
    /// The candidate that got this node's vote in `term`.
    pub vote: Option<NodeId>,
}

/// Identifies a submitted command. `resubmit` with this id never applies the command twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId {
    /// The session of the command.
    pub session: SessionId,
    /// The command's number within the session.
    pub number: u64,
}

impl CommandId {
    /// The id that no command has.
    pub const NONE: CommandId = CommandId { session: SessionId(0), number: 0 };
}

/// `SESSION-NUMBER`, as in the header `slimcluster-command` and in log lines.
impl fmt::Display for CommandId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.session.0, self.number)
    }
}

impl FromStr for CommandId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        let (session, number) = text.split_once('-').unwrap_or_default();
        Ok(CommandId { session: SessionId(session.parse()?), number: number.parse()? })
    }
}

/// Whether acknowledged data survives a power loss of the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Durability {
    /// Every acknowledgement waits for `fdatasync`.
    Fsync,
    /// Data is kept in memory only. It is lost when a majority of the nodes crash together.
    Ephemeral,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_recovery_succeeds_all_others_of_its_line() {
        for founding in [ClusterUuid(7), ClusterUuid(u128::MAX)] {
            let recovered = founding.recovered(founding, 1_800_000_000, u32::MAX);
            let with_a_wrong_clock = recovered.recovered(founding, 0, 1);
            let from_an_old_backup = founding.recovered(founding, 1_800_000_009, 2);
            let in_the_same_second = founding.recovered(founding, 1_800_000_009, 3);
            let line = [founding, recovered, with_a_wrong_clock, from_an_old_backup, in_the_same_second];
            for (at, uuid) in line.iter().enumerate() {
                assert_eq!(line.map(|other| uuid.succeeds(other)), [0, 1, 2, 3, 4].map(|other| at > other));
                assert!(!uuid.succeeds(ClusterUuid(8)));
            }
        }
    }
}
