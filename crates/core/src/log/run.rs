//! A run: consecutive log entries of one term in their final byte layout.
//!
//! The same bytes go to the sockets, to the log on disk and to `apply`. Slicing a run at an entry boundary copies no
//! data, because lengths and data are shared buffers.
//!
//! Layout (little-endian), version 1:
//!
//! ```text
//! version u8 | kind u8 | codec u8 | 0 u8 | command_version u32 | group u64 | term u64 | first u64 | machine u64
//! log_time u64 | wall_time u64 | chain u64 | blocks u32 | count u32 | data_len u32
//! blocks   x { session u64, first_number u64, count u32, acked_below u64 }
//! count    x { length u32 }
//! data
//! ```
//!
//! A *block* gives consecutive commands their session and their numbers in it, by which the replicas detect retries.
//! `chain` is a running hash of the whole log before the run, by which nodes detect that their logs differ.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{CommandId, GroupId, Index, LogId, LogTime, MachineId, SessionId, Term, WallTime};

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 76;
const BLOCK_BYTES: usize = 28;
/// Runs are joined only up to this size. Beyond it, the copy costs more than another run does.
pub const JOINED_BYTES_MAX: usize = 32 << 10;
/// The size of one network frame. A longer run was assembled from several frames, so it does not share the receive
/// buffer of its connection.
const SHARED_BYTES_MAX: usize = 64 << 10;

/// Reads the lengths of the entries of a run.
pub(crate) fn lengths_in(bytes: &[u8]) -> impl Iterator<Item = usize> {
    bytes.as_chunks().0.iter().map(|length| u32::from_le_bytes(*length) as usize)
}

/// The kind of a run's entries. Only [`RunKind::Command`] runs have more than one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum RunKind {
    /// Commands of the application, as opaque bytes.
    Command = 1,
    /// A configuration (`raft::Configuration`), which is in force as soon as it is appended.
    Configuration = 2,
    /// Changes nothing. A leader opens its term with such an entry, whose payload is an [`Opening`]. Later ones are
    /// empty, or have another [`Opening`].
    Noop = 3,
    /// Opens or closes a session, which tracks the commands of one process (`machine::SessionEntry`).
    Session = 4,
    /// Gives an id to the name of a state machine (`machine::MachineEntry`).
    Machine = 5,
}

impl RunKind {
    pub(crate) fn from_u8(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => RunKind::Command,
            2 => RunKind::Configuration,
            3 => RunKind::Noop,
            4 => RunKind::Session,
            5 => RunKind::Machine,
            _ => return None,
        })
    }
}

/// The payload of a leader's first entry. Later leaders learn from it the length of its *tenure*, the time in which it
/// may run the application's leader tasks. The leader repeats it with a longer time if the round trips grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opening {
    /// The tenure ends this long after the last proof that the leader still leads.
    pub tenure: Duration,
    /// The leader before this one has ended its tenure, and there was none in between.
    pub is_handed_over: bool,
}

impl Opening {
    pub(crate) fn encode(self) -> Bytes {
        let millis = u32::try_from(self.tenure.as_millis()).unwrap_or(u32::MAX);
        let mut bytes = BytesMut::with_capacity(5);
        bytes.put_u32_le(millis);
        bytes.put_u8(self.is_handed_over.into());
        bytes.freeze()
    }

    /// Returns `None` for the other entries of this kind.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (millis, rest) = bytes.split_first_chunk()?;
        let tenure = Duration::from_millis(u32::from_le_bytes(*millis).into());
        Some(Opening { tenure, is_handed_over: rest.first() == Some(&1) })
    }
}

/// Consecutive commands of one session within a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    pub session: SessionId,
    /// The number of the first command within the session.
    pub first_number: u64,
    pub count: u32,
    /// The session's owner no longer waits for replies to commands below this number.
    pub acked_below: u64,
}

impl Block {
    /// Whether `next` has the following commands of the same session, so that both blocks can be merged.
    fn continues_in(&self, next: &Block) -> bool {
        self.session == next.session
            && self.acked_below == next.acked_below
            && self.first_number.checked_add(u64::from(self.count)) == Some(next.first_number)
            && self.count.checked_add(next.count).is_some()
    }
}

/// The fields that all entries of a run share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunHeader {
    /// The group whose log the run belongs to.
    pub group: GroupId,
    /// The kind of the entries.
    pub kind: RunKind,
    /// The id of the command codec; 0 for runs without commands.
    pub codec: u8,
    /// The version of the command's type. Apply halts if this build does not know the version yet.
    pub command_version: u32,
    /// The term of every entry.
    pub term: Term,
    /// The index of the first entry.
    pub first: Index,
    /// The state machine of the commands; 0 for runs without commands.
    pub machine: MachineId,
    /// The log's own time, which never goes back and does not depend on wall clocks. It is the same for the whole run.
    pub log_time: LogTime,
    /// The leader's wall-clock time.
    pub wall_time: WallTime,
    /// The hash of everything before `first`.
    pub chain: u64,
}

impl RunHeader {
    /// Creates a header for entries that have no index yet. The leader of `term` completes it.
    pub fn unplaced(group: GroupId, kind: RunKind, term: Term) -> Self {
        RunHeader {
            group,
            kind,
            codec: 0,
            command_version: 0,
            term,
            first: Index(1),
            machine: MachineId(0),
            log_time: LogTime(0),
            wall_time: WallTime(0),
            chain: 0,
        }
    }
}

/// Why bytes are not a valid run. The caller rejects the whole message or record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RunError {
    #[error("the length of a batch of log entries does not match its header")]
    Length,
    #[error("a batch of log entries has the unknown layout version {0}")]
    Version(u8),
    #[error("a batch of log entries has the unknown kind {0}")]
    Kind(u8),
    /// The counts, lengths or indices are impossible.
    #[error("a batch of log entries is malformed: {0}")]
    Contradiction(&'static str),
}

/// One or more consecutive entries of one term.
#[derive(Clone)]
#[doc(alias = "batch")]
pub struct Run {
    header: RunHeader,
    /// Shared, so that a clone of the run allocates nothing.
    blocks: Arc<[Block]>,
    /// The length of each entry, as a little-endian u32.
    lengths: Bytes,
    data: Bytes,
    // The hash of everything up to and including the last entry. Commands on their way to the log never need it.
    chain_end: OnceLock<u64>,
}

impl PartialEq for Run {
    fn eq(&self, other: &Run) -> bool {
        (&self.header, &self.blocks, &self.lengths, &self.data)
            == (&other.header, &other.blocks, &other.lengths, &other.data)
    }
}

impl Eq for Run {}

impl Run {
    /// Creates a run of one entry that is not a command.
    pub fn single(header: RunHeader, payload: Bytes) -> Self {
        let mut lengths = BytesMut::with_capacity(4);
        lengths.put_u32_le(payload.len() as u32);
        Run::assemble(header, Vec::new(), lengths.freeze(), payload)
    }

    /// Creates a run of `commands`. `blocks` has their sessions and numbers, in the same order.
    ///
    /// Fails if there is no command, or if the counts of the blocks do not add up to the number of commands.
    pub fn commands<'a>(
        header: RunHeader,
        blocks: Vec<Block>,
        commands: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<Self, RunError> {
        let commands: Vec<&[u8]> = commands.into_iter().collect();
        let mut lengths = BytesMut::with_capacity(4 * commands.len());
        for command in &commands {
            lengths.put_u32_le(command.len() as u32);
        }
        let count = lengths.len() / 4;
        if count == 0 || blocks.iter().map(|b| b.count as usize).sum::<usize>() != count {
            return Err(RunError::Contradiction("it has no commands, or its sessions count another number"));
        }
        Ok(Run::assemble(header, blocks, lengths.freeze(), commands.concat().into()))
    }

    /// Joins the entries of `parts` into one run. All parts must have the same machine, codec and version.
    pub fn join(header: RunHeader, parts: &[Run]) -> Self {
        let mut blocks: Vec<Block> = Vec::new();
        for block in parts.iter().flat_map(Run::blocks) {
            match blocks.last_mut() {
                Some(last) if last.continues_in(block) => last.count += block.count,
                _ => blocks.push(*block),
            }
        }
        let (lengths, data) = match parts {
            [only] => (only.lengths.clone(), only.data.clone()),
            _ => Run::copy_bytes(parts),
        };
        Run::assemble(header, blocks, lengths, data)
    }

    fn copy_bytes(parts: &[Run]) -> (Bytes, Bytes) {
        let lengths: usize = parts.iter().map(|part| part.lengths.len()).sum();
        let mut bytes = BytesMut::with_capacity(lengths + parts.iter().map(Run::payload_bytes).sum::<usize>());
        parts.iter().for_each(|part| bytes.put_slice(&part.lengths));
        parts.iter().for_each(|part| bytes.put_slice(&part.data));
        let mut data = bytes.freeze();
        (data.split_to(lengths), data)
    }

    pub(crate) fn assemble(header: RunHeader, blocks: Vec<Block>, lengths: Bytes, data: Bytes) -> Self {
        Run { header, blocks: blocks.into(), lengths, data, chain_end: OnceLock::new() }
    }

    /// The fields that all entries share.
    pub fn header(&self) -> &RunHeader {
        &self.header
    }

    /// The group whose log the run belongs to.
    pub fn group(&self) -> GroupId {
        self.header.group
    }

    /// The kind of the entries.
    pub fn kind(&self) -> RunKind {
        self.header.kind
    }

    /// The term of every entry.
    pub fn term(&self) -> Term {
        self.header.term
    }

    /// The number of entries; at least one.
    pub fn count(&self) -> u64 {
        (self.lengths.len() / 4) as u64
    }

    /// The index of the first entry.
    pub fn first(&self) -> Index {
        self.header.first
    }

    /// The index of the last entry.
    pub fn last(&self) -> Index {
        Index(self.header.first.0 + self.count() - 1)
    }

    /// The id of the last entry.
    pub fn last_id(&self) -> LogId {
        LogId::new(self.header.term, self.last())
    }

    /// The hash of everything up to and including the last entry. It is the `chain` of the next run.
    pub fn chain_end(&self) -> u64 {
        *self.chain_end.get_or_init(|| self.chains().last().map_or(self.header.chain, |(_, chain)| chain))
    }

    /// The hash of everything up to and including the entry at `index`, which must be `first - 1` or in the run.
    pub fn chain_at(&self, index: Index) -> Option<u64> {
        if index > self.last() || index.next() < self.first() {
            return None;
        }
        if index == self.last() {
            return Some(self.chain_end());
        }
        // The number of entries up to and including `index`. It is 0 for the index before the run.
        let count = (index.0 + 1 - self.first().0) as usize;
        Some(self.entries().take(count).fold(self.header.chain, |chain, entry| entry.chain(&self.header, chain)))
    }

    /// The hash of everything up to and including each entry, in order.
    pub fn chains(&self) -> impl Iterator<Item = (Index, u64)> + '_ {
        self.entries().scan(self.header.chain, |chain, entry| {
            *chain = entry.chain(&self.header, *chain);
            Some((entry.index, *chain))
        })
    }

    /// The commands by session, in order; empty for runs without commands.
    pub fn blocks(&self) -> &[Block] {
        &self.blocks
    }

    /// The entries in order.
    pub fn entries(&self) -> Entries<'_> {
        self.entries_from(Cursor::default())
    }

    /// The entries from `at` on. `at` is a position from an earlier iteration over the same run.
    pub fn entries_from(&self, at: Cursor) -> Entries<'_> {
        Entries { run: self, at }
    }

    /// The payload of the first entry. Only runs of commands have more entries.
    pub fn payload(&self) -> Bytes {
        let first = self.entries().next().map_or(0, |entry| entry.payload.len());
        self.data.slice(..first)
    }

    /// The entries from `first` to `last`, without copying their bytes. `None` if the run has none of them.
    pub fn slice(&self, first: Index, last: Index) -> Option<Run> {
        let first = first.max(self.first());
        let last = last.min(self.last());
        if first > last {
            return None;
        }
        if first == self.first() && last == self.last() {
            return Some(self.clone());
        }
        let skip = (first.0 - self.first().0) as usize;
        let count = (last.0 - first.0 + 1) as usize;
        // One pass finds the hash before the slice, its bytes `start..end` in `data`, and its blocks. The first and the
        // last block may be cut, so all are counted anew. `usize::MAX` means that no block has begun.
        let mut chain = self.header.chain;
        let mut start = 0;
        let mut end = 0;
        let mut blocks: Vec<Block> = Vec::new();
        let mut current_block = usize::MAX;
        let mut taken = 0usize;
        for entry in self.entries().take(skip + count) {
            let at = entry.index.0 - self.first().0;
            if (at as usize) < skip {
                chain = entry.chain(&self.header, chain);
                start = entry.offset + entry.payload.len();
                end = start;
                continue;
            }
            end = entry.offset + entry.payload.len();
            taken += 1;
            if let Some(position) = entry.block {
                if position == current_block {
                    if let Some(current) = blocks.last_mut() {
                        current.count += 1;
                    }
                } else {
                    current_block = position;
                    let first_number = entry.command.map_or(0, |command| command.number);
                    blocks.push(Block { first_number, count: 1, ..self.blocks[position] });
                }
            }
        }
        debug_assert_eq!(taken, count);
        let header = RunHeader { first, chain, ..self.header };
        let lengths = self.lengths.slice(skip * 4..(skip + count) * 4);
        Some(Run::assemble(header, blocks, lengths, self.data.slice(start..end)))
    }

    /// Returns a copy with its own memory. A received run shares the buffer of its link. In the log, even a short run
    /// would keep that whole buffer in memory. A long run is not copied.
    pub fn detached(&self) -> Run {
        if self.data.len() > SHARED_BYTES_MAX {
            return self.clone();
        }
        let (lengths, data) = Run::copy_bytes(std::slice::from_ref(self));
        Run { lengths, data, ..self.clone() }
    }

    /// The first entries that fit into `bytes_max` encoded bytes; at least one.
    pub fn head_within(&self, bytes_max: usize) -> Run {
        if self.encoded_len() <= bytes_max {
            return self.clone();
        }
        let mut bytes = HEADER_BYTES;
        let mut block = None;
        let mut last = self.first();
        for entry in self.entries() {
            // Each entry takes 4 bytes for its length, and the first entry of a block also pays for that block.
            bytes += 4 + entry.payload.len() + if entry.block == block { 0 } else { BLOCK_BYTES };
            block = entry.block;
            if bytes > bytes_max && entry.index > self.first() {
                break;
            }
            last = entry.index;
        }
        self.slice(self.first(), last).unwrap_or_else(|| self.clone())
    }

    /// The bytes of all payloads together.
    pub fn payload_bytes(&self) -> usize {
        self.data.len()
    }

    /// The length of the encoded form in bytes.
    pub fn encoded_len(&self) -> usize {
        HEADER_BYTES + self.blocks.len() * BLOCK_BYTES + self.lengths.len() + self.data.len()
    }

    /// Appends the encoded form to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        out.reserve(self.encoded_len());
        self.encode_head(out);
        out.put_slice(&self.data);
    }

    /// The encoded form in two parts, without a copy of the payloads.
    pub(crate) fn encoded_parts(&self) -> [Bytes; 2] {
        let mut head = BytesMut::with_capacity(self.encoded_len() - self.data.len());
        self.encode_head(&mut head);
        [head.freeze(), self.data.clone()]
    }

    fn encode_head(&self, out: &mut BytesMut) {
        let h = &self.header;
        out.put_u8(VERSION);
        out.put_u8(h.kind as u8);
        out.put_u8(h.codec);
        out.put_u8(0);
        out.put_u32_le(h.command_version);
        out.put_u64_le(h.group.0);
        out.put_u64_le(h.term.0);
        out.put_u64_le(h.first.0);
        out.put_u64_le(h.machine.0);
        out.put_u64_le(h.log_time.0);
        out.put_u64_le(h.wall_time.0);
        out.put_u64_le(h.chain);
        out.put_u32_le(self.blocks.len() as u32);
        out.put_u32_le((self.lengths.len() / 4) as u32);
        out.put_u32_le(self.data.len() as u32);
        for block in self.blocks() {
            out.put_u64_le(block.session.0);
            out.put_u64_le(block.first_number);
            out.put_u32_le(block.count);
            out.put_u64_le(block.acked_below);
        }
        out.put_slice(&self.lengths);
    }

    /// The encoded form.
    pub fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.encoded_len());
        self.encode(&mut out);
        out.freeze()
    }

    /// Takes one run off the front of `bytes` without copying its commands.
    ///
    /// Checks every length against the available bytes before it reserves memory.
    pub fn decode_from(bytes: &mut Bytes) -> Result<Run, RunError> {
        if bytes.len() < HEADER_BYTES {
            return Err(RunError::Length);
        }
        let mut head = bytes.slice(..HEADER_BYTES);
        match head.get_u8() {
            VERSION => {}
            other => return Err(RunError::Version(other)),
        }
        let kind = head.get_u8();
        let kind = RunKind::from_u8(kind).ok_or(RunError::Kind(kind))?;
        let codec = head.get_u8();
        // This byte is reserved for a later version. Only 0 is valid, so that each run has one encoding.
        if head.get_u8() != 0 {
            return Err(RunError::Contradiction("a reserved byte is set"));
        }
        let command_version = head.get_u32_le();
        let header = RunHeader {
            kind,
            codec,
            command_version,
            group: GroupId(head.get_u64_le()),
            term: Term(head.get_u64_le()),
            first: Index(head.get_u64_le()),
            machine: MachineId(head.get_u64_le()),
            log_time: LogTime(head.get_u64_le()),
            wall_time: WallTime(head.get_u64_le()),
            chain: head.get_u64_le(),
        };
        let block_count = head.get_u32_le();
        let count = head.get_u32_le();
        let data_len = head.get_u32_le();
        // These calculations use 64 bits, so the u32 values in the header cannot overflow them.
        let blocks_len = block_count as u64 * BLOCK_BYTES as u64;
        let lengths_len = count as u64 * 4;
        let total = HEADER_BYTES as u64 + blocks_len + lengths_len + u64::from(data_len);
        if total > bytes.len() as u64 {
            return Err(RunError::Length);
        }
        let contradiction = |what| Err(RunError::Contradiction(what));
        if count == 0 {
            return contradiction("no entries");
        }
        if header.first.0 == 0 || header.first.0.checked_add(u64::from(count)).is_none() {
            return contradiction("index out of range");
        }
        if kind != RunKind::Command && (count != 1 || block_count != 0) {
            return contradiction("only commands may have a session, or share a batch");
        }
        let mut rest = bytes.split_to(total as usize);
        rest.advance(HEADER_BYTES);
        let mut blocks = Vec::with_capacity(block_count as usize);
        let mut commands = 0u64;
        for _ in 0..block_count {
            let block = Block {
                session: SessionId(rest.get_u64_le()),
                first_number: rest.get_u64_le(),
                count: rest.get_u32_le(),
                acked_below: rest.get_u64_le(),
            };
            if block.count == 0 || block.first_number.checked_add(u64::from(block.count)).is_none() {
                return contradiction("the command numbers of a session are out of range");
            }
            commands += u64::from(block.count);
            blocks.push(block);
        }
        if kind == RunKind::Command && commands != u64::from(count) {
            return contradiction("its sessions count another number of commands than it has");
        }
        let lengths = rest.split_to(lengths_len as usize);
        let sum: u64 = lengths_in(&lengths).map(|length| length as u64).sum();
        if sum != u64::from(data_len) {
            return contradiction("the lengths of its entries do not add up to its size");
        }
        Ok(Run::assemble(header, blocks, lengths, rest))
    }

    /// Decodes `bytes`, which must hold exactly one run.
    pub fn decode(mut bytes: Bytes) -> Result<Run, RunError> {
        let run = Run::decode_from(&mut bytes)?;
        if bytes.is_empty() { Ok(run) } else { Err(RunError::Length) }
    }
}

impl std::fmt::Debug for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}[{}..{}]@{}", self.kind(), self.first(), self.last(), self.term())
    }
}

/// One entry of a run.
#[derive(Clone, Debug)]
pub struct EntryRef<'a> {
    pub index: Index,
    /// `None` for entries that are not commands.
    pub command: Option<CommandId>,
    /// The session's owner no longer waits for replies to commands below this number.
    pub acked_below: u64,
    /// The bytes of the command, or the payload of an entry of another kind.
    pub payload: &'a [u8],
    /// Where the payload begins in the data of the run.
    offset: usize,
    /// The position of the entry's block in the run; `None` for entries that are not commands.
    pub(crate) block: Option<usize>,
}

impl EntryRef<'_> {
    /// Returns the hash of everything up to and including this entry. The hash does not depend on how runs are cut.
    #[inline]
    fn chain(&self, header: &RunHeader, before: u64) -> u64 {
        // Ten fields of 8 bytes. Their hash is seeded with the chain so far, and seeds the hash of the payload.
        let mut head = [0u8; 80];
        let (session, number) = self.command.map_or((0, 0), |c| (c.session.0, c.number));
        let fields = [
            header.group.0,
            header.term.0,
            self.index.0,
            u64::from(header.kind as u8) | u64::from(header.codec) << 8 | u64::from(header.command_version) << 32,
            header.machine.0,
            header.log_time.0,
            header.wall_time.0,
            session,
            number,
            self.acked_below,
        ];
        for (slot, field) in head.as_chunks_mut().0.iter_mut().zip(fields) {
            *slot = field.to_le_bytes();
        }
        xxh3_64_with_seed(self.payload, xxh3_64_with_seed(&head, before))
    }
}

/// A position between two entries of one run, from which an iteration can continue. The default is the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cursor {
    /// How many entries come before this position.
    next: usize,
    /// The bytes of their payloads.
    offset: usize,
    /// The block of the next entry, and how many commands of that block come before it.
    block: usize,
    in_block: u32,
}

#[derive(Clone)]
pub struct Entries<'a> {
    run: &'a Run,
    at: Cursor,
}

impl<'a> Entries<'a> {
    pub(crate) fn header(&self) -> &'a RunHeader {
        &self.run.header
    }

    /// The number of entries that are still to come.
    pub(crate) fn left(&self) -> usize {
        self.run.count() as usize - self.at.next
    }

    #[inline]
    pub fn cursor(&self) -> Cursor {
        self.at
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = EntryRef<'a>;

    #[inline]
    fn next(&mut self) -> Option<EntryRef<'a>> {
        let at = self.at.next * 4;
        let length = self.run.lengths.get(at..at + 4)?;
        let length = u32::from_le_bytes([length[0], length[1], length[2], length[3]]) as usize;
        let index = Index(self.run.first().0 + self.at.next as u64);
        let mut command = None;
        let mut acked_below = 0;
        let mut current = None;
        if let Some(block) = self.run.blocks.get(self.at.block) {
            let number = block.first_number + u64::from(self.at.in_block);
            command = Some(CommandId { session: block.session, number });
            acked_below = block.acked_below;
            current = Some(self.at.block);
            self.at.in_block += 1;
            if self.at.in_block == block.count {
                self.at.block += 1;
                self.at.in_block = 0;
            }
        }
        let offset = self.at.offset;
        let payload = self.run.data.get(offset..offset + length)?;
        self.at.next += 1;
        self.at.offset += length;
        Some(EntryRef { index, command, acked_below, payload, offset, block: current })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(first: u64) -> RunHeader {
        RunHeader {
            group: GroupId::DEFAULT,
            kind: RunKind::Command,
            codec: 1,
            command_version: 1,
            term: Term(3),
            first: Index(first),
            machine: MachineId(2),
            log_time: LogTime(10),
            wall_time: WallTime(20),
            chain: 77,
        }
    }

    fn sample() -> Run {
        let blocks = vec![
            Block { session: SessionId(5), first_number: 10, count: 2, acked_below: 9 },
            Block { session: SessionId(6), first_number: 1, count: 3, acked_below: 1 },
        ];
        let commands: [&[u8]; 5] = [b"a", b"", b"ccc", b"dd", b"e"];
        Run::commands(header(100), blocks, commands).unwrap()
    }

    #[test]
    fn a_run_survives_encoding() {
        let run = sample();
        assert_eq!(Run::decode(run.to_bytes()).unwrap(), run);
        assert_eq!(run.to_bytes().len(), run.encoded_len());
    }

    #[test]
    fn slices_keep_numbers_and_chain() {
        let run = sample();
        for first in 100..=104 {
            for last in first..=104 {
                let slice = run.slice(Index(first), Index(last)).unwrap();
                assert_eq!((slice.first().0, slice.last().0), (first, last));
                assert_eq!(Some(slice.header().chain), run.chain_at(Index(first - 1)));
                assert_eq!(Some(slice.chain_end()), run.chain_at(Index(last)));
                let whole: Vec<_> = run.entries().filter(|e| (first..=last).contains(&e.index.0)).collect();
                for (a, b) in slice.entries().zip(&whole) {
                    assert_eq!((a.command, &a.payload, a.index), (b.command, &b.payload, b.index));
                }
                assert_eq!(Run::decode(slice.to_bytes()).unwrap(), slice);
            }
        }
        assert_eq!(run.slice(Index(1), Index(99)), None);
    }

    #[test]
    fn the_head_of_a_run_takes_no_room_for_blocks_that_it_leaves_out() {
        let block = |n: u64| Block { session: SessionId(5), first_number: 2 * n + 1, count: 1, acked_below: 1 };
        let run = Run::commands(header(1), (0..1_000).map(block).collect(), vec![&b"x"[..]; 1_000]).unwrap();
        let head = run.head_within(HEADER_BYTES + 10 * (BLOCK_BYTES + 5));
        assert_eq!((head.count(), head.encoded_len()), (10, HEADER_BYTES + 10 * (BLOCK_BYTES + 5)));
    }

    #[test]
    fn a_run_has_one_form() {
        let mut bytes = sample().to_bytes().to_vec();
        bytes[3] = 1;
        assert_eq!(Run::decode(bytes.into()), Err(RunError::Contradiction("a reserved byte is set")));
    }

    #[test]
    fn every_truncation_and_every_flipped_length_is_refused_or_harmless() {
        let bytes = sample().to_bytes();
        for end in 0..bytes.len() {
            assert!(Run::decode(bytes.slice(..end)).is_err());
        }
        for at in 0..HEADER_BYTES + 2 * BLOCK_BYTES {
            let mut broken = bytes.to_vec();
            broken[at] = 0xff;
            let _ = Run::decode(broken.into());
        }
    }
}
