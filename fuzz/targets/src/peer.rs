//! Targets for the messages on links, one per family, because the fuzzer keeps separate inputs for each target.
//!
//! The first byte of an input selects the message, and the second one the encoding. The encoded message follows: its
//! length in two bytes, and its contents. All other bytes are the log entries that the message carries.

use bytes::Bytes;
use slimcluster_core::base::types::COUNTER_MAX;
use slimcluster_core::bootstrap;
use slimcluster_core::raft::{self, AppendEntries};
use slimcluster_core::swim::{HTTP_BYTES_MAX, NAME_BYTES_MAX, is_plain};
use slimcluster_core::wire::message::{Hello, PeerMessage};
use slimcluster_core::wire::{
    Assembled, Assembler, Codec, HANDSHAKE_BYTES_MAX, MESSAGE_BYTES_MAX, decode_peer_message, encode_peer_message,
};

use crate::draw::Draw;
use crate::gossip::UNAUTHENTICATED_BYTES_MAX;
use crate::{allocations, bounds};

/// The names of the messages in JSON. Their tags in Protobuf are the positions in this list, counted from 1.
pub const KINDS: [&str; 18] = [
    "hello",
    "welcome",
    "refused",
    "bootstrap",
    "pre_vote",
    "pre_vote_response",
    "request_vote",
    "request_vote_response",
    "append_entries",
    "append_entries_response",
    "resign",
    "forward",
    "forward_refused",
    "read_index",
    "read_index_response",
    "snapshot_offer",
    "snapshot_request",
    "snapshot_piece",
];

/// The messages of each target, by their tags.
pub const HANDSHAKE: [usize; 3] = [1, 2, 3];
pub const BOOTSTRAP: [usize; 1] = [4];
pub const RAFT: [usize; 7] = [5, 6, 7, 8, 9, 10, 11];
pub const REQUESTS: [usize; 7] = [12, 13, 14, 15, 16, 17, 18];

/// One list has at most this many node ids.
const IDS_MAX: usize = 1_024;
/// One message has at most this many abandoned node ids.
const ABANDONED_MAX: usize = 64;

/// Checks Hello, Welcome and Refused. A peer may send them before it has proven itself.
pub fn handshake(bytes: &[u8]) {
    // Longer messages are refused before they are decoded.
    if bytes.len() > HANDSHAKE_BYTES_MAX {
        return;
    }
    judge(&HANDSHAKE, bytes, |_| UNAUTHENTICATED_BYTES_MAX);
}

pub fn bootstrap(bytes: &[u8]) {
    judge(&BOOTSTRAP, bytes, authenticated);
}

pub fn raft(bytes: &[u8]) {
    judge(&RAFT, bytes, authenticated);
}

/// Checks forwarded commands, requests for the read index or for snapshots, and their answers.
pub fn requests(bytes: &[u8]) {
    judge(&REQUESTS, bytes, authenticated);
}

/// The memory limit for a message of a proven peer. The limit exceeds the input, because vectors grow by doubling.
fn authenticated(input_bytes: usize) -> usize {
    4_096 + 8 * input_bytes
}

fn judge(kinds: &[usize], bytes: &[u8], held_max: impl Fn(usize) -> usize) {
    let mut draw = Draw::new(bytes);
    let kind = kinds[draw.below(kinds.len())];
    let codec = if draw.u8() & 1 == 0 { Codec::Protobuf } else { Codec::Json };
    let (record, body) = (draw.piece(), Bytes::copy_from_slice(draw.rest()));
    let received = Assembled { codec, head: head(kind, codec, record), body };
    let held_max = held_max(received.head.len() + received.body.len());
    let copy = received.clone();
    let decoded = allocations::within(held_max, "decoding a message", || decode_peer_message(copy));
    let Ok(message) = decoded else { return };
    check_bounds(&message);
    for codec in [Codec::Protobuf, Codec::Json] {
        let assembled = assemble(codec, &message);
        if let Some(assembled) = assembled {
            assert_eq!(decode_peer_message(assembled), Ok(message.clone()), "{codec:?}");
        }
    }
}

/// Encodes the head of a message: its kind, and `record`, its encoded fields.
pub fn head(kind: usize, codec: Codec, record: &[u8]) -> Bytes {
    match codec {
        Codec::Protobuf => {
            let mut head = bounds::encoded((kind as u64) << 3 | 2);
            head.extend(bounds::encoded(record.len() as u64));
            head.extend(record);
            head.into()
        }
        Codec::Json => {
            let (before, behind) = (format!("{{\"message\":{{\"{}\":", KINDS[kind - 1]), b"}}");
            [before.as_bytes(), record, behind].concat().into()
        }
    }
}

/// Encodes the message and joins its frames like a peer. `None` if the message is longer than any peer accepts.
fn assemble(codec: Codec, message: &PeerMessage) -> Option<Assembled> {
    let frames = encode_peer_message(codec, message);
    if frames.iter().map(Bytes::len).sum::<usize>() > MESSAGE_BYTES_MAX {
        return None;
    }
    let mut assembler = Assembler::default();
    let (last, others) = frames.split_last().expect("a message has a frame");
    for frame in others {
        assert_eq!(assembler.push(frame), Ok(None));
    }
    let done = assembler.push(last).expect("own frames are sound");
    Some(done.expect("the last frame completes the message"))
}

fn check_bounds(message: &PeerMessage) {
    match message {
        PeerMessage::Hello(hello) | PeerMessage::Welcome(hello) => check_hello(hello),
        PeerMessage::Refused(refusal) => {
            assert!(is_plain(&refusal.cluster_id, NAME_BYTES_MAX) && refusal.reason.len() <= 1_024, "{refusal:?}");
            assert!(!refusal.reason.chars().any(char::is_control), "{refusal:?}");
        }
        PeerMessage::Raft { message, .. } => {
            assert!(message.term().0 <= COUNTER_MAX, "{message:?}");
            match message {
                raft::Message::PreVote(m) => assert!(m.last.term.0 <= COUNTER_MAX),
                raft::Message::PreVoteResponse(m) => assert!(m.asked.0 <= COUNTER_MAX),
                raft::Message::RequestVote(m) => assert!(m.last.term.0 <= COUNTER_MAX),
                raft::Message::AppendEntries(AppendEntries { prev, runs, .. }) => {
                    assert!(prev.term.0 <= COUNTER_MAX && runs.iter().all(|run| run.term().0 <= COUNTER_MAX));
                }
                raft::Message::AppendEntriesResponse(m) => {
                    assert!(m.conflict.as_ref().is_none_or(|conflict| conflict.hint.term.0 <= COUNTER_MAX));
                }
                raft::Message::RequestVoteResponse(_) | raft::Message::Resign(_) => {}
            }
        }
        PeerMessage::Bootstrap(message) => check_bootstrap(message),
        PeerMessage::Forward(forward) => assert!(forward.run.term().0 <= COUNTER_MAX),
        PeerMessage::SnapshotOffer { baseline, .. } => assert!(baseline.last.index.0 <= COUNTER_MAX, "{baseline:?}"),
        PeerMessage::ChangeRefused { reason, .. } => assert!(reason.len() <= 1_024, "{reason}"),
        PeerMessage::Piece(piece) => assert!(piece.topic.len() <= 64, "{piece:?}"),
        PeerMessage::Report(report) => {
            assert!(report.hindered.len() <= 2 * slimcluster_core::log::configuration::NODES_MAX, "{report:?}")
        }
        PeerMessage::Change { .. }
        | PeerMessage::Receipt(_)
        | PeerMessage::Echo(_)
        | PeerMessage::EchoResponse(..)
        | PeerMessage::ForwardResponse(_)
        | PeerMessage::ReadIndex { .. }
        | PeerMessage::ReadIndexResponse { .. }
        | PeerMessage::SnapshotRequest { .. }
        | PeerMessage::SnapshotPiece { .. } => {}
    }
}

fn check_hello(hello: &Hello) {
    assert!(hello.generation.0 <= COUNTER_MAX && hello.last.term.0 <= COUNTER_MAX, "{hello:?}");
    assert!([&hello.cluster_id, &hello.name].iter().all(|text| is_plain(text, NAME_BYTES_MAX)), "{hello:?}");
    assert!(hello.meta.http.as_ref().is_none_or(|http| is_plain(http, HTTP_BYTES_MAX)), "{hello:?}");
    let ip = hello.address.ip();
    assert!(hello.address.port() != 0 && !ip.is_unspecified() && !ip.is_multicast(), "{hello:?}");
    if let Some(hello) = &hello.bootstrap {
        check_bootstrap(&bootstrap::Message::Hello(hello.clone()));
    }
}

fn check_bootstrap(message: &bootstrap::Message) {
    match message {
        bootstrap::Message::Hello(hello) => {
            assert!(!hello.name.is_empty() && is_plain(&hello.name, NAME_BYTES_MAX));
            if let bootstrap::Claim::Formed { members, .. } = &hello.claim {
                assert!(members.len() <= IDS_MAX);
            }
        }
        bootstrap::Message::Invitation(founders) => {
            assert!(founders.nodes().len() <= slimcluster_core::log::configuration::NODES_MAX)
        }
        bootstrap::Message::Promises { promised, .. } => assert!(promised.len() <= IDS_MAX),
        bootstrap::Message::Abandoned(abandoned) => {
            assert!(abandoned.len() <= ABANDONED_MAX && abandoned.iter().all(|a| a.set.len() <= IDS_MAX));
        }
    }
}
