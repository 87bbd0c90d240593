//! The inputs and outputs for messages between applications. `peers/topics.rs` handles them.

use std::time::Duration;

use bytes::Bytes;

use super::RequestId;
use crate::NodeId;
use crate::wire::message::Unanswered;

/// The host checks the limits of topics and bytes.
#[derive(Clone, Debug)]
pub enum Input {
    Broadcast {
        topic: String,
        bytes: Bytes,
    },
    Send {
        to: NodeId,
        topic: String,
        bytes: Bytes,
    },
    /// Answered by [`Output::Answered`].
    Request {
        request: RequestId,
        to: NodeId,
        topic: String,
        bytes: Bytes,
        timeout: Duration,
    },
    /// Answers [`Output::Asked`].
    Answer {
        to: NodeId,
        number: u64,
        answer: Result<Bytes, Unanswered>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    Heard {
        from: NodeId,
        topic: String,
        bytes: Bytes,
    },
    /// Messages of any topic may have been lost.
    Missed {
        from: NodeId,
    },
    Asked {
        from: NodeId,
        number: u64,
        topic: String,
        bytes: Bytes,
    },
    Answered {
        request: RequestId,
        answer: Result<Bytes, Unanswered>,
    },
}
