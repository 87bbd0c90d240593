//! Rewrites the HTTP/2 pseudo-header `:authority` (the host name) of each request, before the crate h2 parses it.
//!
//! etcd's Go clients send a whole URL or `#initially=[...]` there (etcd-io/etcd#13192), and h2 resets a call with such
//! an invalid value. Our server never reads the field, so each literal value is replaced by `x`.
//!
//! The rewrite keeps no state of HPACK, the header compression of HTTP/2 (RFC 7541). That is safe for two reasons:
//!
//! * HPACK's table of earlier headers is indexed from the newest entry, and the rewrite makes no entry larger. So h2's
//!   table has all entries of the client's table, at the same indexes.
//! * Headers do not count for flow control, so a shorter frame does not confuse the client.
//!
//! All input that this file does not understand passes unchanged, and h2 accepts or refuses it.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Buf as _;
use tokio::io::{AsyncRead, ReadBuf};

/// A reader that makes h2 accept any `:authority`. HTTP/1.1 passes through unchanged.
pub struct AnyAuthority<R> {
    reader: R,
    protocol: Protocol,
    /// Input that was read but not yet passed on to hyper: at most one HEADERS frame and one read.
    buffered: Vec<u8>,
    /// The number of next bytes that can be passed on without inspection. It exceeds the length of `buffered` while the
    /// rest of a frame is still to be read.
    checked: usize,
}

#[derive(PartialEq)]
enum Protocol {
    Unknown,
    Http1,
    Http2,
}

impl<R> AnyAuthority<R> {
    pub fn new(reader: R) -> Self {
        AnyAuthority { reader, protocol: Protocol::Unknown, buffered: Vec::new(), checked: 0 }
    }

    /// Detects the protocol from the first bytes, and then inspects as many frames as have arrived.
    fn check(&mut self) {
        if self.protocol == Protocol::Unknown {
            // The protocol stays unknown while the input is only the beginning of the preface.
            if self.buffered.starts_with(PREFACE) {
                self.protocol = Protocol::Http2;
                self.checked = PREFACE.len();
            } else if !PREFACE.starts_with(&self.buffered) {
                self.protocol = Protocol::Http1;
                self.checked = self.buffered.len();
            }
        }
        while self.protocol == Protocol::Http2 && self.check_frame().is_some() {}
    }

    /// Inspects the frame at `checked`, and rewrites it if it has an authority. Returns `None` if it needs more input.
    fn check_frame(&mut self) -> Option<()> {
        let begin = self.checked + FRAME_HEADER_BYTES;
        let mut head = self.buffered.get(self.checked..begin)?;
        // A frame header has three bytes for the length of the payload, the type, the flags, and four bytes for the
        // stream id.
        let mut length = head.get_uint(3) as usize;
        let kind = head.get_u8();
        let flags = head.get_u8();
        if kind == HEADERS
            && length <= FRAME_BYTES_MAX
            && let Some(value) = find_authority(flags, self.buffered.get(begin..begin + length)?)
        {
            // This cannot underflow: a non-empty value has at least two bytes with its length prefix.
            length -= value.len() - REPLACEMENT.len();
            self.buffered.splice(begin + value.start..begin + value.end, REPLACEMENT);
            // The first three bytes of the frame header are the length, which has changed.
            self.buffered[self.checked..][..3].copy_from_slice(&(length as u32).to_be_bytes()[1..]);
        }
        self.checked = begin + length;
        Some(())
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for AnyAuthority<R> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        // Read until some buffered bytes are checked. The caller's buffer is the scratch space for these reads.
        while this.checked == 0 || this.buffered.is_empty() {
            ready!(Pin::new(&mut this.reader).poll_read(cx, buffer))?;
            let new = &buffer.filled()[before..];
            // The end of the input, the middle of a frame and HTTP/1.1 need no copy.
            if new.len() <= this.checked || this.protocol == Protocol::Http1 {
                this.checked = this.checked.saturating_sub(new.len());
                return Poll::Ready(Ok(()));
            }
            this.buffered.extend_from_slice(new);
            // Take the new bytes back from the caller, because they are not checked yet.
            buffer.set_filled(before);
            this.check();
        }
        let count = this.checked.min(this.buffered.len()).min(buffer.remaining());
        buffer.put_slice(&this.buffered[..count]);
        // `split_off` frees the old allocation, so an idle connection keeps no buffer.
        this.buffered = this.buffered.split_off(count);
        this.checked -= count;
        Poll::Ready(Ok(()))
    }
}

/// Finds a non-empty literal `:authority` in the payload of a HEADERS frame. The range includes the value's length
/// prefix. Pseudo-headers come first, so CONTINUATION frames need no search.
fn find_authority(flags: u8, mut rest: &[u8]) -> Option<Range<usize>> {
    let mut end = rest.len();
    // A padded frame begins with the length of the padding at its end.
    if flags & PADDED != 0 {
        end = end.checked_sub(usize::from(*rest.first()?))?;
        rest = rest.get(1..end)?;
    }
    // The priority fields take five bytes.
    if flags & PRIORITY != 0 {
        rest = rest.get(5..)?;
    }
    loop {
        // The four forms of RFC 7541, section 6: an indexed field, a literal that is added to the table, a new table
        // size, and any other literal. `mask` selects the bits that begin the form's integer.
        let (mask, is_literal) = match rest.first()? {
            0x80.. => (0x7f, false),
            0x40.. => (0x3f, true),
            0x20.. => (0x1f, false),
            _ => (0x0f, true),
        };
        let index = read_integer(&mut rest, mask)?;
        if is_literal {
            // Index 0 means that the name follows as a string. Index 1 is `:authority` in the static table.
            let is_authority = if index == 0 { AUTHORITY_NAMES.contains(&read_string(&mut rest)?) } else { index == 1 };
            // `rest` always ends at `end`, so this is the current offset in the payload.
            let begin = end - rest.len();
            let (_, value) = read_string(&mut rest)?;
            if is_authority && !value.is_empty() {
                return Some(begin..end - rest.len());
            }
        }
    }
}

/// Reads an HPACK integer (section 5.1). Four continuation bytes are enough for any length within a frame.
fn read_integer(rest: &mut &[u8], mask: u8) -> Option<usize> {
    let mut number = usize::from(rest.split_off_first()? & mask);
    // If all bits of the mask are set, further bytes add seven bits each. Their high bit says that another one follows.
    if number < usize::from(mask) {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *rest.split_off_first()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Reads an HPACK string (section 5.2). Returns whether it is Huffman-coded, and its raw bytes.
fn read_string<'a>(rest: &mut &'a [u8]) -> Option<(bool, &'a [u8])> {
    let is_coded = *rest.first()? >= 0x80;
    let length = read_integer(rest, 0x7f)?;
    Some((is_coded, rest.split_off(..length)?))
}

/// The first bytes of every HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
/// h2 refuses larger frames.
const FRAME_BYTES_MAX: usize = 16 << 10;
/// The frame type. `PADDED` and `PRIORITY` are flags of such a frame.
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// The name `:authority`, plain and Huffman-coded.
const AUTHORITY_NAMES: [(bool, &[u8]); 2] = [(false, b":authority"), (true, b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f")];
/// The HPACK string `x`, with its length.
const REPLACEMENT: [u8; 2] = [1, b'x'];

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use slimcluster_sim::Random;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    fn read(input: &[u8], step: usize) -> Vec<u8> {
        let (mut reader, mut part, mut all) = (AnyAuthority::new(input), vec![0; step], Vec::new());
        while let count @ 1.. = reader.read(&mut part).now_or_never().unwrap().unwrap() {
            all.extend(&part[..count]);
            assert!(reader.buffered.len() <= FRAME_HEADER_BYTES + FRAME_BYTES_MAX + step);
        }
        all
    }

    #[test]
    fn only_the_authority_changes_however_the_input_is_cut() {
        let connection = |preface: &[u8], value: &[u8]| {
            let frames = [
                frame(HEADERS, 0, &[b"\x3f\xe1\x1f\x83\x44\x02/a\x41", value, b"\xbe"].concat()),
                frame(0, 0, &frame(HEADERS, 0, b"\x41\x04data")),
                frame(HEADERS, PADDED | PRIORITY, &[b"\x02\x01\x01\x01\x01\x01\x11", value, b"\0\0"].concat()),
                frame(HEADERS, PADDED, b"\x03\x41\x03pad"),
                frame(HEADERS, 0, b"\x41\x00\x41\x09cut"),
                frame(HEADERS, 0, &[0x41; 40_000]),
            ];
            [preface, &frames.concat()].concat()
        };
        for step in (1..40).chain([1_000, 100_000]) {
            assert!(read(&connection(PREFACE, b"\x04a://"), step) == connection(PREFACE, &REPLACEMENT), "{step}");
            assert!(read(&connection(b"POST", b"\x04a://"), step) == connection(b"POST", b"\x04a://"), "{step}");
        }
    }

    #[test]
    fn malformed_headers_keep_the_frames_apart() {
        let (mut rng, next) = (Random::new(1), frame(0, 0, b"next"));
        for _ in 0..20_000 {
            let bytes = [0, 1, 2, 5, 0x0f, 0x3f, 0x41, 0x7f, 0x81, 0xff];
            let payload: Vec<u8> = (0..rng.below(24)).map(|_| bytes[rng.below(10) as usize]).collect();
            let output = read(&[PREFACE, &frame(HEADERS, rng.below(256) as u8, &payload), &next].concat(), 64);
            let frames = &output[PREFACE.len()..];
            assert_eq!(frames[FRAME_HEADER_BYTES + usize::from(frames[2])..], next);
        }
    }
}
