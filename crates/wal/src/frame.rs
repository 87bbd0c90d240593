//! A *frame* is a block of bytes with a checksum. It begins with 8 magic bytes that identify its type:
//!
//! ```text
//! magic 8 | version u32 | length u32 | crc u32 | body (length bytes)
//! ```
//!
//! The checksum covers the whole frame except the `crc` field. A frame has at most 1 MiB. It has the same layout in
//! every format version, so a file from a later version does not look damaged.
//!
//! The small files `identity`, `peers` and `beginning`, a label, and each slot of `hardstate` consist of one frame with
//! a Protobuf body. Snapshots and backups are sequences of frames.
//!
//! To *replace* a file atomically, the store writes `NAME.new`, fsyncs it, renames it to `NAME`, and fsyncs the
//! directory. After a crash, the file has either the old or the new contents. If there is no space for `NAME.new`, the
//! store removes that file, keeps the old contents, and retries later. If a crash leaves `NAME.new` behind, the next
//! replacement overwrites it.

use std::io::{self, Read};

use bytes::{BufMut, BytesMut};
use slimcluster_core::log::format::FORMAT_FIRST;

use crate::directory::{ReadBuffer, StoreFile};
use crate::error::WalError;
use crate::record::FieldReader;

pub(crate) const HEADER_BYTES: usize = 20;
/// The largest frame. A reader allocates at most this much, even if the length in the file is damaged.
pub(crate) const FILE_BYTES_MAX: usize = 1 << 20;

pub(crate) fn encode(magic: [u8; 8], body: &[u8]) -> Result<BytesMut, WalError> {
    encode_in_version(FORMAT_FIRST, magic, body)
}

pub(crate) fn encode_in_version(version: u32, magic: [u8; 8], body: &[u8]) -> Result<BytesMut, WalError> {
    let length = body.len();
    if HEADER_BYTES + length > FILE_BYTES_MAX {
        return Err(WalError::Invariant(format!("a file of {length} bytes, at most {FILE_BYTES_MAX} are written")));
    }
    let mut out = BytesMut::with_capacity(HEADER_BYTES + length);
    out.put_slice(&magic);
    out.put_u32_le(version);
    out.put_u32_le(length as u32);
    let crc = crc32c::crc32c_append(crc32c::crc32c(&out), body);
    out.put_u32_le(crc);
    out.put_slice(body);
    Ok(out)
}

/// The body of the frame at `offset`, or `None` if no valid frame is there.
pub(crate) fn read(file: &StoreFile, magic: [u8; 8], offset: u64) -> Result<Option<Vec<u8>>, WalError> {
    Ok(read_with_version(file, magic, offset)?.map(|(_, body)| body))
}

pub(crate) fn read_with_version(
    file: &StoreFile,
    magic: [u8; 8],
    offset: u64,
) -> Result<Option<(u32, Vec<u8>)>, WalError> {
    // The last argument is the read-ahead in bytes.
    let mut window = ReadBuffer::new(file, file.len()?, 4096);
    let Some(header) = window.bytes(offset, HEADER_BYTES)?.and_then(|bytes| Header::parse(bytes, magic)) else {
        return Ok(None);
    };
    let Some(body) = window.bytes(offset + HEADER_BYTES as u64, header.length)?.filter(|body| header.fits(body)) else {
        return Ok(None);
    };
    // Check the version last, because damage must not look like a newer format.
    file.check_version(header.version)?;
    Ok(Some((header.version, body.to_vec())))
}

/// The version and the body of the next frame of a stream, or `None` if it is not valid.
pub(crate) fn read_next(stream: &mut dyn Read, magic: [u8; 8]) -> io::Result<Option<(u32, Vec<u8>)>> {
    let mut read = |length: usize| {
        let mut bytes = Vec::with_capacity(length);
        Read::take(&mut *stream, length as u64).read_to_end(&mut bytes).map(|_| bytes)
    };
    let Some(header) = Header::parse(&read(HEADER_BYTES)?, magic) else { return Ok(None) };
    let body = read(header.length)?;
    Ok(header.fits(&body).then_some((header.version, body)))
}

struct Header {
    version: u32,
    length: usize,
    crc: u32,
    /// The checksum of the fields before `crc`.
    covered: u32,
}

impl Header {
    fn parse(bytes: &[u8], magic: [u8; 8]) -> Option<Header> {
        // The first 16 bytes are the magic, the version and the length.
        let covered = crc32c::crc32c(bytes.get(..16)?);
        let mut fields = FieldReader(bytes);
        let found = fields.take::<8>()?;
        let header = Header { version: fields.u32()?, length: fields.u32()? as usize, crc: fields.u32()?, covered };
        (found == magic && header.length <= FILE_BYTES_MAX).then_some(header)
    }

    /// Whether `body` has the length and the checksum that this header states.
    fn fits(&self, body: &[u8]) -> bool {
        body.len() == self.length && crc32c::crc32c_append(self.covered, body) == self.crc
    }
}

/// For a file that the store can do without: a failed read counts as a missing frame. But a frame of a newer build
/// stays an error, because the store must not replace it like a damaged one.
pub(crate) fn unless_newer<T>(read: Result<Option<T>, WalError>) -> Result<Option<T>, WalError> {
    match read {
        Err(error @ WalError::Version { .. }) => Err(error),
        read => Ok(read.ok().flatten()),
    }
}
