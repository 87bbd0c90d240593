//! Our codecs and message formats pass all contract tests. Each of these tests fails for a codec with a flaw.

use std::collections::{BTreeMap, HashMap};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use slimcluster::contract::codec;
use slimcluster::{Codec, CodecError, Index, NodeId, Term};
use slimcluster_core::machine::{Json, MessagePack};
use slimcluster_core::raft::{self, AppendEntries, AppendEntriesResponse, Conflict, RequestVote};
use slimcluster_core::swim::{Body, Incarnation, Key, MemberState, Message, Meta, Record, Seq, Update};
use slimcluster_core::wire::message::{Forward, PeerMessage, Refusal};
use slimcluster_core::wire::{self, Assembler, Envelope, cluster_tag};
use slimcluster_core::{
    Block, Generation, GroupId, LogId, LogTime, MachineId, Run, RunHeader, RunKind, SessionId, WallTime,
};

use super::assert_all_fail;

/// Creates a module with all tests for each codec.
macro_rules! all_tests {
    ($($name:ident: $codec:expr, $samples:expr;)*) => {
        $(mod $name {
            use super::*;

            #[cfg(unix)]
            slimcluster::contract::codec_tests!($codec, $samples, peak_bytes: peak_bytes);
            #[cfg(not(unix))]
            slimcluster::contract::codec_tests!($codec, $samples);
        })*
    };
}

all_tests! {
    message_pack: BuiltIn(MessagePack), commands();
    json: BuiltIn(Json), commands();
    links_protobuf: Links(wire::Codec::Protobuf, Checksums::AsTheyCome), peer_messages();
    links_protobuf_with_checksums: Links(wire::Codec::Protobuf, Checksums::Fixed), peer_messages();
    links_json: Links(wire::Codec::Json, Checksums::AsTheyCome), peer_messages();
    links_json_with_checksums: Links(wire::Codec::Json, Checksums::Fixed), peer_messages();
    datagrams_protobuf: Datagrams(wire::Codec::Protobuf, Checksums::AsTheyCome), datagrams();
    datagrams_protobuf_with_checksums: Datagrams(wire::Codec::Protobuf, Checksums::Fixed), datagrams();
    datagrams_json: Datagrams(wire::Codec::Json, Checksums::AsTheyCome), datagrams();
    datagrams_json_with_checksums: Datagrams(wire::Codec::Json, Checksums::Fixed), datagrams();
}

#[test]
fn our_codecs_read_earlier_bytes_and_refuse_later_ones() {
    codec::earlier_bytes_are_read(&MessagePack, b"\x81\xa3Add\x2a", Command::Add(42));
    codec::later_bytes_are_refused::<Command>(&MessagePack, b"\x81\xa8Multiply\x02");
    codec::earlier_bytes_are_read(&Json, br#"{"Add":42}"#, Command::Add(42));
    codec::later_bytes_are_refused::<Command>(&Json, br#"{"Multiply":2}"#);
}

/// A codec of the library, with an id that is not reserved.
struct BuiltIn<K>(K);

impl<C, K: Codec<C>> Codec<C> for BuiltIn<K> {
    fn id(&self) -> u8 {
        128
    }

    fn encode(&self, command: &C) -> Result<Bytes, CodecError> {
        self.0.encode(command)
    }

    fn decode(&self, bytes: &[u8]) -> Result<C, CodecError> {
        self.0.decode(bytes)
    }
}

/// Commands with many kinds of values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Command {
    Reset,
    Add(i64),
    Rename { from: String, to: Option<String> },
    Import(BTreeMap<String, Vec<u64>>),
    Nested(Vec<Vec<Command>>),
    Blob(Vec<u8>, f64, [u16; 3], char, u128),
}

fn commands() -> Vec<Command> {
    let import = (0..20).map(|n| (format!("key {n}"), vec![u64::MAX, n, 0])).collect();
    vec![
        Command::Reset,
        Command::Add(i64::MIN),
        Command::Rename { from: "\"quoted\" \u{1f980}".to_owned(), to: None },
        Command::Import(import),
        Command::Nested(vec![vec![], vec![Command::Reset, Command::Add(5)]]),
        Command::Blob(vec![0, 255, 7], -0.1, [1, 2, 65_535], '\u{10ffff}', u128::MAX),
        Command::Blob(vec![9; 3000], 0.0, [0; 3], 'x', 0),
    ]
}

#[cfg(unix)]
fn peak_bytes(work: &mut dyn FnMut()) -> u64 {
    allocation_counter::measure(work).bytes_max
}

/// Whether garbage gets correct checksums. Otherwise it is refused before it reaches the decoders.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Checksums {
    AsTheyCome,
    Fixed,
}

/// Corrects the checksum at `at`.
fn mend(bytes: &mut [u8], at: usize) {
    if bytes.len() >= at + 4 {
        let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes[..at]), &bytes[at + 4..]);
        bytes[at..at + 4].copy_from_slice(&crc.to_le_bytes());
    }
}

/// The messages on links, as a codec: all frames of a message, each after its length.
struct Links(wire::Codec, Checksums);

impl Codec<PeerMessage> for Links {
    fn id(&self) -> u8 {
        200
    }

    fn encode(&self, message: &PeerMessage) -> Result<Bytes, CodecError> {
        let mut bytes = BytesMut::new();
        for frame in wire::encode_peer_message(self.0, message) {
            bytes.put_u32_le(frame.len() as u32);
            bytes.put_slice(&frame);
        }
        Ok(bytes.freeze())
    }

    fn decode(&self, bytes: &[u8]) -> Result<PeerMessage, CodecError> {
        let refused = |error: &dyn ToString| CodecError(error.to_string());
        let (mut rest, mut assembler) = (Bytes::copy_from_slice(bytes), Assembler::default());
        while rest.len() >= 4 {
            let length = rest.get_u32_le() as usize;
            if length > rest.len() {
                break;
            }
            let mut frame = BytesMut::from(rest.split_to(length));
            if self.1 == Checksums::Fixed {
                mend(&mut frame, 4);
            }
            let message = assembler.push(&frame.freeze()).map_err(|error| refused(&error))?;
            if let Some(message) = message {
                let decoded = wire::decode_peer_message(message).map_err(|error| refused(&error))?;
                return if rest.is_empty() { Ok(decoded) } else { Err(refused(&"more than one message")) };
            }
        }
        Err(refused(&"a message is cut short"))
    }
}

fn run(commands: &[&[u8]]) -> Run {
    let header = RunHeader {
        group: GroupId::DEFAULT,
        kind: RunKind::Command,
        codec: 1,
        command_version: 1,
        term: Term(3),
        first: Index(8),
        machine: MachineId(2),
        log_time: LogTime(500),
        wall_time: WallTime(1_700_000_000_000_000),
        chain: 77,
    };
    let count = commands.len() as u32;
    let block = Block { session: SessionId(5), first_number: 10, count, acked_below: 9 };
    Run::commands(header, vec![block], commands.iter().copied()).unwrap()
}

fn peer_messages() -> Vec<PeerMessage> {
    let raft = |message| PeerMessage::Raft { group: GroupId::DEFAULT, message };
    let (term, last) = (Term(3), LogId::new(Term(3), Index(7)));
    let append = |runs| AppendEntries { term, prev: last, prev_chain: 77, leader_commit: Index(6), round: 12, runs };
    let conflict = Some(Conflict { rejected: Index(9), hint: last });
    let response = AppendEntriesResponse {
        term,
        round: 12,
        match_index: Index(7),
        received: Index(7),
        conflict,
        ..Default::default()
    };
    let run = run(&[b"add", b"", &[5; 70_000]]);
    vec![
        PeerMessage::Refused(Refusal {
            cluster_id: "shop".to_owned(),
            reason: "another cluster".to_owned(),
            outdated: None,
        }),
        raft(raft::Message::RequestVote(RequestVote { term, last, released: true })),
        raft(raft::Message::AppendEntries(append(Vec::new()))),
        raft(raft::Message::AppendEntries(append(vec![run.clone()]))),
        raft(raft::Message::AppendEntriesResponse(response)),
        PeerMessage::Forward(Forward { run, number: 4, answered_below: 3 }),
        PeerMessage::ReadIndexResponse { group: GroupId::DEFAULT, id: 1 << 40, index: Some(Index(7)) },
    ]
}

/// The datagrams of SWIM, as a codec.
struct Datagrams(wire::Codec, Checksums);

impl Codec<Message> for Datagrams {
    fn id(&self) -> u8 {
        201
    }

    fn encode(&self, message: &Message) -> Result<Bytes, CodecError> {
        let envelope = Envelope { cluster_tag: cluster_tag("shop"), sender: NodeId(7), generation: Generation(3) };
        Ok(wire::encode_datagram(self.0, &envelope, message, 0))
    }

    fn decode(&self, bytes: &[u8]) -> Result<Message, CodecError> {
        let mut datagram = bytes.to_vec();
        if self.1 == Checksums::Fixed {
            mend(&mut datagram, 40);
        }
        let decoded = wire::decode_datagram(cluster_tag("shop"), &datagram.into());
        decoded.map(|(_, message)| message).map_err(|reason| CodecError(reason.to_string()))
    }
}

fn datagrams() -> Vec<Message> {
    let record = Record {
        generation: Generation(4),
        version: 2,
        name: "n1".to_owned(),
        address: "[::1]:60001".parse().unwrap(),
        meta: Meta { http: Some("127.0.0.1:8080".to_owned()), consensus: true, ..Meta::default() },
        restarting: None,
        cluster: None,
    };
    let key = Key::alive(Generation(4), Incarnation(1));
    let age = std::time::Duration::ZERO;
    let alive = Update { id: NodeId(1), key, record: Some(record), age };
    let dead = Update { id: NodeId(2), key: key.seen_as(MemberState::Dead), record: None, age };
    let (seq, updates) = (Seq(u64::MAX), vec![alive, dead]);
    let observed = "10.0.0.9:4000".parse().unwrap();
    let bodies = [
        (Body::Ping { seq, target: Some((NodeId(1), Generation(4))) }, updates.clone()),
        (Body::Ack { seq: Seq(0) }, Vec::new()),
        (Body::PingReq { seq, target: NodeId(u128::MAX) }, Vec::new()),
        (Body::SyncResponse { seq, next: None, observed }, updates),
    ];
    bodies.into_iter().map(|(body, updates)| Message { body, updates }).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    ForgetsNames,
    CountsItsCalls,
    NeedsItsOwnTable,
    BuiltInId,
    PanicsOnGarbage,
    ReadsWhatItCannotWrite,
    #[cfg_attr(not(unix), expect(dead_code, reason = "only Unix counts allocations"))]
    BelievesLengths,
    NewForm,
    TakesTheUnknownForAReset,
}

struct Flawed {
    flaw: Flaw,
    calls: AtomicU32,
    table: Mutex<HashMap<u32, Command>>,
}

impl Codec<Command> for Flawed {
    fn id(&self) -> u8 {
        if self.flaw == Flaw::BuiltInId { 1 } else { 128 }
    }

    fn encode(&self, command: &Command) -> Result<Bytes, CodecError> {
        match (self.flaw, command) {
            (Flaw::ForgetsNames, Command::Rename { from, .. }) => {
                MessagePack.encode(&Command::Rename { from: from.clone(), to: Some("somebody".to_owned()) })
            }
            (Flaw::CountsItsCalls, _) => {
                let mut bytes = vec![self.calls.fetch_add(1, Ordering::Relaxed) as u8];
                bytes.extend_from_slice(&MessagePack.encode(command)?);
                Ok(bytes.into())
            }
            (Flaw::NeedsItsOwnTable, _) => {
                let mut table = self.table.lock().unwrap();
                let known = table.iter().find(|(_, other)| *other == command).map(|(number, _)| *number);
                let number = known.unwrap_or(table.len() as u32);
                table.insert(number, command.clone());
                Ok(Bytes::copy_from_slice(&number.to_le_bytes()))
            }
            (Flaw::ReadsWhatItCannotWrite, Command::Add(n)) if *n != i64::MIN => {
                Err(CodecError("no other number can be written".to_owned()))
            }
            _ => MessagePack.encode(command),
        }
    }

    fn decode(&self, bytes: &[u8]) -> Result<Command, CodecError> {
        match self.flaw {
            Flaw::CountsItsCalls => MessagePack.decode(bytes.get(1..).unwrap_or_default()),
            Flaw::NeedsItsOwnTable => {
                let number =
                    bytes.try_into().map(u32::from_le_bytes).map_err(|_| CodecError("no number".to_owned()))?;
                self.table.lock().unwrap().get(&number).cloned().ok_or_else(|| CodecError("not known".to_owned()))
            }
            Flaw::PanicsOnGarbage => Ok(MessagePack.decode(bytes).unwrap()),
            Flaw::BelievesLengths => {
                let length = bytes.first_chunk::<4>().map_or(0, |length| u32::from_le_bytes(*length) >> 3);
                drop(Vec::<u8>::with_capacity(length as usize));
                MessagePack.decode(bytes)
            }
            Flaw::NewForm => MessagePack.decode(bytes.strip_prefix(b"2").unwrap_or_default()),
            Flaw::TakesTheUnknownForAReset => Ok(MessagePack.decode(bytes).unwrap_or(Command::Reset)),
            _ => MessagePack.decode(bytes),
        }
    }
}

impl Flawed {
    fn new(flaw: Flaw) -> Self {
        Flawed { flaw, calls: AtomicU32::new(0), table: Mutex::default() }
    }
}

#[test]
fn each_promise_fails_for_a_flawed_codec() {
    use Flaw::*;
    assert_all_fail::<Flaw, fn(&Flawed, &[Command])>(
        &[
            (ForgetsNames, codec::a_command_survives),
            (CountsItsCalls, codec::equal_commands_have_equal_bytes),
            (NeedsItsOwnTable, |flawed, samples| {
                codec::a_codec_has_no_state(flawed, &Flawed::new(NeedsItsOwnTable), samples);
            }),
            (BuiltInId, codec::the_id_is_not_reserved),
            (PanicsOnGarbage, codec::garbage_never_panics),
            (ReadsWhatItCannotWrite, codec::a_decoded_command_can_be_encoded),
            #[cfg(unix)]
            (BelievesLengths, |flawed, samples| codec::garbage_costs_little_memory(flawed, samples, peak_bytes)),
            (NewForm, |flawed, _| codec::earlier_bytes_are_read(flawed, b"\x81\xa3Add\x2a", Command::Add(42))),
            (TakesTheUnknownForAReset, |flawed, _| codec::later_bytes_are_refused(flawed, b"\x81\xa8Multiply\x02")),
        ],
        |flaw, promise| promise(&Flawed::new(flaw), &commands()),
    );
}

#[test]
#[should_panic = "was decoded and encoded again"]
fn a_command_with_a_randomly_seeded_map_has_other_bytes_each_time() {
    let command: HashMap<String, u32> = (0..50).map(|n| (n.to_string(), n)).collect();
    codec::equal_commands_have_equal_bytes(&MessagePack, &[command]);
}
