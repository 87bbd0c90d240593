//! Splits a request that is too large for one command into two commands.
//!
//! The first command carries the *head*: the first `PART_BYTES_MAX` bytes, which the store only keeps. The second one
//! carries the rest and the id of the head. The store joins both parts and runs the request, so the request is still
//! atomic. Logs and snapshots store the field names in this file.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use slimcluster::{ApplyContext, LogTime};

use crate::proto::Refusal;

/// Two parts hold the largest message that the server reads.
pub const PART_BYTES_MAX: usize = 1_200_000;

/// The id of the head if there is one, and the rest of the protobuf message. A small message is all in the rest.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Payload(pub Option<u64>, pub Bytes);

/// The first parts that wait for their second ones, oldest first.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Heads(Vec<Head>);

#[derive(Clone, Serialize, Deserialize)]
struct Head {
    /// The log index of the command that has brought this head.
    id: u64,
    /// The head is discarded at this time if its second part has not come.
    end: LogTime,
    bytes: Bytes,
}

impl Heads {
    /// Stores a head, and returns its id. At the limit, the oldest head is discarded.
    pub fn keep(&mut self, cx: &ApplyContext, bytes: Bytes) -> u64 {
        if self.0.len() == HEADS_MAX {
            self.0.remove(0);
        }
        self.0.push(Head { id: cx.index().0, end: cx.log_time() + KEPT_FOR, bytes });
        cx.index().0
    }

    /// Joins the payload with its head, and decodes the message. If the head was discarded, the error tells the client
    /// that the cluster is overloaded, so that it tries again.
    pub fn decode<M: prost::Message + Default>(&mut self, Payload(head, mut bytes): Payload) -> Result<M, Refusal> {
        if let Some(id) = head {
            let at = self.0.iter().position(|head| head.id == id).ok_or(Refusal::TooManyRequests)?;
            bytes = [self.0.remove(at).bytes, bytes].concat().into();
        }
        M::decode(bytes).or(Err(Refusal::Malformed))
    }

    pub fn next_end(&self) -> Option<LogTime> {
        self.0.first().map(|head| head.end)
    }

    pub fn expire(&mut self, now: LogTime) {
        self.0.retain(|head| head.end > now);
    }
}

/// A node sends one large request at a time, and a cluster has at most this many nodes.
const HEADS_MAX: usize = 64;
/// This is far longer than a node tries to submit the second part.
const KEPT_FOR: Duration = Duration::from_secs(60);
