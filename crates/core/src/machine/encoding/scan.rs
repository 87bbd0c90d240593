//! Scans MessagePack bytes without knowing their Rust type. The [`Summary`] has a digest, by which nodes compare their
//! states. It also counts the values that may not survive a round trip, for the checks in `codec.rs`.
//!
//! The digest ignores the order of maps and of sequences. The order of a `HashMap` differs between processes, and serde
//! shows a `HashSet` as a sequence. So each container adds up the hashes of its items. The *ordered digest* differs
//! in one point: the items of a sequence keep their order.

use std::io;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::machine) struct Summary {
    pub(in crate::machine) digest: u64,
    pub(in crate::machine) ordered: u64,
    pub(in crate::machine) byte_strings: u64,
    /// NaN or an infinity, which JSON writes as `null`.
    pub(in crate::machine) has_non_finite: bool,
}

impl Summary {
    pub(in crate::machine) fn of(bytes: &[u8]) -> Summary {
        let mut parser = Parser::default();
        parser.consume(bytes);
        parser.summary
    }
}

/// A writer that summarises a stream of MessagePack. It only buffers until it has more than `kept_max` bytes, so that a
/// small state can be returned whole.
pub(in crate::machine) struct Scanner {
    parser: Parser,
    unparsed: Vec<u8>,
    kept_max: usize,
    /// `unparsed` still has all bytes that were written.
    is_whole: bool,
}

impl Scanner {
    pub(in crate::machine) fn new(kept_max: usize) -> Self {
        Scanner { parser: Parser::default(), unparsed: Vec::new(), kept_max, is_whole: true }
    }

    /// Also returns all bytes, unless they were more than `kept_max`.
    pub(in crate::machine) fn finish(mut self) -> (Summary, Option<Vec<u8>>) {
        self.parser.consume(&self.unparsed);
        (self.parser.summary, if self.is_whole { Some(self.unparsed) } else { None })
    }
}

impl io::Write for Scanner {
    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.unparsed.extend_from_slice(bytes);
        if self.unparsed.len() > self.kept_max {
            let parsed = self.parser.consume(&self.unparsed);
            self.unparsed.drain(..parsed);
            self.is_whole = false;
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Default)]
struct Parser {
    summary: Summary,
    /// The containers around the next value, the innermost last.
    open: Vec<Container>,
}

struct Container {
    is_map: bool,
    /// The values that are still missing. A key counts as one.
    left: u64,
    /// The sum of the hashes of the header and of the finished items.
    sum: u64,
    /// The hash of the last key.
    key: u64,
    /// Like `sum` and `key`, for the ordered digest.
    ordered: u64,
    ordered_key: u64,
}

/// The kind and the length of a value, from its first bytes.
enum Head {
    /// A value without items, and the length of its data.
    Scalar(u64),
    Sequence(u64),
    Map(u64),
}

impl Parser {
    /// Returns how many bytes it has used. The rest is an unfinished value.
    fn consume(&mut self, bytes: &[u8]) -> usize {
        let mut rest = bytes;
        while let Some((head_bytes, head)) = head_of(rest) {
            let data_bytes = if let Head::Scalar(length) = head { length } else { 0 };
            let length = usize::try_from(head_bytes as u64 + data_bytes).unwrap_or(usize::MAX);
            let Some((token, after)) = rest.split_at_checked(length) else { break };
            rest = after;
            let hash = xxh3_64(token);
            let container = |is_map, left| Container { is_map, left, sum: hash, key: 0, ordered: hash, ordered_key: 0 };
            match head {
                Head::Sequence(left @ 1..) => self.open.push(container(false, left)),
                Head::Map(pairs @ 1..) => self.open.push(container(true, 2 * pairs)),
                // A scalar or an empty container is finished at once.
                _ => {
                    self.count(token);
                    self.add(hash);
                }
            }
        }
        bytes.len() - rest.len()
    }

    /// Notes byte strings (markers 0xc4 to 0xc6) and floats (0xca and 0xcb) that are not finite.
    fn count(&mut self, token: &[u8]) {
        match *token {
            [0xc4..=0xc6, ..] => self.summary.byte_strings += 1,
            // All bits of the exponent are set.
            [0xca, high, low, ..] => self.summary.has_non_finite |= high & 0x7f == 0x7f && low >= 0x80,
            [0xcb, high, low, ..] => self.summary.has_non_finite |= high & 0x7f == 0x7f && low >= 0xf0,
            _ => {}
        }
    }

    /// Adds a finished value to its container, which may then be finished, too.
    fn add(&mut self, mut hash: u64) {
        let mut ordered = hash;
        while let Some(container) = self.open.last_mut() {
            container.left -= 1;
            // In a map, an odd number of missing values means that this one was a key. Its hash is mixed with that of
            // its value, so that swapped values change the digest.
            match (container.is_map, container.left % 2) {
                (true, 1) => {
                    container.key = hash;
                    container.ordered_key = ordered;
                }
                (true, _) => {
                    container.sum = container.sum.wrapping_add(mix(container.key, hash));
                    container.ordered = container.ordered.wrapping_add(mix(container.ordered_key, ordered));
                }
                (false, _) => {
                    container.sum = container.sum.wrapping_add(hash);
                    container.ordered = mix(container.ordered, ordered);
                }
            }
            if container.left > 0 {
                return;
            }
            // Without this, an item could move between two sibling containers unnoticed.
            hash = mix(0, container.sum);
            ordered = mix(0, container.ordered);
            self.open.pop();
        }
        self.summary.digest = mix(self.summary.digest, hash);
        self.summary.ordered = mix(self.summary.ordered, ordered);
    }
}

fn mix(first: u64, second: u64) -> u64 {
    xxh3_64_with_seed(&second.to_le_bytes(), first)
}

/// Parses the header of the next value, by the table of markers in the MessagePack specification. Returns the length of
/// the header and its meaning, or `None` if the bytes end within the header.
#[inline]
fn head_of(bytes: &[u8]) -> Option<(usize, Head)> {
    let (&marker, rest) = bytes.split_first()?;
    // For a marker that is followed by a big-endian length of `width` bytes.
    let with_length = |width: usize, head: fn(u64) -> Head| {
        let length = rest.get(..width)?.iter().fold(0, |length, byte| length << 8 | u64::from(*byte));
        Some((1 + width, head(length)))
    };
    // From 0xc4 on, the shifts compute a width in bytes, which doubles from one marker of a kind to the next.
    let head = match marker {
        0x00..=0x7f | 0xc0..=0xc3 | 0xe0..=0xff => Head::Scalar(0),
        0x80..=0x8f => Head::Map(u64::from(marker & 0x0f)),
        0x90..=0x9f => Head::Sequence(u64::from(marker & 0x0f)),
        0xa0..=0xbf => Head::Scalar(u64::from(marker & 0x1f)),
        0xc4..=0xc6 => return with_length(1 << (marker - 0xc4), Head::Scalar),
        // An extension has one more byte for its type.
        0xc7..=0xc9 => return with_length(1 << (marker - 0xc7), |length| Head::Scalar(length + 1)),
        // Floats of 4 and 8 bytes.
        0xca..=0xcb => Head::Scalar(4 << (marker - 0xca)),
        // Unsigned, and then signed integers of 1, 2, 4 and 8 bytes.
        0xcc..=0xd3 => Head::Scalar(1 << (marker & 0x03)),
        // Extensions of a fixed size: the byte of the type, and 1 to 16 bytes of data.
        0xd4..=0xd8 => Head::Scalar(1 + (1 << (marker - 0xd4))),
        0xd9..=0xdb => return with_length(1 << (marker - 0xd9), Head::Scalar),
        0xdc..=0xdd => return with_length(2 << (marker - 0xdc), Head::Sequence),
        0xde..=0xdf => return with_length(2 << (marker - 0xde), Head::Map),
    };
    Some((1, head))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use bytes::Bytes;
    use serde::Serialize;
    use serde_json::{Value, json};

    use super::*;
    use crate::machine::encode_message_pack;

    fn summary(value: &impl Serialize) -> Summary {
        Summary::of(&encode_message_pack(value).unwrap())
    }

    #[test]
    fn the_digest_ignores_the_order_and_nothing_else() {
        let [first, moved] = [json!([1, "a", [2, 3]]), json!([[3, 2], 1, "a"])].map(|value| summary(&value));
        assert!(first.digest == moved.digest && first.ordered != moved.ordered);
        assert_eq!(Summary::of(b"\x82\x01\x02\x03\x04"), Summary::of(b"\x82\x03\x04\x01\x02"));
        let values = json!([
            [], {}, null, [[]], [1], [1, 1], [2, 2], [[1, 2], [3, 4]], [[1, 3], [2, 4]], [1, [2]], [[1], 2],
            { "a": 1, "b": 2 }, { "a": 2, "b": 1 }, { "a": "b" }, { "b": "a" }, ["a", "b"], "ab", "ba",
        ]);
        let Value::Array(values) = values else { unreachable!() };
        let digests: std::collections::BTreeSet<u64> = values.iter().map(|value| summary(value).digest).collect();
        assert_eq!(digests.len(), values.len());
    }

    #[test]
    fn every_kind_of_value_is_passed_in_pieces_of_any_size() {
        let sized = [0, 31, 32, 256, 65_536].map(|length| {
            let map: std::collections::BTreeMap<u32, ()> = (0..length as u32).map(|key| (key, ())).collect();
            ("x".repeat(length), Bytes::from(vec![0xc4; length]), vec![true; length], map)
        });
        let numbers = ([200, 300, 70_000, u64::MAX], [-1, -100, -300, -70_000, i64::MIN], 1.5f32, f64::MAX);
        let bytes = encode_message_pack(&(sized, numbers)).unwrap();
        let mut parser = Parser::default();
        assert!(parser.consume(&bytes) == bytes.len() && parser.open.is_empty());
        assert_eq!((parser.summary.byte_strings, parser.summary.has_non_finite), (5, false));
        for (piece, kept_max) in [(1, 0), (7, 100), (4_096, bytes.len() - 1), (4_096, bytes.len())] {
            let mut scanner = Scanner::new(kept_max);
            bytes.chunks(piece).for_each(|piece| scanner.write_all(piece).unwrap());
            let (summary, kept) = scanner.finish();
            assert_eq!((summary, kept.is_some()), (parser.summary, kept_max == bytes.len()));
        }
        assert!(summary(&f32::NEG_INFINITY).has_non_finite && summary(&f64::NAN).has_non_finite);
        assert!(!summary(&f32::MAX).has_non_finite);
    }
}
