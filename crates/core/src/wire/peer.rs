//! The wire format of all messages on *links*, the connections between nodes. Each `Record` struct mirrors a variant of
//! `PeerMessage`, whose documentation explains the fields. The structs serve both Protobuf and JSON, so tags and field
//! names must not change.
//!
//! The head of a message is one of these structs. The runs (log entries) of AppendEntries and Forward follow it.
//! Unknown fields are skipped, so a newer build may add some. Terms, generations and ids are checked here.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use serde::{Deserialize, Serialize};

use super::echo::EchoResponseRecord;
use super::frame::{Assembled, FrameError, split};
use super::lists::{Field, Lists};
use super::message::{Change, Forward, ForwardOutcome, ForwardResponse, Hello, PeerMessage, Piece, Question, Refusal};
use super::message::{PIECE_BYTES_MAX, TOPIC_BYTES_MAX, Unanswered};
use super::report::ReportRecord;
use super::{Codec, bootstrap, hex};
use crate::base::types::COUNTER_MAX;
use crate::log::configuration::NODES_MAX;
use crate::log::storage::Baseline;
use crate::raft::{self, AppendEntries, AppendEntriesResponse, Conflict, Fitness};
use crate::swim::Meta;
use crate::swim::{HTTP_BYTES_MAX, NAME_BYTES_MAX, Tags, is_plain};
use crate::wire::message;
use crate::{ClusterUuid, Generation, GroupId, Index, Instant, LogId, NodeId, Nonce, Run, RunKind, Term};

/// Encodes a message as frames, in the order to send them.
pub fn encode_peer_message(codec: Codec, message: &PeerMessage) -> Vec<Bytes> {
    let (head, runs) = to_head(message);
    let head = encode_head(codec, &head);
    match (message, runs) {
        // The body of a piece is its raw bytes. All other bodies are the runs of the message, if it has any.
        (PeerMessage::SnapshotPiece { bytes, .. } | PeerMessage::Piece(Piece { bytes, .. }), _) => {
            split(codec, &head, std::slice::from_ref(bytes))
        }
        (_, []) => split(codec, &head, &[]),
        (_, [run]) => split(codec, &head, &run.encoded_parts()),
        _ => split(codec, &head, &runs.iter().flat_map(Run::encoded_parts).collect::<Vec<_>>()),
    }
}

pub fn decode_peer_message(message: Assembled) -> Result<PeerMessage, FrameError> {
    let head = decode_head(message.codec, &message.head).ok_or(FrameError::Malformed)?;
    from_head(head, message.body).ok_or(FrameError::Malformed)
}

/// The Protobuf tags of the lists in handshakes, in bootstrap messages and in offers of snapshots, for the check in
/// `lists.rs`.
static LISTS: Lists = Lists(&[
    // The tags 1, 2, 4 and 16 are those of `Kind`. Tag 12 is the field `bootstrap` of a `HelloRecord`.
    Field::leading_to(1, Lists(&[Field::leading_to(12, bootstrap::HELLO_LISTS)])),
    Field::leading_to(2, Lists(&[Field::leading_to(12, bootstrap::HELLO_LISTS)])),
    Field::leading_to(4, bootstrap::LISTS),
    // The nodes of the configuration in the baseline.
    Field::leading_to(16, Lists(&[Field::leading_to(2, Lists(&[Field::leading_to(5, Lists(&[Field::list(1)]))]))])),
]);

fn encode_head(codec: Codec, head: &Head) -> Vec<u8> {
    match codec {
        Codec::Protobuf => head.encode_to_vec(),
        // This cannot fail. Only maps whose keys are not text can fail, and a head has none.
        Codec::Json => serde_json::to_vec(head).unwrap_or_default(),
    }
}

fn decode_head(codec: Codec, bytes: &[u8]) -> Option<Head> {
    match codec {
        Codec::Protobuf if !LISTS.are_plausible(bytes) => None,
        Codec::Protobuf => Head::decode(bytes).ok(),
        Codec::Json => serde_json::from_slice(bytes).ok(),
    }
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct Head {
    #[prost(
        oneof = "Kind",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25"
    )]
    message: Option<Kind>,
}

/// The large records are rare. They are boxed, because every message is moved several times.
#[derive(Clone, PartialEq, prost::Oneof, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    /// The first message on a link. `Welcome` accepts it, and `Refused` rejects it.
    #[prost(message, tag = "1")]
    Hello(Box<HelloRecord>),
    #[prost(message, tag = "2")]
    Welcome(Box<HelloRecord>),
    #[prost(message, tag = "3")]
    Refused(RefusalRecord),
    #[prost(message, tag = "4")]
    Bootstrap(Box<bootstrap::BootstrapRecord>),
    #[prost(message, tag = "5")]
    PreVote(VoteRecord),
    #[prost(message, tag = "6")]
    PreVoteResponse(VoteResponseRecord),
    #[prost(message, tag = "7")]
    RequestVote(VoteRecord),
    #[prost(message, tag = "8")]
    RequestVoteResponse(VoteResponseRecord),
    #[prost(message, tag = "9")]
    AppendEntries(AppendEntriesRecord),
    #[prost(message, tag = "10")]
    AppendEntriesResponse(AppendEntriesResponseRecord),
    /// The leader steps down.
    #[prost(message, tag = "11")]
    Resign(ResignRecord),
    /// Entries that another node asks the leader to append.
    #[prost(message, tag = "12")]
    Forward(ForwardRecord),
    #[prost(message, tag = "13")]
    ForwardResponse(ForwardResponseRecord),
    #[prost(message, tag = "14")]
    ReadIndex(ReadIndexRecord),
    #[prost(message, tag = "15")]
    ReadIndexResponse(ReadIndexResponseRecord),
    #[prost(message, tag = "16")]
    SnapshotOffer(SnapshotOfferRecord),
    #[prost(message, tag = "17")]
    SnapshotRequest(SnapshotPieceRecord),
    #[prost(message, tag = "18")]
    SnapshotPiece(SnapshotPieceRecord),
    /// Asks for another Raft configuration or leader.
    #[prost(message, tag = "19")]
    Change(Box<ChangeRecord>),
    #[prost(message, tag = "20")]
    ChangeRefused(Box<ChangeRecord>),
    /// A part of a message between applications.
    #[prost(message, tag = "21")]
    Piece(PieceRecord),
    /// Flow control: this many bytes of such pieces have arrived.
    #[prost(uint32, tag = "22")]
    Receipt(u32),
    /// The leader's view of the cluster's health.
    #[prost(message, tag = "23")]
    Report(ReportRecord),
    /// A ping, with the sender's time in microseconds.
    #[prost(uint64, tag = "24")]
    Echo(u64),
    #[prost(message, tag = "25")]
    EchoResponse(EchoResponseRecord),
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct HelloRecord {
    #[prost(string, tag = "1")]
    cluster_id: String,
    #[prost(bytes = "vec", tag = "2")]
    #[serde(with = "hex")]
    uuid: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    #[serde(with = "hex")]
    from: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    #[serde(with = "hex")]
    to: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(string, tag = "6")]
    address: String,
    #[prost(uint64, tag = "7")]
    generation: u64,
    /// A random number of the sender's process, which tells two processes with the same generation apart.
    #[prost(uint64, tag = "8")]
    nonce: u64,
    #[prost(message, required, tag = "9")]
    last: LogIdRecord,
    #[prost(string, optional, tag = "10")]
    http: Option<String>,
    #[prost(bool, tag = "11")]
    consensus: bool,
    #[prost(message, optional, tag = "12")]
    bootstrap: Option<bootstrap::HelloRecord>,
    #[prost(string, tag = "13")]
    #[serde(skip_serializing_if = "String::is_empty")]
    tags: String,
    /// The highest format version of stored data that the sender reads.
    #[prost(uint32, optional, tag = "14")]
    #[serde(skip_serializing_if = "is_default")]
    format_max: Option<u32>,
    #[prost(uint32, tag = "15")]
    #[serde(skip_serializing_if = "is_default")]
    protocol: u32,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct RefusalRecord {
    #[prost(string, tag = "1")]
    cluster_id: String,
    #[prost(string, tag = "2")]
    reason: String,
    /// The nonce of a process that runs on an old copy of its data directory.
    #[prost(uint64, optional, tag = "3")]
    #[serde(skip_serializing_if = "is_default")]
    outdated: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct LogIdRecord {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct VoteRecord {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(message, required, tag = "3")]
    last: LogIdRecord,
    /// The previous leader chose this candidate, so the receiver may vote at once.
    #[prost(bool, tag = "4")]
    released: bool,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct VoteResponseRecord {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    /// The term of the pre-vote that this answers.
    #[prost(uint64, tag = "3")]
    asked: u64,
    #[prost(bool, tag = "4")]
    granted: bool,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct AppendEntriesRecord {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(message, required, tag = "3")]
    prev: LogIdRecord,
    /// The hash of the log up to `prev`.
    #[prost(uint64, tag = "4")]
    prev_chain: u64,
    #[prost(uint64, tag = "5")]
    leader_commit: u64,
    /// The number of the leader's heartbeat, which the response repeats.
    #[prost(uint64, tag = "6")]
    round: u64,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct AppendEntriesResponseRecord {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint64, tag = "3")]
    round: u64,
    #[prost(uint64, tag = "4")]
    match_index: u64,
    #[prost(message, optional, tag = "5")]
    conflict: Option<ConflictRecord>,
    /// Like `match_index`, but the entries need not be durable yet.
    #[prost(uint64, tag = "6")]
    received: u64,
    /// How well the follower could lead, as a position in [`FITNESSES`].
    #[prost(uint32, tag = "7")]
    #[serde(skip_serializing_if = "is_default")]
    fitness: u32,
    /// The follower refuses other candidates for this time.
    #[prost(uint32, tag = "8")]
    #[serde(skip_serializing_if = "is_default")]
    promise_ms: u32,
}

const FITNESSES: [Fitness; 3] = [Fitness::Fit, Fitness::Reluctant, Fitness::Unfit];

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Copy, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct ConflictRecord {
    #[prost(uint64, tag = "1")]
    rejected: u64,
    #[prost(message, required, tag = "2")]
    hint: LogIdRecord,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct ResignRecord {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    /// The receiver should start an election immediately.
    #[prost(bool, tag = "3")]
    successor: bool,
    /// The leader has ended the application's leader tasks, so its successor need not wait for them.
    #[prost(bool, tag = "4")]
    ends_tenure: bool,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct ForwardRecord {
    #[prost(uint64, tag = "1")]
    number: u64,
    /// The sender no longer waits for responses to lower numbers.
    #[prost(uint64, tag = "2")]
    answered_below: u64,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct ForwardResponseRecord {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    number: u64,
    #[prost(uint32, tag = "3")]
    kind: u32,
    #[prost(uint32, tag = "4")]
    outcome: u32,
}

/// An outcome's number on the wire is its position here, counted from 1.
const FORWARD_OUTCOMES: [ForwardOutcome; 3] =
    [ForwardOutcome::Appended, ForwardOutcome::NotLeading, ForwardOutcome::Overloaded];

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct ReadIndexRecord {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    id: u64,
    /// The leader may answer without asking a majority.
    #[prost(bool, tag = "3")]
    #[serde(skip_serializing_if = "is_default")]
    by_lease: bool,
    #[prost(uint64, tag = "4")]
    #[serde(skip_serializing_if = "is_default")]
    term: u64,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct ReadIndexResponseRecord {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    id: u64,
    #[prost(uint64, optional, tag = "3")]
    index: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct SnapshotOfferRecord {
    #[prost(uint64, tag = "1")]
    group: u64,
    /// The encoded position of the snapshot in the log, with the configuration there.
    #[prost(bytes = "vec", tag = "2")]
    #[serde(with = "hex")]
    baseline: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct SnapshotPieceRecord {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(uint64, tag = "3")]
    piece: u64,
    /// The number of pieces. A request does not have it.
    #[prost(uint64, tag = "4")]
    of: u64,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct ChangeRecord {
    #[prost(uint64, tag = "1")]
    group: u64,
    // Exactly one of the next five fields is set.
    #[prost(uint32, optional, tag = "2")]
    voters: Option<u32>,
    #[prost(bytes = "vec", tag = "3")]
    #[serde(with = "hex")]
    remove: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    #[serde(with = "hex")]
    replace: Vec<u8>,
    #[prost(bytes = "vec", tag = "7")]
    #[serde(with = "hex", skip_serializing_if = "is_default")]
    lead: Vec<u8>,
    /// The ids of the voters, one after the other.
    #[prost(bytes = "vec", tag = "8")]
    #[serde(with = "hex", skip_serializing_if = "is_default")]
    exactly: Vec<u8>,
    /// Why the change is refused.
    #[prost(string, tag = "5")]
    reason: String,
    /// The refusal is temporary.
    #[prost(bool, tag = "6")]
    may_pass: bool,
    /// With `replace`: move the vote only if the other voters would be no majority.
    #[prost(bool, tag = "9")]
    #[serde(skip_serializing_if = "is_default")]
    if_needed: bool,
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
struct PieceRecord {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint64, tag = "2")]
    number: u64,
    #[prost(string, tag = "3")]
    topic: String,
    #[prost(bool, tag = "4")]
    is_last: bool,
}

/// All kinds that a piece of an application's message can have, with `number` as the id of the request. A kind is
/// encoded as its position in this list, from 0.
fn piece_kinds(number: u64) -> impl Iterator<Item = message::Kind> {
    use Unanswered::{Dropped, Gone, NoHandler, Overloaded, Panicked, Timeout, TooLarge};
    use message::Kind::{Answer, Gap, Plain, Request};
    let failures =
        [NoHandler, Overloaded, Panicked, TooLarge, Dropped, Gone, Timeout].map(|why| Answer(number, Some(why)));
    [Plain, Gap, Request(number), Answer(number, None)].into_iter().chain(failures)
}

fn to_head(message: &PeerMessage) -> (Head, &[Run]) {
    let mut runs: &[Run] = &[];
    let kind = match message {
        PeerMessage::Hello(hello) => Kind::Hello(Box::new(hello_record(hello))),
        PeerMessage::Welcome(hello) => Kind::Welcome(Box::new(hello_record(hello))),
        PeerMessage::Refused(refusal) => Kind::Refused(RefusalRecord {
            cluster_id: refusal.cluster_id.clone(),
            reason: refusal.reason.clone(),
            outdated: refusal.outdated.map(|nonce| nonce.0),
        }),
        PeerMessage::Bootstrap(message) => Kind::Bootstrap(Box::new(message.into())),
        PeerMessage::Raft { group, message } => {
            if let raft::Message::AppendEntries(append) = message {
                runs = &append.runs;
            }
            raft_record(group.0, message)
        }
        PeerMessage::Forward(forward) => {
            runs = std::slice::from_ref(&forward.run);
            Kind::Forward(ForwardRecord { number: forward.number, answered_below: forward.answered_below })
        }
        PeerMessage::ForwardResponse(response) => Kind::ForwardResponse(ForwardResponseRecord {
            group: response.group.0,
            number: response.number,
            kind: response.kind as u32,
            outcome: FORWARD_OUTCOMES.iter().take_while(|outcome| **outcome != response.outcome).count() as u32 + 1,
        }),
        PeerMessage::ReadIndex { group, question: Question { id, by_lease, term } } => {
            Kind::ReadIndex(ReadIndexRecord { group: group.0, id: *id, by_lease: *by_lease, term: term.0 })
        }
        PeerMessage::ReadIndexResponse { group, id, index } => Kind::ReadIndexResponse(ReadIndexResponseRecord {
            group: group.0,
            id: *id,
            index: index.map(|index| index.0),
        }),
        PeerMessage::SnapshotOffer { group, baseline } => {
            Kind::SnapshotOffer(SnapshotOfferRecord { group: group.0, baseline: baseline.encode() })
        }
        PeerMessage::SnapshotRequest { group, index, piece } => {
            Kind::SnapshotRequest(SnapshotPieceRecord { group: group.0, index: index.0, piece: *piece, of: 0 })
        }
        PeerMessage::SnapshotPiece { group, index, piece, of, .. } => {
            Kind::SnapshotPiece(SnapshotPieceRecord { group: group.0, index: index.0, piece: *piece, of: *of })
        }
        PeerMessage::Change { group, change } => Kind::Change(Box::new(change_record(*group, change))),
        PeerMessage::ChangeRefused { group, change, reason, may_pass } => {
            let reason = reason.clone();
            let may_pass = *may_pass;
            Kind::ChangeRefused(Box::new(ChangeRecord { reason, may_pass, ..change_record(*group, change) }))
        }
        PeerMessage::Piece(Piece { kind, topic, is_last, .. }) => {
            let number =
                if let message::Kind::Request(number) | message::Kind::Answer(number, _) = kind { *number } else { 0 };
            // The position of the kind in the list is its number on the wire.
            let kind = piece_kinds(number).take_while(|other| other != kind).count() as u32;
            Kind::Piece(PieceRecord { kind, number, topic: topic.clone(), is_last: *is_last })
        }
        PeerMessage::Receipt(bytes) => Kind::Receipt(*bytes),
        PeerMessage::Report(report) => Kind::Report(report.into()),
        PeerMessage::Echo(sent) => Kind::Echo(sent.as_micros()),
        PeerMessage::EchoResponse(sent, pace, findings) => {
            Kind::EchoResponse(EchoResponseRecord::new(*sent, pace, findings.as_ref()))
        }
    };
    (Head { message: Some(kind) }, runs)
}

fn change_record(group: GroupId, change: &Change) -> ChangeRecord {
    let record = ChangeRecord { group: group.0, ..Default::default() };
    match change {
        Change::KeepVoters(voters) => ChangeRecord { voters: Some(*voters), ..record },
        Change::Voters(nodes) => {
            ChangeRecord { exactly: nodes.iter().flat_map(|node| node.to_bytes()).collect(), ..record }
        }
        Change::Remove(node) => ChangeRecord { remove: node.to_bytes().to_vec(), ..record },
        Change::Lead(node) => ChangeRecord { lead: node.to_bytes().to_vec(), ..record },
        // Both changes use the field `replace`, and differ in `if_needed`.
        Change::DoWithout(node) => ChangeRecord { replace: node.to_bytes().to_vec(), if_needed: true, ..record },
        Change::Replace(node) => ChangeRecord { replace: node.to_bytes().to_vec(), ..record },
    }
}

fn change(record: &ChangeRecord) -> Option<Change> {
    let node = |bytes: &[u8]| Some(NodeId::from_bytes(bytes.try_into().ok()?));
    match (record.voters, &record.remove[..], &record.replace[..], &record.lead[..], &record.exactly[..]) {
        (Some(voters), [], [], [], []) => Some(Change::KeepVoters(voters)),
        (None, remove, [], [], []) => node(remove).map(Change::Remove),
        (None, [], replace, [], []) if record.if_needed => node(replace).map(Change::DoWithout),
        (None, [], replace, [], []) => node(replace).map(Change::Replace),
        (None, [], [], lead, []) => node(lead).map(Change::Lead),
        // An id has 16 bytes.
        (None, [], [], [], ids) if ids.len() <= 16 * NODES_MAX => {
            ids.chunks(16).map(node).collect::<Option<_>>().map(Change::Voters)
        }
        _ => None,
    }
}

fn raft_record(group: u64, message: &raft::Message) -> Kind {
    let vote = |term: Term, last: LogId, released| VoteRecord { group, term: term.0, last: last.into(), released };
    match message {
        // A pre-vote is never `released`: only a real vote request says that the leader chose the candidate.
        raft::Message::PreVote(m) => Kind::PreVote(vote(m.term, m.last, false)),
        raft::Message::RequestVote(m) => Kind::RequestVote(vote(m.term, m.last, m.released)),
        raft::Message::PreVoteResponse(m) => {
            Kind::PreVoteResponse(VoteResponseRecord { group, term: m.term.0, asked: m.asked.0, granted: m.granted })
        }
        raft::Message::RequestVoteResponse(m) => {
            // Only the response to a pre-vote uses `asked`.
            Kind::RequestVoteResponse(VoteResponseRecord { group, term: m.term.0, asked: 0, granted: m.granted })
        }
        raft::Message::AppendEntries(m) => Kind::AppendEntries(AppendEntriesRecord {
            group,
            term: m.term.0,
            prev: m.prev.into(),
            prev_chain: m.prev_chain,
            leader_commit: m.leader_commit.0,
            round: m.round,
        }),
        raft::Message::AppendEntriesResponse(m) => Kind::AppendEntriesResponse(AppendEntriesResponseRecord {
            group,
            term: m.term.0,
            round: m.round,
            match_index: m.match_index.0,
            conflict: m.conflict.as_ref().map(|c| ConflictRecord { rejected: c.rejected.0, hint: c.hint.into() }),
            received: m.received.0,
            promise_ms: m.promise.as_millis() as u32,
            fitness: FITNESSES.iter().take_while(|fitness| **fitness != m.fitness).count() as u32,
        }),
        raft::Message::Resign(raft::Resign { term, successor, ends_tenure }) => {
            Kind::Resign(ResignRecord { group, term: term.0, successor: *successor, ends_tenure: *ends_tenure })
        }
    }
}

/// Builds the message from its head and body. Returns `None` if it is malformed.
fn from_head(head: Head, mut body: Bytes) -> Option<PeerMessage> {
    if let Some(Kind::SnapshotPiece(SnapshotPieceRecord { group, index, piece, of })) = head.message {
        return Some(PeerMessage::SnapshotPiece { group: GroupId(group), index: Index(index), piece, of, bytes: body });
    }
    if let Some(Kind::Piece(PieceRecord { kind, number, topic, is_last })) = head.message {
        let fits = topic.len() <= TOPIC_BYTES_MAX && body.len() <= PIECE_BYTES_MAX;
        if !fits {
            return None;
        }
        let kind = piece_kinds(number).nth(kind as usize)?;
        return Some(PeerMessage::Piece(Piece { kind, topic, bytes: body, is_last }));
    }
    let mut runs = Vec::with_capacity(usize::from(!body.is_empty()));
    while !body.is_empty() {
        let run = Run::decode_from(&mut body).ok()?;
        // Only the check matters: a term beyond `COUNTER_MAX` makes the message malformed.
        term(run.term().0)?;
        runs.push(run);
    }
    let raft = |group: u64, message| Some(PeerMessage::Raft { group: GroupId(group), message });
    match head.message? {
        Kind::Hello(record) => Some(PeerMessage::Hello(Box::new(hello(*record)?))),
        Kind::Welcome(record) => Some(PeerMessage::Welcome(Box::new(hello(*record)?))),
        Kind::Refused(record) => Some(PeerMessage::Refused(Refusal {
            cluster_id: name(record.cluster_id)?,
            reason: reason(record.reason)?,
            outdated: record.outdated.map(Nonce),
        })),
        Kind::Bootstrap(record) => Some(PeerMessage::Bootstrap((*record).try_into().ok()?)),
        Kind::PreVote(m) => {
            raft(m.group, raft::Message::PreVote(raft::PreVote { term: term(m.term)?, last: log_id(m.last)? }))
        }
        Kind::RequestVote(m) => raft(
            m.group,
            raft::Message::RequestVote(raft::RequestVote {
                term: term(m.term)?,
                last: log_id(m.last)?,
                released: m.released,
            }),
        ),
        Kind::PreVoteResponse(m) => raft(
            m.group,
            raft::Message::PreVoteResponse(raft::PreVoteResponse {
                term: term(m.term)?,
                asked: term(m.asked)?,
                granted: m.granted,
            }),
        ),
        Kind::RequestVoteResponse(m) => raft(
            m.group,
            raft::Message::RequestVoteResponse(raft::RequestVoteResponse { term: term(m.term)?, granted: m.granted }),
        ),
        Kind::AppendEntries(m) => raft(
            m.group,
            raft::Message::AppendEntries(AppendEntries {
                term: term(m.term)?,
                prev: log_id(m.prev)?,
                prev_chain: m.prev_chain,
                leader_commit: Index(m.leader_commit),
                round: m.round,
                runs,
            }),
        ),
        Kind::AppendEntriesResponse(m) => raft(
            m.group,
            raft::Message::AppendEntriesResponse(AppendEntriesResponse {
                term: term(m.term)?,
                round: m.round,
                match_index: Index(m.match_index),
                received: Index(m.received),
                promise: Duration::from_millis(m.promise_ms.into()),
                fitness: *FITNESSES.get(m.fitness as usize)?,
                conflict: match m.conflict {
                    Some(c) => Some(Conflict { rejected: Index(c.rejected), hint: log_id(c.hint)? }),
                    None => None,
                },
            }),
        ),
        Kind::Resign(m) => {
            let ResignRecord { group, successor, ends_tenure, .. } = m;
            raft(group, raft::Message::Resign(raft::Resign { term: term(m.term)?, successor, ends_tenure }))
        }
        // A `Forward` carries exactly one run.
        Kind::Forward(m) => match <[Run; 1]>::try_from(runs) {
            Ok([run]) => {
                Some(PeerMessage::Forward(Forward { run, number: m.number, answered_below: m.answered_below }))
            }
            Err(_) => None,
        },
        Kind::ForwardResponse(m) => Some(PeerMessage::ForwardResponse(ForwardResponse {
            group: GroupId(m.group),
            number: m.number,
            kind: u8::try_from(m.kind).ok().and_then(RunKind::from_u8)?,
            outcome: *FORWARD_OUTCOMES.get((m.outcome as usize).checked_sub(1)?)?,
        })),
        Kind::ReadIndex(m) => {
            let question = Question { id: m.id, by_lease: m.by_lease, term: Term(m.term) };
            Some(PeerMessage::ReadIndex { group: GroupId(m.group), question })
        }
        Kind::ReadIndexResponse(m) => {
            Some(PeerMessage::ReadIndexResponse { group: GroupId(m.group), id: m.id, index: m.index.map(Index) })
        }
        Kind::SnapshotOffer(m) => {
            Some(PeerMessage::SnapshotOffer { group: GroupId(m.group), baseline: Baseline::decode(&m.baseline)? })
        }
        Kind::SnapshotRequest(m) => {
            Some(PeerMessage::SnapshotRequest { group: GroupId(m.group), index: Index(m.index), piece: m.piece })
        }
        Kind::Change(m) => Some(PeerMessage::Change { group: GroupId(m.group), change: change(&m)? }),
        Kind::ChangeRefused(m) => Some(PeerMessage::ChangeRefused {
            group: GroupId(m.group),
            change: change(&m)?,
            reason: reason(m.reason)?,
            may_pass: m.may_pass,
        }),
        Kind::Receipt(bytes) => Some(PeerMessage::Receipt(bytes)),
        Kind::Report(record) => record.report().map(PeerMessage::Report),
        Kind::Echo(sent) => Some(PeerMessage::Echo(Instant::from_micros(sent))),
        Kind::EchoResponse(record) => record.message(),
        // Their bodies are no lists of runs, so they were decoded above.
        Kind::SnapshotPiece(_) | Kind::Piece(_) => None,
    }
}

fn hello_record(hello: &Hello) -> HelloRecord {
    HelloRecord {
        cluster_id: hello.cluster_id.clone(),
        uuid: hello.uuid.map(|uuid| uuid.to_bytes().to_vec()).unwrap_or_default(),
        from: hello.from.to_bytes().to_vec(),
        to: hello.to.map(|to| to.to_bytes().to_vec()).unwrap_or_default(),
        name: hello.name.clone(),
        address: hello.address.to_string(),
        generation: hello.generation.0,
        nonce: hello.nonce.0,
        last: hello.last.into(),
        http: hello.meta.http.clone(),
        consensus: hello.meta.consensus,
        tags: hello.meta.tags.as_text().to_owned(),
        bootstrap: hello.bootstrap.as_ref().map(Into::into),
        format_max: hello.format_max,
        protocol: hello.protocol,
    }
}

fn hello(record: HelloRecord) -> Option<Hello> {
    let address: SocketAddr = record.address.parse().ok()?;
    if address.port() == 0 || address.ip().is_unspecified() || address.ip().is_multicast() {
        return None;
    }
    Some(Hello {
        cluster_id: name(record.cluster_id)?,
        uuid: optional(&record.uuid)?.map(ClusterUuid::from_bytes),
        from: NodeId::from_bytes(record.from.try_into().ok()?),
        to: optional(&record.to)?.map(NodeId::from_bytes),
        name: name(record.name)?,
        address,
        generation: Generation(record.generation).checked()?,
        nonce: Nonce(record.nonce),
        last: log_id(record.last)?,
        meta: Meta {
            http: match record.http {
                Some(http) => Some(plain(http, HTTP_BYTES_MAX)?),
                None => None,
            },
            consensus: record.consensus,
            tags: Tags::from_text(record.tags)?,
        },
        bootstrap: record.bootstrap.map(TryInto::try_into).transpose().ok()?,
        format_max: record.format_max,
        protocol: record.protocol,
    })
}

fn name(text: String) -> Option<String> {
    plain(text, NAME_BYTES_MAX)
}

/// A peer's texts appear in logs and in answers to people, so they are checked like texts from gossip.
fn plain(text: String, bytes_max: usize) -> Option<String> {
    is_plain(&text, bytes_max).then_some(text)
}

/// A reason quotes names, so it may contain characters that `plain` refuses.
fn reason(text: String) -> Option<String> {
    (text.len() <= 1_024 && !text.chars().any(char::is_control)).then_some(text)
}

/// Decodes 16 bytes, or an empty field as `None`. Anything else is malformed.
fn optional(bytes: &[u8]) -> Option<Option<[u8; 16]>> {
    if bytes.is_empty() { Some(None) } else { bytes.try_into().ok().map(Some) }
}

fn term(term: u64) -> Option<Term> {
    (term <= COUNTER_MAX).then_some(Term(term))
}

fn log_id(record: LogIdRecord) -> Option<LogId> {
    Some(LogId::new(term(record.term)?, Index(record.index)))
}

impl From<LogId> for LogIdRecord {
    fn from(id: LogId) -> Self {
        LogIdRecord { term: id.term.0, index: id.index.0 }
    }
}

impl Generation {
    fn checked(self) -> Option<Self> {
        (self.0 <= COUNTER_MAX).then_some(self)
    }
}
