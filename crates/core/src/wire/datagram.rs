//! The datagram: a hand-written envelope around one SWIM message or one multicast announcement.
//!
//! Layout, version 1 (numbers little-endian, ids as their 16 bytes):
//!
//! ```text
//! magic "SLIM" | version u8 | kind u8 | key id u8 (0: not encrypted) | codec u8 | cluster tag 8 bytes
//! sender 16 bytes | generation u64 | crc32c u32 of all other bytes | body
//! ```
//!
//! Cheap checks come first, and the body is decoded last. So a datagram of another cluster costs only a comparison.

use std::fmt;

use bytes::{BufMut as _, Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_64;

use super::{Codec, swim};
use crate::base::mutants::mutant;
use crate::base::types::COUNTER_MAX;
use crate::swim::{Message, QUESTION_BYTES_MIN, Sizer};
use crate::{Generation, NodeId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// Identifies the cluster; see [`cluster_tag`].
    pub cluster_tag: [u8; 8],
    pub sender: NodeId,
    /// The number of the sender's process start.
    pub generation: Generation,
}

/// A node's message to the multicast group. The datagram's source is the IP address of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Announcement {
    pub node: NodeId,
    pub port: u16,
}

/// Why a datagram was dropped. A dropped datagram has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Drop {
    TooShort,
    TooLong,
    Magic,
    Version,
    /// An announcement instead of a SWIM message, or the reverse.
    Kind,
    KeyId,
    Codec,
    OtherCluster,
    Checksum,
    Malformed,
    UnknownMessage,
}

impl fmt::Display for Drop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Drop::TooShort => "too short",
            Drop::TooLong => "too long",
            Drop::Magic => "not a SlimCluster datagram",
            Drop::Version => "unknown format version",
            Drop::Kind => "of the wrong kind",
            Drop::KeyId => "encrypted with an unknown key",
            Drop::Codec => "in an unknown encoding",
            Drop::OtherCluster => "from another cluster",
            Drop::Checksum => "garbled",
            Drop::Malformed => "malformed",
            Drop::UnknownMessage => "of an unknown message type",
        })
    }
}

/// A hash of the cluster id, which distinguishes the datagrams of two clusters.
pub fn cluster_tag(cluster_id: &str) -> [u8; 8] {
    xxh3_64(cluster_id.as_bytes()).to_le_bytes()
}

/// Encodes a SWIM message and pads it to `bytes_min`. Without padding, it is at most as long as [`sizer`] says.
pub fn encode_datagram(codec: Codec, envelope: &Envelope, message: &Message, bytes_min: usize) -> Bytes {
    let mut body = swim::encode(codec, message);
    swim::pad(codec, &mut body, bytes_min.saturating_sub(ENVELOPE_BYTES));
    enclose(Kind::Swim, codec, envelope, &body)
}

/// Decodes a SWIM message of this cluster, in either encoding.
pub fn decode_datagram(cluster_tag: [u8; 8], bytes: &Bytes) -> Result<(Envelope, Message), Drop> {
    let (envelope, codec, body) = open(Kind::Swim, cluster_tag, bytes)?;
    Ok((envelope, swim::decode(codec, bytes.slice_ref(body))?))
}

/// Encodes an announcement for the multicast group. It is as long as the ping that answers it, so that forged
/// announcements cannot amplify traffic.
pub fn encode_announcement(cluster_tag: [u8; 8], generation: Generation, announcement: &Announcement) -> Bytes {
    let envelope = Envelope { cluster_tag, sender: announcement.node, generation };
    let mut body = [0; QUESTION_BYTES_MIN - ENVELOPE_BYTES];
    body[..2].copy_from_slice(&announcement.port.to_le_bytes());
    enclose(Kind::Announcement, Codec::Protobuf, &envelope, &body)
}

pub fn decode_announcement(cluster_tag: [u8; 8], bytes: &Bytes) -> Result<Announcement, Drop> {
    let (envelope, _, body) = open(Kind::Announcement, cluster_tag, bytes)?;
    // After the port comes padding, or fields of a later version.
    match body.first_chunk::<2>().map(|port| u16::from_le_bytes(*port)) {
        Some(port) if port != 0 => Ok(Announcement { node: envelope.sender, port }),
        _ => Err(Drop::Malformed),
    }
}

/// Measures SWIM messages in one encoding. So SWIM can fill datagrams without knowing encodings.
pub fn sizer(codec: Codec) -> Sizer {
    match codec {
        Codec::Protobuf => {
            Sizer { head: |body| ENVELOPE_BYTES + swim::protobuf_head_bytes(body), update: swim::protobuf_update_bytes }
        }
        Codec::Json => {
            Sizer { head: |body| ENVELOPE_BYTES + swim::json_head_bytes(body), update: swim::json_update_bytes }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Swim = 1,
    Announcement = 2,
}

/// Puts the envelope before `body`.
fn enclose(kind: Kind, codec: Codec, envelope: &Envelope, body: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(ENVELOPE_BYTES + body.len());
    bytes.put_slice(&MAGIC);
    // The 0 is the key id: not encrypted.
    bytes.put_slice(&[VERSION, kind as u8, 0, codec.id()]);
    bytes.put_slice(&envelope.cluster_tag);
    bytes.put_slice(&envelope.sender.to_bytes());
    bytes.put_u64_le(envelope.generation.0);
    let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes), body);
    bytes.put_u32_le(crc);
    bytes.put_slice(body);
    bytes.freeze()
}

/// Checks the envelope, and returns it with the codec and the body.
fn open(kind: Kind, cluster_tag: [u8; 8], bytes: &[u8]) -> Result<(Envelope, Codec, &[u8]), Drop> {
    if bytes.len() > RECEIVED_BYTES_MAX {
        return Err(Drop::TooLong);
    }
    let (head, body) = bytes.split_first_chunk::<ENVELOPE_BYTES>().ok_or(Drop::TooShort)?;
    let [m0, m1, m2, m3, version, kind_id, key_id, codec_id, rest @ ..] = head;
    if [*m0, *m1, *m2, *m3] != MAGIC {
        return Err(Drop::Magic);
    }
    if *version != VERSION {
        return Err(Drop::Version);
    }
    if *key_id != 0 {
        return Err(Drop::KeyId);
    }
    let short = |_| Drop::TooShort;
    // The offsets follow the layout above.
    let tag: [u8; 8] = rest[..8].try_into().map_err(short)?;
    if tag != cluster_tag && !mutant!(ClusterTagNotCompared) {
        return Err(Drop::OtherCluster);
    }
    let sender = NodeId::from_bytes(rest[8..24].try_into().map_err(short)?);
    let generation = u64::from_le_bytes(rest[24..32].try_into().map_err(short)?);
    let crc = u32::from_le_bytes(rest[32..36].try_into().map_err(short)?);
    // The checksum is the last 4 bytes of the envelope, and does not cover itself.
    if crc32c::crc32c_append(crc32c::crc32c(&head[..ENVELOPE_BYTES - 4]), body) != crc {
        return Err(Drop::Checksum);
    }
    if *kind_id != kind as u8 {
        return Err(Drop::Kind);
    }
    let codec = Codec::from_id(*codec_id).ok_or(Drop::Codec)?;
    if generation > COUNTER_MAX {
        return Err(Drop::Malformed);
    }
    Ok((Envelope { cluster_tag: tag, sender, generation: Generation(generation) }, codec, body))
}

const MAGIC: [u8; 4] = *b"SLIM";
const VERSION: u8 = 1;
const ENVELOPE_BYTES: usize = 44;
/// The longest datagram that is read: one Ethernet frame. Nodes send at most 1,232 bytes by default.
const RECEIVED_BYTES_MAX: usize = 1_500;
