//! A *segment* is one preallocated file of the log. Segment N has the name `log-N`, where N has 16 hex digits and
//! starts at 1. Records are appended to it inside the preallocated space; `record.rs` has their layout.
//!
//! # Size
//!
//! A segment is a file of fixed length. Before its first use, it is filled with zeros and fsynced, together with its
//! directory entry. So the space is reserved, and an append never changes the file's length. An fsync then need not
//! update the metadata of the file system, which doubles the fsync rate.
//!
//! The store prepares the next segment in steps while the second half of the current segment fills. The first segment
//! has 4 MiB, and each further one is twice as large, up to 64 MiB (`segment_bytes`). On Linux, after a batch of
//! 128 KiB or more, the store only allocates the space with `fallocate`. With such large batches, writing the zeros
//! would cost more time than it saves.
//!
//! # Header
//!
//! A segment begins with this header. The first column is the byte offset, and `store` is the store id. The *use
//! number* distinguishes the segment's records from old records in a reused file (see `spare.rs`).
//!
//! ```text
//! 0   magic "slimlog\n"      8
//! 8   version                u32
//! 12  0                      u32
//! 16  store                  16
//! 32  use number             u64     new at every use of a file; equal to the number
//! 40  number                 u64     as in the file's name
//! 48  length                 u64     of the file
//! 56  0                      u32
//! 60  crc of bytes 0 to 59   u32
//! 64  the first record, a checkpoint
//! ```
//!
//! The 64-byte header has the same layout in every format version. It is written together with the segment's checkpoint
//! record (see below) and first batch. In segment 1, the checkpoint record itself is the first batch.
//!
//! # Checkpoint record
//!
//! The first record of a segment is the *checkpoint*, which describes the log before this segment. Its body is the
//! Protobuf message `CheckpointRecord`. For every group, a checkpoint record holds the hard state, the position after
//! which the log begins, the position of the last entry, and the *hash chain* (a running hash of all entries) at both
//! positions.

use bytes::{BufMut, BytesMut};
use prost::Message as _;
use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::format::FORMAT_FIRST;
use slimcluster_core::log::storage::LogSummary;
use slimcluster_core::{GroupId, HardState, Index, LogId, Term};

use crate::directory::{ReadBuffer, StoreFile};
use crate::error::WalError;
use crate::record::FieldReader;

/// The first record follows this header. The header has the same layout in every format version.
pub(crate) const HEADER_BYTES: usize = 64;
/// An upper limit for the record of a checkpoint. Its header and fields need less than 200 bytes.
pub(crate) const CHECKPOINT_BYTES_MAX: u64 = 512;

const MAGIC: [u8; 8] = *b"slimlog\n";
const PREFIX: &str = "log-";

pub(crate) fn name(number: u64) -> String {
    format!("{PREFIX}{number:016x}")
}

/// The inverse of [`name`]. Returns `None` for other files.
pub(crate) fn number(name: &str) -> Option<u64> {
    let digits = name.strip_prefix(PREFIX)?;
    let number = u64::from_str_radix(digits, 16).ok()?;
    // Accept only the full name. Otherwise `log-1` and `log-0000000000000001` would both be segment 1.
    (self::name(number) == name).then_some(number)
}

/// The first segments are small, so that a new node starts quickly and a small log stays small. The length doubles with
/// each segment, up to `segment_bytes`.
pub(crate) fn length(number: u64, segment_bytes: u64) -> u64 {
    const FIRST_BYTES: u64 = 4 << 20;
    // The limit keeps the shift from overflowing. The length is rounded up to whole pages.
    let doublings = number.saturating_sub(1).min(20) as u32;
    (FIRST_BYTES << doublings).min(segment_bytes).next_multiple_of(4096)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub store: StoreId,
    /// The number that each record of this segment repeats, to tell it from the old records of a recycled file. It
    /// always equals `number`.
    pub use_number: u64,
    pub number: u64,
    pub length: u64,
}

impl Header {
    pub fn encode(&self, out: &mut BytesMut) {
        let start = out.len();
        out.put_slice(&MAGIC);
        out.put_u32_le(FORMAT_FIRST);
        // The two zeros in this header are unused fields.
        out.put_u32_le(0);
        out.put_slice(&self.store.to_bytes());
        out.put_u64_le(self.use_number);
        out.put_u64_le(self.number);
        out.put_u64_le(self.length);
        out.put_u32_le(0);
        let crc = crc32c::crc32c(out.get(start..).unwrap_or_default());
        out.put_u32_le(crc);
    }

    /// Returns `None` if the header is missing or damaged. A valid header of an unknown version is an error.
    pub fn read(file: &StoreFile, window: &mut ReadBuffer<'_>) -> Result<Option<Header>, WalError> {
        let Some(bytes) = window.bytes(0, HEADER_BYTES)? else {
            return Ok(None);
        };
        let Some((covered, crc)) = bytes.split_last_chunk::<4>() else {
            return Ok(None);
        };
        if crc32c::crc32c(covered) != u32::from_le_bytes(*crc) {
            return Ok(None);
        }
        let mut fields = FieldReader(covered);
        let parsed = (|| {
            let magic = fields.take::<8>()?;
            let version = fields.u32()?;
            // An unused field.
            let _ = fields.u32()?;
            let header = Header {
                store: StoreId::from_bytes(fields.take()?),
                use_number: fields.u64()?,
                number: fields.u64()?,
                length: fields.u64()?,
            };
            (magic == MAGIC).then_some((version, header))
        })();
        parsed.map(|(version, header)| file.check_version(version).map(|()| header)).transpose()
    }
}

/// The state of the log before the first batch of a segment. With it, the segment can be read without the earlier ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// Raft's term and vote.
    pub hard_state: HardState,
    /// The entry after which the log began, and the hash of all entries up to it.
    pub base: LogId,
    pub base_chain: u64,
    /// The last entry before this segment, and the hash of all entries up to it.
    pub last: LogId,
    pub chain: u64,
}

impl Checkpoint {
    pub fn new(hard_state: HardState, log: &LogSummary) -> Self {
        let baseline = log.baseline();
        Checkpoint { hard_state, base: baseline.last, base_chain: baseline.chain, last: log.last(), chain: log.chain() }
    }

    pub fn encode(&self, out: &mut BytesMut) {
        let group = GroupRecord {
            group: GroupId::DEFAULT.0,
            term: self.hard_state.term.0,
            vote: self.hard_state.vote.map(|node| node.to_bytes().to_vec()),
            base_term: self.base.term.0,
            base_index: self.base.index.0,
            base_chain: self.base_chain,
            last_term: self.last.term.0,
            last_index: self.last.index.0,
            chain: self.chain,
        };
        let record = CheckpointRecord { groups: vec![group] };
        out.put_slice(&record.encode_to_vec());
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let record = CheckpointRecord::decode(bytes).ok()?;
        let group = record.groups.into_iter().find(|group| group.group == GroupId::DEFAULT.0)?;
        let vote = match group.vote {
            Some(bytes) => Some(slimcluster_core::NodeId::from_bytes(bytes.try_into().ok()?)),
            None => None,
        };
        Some(Checkpoint {
            hard_state: HardState { term: Term(group.term), vote },
            base: LogId::new(Term(group.base_term), Index(group.base_index)),
            base_chain: group.base_chain,
            last: LogId::new(Term(group.last_term), Index(group.last_index)),
            chain: group.chain,
        })
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct CheckpointRecord {
    #[prost(message, repeated, tag = "1")]
    groups: Vec<GroupRecord>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct GroupRecord {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(bytes = "vec", optional, tag = "3")]
    vote: Option<Vec<u8>>,
    #[prost(uint64, tag = "4")]
    base_term: u64,
    #[prost(uint64, tag = "5")]
    base_index: u64,
    #[prost(fixed64, tag = "6")]
    base_chain: u64,
    #[prost(uint64, tag = "7")]
    last_term: u64,
    #[prost(uint64, tag = "8")]
    last_index: u64,
    #[prost(fixed64, tag = "9")]
    chain: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_match() {
        assert_eq!(number(&name(0x1f)), Some(0x1f));
        for other in
            ["log-1f", "log-", "identity", "log-00000000000000zz", "log-+00000000000001f", "log-000000000000001F"]
        {
            assert_eq!(number(other), None, "{other}");
        }
    }

    #[test]
    fn the_first_segments_are_small() {
        assert_eq!(length(1, 64 << 20), 4 << 20);
        assert_eq!(length(5, 64 << 20), 64 << 20);
        assert_eq!(length(u64::MAX, 64 << 20), 64 << 20);
        assert_eq!(length(1, 16 << 10), 16 << 10);
    }
}
