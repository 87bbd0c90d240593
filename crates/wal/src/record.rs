//! The format of log records. The log is a sequence of records in *segment* files (see `segment.rs`).
//!
//! Each header names the record's store, segment, offset and batch, and has the checksum of the record before it. So
//! recovery recognises bytes that are misplaced, or left over in a reused file.
//!
//! # Layout
//!
//! Each record starts at an offset that is a multiple of 8, and is padded with zeros to the next multiple. The first
//! column is the byte offset. [`RecordKind`] lists the kinds and their bodies.
//!
//! ```text
//! 0   crc                    u32     of everything after it, padding included
//! 4   length                 u32     of the body
//! 8   store                  16
//! 24  use number             u64     of the segment
//! 32  offset                 u64     of this record in the segment
//! 40  batch                  u64
//! 48  hard state             u64     write number of the current hard state
//! 56  previous               u32     crc of the previous record, across segments; 0 in the first record
//! 60  kind                   u8
//! 61  flags                  u8      1: the last record of its batch
//! 62  0                      u16
//! 64  body
//! ```
//!
//! The last record is followed by zeros, or by old bytes if the file was reused.
//!
//! # Batches
//!
//! The records that are written with one fsync form a *batch*, and batches are numbered consecutively. A batch holds
//! the records of one call to `Wal::write`. If that call also changes `identity`, the records before and after the
//! change form separate batches. A batch never spans segments: if it does not fit, it starts the next segment. A batch
//! that is larger than a segment gets a segment of its own size. Batch *k+1* is written only after batch *k* is
//! fsynced.
//!
//! # Checks
//!
//! Reading applies two checks to each record:
//!
//! * A record *verifies* if its checksum is correct, and its store id, use number and offset match where it was found.
//! * A record *links* if it contains the previous record's checksum and the expected batch number. The expected number
//!   is the previous record's batch number, plus one if that record ended its batch.

use bytes::{BufMut, BytesMut};
use slimcluster_core::base::types::StoreId;

use crate::directory::ReadBuffer;
use crate::error::WalError;

pub(crate) const HEADER_BYTES: usize = 64;
/// Every record starts at a multiple of this.
pub(crate) const ALIGNMENT: u64 = 8;

const FLAG_LAST: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum RecordKind {
    /// Summarizes the log before this segment, as Protobuf (see `segment.rs`). It is the first record of each segment,
    /// and occurs nowhere else.
    Checkpoint = 1,
    /// The body is one *run*: consecutive entries of one term, in the layout of `crates/core/src/log/run.rs`. The
    /// record appends the run's entries, replacing any existing entries from the run's first index on. This is also how
    /// entries that conflict with a new leader's log are removed.
    Splice = 2,
    /// Reserved for copies of old runs. A copy never truncates, and any later record with the same indices replaces it.
    /// The body is one run. The store never writes this kind, and rejects it when reading.
    Relocated = 3,
    /// A record without a body. It is written after the log has been idle for 100 ms, and at startup to close a batch
    /// whose end was lost in a crash.
    Empty = 4,
}

impl RecordKind {
    pub(crate) fn from_u8(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => RecordKind::Checkpoint,
            2 => RecordKind::Splice,
            3 => RecordKind::Relocated,
            4 => RecordKind::Empty,
            _ => return None,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub crc: u32,
    pub length: u32,
    pub store: StoreId,
    /// The number of the segment. It tells this record from those of an earlier use of the same file.
    pub use_number: u64,
    pub offset: u64,
    pub batch: u64,
    /// The number of the last write to `hardstate`, the file with Raft's term and vote. If that file holds an older
    /// number, the file is damaged.
    pub hard_state_number: u64,
    /// The checksum of the record before this one.
    pub previous: u32,
    pub kind: u8,
    pub flags: u8,
}

impl Header {
    /// Splits the bytes into fields without verifying them.
    pub fn parse(bytes: &[u8]) -> Option<Header> {
        let mut fields = FieldReader(bytes);
        Some(Header {
            crc: fields.u32()?,
            length: fields.u32()?,
            store: StoreId::from_bytes(fields.take()?),
            use_number: fields.u64()?,
            offset: fields.u64()?,
            batch: fields.u64()?,
            hard_state_number: fields.u64()?,
            previous: fields.u32()?,
            kind: fields.take::<1>()?[0],
            flags: fields.take::<1>()?[0],
        })
    }

    /// Whether this record ends its batch.
    pub fn is_last(&self) -> bool {
        self.flags & FLAG_LAST != 0
    }

    /// Whether this build does not know the kind or a flag. A newer build may have written the record.
    pub fn is_unknown(&self) -> bool {
        RecordKind::from_u8(self.kind).is_none() || self.flags & !FLAG_LAST != 0
    }

    pub fn end(&self) -> u64 {
        self.offset + size_of_record(self.length as usize)
    }
}

/// The size of a record with a body of this length, header and padding included.
pub(crate) fn size_of_record(body: usize) -> u64 {
    ((HEADER_BYTES + body) as u64).next_multiple_of(ALIGNMENT)
}

/// The record at `offset`, if its checksum holds and its header names this offset.
pub(crate) fn read<'w>(window: &'w mut ReadBuffer<'_>, offset: u64) -> Result<Option<(Header, &'w [u8])>, WalError> {
    let Some((header, _)) = parse(window, offset)? else {
        return Ok(None);
    };
    let Some(record) = window.bytes(offset, size_of_record(header.length as usize) as usize)? else {
        return Ok(None);
    };
    // The checksum covers everything after itself, padding included.
    let covered = record.get(4..).unwrap_or_default();
    if crc32c::crc32c(covered) != header.crc {
        return Ok(None);
    }
    Ok(record.get(HEADER_BYTES..HEADER_BYTES + header.length as usize).map(|body| (header, body)))
}

/// The header and the body at `offset`, if the header names this offset and the record fits into the file. Nothing else
/// is verified.
pub(crate) fn parse<'w>(window: &'w mut ReadBuffer<'_>, offset: u64) -> Result<Option<(Header, &'w [u8])>, WalError> {
    let Some(header) = window.bytes(offset, HEADER_BYTES)?.and_then(Header::parse) else {
        return Ok(None);
    };
    let size = size_of_record(header.length as usize);
    if header.offset != offset || offset.checked_add(size).is_none_or(|end| end > window.end()) {
        return Ok(None);
    }
    let record = window.bytes(offset, size as usize)?;
    Ok(record.and_then(|record| record.get(HEADER_BYTES..)?.get(..header.length as usize)).map(|body| (header, body)))
}

/// Encodes the records of one batch into one buffer, for one write.
pub(crate) struct RecordWriter {
    pub buffer: BytesMut,
    // The offset of the buffer's first byte in the segment.
    start: u64,
    store: StoreId,
    use_number: u64,
    batch: u64,
    hard_state_number: u64,
    previous: u32,
}

impl RecordWriter {
    /// Starts the batch after the record `link`. The caller will write `buffer` at offset `start` of the segment.
    pub fn new(
        buffer: BytesMut,
        start: u64,
        store: StoreId,
        use_number: u64,
        link: ChainLink,
        hard_state_number: u64,
    ) -> Self {
        let batch = link.next_batch();
        let previous = link.crc;
        RecordWriter { buffer, start, store, use_number, batch, hard_state_number, previous }
    }

    /// Adds a record. `put` appends its body. Returns the record's offset in the segment.
    pub fn push(&mut self, kind: RecordKind, last: bool, put: impl FnOnce(&mut BytesMut)) -> Result<u64, WalError> {
        let at = self.buffer.len();
        let offset = self.start + at as u64;
        // The checksum and the length are filled in below, once the body is known.
        self.buffer.put_u64_le(0);
        self.buffer.put_slice(&self.store.to_bytes());
        self.buffer.put_u64_le(self.use_number);
        self.buffer.put_u64_le(offset);
        self.buffer.put_u64_le(self.batch);
        self.buffer.put_u64_le(self.hard_state_number);
        self.buffer.put_u32_le(self.previous);
        self.buffer.put_u8(kind as u8);
        self.buffer.put_u8(if last { FLAG_LAST } else { 0 });
        // Two unused bytes complete the header.
        self.buffer.put_u16_le(0);
        put(&mut self.buffer);
        let body = self.buffer.len() - at - HEADER_BYTES;
        let length = u32::try_from(body)
            .map_err(|_| WalError::Invariant(format!("a log record of {body} bytes exceeds the limit of 4 GiB")))?;
        self.buffer.resize(at + size_of_record(body) as usize, 0);
        let Some(record) = self.buffer.get_mut(at..) else {
            return Err(WalError::Invariant("a record outside of its buffer".to_owned()));
        };
        // The first 4 bytes are the checksum, and the next 4 the length. The checksum covers the length, so it comes
        // last.
        if let Some(field) = record.get_mut(4..8) {
            field.copy_from_slice(&length.to_le_bytes());
        }
        let crc = crc32c::crc32c(record.get(4..).unwrap_or_default());
        if let Some(field) = record.get_mut(..4) {
            field.copy_from_slice(&crc.to_le_bytes());
        }
        self.previous = crc;
        Ok(offset)
    }

    pub fn last_crc(&self) -> u32 {
        self.previous
    }
}

/// The last record of the log. The next record must contain the checksum of this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChainLink {
    pub crc: u32,
    pub batch: u64,
    /// Whether the record ended its batch.
    pub complete: bool,
}

impl ChainLink {
    pub const START: ChainLink = ChainLink { crc: 0, batch: 0, complete: true };

    /// The batch of the next record. After a crash, only this batch can be torn.
    pub fn next_batch(&self) -> u64 {
        if self.complete { self.batch + 1 } else { self.batch }
    }

    /// The last batch that is complete.
    pub fn complete_batch(&self) -> u64 {
        self.next_batch() - 1
    }

    pub fn after(header: &Header) -> ChainLink {
        ChainLink { crc: header.crc, batch: header.batch, complete: header.is_last() }
    }
}

/// Takes little-endian fields from the front of a slice that may be too short.
pub(crate) struct FieldReader<'a>(pub &'a [u8]);

impl FieldReader<'_> {
    pub fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*head)
    }

    pub fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_le_bytes)
    }

    pub fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }
}
