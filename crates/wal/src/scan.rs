//! Reads the log from its oldest *segment* (file) to its end, and distinguishes a torn end from damage. A *batch* is
//! the group of records that were written with one fsync.
//!
//! The log is read in pieces of 256 KiB. Each length field is checked against the file size before memory is allocated.
//! The log ends at the first record that fails to verify or link (see `record.rs`). If segment 1 has been deleted after
//! a snapshot, the first remaining record has no predecessor, so its link is not checked.
//!
//! Let *t* be the batch that a crash may have interrupted: the batch of the last good record, or the next batch if that
//! record ended its batch. A batch is written only after the previous one is fsynced. So if a record of a batch above
//! *t* verifies anywhere after the end, then batch *t* had been fsynced, and the log is **damaged**. Otherwise the end
//! is clean, or *torn*: a crash interrupted the write of batch *t*.

use slimcluster_core::base::types::StoreId;

use crate::directory::{Directory, ReadBuffer, StoreFile};
use crate::error::WalError;
use crate::mutants::mutant;
use crate::record::{self, ALIGNMENT, ChainLink, Header, RecordKind};
use crate::segment;

/// A scan reads this much at a time. That takes few system calls and little memory.
const READ_AHEAD_BYTES: usize = 256 << 10;

pub(crate) struct SegmentFile {
    pub number: u64,
    pub file: StoreFile,
    pub length: u64,
}

/// A valid record, and the segment that it is in.
pub(crate) struct ScannedRecord<'a> {
    pub segment: u64,
    pub file: &'a StoreFile,
    pub header: Header,
    pub kind: RecordKind,
    pub body: &'a [u8],
}

/// Where the log ends, and what follows there.
#[derive(Debug)]
pub(crate) struct LogEnd {
    /// The position of the log's last segment in the list of segments.
    pub at: usize,
    pub offset: u64,
    /// The checksum and batch of the last record, which the next record must continue.
    pub link: ChainLink,
    /// The positions of the segments with bytes after the end of the log: of a torn write, or of an earlier use.
    pub segments_with_excess_bytes: Vec<usize>,
    /// The first record of a torn write begins after the end of the log.
    pub is_torn: bool,
}

/// Opens the segments among `names`, the oldest first.
pub(crate) fn segments(directory: &Directory, names: &[String]) -> Result<Vec<SegmentFile>, WalError> {
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment::number(name)).collect();
    numbers.sort_unstable();
    let mut segments = Vec::with_capacity(numbers.len());
    for number in numbers {
        let file = directory.open(&segment::name(number))?;
        // Read from the disk itself. After a failed sync, the page cache may hold bytes that the disk lacks.
        file.drop_cache()?;
        let length = file.len()?;
        segments.push(SegmentFile { number, file, length });
    }
    Ok(segments)
}

/// Shows every record of the log to `visit`, in order, and finds the end of the log.
pub(crate) fn log(
    directory: &Directory,
    store: StoreId,
    segments: &[SegmentFile],
    visit: &mut dyn FnMut(ScannedRecord<'_>) -> Result<(), WalError>,
) -> Result<LogEnd, WalError> {
    let mut end: Option<LogEnd> = None;
    // Earlier segments may have been deleted.
    let first = segments.first().map_or(1, |segment| segment.number);
    let mut expected = first;
    for (at, segment) in segments.iter().enumerate() {
        let mut window = ReadBuffer::new(&segment.file, segment.length, READ_AHEAD_BYTES);
        let Some(header) = segment::Header::read(&segment.file, &mut window)? else {
            break;
        };
        if header.store != store {
            return Err(segment.file.damaged(0, "it belongs to another data directory"));
        }
        if header.number != segment.number {
            return Err(segment.file.damaged(0, format!("it is {} under a wrong name", segment::name(header.number))));
        }
        if segment.length < header.length {
            let what = format!("it has {} of its {} bytes", segment.length, header.length);
            return Err(segment.file.damaged(segment.length, what));
        }
        // A segment is missing before this one, so the log ends here. The search below decides whether that is damage.
        if segment.number != expected {
            break;
        }
        expected += 1;
        let link = match &end {
            Some(end) => end.link,
            None if first == 1 => ChainLink::START,
            None => link_before(&mut window)?,
        };
        let Some(found) = segment_records(segment, &header, at, link, &mut window, visit)? else {
            break;
        };
        end = Some(found);
    }
    let Some(mut end) = end else {
        // The first segment was durable before the identity existed, so no crash explains this.
        return Err(directory.damaged(&segment::name(first), 0, "the head of the log is missing or cannot be read"));
    };
    // Search everything after the end. A record of a later batch proves damage. Any other bytes are a torn write or old
    // contents, which recovery zeroes.
    for (at, segment) in segments.iter().enumerate().skip(end.at) {
        let from = if at == end.at { end.offset } else { 0 };
        let torn = end.link.next_batch();
        let blind = mutant!(directory.planted, DamageCutAsTorn);
        let mut is_later = |header: &Header| header.store == store && header.batch > torn && !blind;
        let rest = search(segment, from, &mut is_later)?;
        if let Some(later) = rest.found {
            let ending = &segments.get(end.at).map_or(segment, |segment| segment).file;
            let what = format!(
                "batch {torn} does not verify here, but {} holds the later batch {} at offset {}",
                segment.file.name(),
                later.batch,
                later.offset
            );
            return Err(ending.damaged(end.offset, what));
        }
        if rest.is_dirty {
            // A torn batch is in the segment where the log ends, or in the next one, which is created ahead of time.
            if at > end.at + 1 || segment.number > expected {
                return Err(segment.file.damaged(0, "the log ends before this segment, which is not empty"));
            }
            end.segments_with_excess_bytes.push(at);
            // The tail counts as torn only if the first bytes after the end are a header of the expected batch.
            let mut window = ReadBuffer::new(&segment.file, segment.length, record::HEADER_BYTES);
            let first = record::parse(&mut window, from.max(segment::HEADER_BYTES as u64))?;
            end.is_torn |= first.is_some_and(|(header, _)| header.store == store && header.batch == torn);
        }
    }
    Ok(end)
}

/// The *link* (the checksum and batch of the previous record) that the first record of a segment states. Nothing can
/// verify it, because the segment before was deleted.
fn link_before(window: &mut ReadBuffer<'_>) -> Result<ChainLink, WalError> {
    let head = record::read(window, segment::HEADER_BYTES as u64)?;
    Ok(head.map_or(ChainLink::START, |(header, _)| ChainLink {
        crc: header.previous,
        batch: header.batch.saturating_sub(1),
        complete: true,
    }))
}

/// Shows the records of one segment to `visit`. Returns `None` if not even the first record continues the log.
fn segment_records(
    segment: &SegmentFile,
    head: &segment::Header,
    at: usize,
    mut link: ChainLink,
    window: &mut ReadBuffer<'_>,
    visit: &mut dyn FnMut(ScannedRecord<'_>) -> Result<(), WalError>,
) -> Result<Option<LogEnd>, WalError> {
    let start = segment::HEADER_BYTES as u64;
    let mut offset = start;
    loop {
        let record = record::read(window, offset)?.filter(|(header, _)| {
            // A recycled file still has records with the number of its earlier use.
            let is_of_this_use =
                header.use_number == head.use_number || mutant!(segment.file.planted, UseNumberNotChecked);
            let is_linked = header.previous == link.crc || mutant!(segment.file.planted, LinkNotChecked);
            header.store == head.store && is_of_this_use && is_linked && header.batch == link.next_batch()
        });
        let Some((header, body)) = record else {
            break;
        };
        let known_kind = if header.is_unknown() { None } else { RecordKind::from_u8(header.kind) };
        let Some(kind) = known_kind else {
            return Err(segment.file.damaged(offset, "a record of a kind that this build does not know"));
        };
        // Each segment begins with exactly one checkpoint, a record that describes the log before it.
        if (kind == RecordKind::Checkpoint) != (offset == start) {
            return Err(segment.file.damaged(offset, "the checkpoint record of this log file is missing or misplaced"));
        }
        visit(ScannedRecord { segment: segment.number, file: &segment.file, header, kind, body })?;
        link = ChainLink::after(&header);
        offset = header.end();
    }
    Ok((offset > start).then_some(LogEnd { at, offset, link, segments_with_excess_bytes: Vec::new(), is_torn: false }))
}

pub(crate) struct SearchResult {
    pub found: Option<Header>,
    /// Whether any byte was not zero.
    pub is_dirty: bool,
}

/// Searches for a valid record that `wanted` accepts. Tries every aligned offset from `from` on, because the bytes
/// before a record may be damaged.
pub(crate) fn search(
    segment: &SegmentFile,
    from: u64,
    wanted: &mut dyn FnMut(&Header) -> bool,
) -> Result<SearchResult, WalError> {
    let mut ahead = ReadBuffer::new(&segment.file, segment.length, READ_AHEAD_BYTES);
    // `ahead` reads large chunks. `closer` reads single records, so that `chunk` stays valid meanwhile.
    let mut closer = ReadBuffer::new(&segment.file, segment.length, record::HEADER_BYTES);
    let mut searched = SearchResult { found: None, is_dirty: false };
    let mut position = from;
    while position < segment.length {
        let length = (segment.length - position).min(READ_AHEAD_BYTES as u64) as usize;
        let Some(chunk) = ahead.bytes(position, length)? else {
            break;
        };
        if chunk.iter().any(|byte| *byte != 0) {
            searched.is_dirty = true;
            let mut offset = position.next_multiple_of(ALIGNMENT);
            while offset < position + length as u64 {
                // The header alone rules out most places, also the old records of a reused file. If the chunk ends
                // within the header, read the record to find out.
                let unverified = chunk.get((offset - position) as usize..).and_then(Header::parse);
                if unverified.is_none_or(|header| header.offset == offset && wanted(&header))
                    && let Some((header, _)) = record::read(&mut closer, offset)?
                    && wanted(&header)
                {
                    searched.found = Some(header);
                    return Ok(searched);
                }
                offset += ALIGNMENT;
            }
        }
        position += length as u64;
    }
    Ok(searched)
}
