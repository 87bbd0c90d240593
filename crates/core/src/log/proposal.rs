//! Proposals: commands that were submitted and have no outcome yet.
//!
//! Commands that arrive together are collected in the byte layout of a *run*, which is consecutive log entries. So the
//! same bytes become the entries of the log, and a node pays for a batch as it would for one command.

use bytes::Bytes;
use smallvec::SmallVec;

use super::run::lengths_in;
use super::storage::Reply;
use crate::{Block, CommandId, Index, MachineId, NodeId, Run, RunHeader};

/// The most commands and bytes of one batch. A larger command is a batch by itself.
const BATCH_COMMANDS_MAX: usize = 4_096;
const BATCH_BYTES_MAX: usize = 512 << 10;

/// The properties that all commands of a run share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandKind {
    /// The state machine that applies the commands.
    pub machine: MachineId,
    /// The id of the codec that encoded the commands.
    pub codec: u8,
    /// The lowest version of the state machine that can read the commands.
    pub version: u32,
}

/// A batch: at least one command, and no more than one message can carry. A clone shares the bytes.
#[derive(Clone, Debug)]
pub struct Commands {
    kind: CommandKind,
    /// The length of each command, as a little-endian u32.
    lengths: Bytes,
    data: Bytes,
}

impl Commands {
    pub fn one(kind: CommandKind, command: &[u8]) -> Self {
        CommandBuffer::new(kind, command, 0).freeze()
    }

    pub fn kind(&self) -> CommandKind {
        self.kind
    }

    pub fn count(&self) -> u64 {
        (self.lengths.len() / 4) as u64
    }

    pub fn bytes(&self) -> usize {
        self.data.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        lengths_in(&self.lengths).scan(&self.data[..], |rest, length| rest.split_off(..length))
    }

    /// Keeps the first `count` commands, and returns the others. Both parts must have one.
    pub(crate) fn split_off(&mut self, count: u64) -> Commands {
        let lengths = self.lengths.split_off(4 * count as usize);
        Commands { kind: self.kind, lengths, data: self.data.split_off(lengths_in(&self.lengths).sum()) }
    }

    /// These commands as a run, without a copy. `block` gives them their session and their numbers in it, and must
    /// count exactly them.
    pub(crate) fn to_run(&self, header: RunHeader, block: Block) -> Run {
        Run::assemble(header, vec![block], self.lengths.clone(), self.data.clone())
    }
}

/// A batch under construction.
#[derive(Debug)]
pub struct CommandBuffer {
    kind: CommandKind,
    lengths: SmallVec<u8, 16>,
    data: Vec<u8>,
}

impl CommandBuffer {
    /// Begins a batch that may grow to about `bytes_expected` without moving.
    pub fn new(kind: CommandKind, first: &[u8], bytes_expected: usize) -> Self {
        // The 4 extra bytes are for the length of a single command, which `freeze` appends.
        let mut data = Vec::with_capacity(bytes_expected.min(BATCH_BYTES_MAX).max(first.len() + 4));
        data.extend_from_slice(first);
        CommandBuffer::with_first(kind, data)
    }

    /// Begins a batch without a copy of its first command.
    pub fn with_first(kind: CommandKind, first: Vec<u8>) -> Self {
        CommandBuffer { kind, lengths: SmallVec::inline((first.len() as u32).to_le_bytes()), data: first }
    }

    /// Returns false if the command is of another kind, or if the batch is full.
    #[must_use]
    pub fn push(&mut self, kind: CommandKind, command: &[u8]) -> bool {
        let has_room = self.count() < BATCH_COMMANDS_MAX && self.bytes() + command.len() <= BATCH_BYTES_MAX;
        if kind != self.kind || !has_room {
            return false;
        }
        self.lengths.extend((command.len() as u32).to_le_bytes());
        self.data.extend_from_slice(command);
        true
    }

    pub fn count(&self) -> usize {
        self.lengths.len() / 4
    }

    pub fn bytes(&self) -> usize {
        self.data.len()
    }

    /// Ends the construction.
    pub fn freeze(self) -> Commands {
        let CommandBuffer { kind, lengths, mut data } = self;
        // One allocation holds both the commands and their lengths. It has no spare capacity, because the log keeps it
        // in memory, and counts only its length toward the limit.
        let bytes = data.len();
        data.reserve_exact(lengths.len());
        data.extend_from_slice(&lengths);
        let mut data = Bytes::from(data.into_boxed_slice());
        Commands { kind, lengths: data.split_off(bytes), data }
    }
}

/// The result of a submitted command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The command was applied exactly once.
    Committed {
        id: CommandId,
        /// The index of the command in the log.
        index: Index,
        reply: Reply,
    },
    /// The command was not applied, and never will be.
    NotCommitted(Refused),
    /// The command may have been applied, or may still be applied.
    Unknown {
        /// A resubmit with this id asks again.
        id: CommandId,
    },
    /// Like `Unknown`, but this node no longer tracks the command, so asking again does not help. Only a resubmit has
    /// this outcome.
    Forgotten { id: CommandId },
}

/// Why a node does not take a command, a read or a lock request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refused {
    /// No leader was found in time, or no cluster exists yet.
    NoLeader,
    /// A queue, the log or the disk is full.
    Overloaded,
    TooLarge {
        bytes: usize,
        bytes_max: usize,
    },
    /// These nodes run a build that cannot read the command.
    Unreadable(Vec<NodeId>),
    /// The command was submitted through a hold, and its sender has lost the lock or the leadership.
    Lost,
    ShuttingDown,
    /// Consensus or apply has stopped on this node, or consensus is not configured.
    Failed,
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIND: CommandKind = CommandKind { machine: MachineId(2), codec: 1, version: 1 };

    #[test]
    fn a_batch_keeps_its_commands_apart() {
        let mut buffer = CommandBuffer::new(KIND, b"one", 1_000);
        assert!(buffer.push(KIND, b"") && buffer.push(KIND, b"three"));
        let mut first = buffer.freeze();
        let rest = first.split_off(1);
        assert_eq!(first.iter().collect::<Vec<_>>(), [b"one"]);
        assert_eq!(rest.iter().collect::<Vec<_>>(), [&b""[..], b"three"]);
    }

    #[test]
    fn a_batch_has_one_kind_and_fits_into_a_message() {
        let mut buffer = CommandBuffer::new(KIND, b"", 0);
        assert!(!buffer.push(CommandKind { version: 2, ..KIND }, b""));
        assert!(!buffer.push(KIND, &vec![0; BATCH_BYTES_MAX + 1]));
        while buffer.push(KIND, b"x") {}
        assert_eq!(buffer.freeze().count(), BATCH_COMMANDS_MAX as u64);
    }
}
