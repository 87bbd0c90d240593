//! The body of a SWIM datagram: one set of mirror structs for Protobuf and JSON.
//!
//! Exactly one of the optional message fields is set. Protobuf encodes that like a `oneof`; in JSON it reads
//! `{"ping":{..},"updates":[..]}`. Both skip unknown fields. Ids and addresses are `Bytes`, so that Protobuf decodes
//! them without a copy.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use serde::{Deserialize, Serialize};

use super::lists::{Field, Lists};
use super::{Codec, Drop, hex};
use crate::base::types::COUNTER_MAX;
use crate::swim::{
    Body, HTTP_BYTES_MAX, Incarnation, Key, MemberState, Message, Meta, NAME_BYTES_MAX, RESTARTING_MAX, Record, Seq,
    Tags, Update, is_plain, is_usable,
};
use crate::{ClusterUuid, Generation, NodeId};

pub(super) fn encode(codec: Codec, message: &Message) -> Vec<u8> {
    let mirror = MessageMirror {
        updates: message.updates.iter().map(UpdateMirror::from).collect(),
        ..MessageMirror::from(&message.body)
    };
    match codec {
        Codec::Protobuf => mirror.encode_to_vec(),
        // This cannot fail. Only maps with keys that are not text can fail, and the mirror has no maps.
        Codec::Json => serde_json::to_vec(&mirror).unwrap_or_default(),
    }
}

/// Pads a body to `bytes_min` with bytes that every decoder skips. Protobuf needs at least 3 bytes for this.
pub(super) fn pad(codec: Codec, body: &mut Vec<u8>, bytes_min: usize) {
    let missing = bytes_min.saturating_sub(body.len());
    match codec {
        Codec::Json => body.resize(body.len() + missing, b' '),
        // Add a field that no message has. Its length always takes two bytes, as a varint of 7 bits per byte.
        Codec::Protobuf if missing >= 3 => {
            // The 3 bytes are the key of the field and its length.
            let length = missing - 3;
            body.extend([PADDING_KEY, length as u8 | 0x80, (length >> 7) as u8]);
            body.resize(bytes_min, 0);
        }
        Codec::Protobuf => {}
    }
}

pub(super) fn decode(codec: Codec, body: Bytes) -> Result<Message, Drop> {
    let mirror = match codec {
        Codec::Protobuf if !LISTS.are_plausible(&body) => return Err(Drop::Malformed),
        Codec::Protobuf => MessageMirror::decode(body).map_err(|_| Drop::Malformed)?,
        Codec::Json => serde_json::from_slice(&body).map_err(|_| Drop::Malformed)?,
    };
    mirror.try_into()
}

pub(super) fn protobuf_head_bytes(body: &Body) -> usize {
    MessageMirror::from(body).encoded_len()
}

pub(super) fn protobuf_update_bytes(update: &Update) -> usize {
    let bytes = UpdateMirror::from(update).encoded_len();
    // The key of the field, the length of the update, and the update.
    1 + prost::length_delimiter_len(bytes) + bytes
}

pub(super) fn json_head_bytes(body: &Body) -> usize {
    // A mirror without updates omits their empty list, so add the text around them.
    json_bytes(&MessageMirror::from(body)) + r#","updates":[]"#.len()
}

pub(super) fn json_update_bytes(update: &Update) -> usize {
    json_bytes(&UpdateMirror::from(update)) + ",".len()
}

/// The Protobuf key of the padding: field 14, of wire type 2 (bytes).
const PADDING_KEY: u8 = 14 << 3 | 2;

/// Field 15, the updates, is the only list.
static LISTS: Lists = Lists(&[Field::list(15)]);

fn json_bytes(value: &impl Serialize) -> usize {
    struct Count(usize);
    impl io::Write for Count {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut count = Count(0);
    // Counting cannot fail; see `encode`.
    let _ = serde_json::to_writer(&mut count, value);
    count.0
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct MessageMirror {
    #[prost(message, optional, tag = "1")]
    #[serde(skip_serializing_if = "Option::is_none")]
    ping: Option<PingMirror>,
    #[prost(message, optional, tag = "2")]
    #[serde(skip_serializing_if = "Option::is_none")]
    ack: Option<SeqMirror>,
    #[prost(message, optional, tag = "3")]
    #[serde(skip_serializing_if = "Option::is_none")]
    ping_req: Option<PingReqMirror>,
    /// The ping has reached another node, or its target has restarted.
    #[prost(message, optional, tag = "4")]
    #[serde(skip_serializing_if = "Option::is_none")]
    gone: Option<SeqMirror>,
    /// Asks for a page of the member table.
    #[prost(message, optional, tag = "5")]
    #[serde(skip_serializing_if = "Option::is_none")]
    sync_request: Option<SyncRequestMirror>,
    #[prost(message, optional, tag = "6")]
    #[serde(skip_serializing_if = "Option::is_none")]
    sync_response: Option<SyncResponseMirror>,
    #[prost(bool, tag = "7")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    gossip: bool,
    /// The sender belongs to another cluster.
    #[prost(message, optional, tag = "8")]
    #[serde(skip_serializing_if = "Option::is_none")]
    apart: Option<ApartMirror>,
    // Tags 9 to 13 are free for further messages. Tags up to 15 take one byte.
    #[prost(message, repeated, tag = "15")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    updates: Vec<UpdateMirror>,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct PingMirror {
    #[prost(fixed64, tag = "1")]
    seq: u64,
    #[prost(bytes = "bytes", optional, tag = "2")]
    #[serde(skip_serializing_if = "Option::is_none", with = "optional_id")]
    target: Option<Bytes>,
    #[prost(uint64, tag = "3")]
    generation: u64,
}

/// An answer, with the random number of its request.
#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct SeqMirror {
    #[prost(fixed64, tag = "1")]
    seq: u64,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct PingReqMirror {
    #[prost(fixed64, tag = "1")]
    seq: u64,
    #[prost(bytes = "bytes", tag = "2")]
    #[serde(with = "id")]
    target: Bytes,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct SyncRequestMirror {
    #[prost(fixed64, tag = "1")]
    seq: u64,
    #[prost(bytes = "bytes", optional, tag = "2")]
    #[serde(skip_serializing_if = "Option::is_none", with = "optional_id")]
    after: Option<Bytes>,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct SyncResponseMirror {
    #[prost(fixed64, tag = "1")]
    seq: u64,
    #[prost(bytes = "bytes", optional, tag = "2")]
    #[serde(skip_serializing_if = "Option::is_none", with = "optional_id")]
    next: Option<Bytes>,
    /// The source address of the request, as the responder saw it.
    #[prost(bytes = "bytes", tag = "3")]
    #[serde(with = "address")]
    observed: Bytes,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct ApartMirror {
    #[prost(bytes = "bytes", tag = "1")]
    #[serde(with = "hex")]
    cluster: Bytes,
    #[prost(uint64, tag = "2")]
    version: u64,
}

// Keep this struct small and its id required. Otherwise a short datagram of an unknown sender takes much memory.
#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
struct UpdateMirror {
    #[prost(bytes = "bytes", tag = "1")]
    #[serde(with = "id")]
    id: Bytes,
    #[prost(uint64, tag = "2")]
    #[serde(default)]
    generation: u64,
    #[prost(uint64, tag = "3")]
    #[serde(default)]
    incarnation: u64,
    #[prost(uint32, tag = "4")]
    #[serde(default, with = "state")]
    state: u32,
    #[prost(message, optional, boxed, tag = "5")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    record: Option<Box<RecordMirror>>,
    /// How long the member has been dead or gone.
    #[prost(uint64, tag = "6")]
    #[serde(default, skip_serializing_if = "is_zero")]
    age_ms: u64,
}

/// The data that a member publishes about itself.
#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct RecordMirror {
    #[prost(uint64, tag = "1")]
    generation: u64,
    #[prost(uint64, tag = "2")]
    version: u64,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(bytes = "bytes", tag = "4")]
    #[serde(with = "address")]
    address: Bytes,
    #[prost(string, optional, tag = "5")]
    #[serde(skip_serializing_if = "Option::is_none")]
    http: Option<String>,
    /// The member takes part in Raft.
    #[prost(bool, tag = "6")]
    consensus: bool,
    #[prost(uint64, optional, tag = "7")]
    #[serde(skip_serializing_if = "Option::is_none")]
    restarting_ms: Option<u64>,
    #[prost(string, tag = "8")]
    #[serde(skip_serializing_if = "String::is_empty")]
    tags: String,
    #[prost(bytes = "bytes", tag = "9")]
    #[serde(with = "hex", skip_serializing_if = "Bytes::is_empty")]
    cluster: Bytes,
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

impl From<&Body> for MessageMirror {
    fn from(body: &Body) -> Self {
        let id = |node: &NodeId| Bytes::copy_from_slice(&node.to_bytes());
        let mut mirror = MessageMirror::default();
        match body {
            Body::Ping { seq, target } => {
                mirror.ping = Some(PingMirror {
                    seq: seq.0,
                    target: target.as_ref().map(|(node, _)| id(node)),
                    generation: target.map_or(0, |(_, generation)| generation.0),
                });
            }
            Body::Ack { seq } => mirror.ack = Some(SeqMirror { seq: seq.0 }),
            Body::PingReq { seq, target } => mirror.ping_req = Some(PingReqMirror { seq: seq.0, target: id(target) }),
            Body::Gone { seq } => mirror.gone = Some(SeqMirror { seq: seq.0 }),
            Body::Apart { cluster, version } => {
                mirror.apart =
                    Some(ApartMirror { cluster: Bytes::copy_from_slice(&cluster.to_bytes()), version: *version });
            }
            Body::Gossip => mirror.gossip = true,
            Body::SyncRequest { seq, after } => {
                mirror.sync_request = Some(SyncRequestMirror { seq: seq.0, after: after.as_ref().map(id) });
            }
            Body::SyncResponse { seq, next, observed } => {
                let next = next.as_ref().map(id);
                mirror.sync_response = Some(SyncResponseMirror { seq: seq.0, next, observed: pack(*observed) });
            }
        }
        mirror
    }
}

impl From<&Update> for UpdateMirror {
    fn from(update: &Update) -> Self {
        UpdateMirror {
            id: Bytes::copy_from_slice(&update.id.to_bytes()),
            generation: update.key.generation.0,
            incarnation: update.key.incarnation.0,
            state: update.key.rank as u32,
            record: update.record.as_ref().map(|record| Box::new(RecordMirror::from(record))),
            age_ms: millis(update.age),
        }
    }
}

impl From<&Record> for RecordMirror {
    fn from(record: &Record) -> Self {
        RecordMirror {
            generation: record.generation.0,
            version: record.version,
            name: record.name.clone(),
            address: pack(record.address),
            http: record.meta.http.clone(),
            consensus: record.meta.consensus,
            restarting_ms: record.restarting.map(millis),
            tags: record.meta.tags.as_text().to_owned(),
            cluster: record.cluster.map(|cluster| Bytes::copy_from_slice(&cluster.to_bytes())).unwrap_or_default(),
        }
    }
}

impl TryFrom<MessageMirror> for Message {
    type Error = Drop;

    fn try_from(mirror: MessageMirror) -> Result<Self, Drop> {
        let MessageMirror { ping, ack, ping_req, gone, sync_request, sync_response, gossip, apart, updates } = mirror;
        let body = match (ping, ack, ping_req, gone, sync_request, sync_response) {
            (None, None, None, None, None, None) => match (gossip, apart) {
                (true, None) => Body::Gossip,
                (false, Some(apart)) => {
                    Body::Apart { cluster: uuid(&apart.cluster)?, version: counter(apart.version)? }
                }
                (false, None) => return Err(Drop::UnknownMessage),
                (true, Some(_)) => return Err(Drop::Malformed),
            },
            // `gossip` and `apart` must not come together with another message.
            _ if gossip || apart.is_some() => return Err(Drop::Malformed),
            (Some(ping), None, None, None, None, None) => {
                let generation = Generation(counter(ping.generation)?);
                let target = ping.target.map(|id| node(&id)).transpose()?.map(|id| (id, generation));
                Body::Ping { seq: Seq(ping.seq), target }
            }
            (None, Some(ack), None, None, None, None) => Body::Ack { seq: Seq(ack.seq) },
            (None, None, Some(req), None, None, None) => {
                Body::PingReq { seq: Seq(req.seq), target: node(&req.target)? }
            }
            (None, None, None, Some(gone), None, None) => Body::Gone { seq: Seq(gone.seq) },
            (None, None, None, None, Some(request), None) => {
                let after = request.after.map(|id| node(&id)).transpose()?;
                Body::SyncRequest { seq: Seq(request.seq), after }
            }
            (None, None, None, None, None, Some(response)) => Body::SyncResponse {
                seq: Seq(response.seq),
                next: response.next.map(|id| node(&id)).transpose()?,
                observed: unpack(&response.observed).ok_or(Drop::Malformed)?,
            },
            _ => return Err(Drop::Malformed),
        };
        let updates = updates.into_iter().map(Update::try_from).collect::<Result<_, _>>()?;
        Ok(Message { body, updates })
    }
}

impl TryFrom<UpdateMirror> for Update {
    type Error = Drop;

    fn try_from(mirror: UpdateMirror) -> Result<Self, Drop> {
        let rank = *STATES.get(mirror.state as usize).ok_or(Drop::Malformed)?;
        let generation = Generation(counter(mirror.generation)?);
        let key = Key::alive(generation, Incarnation(counter(mirror.incarnation)?)).seen_as(rank);
        let record = mirror.record.map(|record| Record::try_from(*record)).transpose()?;
        // In a correct update, the generation of the record is never higher than that of the key.
        if record.as_ref().is_some_and(|record| record.generation > generation) {
            return Err(Drop::Malformed);
        }
        Ok(Update { id: node(&mirror.id)?, key, record, age: Duration::from_millis(mirror.age_ms.min(AGE_MS_MAX)) })
    }
}

impl TryFrom<RecordMirror> for Record {
    type Error = Drop;

    fn try_from(mirror: RecordMirror) -> Result<Self, Drop> {
        let address = unpack(&mirror.address).filter(|address| is_usable(*address)).ok_or(Drop::Malformed)?;
        let plain_name = is_plain(&mirror.name, NAME_BYTES_MAX);
        let plain_http = mirror.http.as_ref().is_none_or(|http| is_plain(http, HTTP_BYTES_MAX));
        let restarting = mirror.restarting_ms.map(Duration::from_millis);
        if !plain_name || !plain_http || restarting.is_some_and(|time| time > RESTARTING_MAX) {
            return Err(Drop::Malformed);
        }
        Ok(Record {
            generation: Generation(counter(mirror.generation)?),
            version: counter(mirror.version)?,
            name: mirror.name,
            address,
            meta: Meta {
                http: mirror.http,
                consensus: mirror.consensus,
                tags: Tags::from_text(mirror.tags).ok_or(Drop::Malformed)?,
            },
            restarting,
            cluster: (!mirror.cluster.is_empty()).then(|| uuid(&mirror.cluster)).transpose()?,
        })
    }
}

fn counter(value: u64) -> Result<u64, Drop> {
    if value > COUNTER_MAX { Err(Drop::Malformed) } else { Ok(value) }
}

fn node(bytes: &[u8]) -> Result<NodeId, Drop> {
    bytes.try_into().map(NodeId::from_bytes).map_err(|_| Drop::Malformed)
}

fn uuid(bytes: &[u8]) -> Result<ClusterUuid, Drop> {
    bytes.try_into().map(ClusterUuid::from_bytes).map_err(|_| Drop::Malformed)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(AGE_MS_MAX).min(AGE_MS_MAX)
}

/// Encodes the 4 or 16 address bytes, then the port, big-endian.
fn pack(address: SocketAddr) -> Bytes {
    let port = address.port().to_be_bytes();
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => [&ip.octets()[..], &port].concat().into(),
        IpAddr::V6(ip) => [&ip.octets()[..], &port].concat().into(),
    }
}

fn unpack(bytes: &[u8]) -> Option<SocketAddr> {
    let (ip, port) = bytes.split_last_chunk::<2>()?;
    let ip = match ip.len() {
        4 => IpAddr::from(<[u8; 4]>::try_from(ip).ok()?),
        _ => IpAddr::from(<[u8; 16]>::try_from(ip).ok()?),
    };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_be_bytes(*port)))
}

/// A state's number on the wire is its position here, from 0.
const STATES: [MemberState; 4] = [MemberState::Alive, MemberState::Suspect, MemberState::Dead, MemberState::Left];
const STATE_NAMES: [&str; 4] = ["alive", "suspect", "dead", "left"];
/// 30 days. Nodes forget dead members earlier, so higher ages make no difference.
const AGE_MS_MAX: u64 = 30 * 24 * 3_600 * 1_000;

/// Ids in JSON: 32 hex digits.
mod id {
    use bytes::Bytes;
    use serde::{Deserialize as _, Deserializer, Serializer, de};

    use crate::NodeId;

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        match <[u8; 16]>::try_from(bytes) {
            Ok(bytes) => serializer.collect_str(&NodeId::from_bytes(bytes)),
            Err(_) => serializer.serialize_str(""),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        let text = String::deserialize(deserializer)?;
        let id: NodeId = text.parse().map_err(|_| de::Error::custom("not an id"))?;
        Ok(Bytes::copy_from_slice(&id.to_bytes()))
    }
}

/// Like `id`, for a field that may be absent.
mod optional_id {
    use bytes::Bytes;
    use serde::{Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &Option<Bytes>, serializer: S) -> Result<S::Ok, S::Error> {
        match bytes {
            Some(bytes) => super::id::serialize(bytes, serializer),
            None => serializer.serialize_none(),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Bytes>, D::Error> {
        super::id::deserialize(deserializer).map(Some)
    }
}

/// Addresses in JSON: `ip:port`.
mod address {
    use std::net::SocketAddr;

    use bytes::Bytes;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        super::unpack(bytes).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        SocketAddr::deserialize(deserializer).map(super::pack)
    }
}

/// Member states in JSON: their names.
mod state {
    use serde::{Deserialize as _, Deserializer, Serializer, de};

    use super::STATE_NAMES;

    pub(super) fn serialize<S: Serializer>(state: &u32, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(STATE_NAMES.get(*state as usize).copied().unwrap_or_default())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
        let text = String::deserialize(deserializer)?;
        let state = STATE_NAMES.iter().position(|name| *name == text);
        state.map(|state| state as u32).ok_or_else(|| de::Error::custom("not a member state"))
    }
}
