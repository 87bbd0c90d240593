//! Every message on a link, in both encodings: pinned bytes, round trips, and values out of bounds.
//!
//! `UPDATE_GOLDEN=1 cargo test -p slimcluster-core` rewrites the pinned bytes.

use std::time::Duration;

use crate::samples::{assert_pinned, hex};
use bytes::Bytes;
use slimcluster_core::bootstrap;
use slimcluster_core::health::{Cause, Causes};
use slimcluster_core::io::Meta;
use slimcluster_core::log::configuration::{Configuration, ConfiguredNode, Standing};
use slimcluster_core::log::storage::Baseline;
use slimcluster_core::raft;
use slimcluster_core::wire::message::Unanswered;
use slimcluster_core::wire::message::{
    Change, Findings, Forward, ForwardOutcome, ForwardResponse, Hello, Hindrance, Kind, Pace, PeerMessage, Piece,
    Question, Refusal, Report,
};
use slimcluster_core::wire::{Assembler, Codec, decode_peer_message, encode_peer_message};
use slimcluster_core::{
    Block, ClusterUuid, Durability, Generation, GroupId, Index, Instant, LogId, LogTime, MachineId, NodeId, Nonce, Run,
    RunHeader, RunKind, SessionId, Term, WallTime,
};

const GROUP: GroupId = GroupId::DEFAULT;

fn run() -> Run {
    let header = RunHeader {
        group: GROUP,
        kind: RunKind::Command,
        codec: 1,
        command_version: 1,
        term: Term(3),
        first: Index(8),
        machine: MachineId(2),
        log_time: LogTime(500),
        wall_time: WallTime(1_700_000_000_000_000),
        chain: 0x1122_3344_5566_7788,
    };
    let blocks = vec![Block { session: SessionId(5), first_number: 10, count: 2, acked_below: 9 }];
    Run::commands(header, blocks, [&b"add"[..], b"reset"]).expect("two commands in a block of two")
}

fn hello() -> Hello {
    Hello {
        cluster_id: "sample".to_owned(),
        uuid: Some(ClusterUuid(0xc1)),
        from: NodeId(0xa1),
        to: Some(NodeId(0xa2)),
        name: "n1".to_owned(),
        address: "127.0.0.1:60001".parse().expect("an address"),
        generation: Generation(4),
        nonce: Nonce(77),
        last: LogId::new(Term(3), Index(9)),
        format_max: None,
        protocol: 0,
        meta: Meta { http: Some("127.0.0.1:8081".to_owned()), consensus: true, ..Meta::default() },
        bootstrap: Some(bootstrap::Hello {
            name: "n1".to_owned(),
            node_count: 3,
            may_vote: true,
            is_leaving: false,
            durability: Durability::Fsync,
            placement: None,
            revision: 2,
            claim: bootstrap::Claim::Formed {
                uuid: ClusterUuid(0xc1),
                members: vec![NodeId(0xa1), NodeId(0xa2)],
                is_final: true,
            },
        }),
    }
}

fn messages() -> Vec<(&'static str, PeerMessage)> {
    let raft = |message| PeerMessage::Raft { group: GROUP, message };
    let last = LogId::new(Term(2), Index(7));
    vec![
        ("hello", PeerMessage::Hello(Box::new(hello()))),
        (
            "hello with a format",
            PeerMessage::Hello(Box::new(Hello { format_max: Some(2), bootstrap: None, ..hello() })),
        ),
        ("welcome", PeerMessage::Welcome(Box::new(Hello { uuid: None, to: None, bootstrap: None, ..hello() }))),
        (
            "refused",
            PeerMessage::Refused(Refusal { cluster_id: "other".to_owned(), reason: "no".to_owned(), outdated: None }),
        ),
        (
            "bootstrap promises",
            PeerMessage::Bootstrap(bootstrap::Message::Promises {
                uuid: ClusterUuid(0xc1),
                promised: vec![NodeId(0xa1), NodeId(0xa2)],
            }),
        ),
        ("bootstrap invitation", PeerMessage::Bootstrap(bootstrap::Message::Invitation(baseline().configuration))),
        ("pre-vote", raft(raft::Message::PreVote(raft::PreVote { term: Term(3), last }))),
        (
            "pre-vote response",
            raft(raft::Message::PreVoteResponse(raft::PreVoteResponse {
                term: Term(3),
                asked: Term(2),
                granted: true,
            })),
        ),
        ("request vote", raft(raft::Message::RequestVote(raft::RequestVote { term: Term(3), last, released: true }))),
        (
            "request vote response",
            raft(raft::Message::RequestVoteResponse(raft::RequestVoteResponse { term: Term(3), granted: false })),
        ),
        (
            "append entries",
            raft(raft::Message::AppendEntries(raft::AppendEntries {
                term: Term(3),
                prev: last,
                prev_chain: 0x1122_3344_5566_7788,
                leader_commit: Index(6),
                round: 12,
                runs: vec![run()],
            })),
        ),
        (
            "append entries response",
            raft(raft::Message::AppendEntriesResponse(raft::AppendEntriesResponse {
                term: Term(3),
                round: 12,
                match_index: Index(5),
                received: Index(6),
                conflict: Some(raft::Conflict { rejected: Index(7), hint: LogId::new(Term(1), Index(6)) }),
                ..Default::default()
            })),
        ),
        ("resign", raft(raft::Message::Resign(raft::Resign { term: Term(3), successor: true, ends_tenure: false }))),
        ("forward", PeerMessage::Forward(Forward { run: run(), number: 6, answered_below: 5 })),
        (
            "forward response",
            PeerMessage::ForwardResponse(ForwardResponse {
                group: GROUP,
                number: 6,
                kind: RunKind::Command,
                outcome: ForwardOutcome::Overloaded,
            }),
        ),
        (
            "read index",
            PeerMessage::ReadIndex { group: GROUP, question: Question { id: 9, by_lease: false, term: Term(0) } },
        ),
        (
            "read index with a term",
            PeerMessage::ReadIndex { group: GROUP, question: Question { id: 9, by_lease: false, term: Term(3) } },
        ),
        ("read index response", PeerMessage::ReadIndexResponse { group: GROUP, id: 9, index: Some(Index(8)) }),
        ("snapshot offer", PeerMessage::SnapshotOffer { group: GROUP, baseline: baseline() }),
        ("snapshot request", PeerMessage::SnapshotRequest { group: GROUP, index: Index(7), piece: 3 }),
        (
            "snapshot piece",
            PeerMessage::SnapshotPiece {
                group: GROUP,
                index: Index(7),
                piece: 3,
                of: 5,
                bytes: Bytes::from_static(b"state"),
            },
        ),
        ("gap", piece(Kind::Gap)),
        ("message", piece(Kind::Plain)),
        ("request", piece(Kind::Request(7))),
        ("answer", piece(Kind::Answer(7, None))),
        ("no answer", piece(Kind::Answer(7, Some(Unanswered::TooLarge)))),
        ("receipt", PeerMessage::Receipt(70_000)),
        ("echo", PeerMessage::Echo(Instant::from_micros(70_000))),
        (
            "echo_response",
            PeerMessage::EchoResponse(
                Instant::from_micros(70_000),
                Pace {
                    disk: Duration::from_millis(1),
                    last_write: Duration::from_millis(2),
                    lateness: Duration::from_millis(3),
                    to_quorum: Duration::from_millis(4),
                    to_leader: Duration::from_millis(5),
                    is_slow: true,
                    has_yielded: true,
                    ..Pace::default()
                },
                None,
            ),
        ),
        (
            "echo_response with a date",
            PeerMessage::EchoResponse(
                Instant::ZERO,
                Pace { date: Some(WallTime(1_800_000_000_000_000)), has_wrong_date: true, ..Pace::default() },
                None,
            ),
        ),
        (
            "echo_response with the applied entry",
            PeerMessage::EchoResponse(Instant::ZERO, Pace { applied: Some(Index(70_000)), ..Pace::default() }, None),
        ),
        ("keep voters", PeerMessage::Change { group: GROUP, change: Change::KeepVoters(0) }),
        ("remove", PeerMessage::Change { group: GROUP, change: Change::Remove(NodeId(0xa2)) }),
        ("do without", PeerMessage::Change { group: GROUP, change: Change::DoWithout(NodeId(0xa2)) }),
        (
            "change refused",
            PeerMessage::ChangeRefused {
                group: GROUP,
                change: Change::Replace(NodeId(0xa2)),
                reason: "no other node can take the place of \"n2\"".to_owned(),
                may_pass: true,
            },
        ),
        ("hello with a protocol", PeerMessage::Hello(Box::new(Hello { protocol: 1, bootstrap: None, ..hello() }))),
        ("voters", PeerMessage::Change { group: GROUP, change: Change::Voters(vec![NodeId(0xa1), NodeId(0xa2)]) }),
        (
            "report",
            PeerMessage::Report(Report {
                group: GROUP,
                term: Term(3),
                leads_for: Duration::from_secs(61),
                hindered: vec![(NodeId(0xa2), Hindrance::Behind)],
                critical_zones: None,
                unlinked: Vec::new(),
                tolerates: None,
            }),
        ),
        ("report without critical zones", report_of(&[])),
        ("report with critical zones", report_of(&["a", "b"])),
        ("hello with a placement", placed_in("a")),
        ("echo_response with findings", unable_to_reach(1)),
        (
            "report with a missing link",
            PeerMessage::Report(Report {
                unlinked: vec![[NodeId(0xa1), NodeId(0xa2)]],
                tolerates: Some(0),
                ..empty_report()
            }),
        ),
    ]
}

fn report_of(zones: &[&str]) -> PeerMessage {
    let critical_zones = Some(zones.iter().map(|zone| (*zone).to_owned()).collect());
    PeerMessage::Report(Report { critical_zones, ..empty_report() })
}

fn empty_report() -> Report {
    let (leads_for, hindered) = (Duration::ZERO, Vec::new());
    Report {
        group: GROUP,
        term: Term(3),
        leads_for,
        hindered,
        critical_zones: None,
        unlinked: Vec::new(),
        tolerates: None,
    }
}

fn unable_to_reach(nodes: usize) -> PeerMessage {
    let causes = Causes::from_iter([Cause::Withdrawn, Cause::MemoryFull]);
    let findings = Findings { causes, nodes_digest: 9, unreached: vec![NodeId(0xa2); nodes] };
    PeerMessage::EchoResponse(Instant::ZERO, Pace::default(), Some(findings))
}

fn placed_in(zone: &str) -> PeerMessage {
    let placement = Some(bootstrap::Placement { zone: Some(zone.to_owned()), returns: false });
    PeerMessage::Bootstrap(bootstrap::Message::Hello(bootstrap::Hello { placement, ..hello().bootstrap.unwrap() }))
}

fn piece(kind: Kind) -> PeerMessage {
    PeerMessage::Piece(Piece { kind, topic: "cache".to_owned(), bytes: Bytes::from_static(b"key"), is_last: true })
}

fn baseline() -> Baseline {
    let node = ConfiguredNode {
        id: NodeId(0xa1),
        name: "n1".to_owned(),
        durability: Durability::Fsync,
        standing: Standing::Voter,
    };
    let configuration = Configuration::new(vec![node]).unwrap();
    Baseline { last: LogId::new(Term(2), Index(7)), chain: 8, log_time: LogTime(9), configuration }
}

fn decode(frames: &[Bytes]) -> Option<PeerMessage> {
    let mut assembler = Assembler::default();
    let mut assembled = None;
    for frame in frames {
        assembled = assembler.push(frame).ok()?;
    }
    decode_peer_message(assembled?).ok()
}

#[test]
fn every_message_has_its_golden_bytes_and_survives() {
    let mut text = String::new();
    for (name, message) in messages() {
        for codec in [Codec::Protobuf, Codec::Json] {
            let frames = encode_peer_message(codec, &message);
            assert_eq!(decode(&frames), Some(message.clone()), "{name} as {codec:?}");
            text += &format!("{name} | {codec:?} | {}\n", hex(&frames.concat()));
        }
    }
    assert_pinned("peer.txt", &text);
}

#[test]
fn counters_out_of_range_bad_addresses_and_control_characters_are_refused() {
    let term = raft::Message::Resign(raft::Resign { term: Term((1 << 48) + 1), successor: false, ends_tenure: false });
    let bad = [
        PeerMessage::Raft { group: GROUP, message: term },
        PeerMessage::Hello(Box::new(Hello { generation: Generation(u64::MAX), ..hello() })),
        PeerMessage::Hello(Box::new(Hello { name: "n".repeat(256), ..hello() })),
        // Control characters would reach the log output unchanged.
        PeerMessage::Hello(Box::new(Hello { name: "n\x1b[2J".to_owned(), ..hello() })),
        placed_in("a,b"),
        placed_in(""),
        report_of(&["a\n"]),
        report_of(&["a"; 200]),
        unable_to_reach(200),
        PeerMessage::Hello(Box::new(Hello { cluster_id: "a\nb".to_owned(), ..hello() })),
        PeerMessage::Refused(Refusal { cluster_id: "other".to_owned(), reason: "no\nyes".to_owned(), outdated: None }),
        PeerMessage::Hello(Box::new(Hello { address: "0.0.0.0:1".parse().expect("an address"), ..hello() })),
        PeerMessage::Hello(Box::new(Hello { address: "127.0.0.1:0".parse().expect("an address"), ..hello() })),
    ];
    for message in bad {
        for codec in [Codec::Protobuf, Codec::Json] {
            assert_eq!(decode(&encode_peer_message(codec, &message)), None, "{message:?}");
        }
    }
}
