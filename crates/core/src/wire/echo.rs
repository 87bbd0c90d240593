//! The wire format of the answer to an *echo*, which is a ping on the connection between two nodes. The answer repeats
//! the time of the request, for measuring the round trip. It also carries the peer's own latency measurements, by which
//! the nodes find a slow one. [`Pace`] holds these measurements, and [`Findings`] the peer's trouble.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::hex;
use super::message::{Findings, Pace, PeerMessage};
use super::report::{ITEMS_MAX, decode_ids};
use crate::health::Causes;
use crate::{Index, Instant, WallTime};

/// All times are microseconds. With 32 bits, no sum of a peer's figures can overflow.
#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct EchoResponseRecord {
    /// When the echo was sent, by the clock of its sender.
    #[prost(uint64, tag = "1")]
    sent: u64,
    /// The usual time until a write is durable.
    #[prost(uint32, tag = "2")]
    disk: u32,
    /// The duration of the last write.
    #[prost(uint32, tag = "3")]
    last_write: u32,
    /// How late the process often wakes up.
    #[prost(uint32, tag = "4")]
    lateness: u32,
    /// The round trip within which a majority answers.
    #[prost(uint32, tag = "5")]
    to_quorum: u32,
    #[prost(uint32, tag = "6")]
    to_leader: u32,
    /// The peer is much slower than a majority of the others.
    #[prost(bool, tag = "7")]
    is_slow: bool,
    /// The peer has recently given up the leadership because of that.
    #[prost(bool, tag = "8")]
    has_yielded: bool,
    /// The peer's wall clock.
    #[prost(uint64, optional, tag = "9")]
    #[serde(skip_serializing_if = "Option::is_none")]
    date: Option<u64>,
    /// A majority of the voters has another date.
    #[prost(bool, tag = "10")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_wrong_date: bool,
    /// The peer's last applied log entry.
    #[prost(uint64, optional, tag = "11")]
    #[serde(skip_serializing_if = "Option::is_none")]
    applied: Option<u64>,
    /// The digest of the nodes in the peer's configuration. Without it, the peer states no findings.
    #[prost(fixed64, optional, tag = "12")]
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes_digest: Option<u64>,
    /// One bit for each row of the health table.
    #[prost(uint32, optional, tag = "13")]
    #[serde(skip_serializing_if = "Option::is_none")]
    causes: Option<u32>,
    /// 16 bytes of id for each node to which the peer has no link.
    #[prost(bytes = "vec", tag = "14")]
    #[serde(with = "hex", skip_serializing_if = "Vec::is_empty")]
    unreached: Vec<u8>,
}

impl EchoResponseRecord {
    pub(super) fn new(sent: Instant, pace: &Pace, findings: Option<&Findings>) -> Self {
        let micros = |time: Duration| u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        EchoResponseRecord {
            sent: sent.as_micros(),
            disk: micros(pace.disk),
            last_write: micros(pace.last_write),
            lateness: micros(pace.lateness),
            to_quorum: micros(pace.to_quorum),
            to_leader: micros(pace.to_leader),
            is_slow: pace.is_slow,
            has_yielded: pace.has_yielded,
            date: pace.date.map(|date| date.0),
            has_wrong_date: pace.has_wrong_date,
            applied: pace.applied.map(|index| index.0),
            nodes_digest: findings.map(|it| it.nodes_digest),
            causes: findings.map(|it| it.causes.0),
            unreached: findings.iter().flat_map(|it| &it.unreached).flat_map(|id| id.to_bytes()).collect(),
        }
    }

    /// `None` if the record is malformed.
    pub(super) fn message(&self) -> Option<PeerMessage> {
        let time = |micros: u32| Duration::from_micros(micros.into());
        let pace = Pace {
            disk: time(self.disk),
            last_write: time(self.last_write),
            lateness: time(self.lateness),
            to_quorum: time(self.to_quorum),
            to_leader: time(self.to_leader),
            is_slow: self.is_slow,
            has_yielded: self.has_yielded,
            date: self.date.map(WallTime),
            has_wrong_date: self.has_wrong_date,
            applied: self.applied.map(Index),
        };
        let causes = Causes(self.causes.unwrap_or_default());
        let unreached = decode_ids(&self.unreached, ITEMS_MAX)?;
        let findings = self.nodes_digest.map(|nodes_digest| Findings { causes, nodes_digest, unreached });
        Some(PeerMessage::EchoResponse(Instant::from_micros(self.sent), pace, findings))
    }
}
