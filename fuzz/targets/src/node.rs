//! A whole node with a valid store and no state machine. The fuzz input controls its peers, network and application.
//!
//! The node may refuse, drop, warn and stop with a reason. It must not panic, loop forever, or send unreadable data.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use slimcluster_core::base::types::StoreId;
use slimcluster_core::bootstrap;
use slimcluster_core::bootstrap::BootstrapOptions;
use slimcluster_core::coordination::LockRequest;
use slimcluster_core::io::{CommandBuffer, CommandKind, Input, LinkEnd, LinkId, Meta, Output, RequestId};
use slimcluster_core::log::configuration::{Configuration, ConfiguredNode, Standing};
use slimcluster_core::log::snapshots::MemorySnapshots;
use slimcluster_core::log::storage::{Baseline, Fetched, Identity, LogSummary, Phase, Recovered};
use slimcluster_core::machine::{Budget, CODEC_MESSAGE_PACK, Host};
use slimcluster_core::node::{ConsensusOptions, Membership, Node, NodeOptions, ProposalOptions};
use slimcluster_core::raft::{
    self, AppendEntries, AppendEntriesResponse, Conflict, PreVote, PreVoteResponse, RequestVote, RequestVoteResponse,
    Resign,
};
use slimcluster_core::wire::message::{
    Change, Forward, ForwardOutcome, ForwardResponse, Hello, Kind, PeerMessage, Piece, Question,
};
use slimcluster_core::wire::{
    Assembler, Codec, FRAME_BYTES_MAX, cluster_tag, decode_datagram, decode_peer_message, encode_peer_message,
};
use slimcluster_core::{
    Block, ClusterUuid, CommandId, Durability, Generation, GroupId, HardState, Index, Instant, LogId, LogTime,
    MachineId, NodeId, Nonce, Run, RunHeader, RunKind, SessionId, Term, WallTime, WriteSeq, swim,
};

use crate::draw::Draw;
use crate::gossip::CLUSTER_ID;
use crate::peer::{KINDS, head};
use crate::{allocations, seal};

const OWN: NodeId = NodeId(1);
/// The peers are the nodes 2 to 5. In a cluster of three, 2 and 3 are voters. All other peers are strangers.
const PEERS: u128 = 4;
const UUID: ClusterUuid = ClusterUuid(0xc1);
const EVENTS_MAX: usize = 200;
/// One event may cause this many outputs: a few for every link, waiting request and member.
const OUTPUTS_MAX: usize = 20_000;
/// The longest pause of the process, as if its machine had been suspended for a day.
const PAUSE_MAX: Duration = Duration::from_secs(24 * 3_600);
/// If more deadlines than this are due at the same moment, the node is stuck in a loop.
const TIMEOUTS_MAX: usize = 50;

/// Runs a node with the events that the input describes.
pub fn node(bytes: &[u8]) {
    // 64 MiB are enough for all queues and caches that the options allow, and for the test itself.
    allocations::within(64 << 20, "a node", || {
        let mut draw = Draw::new(bytes);
        let mut trial = Trial::new(draw.u8());
        trial.settle();
        for _ in 0..EVENTS_MAX {
            if draw.is_empty() || trial.stopped {
                break;
            }
            trial.happen(&mut draw);
            trial.settle();
        }
    });
}

struct Trial {
    node: Node,
    now: Instant,
    wall: WallTime,
    codec: Codec,
    host: Host,
    /// A summary of the log that the node has written.
    log: LogSummary,
    runs: Vec<Run>,
    last_write: WriteSeq,
    last_accepted: u64,
    /// The link on which each peer has introduced itself.
    inbound: BTreeMap<NodeId, LinkId>,
    dialled: Vec<LinkId>,
    /// One assembler per link. It joins the frames from the node into messages, as the peer would.
    assemblers: BTreeMap<LinkId, Assembler>,
    last_request: u64,
    stopped: bool,
}

impl Trial {
    fn new(kind: u8) -> Self {
        let peers = if kind & 2 == 0 { 3 } else { 1 };
        let nodes = (1..=peers).map(|id| ConfiguredNode {
            id: NodeId(id),
            name: format!("n{id}"),
            durability: Durability::Fsync,
            standing: Standing::Voter,
        });
        let founders = Configuration::new(nodes.collect()).expect("a sound configuration");
        let phase = if kind & 1 == 0 { Phase::Formed { uuid: UUID, founders } } else { Phase::Fresh };
        let log = phase.founding_log(GroupId::DEFAULT);
        let identity = Identity {
            node: OWN,
            store: StoreId(5),
            cluster_id: CLUSTER_ID.to_owned(),
            generation: Generation(1),
            phase,
            abandoned: Vec::new(),
        };
        let recovered = Recovered {
            identity,
            hard_state: HardState { term: Term(1), vote: None },
            log: log.clone(),
            tail: Vec::new(),
            snapshots: Vec::new(),
            damaged: Vec::new(),
            peers: Vec::new(),
        };
        let codec = if kind & 4 == 0 { Codec::Protobuf } else { Codec::Json };
        let consensus = ConsensusOptions {
            raft: raft::Options::lan(),
            bootstrap: BootstrapOptions::new("n1", peers as usize, Durability::Fsync),
            proposals: ProposalOptions::default(),
            replace_after: Duration::from_secs(60),
        };
        let options = NodeOptions {
            name: "n1".to_owned(),
            address: address_of(OWN),
            meta: Meta { http: None, consensus: true, ..Meta::default() },
            codec,
            nonce: Nonce(11),
            membership: if kind & 8 == 0 { Membership::Swim(swim::Options::lan()) } else { Membership::Static },
            announce: kind & 16 == 0,
            consensus: (kind & 32 == 0).then_some(consensus),
            strangers_max: 256,
            returns: true,
            restart_within: Duration::from_secs(60),
            zone: None,
        };
        let node = Node::new(options, recovered, 7, Instant::ZERO).expect("a sound store");
        Trial {
            node,
            now: Instant::ZERO,
            wall: WallTime(0),
            codec,
            host: Host::new(OWN, Generation(1), Arc::new(MemorySnapshots::default()), u64::MAX),
            log,
            runs: Vec::new(),
            last_write: WriteSeq(0),
            last_accepted: 0,
            inbound: BTreeMap::new(),
            dialled: Vec::new(),
            assemblers: BTreeMap::new(),
            last_request: 0,
            stopped: false,
        }
    }

    fn happen(&mut self, draw: &mut Draw<'_>) {
        match draw.u8() % 24 {
            0 => {
                self.now += Duration::from_micros(draw.edgy()).min(PAUSE_MAX);
                self.turn([]);
            }
            1 | 2 => self.wait(draw),
            3 | 4 => {
                let from = draw_address(draw);
                let bytes = seal::datagram(draw.piece(), cluster_tag(CLUSTER_ID)).unwrap_or_default().into();
                self.handle(Input::Datagram { from, bytes });
            }
            5 => {
                let from = draw_address(draw);
                let bytes = seal::datagram(draw.short_piece(), cluster_tag(CLUSTER_ID)).unwrap_or_default().into();
                self.handle(Input::Announcement { from, bytes });
            }
            6 | 7 => self.introduce(draw),
            8 => self.connect(draw),
            9 => {
                let link = self.link(draw);
                self.handle(Input::Disconnected {
                    link,
                    reason: "the input says so".to_owned(),
                    end: [LinkEnd::Failed, LinkEnd::Refused, LinkEnd::Failed, LinkEnd::Closed][link.0 as usize % 4],
                });
            }
            10 => {
                let (link, bytes) = (self.link(draw), Bytes::copy_from_slice(draw.piece()));
                self.handle(Input::Frame { link, bytes: seal::link_frame(&bytes).map_or(bytes, Bytes::from) });
            }
            11 => {
                // A message of any kind with arbitrary contents, in a valid frame.
                let (link, kind) = (self.link(draw), 1 + draw.below(KINDS.len()));
                let (record, body) = (draw.piece(), draw.short_piece());
                let head = head(kind, Codec::Protobuf, record);
                let head_bytes = (head.len() as u32).to_le_bytes();
                let message = [&[1, 1, 0, 3, 0, 0, 0, 0][..], &head_bytes, &head, body].concat();
                let bytes = seal::link_frame(&message).unwrap_or_default().into();
                self.handle(Input::Frame { link, bytes });
            }
            12 => self.handle(Input::Written(self.last_write)),
            13 => self.request(draw),
            14 => self.interfere(draw),
            15 | 16 => {
                let message = self.draw_raft(draw);
                self.hear(draw, &raft_message(message));
            }
            17 | 18 => {
                let message = self.entries(draw);
                self.hear(draw, &raft_message(message));
            }
            19 | 20 => {
                // A vote that the node waits for.
                let term = self.term();
                let message = match draw.u8() % 2 {
                    0 => raft::Message::PreVoteResponse(PreVoteResponse { term, asked: term, granted: true }),
                    _ => raft::Message::RequestVoteResponse(RequestVoteResponse { term, granted: true }),
                };
                self.hear(draw, &raft_message(message));
            }
            21 => {
                let message = self.draw_request(draw);
                self.hear(draw, &message);
            }
            22 => {
                let message = draw_bootstrap(draw);
                self.hear(draw, &PeerMessage::Bootstrap(message));
            }
            _ => {
                // A peer confirms everything that was written so far.
                let match_index = self.log.last().index;
                let response = AppendEntriesResponse {
                    term: self.term(),
                    round: draw.edgy(),
                    match_index,
                    received: match_index,
                    conflict: None,
                    ..Default::default()
                };
                self.hear(draw, &raft_message(raft::Message::AppendEntriesResponse(response)));
            }
        }
    }

    /// Moves the time to the next deadline. The node may need at most `TIMEOUTS_MAX` steps for all work that is due.
    fn wait(&mut self, draw: &mut Draw<'_>) {
        let late = Duration::from_micros(u64::from(draw.u8()));
        let Some(deadline) = self.node.poll_timeout() else { return };
        self.now = self.now.max(deadline) + late;
        for _ in 0..TIMEOUTS_MAX {
            self.turn([]);
            self.settle();
            if self.node.poll_timeout().is_none_or(|next| next > self.now) {
                return;
            }
        }
        panic!("{TIMEOUTS_MAX} deadlines at {:?}: the node runs in circles", self.now);
    }

    fn introduce(&mut self, draw: &mut Draw<'_>) {
        let peer = draw_peer(draw);
        self.last_accepted += 2;
        let link = LinkId(self.last_accepted);
        self.handle(Input::Accepted { link, from: address_of(peer) });
        let hello = PeerMessage::Hello(Box::new(self.hello(peer, draw)));
        self.receive(link, &hello);
        self.inbound.insert(peer, link);
    }

    /// A link that the node dialled is up, and a peer answers with Welcome.
    fn connect(&mut self, draw: &mut Draw<'_>) {
        let Some(&link) = self.dialled.get(draw.below(self.dialled.len())) else { return };
        self.handle(Input::Connected(link));
        let peer = draw_peer(draw);
        let welcome = PeerMessage::Welcome(Box::new(self.hello(peer, draw)));
        self.receive(link, &welcome);
    }

    fn request(&mut self, draw: &mut Draw<'_>) {
        self.last_request += 1;
        let request = RequestId(self.last_request);
        let input = match draw.u8() % 3 {
            0 => Input::Read { request, by_lease: false },
            1 => {
                let id = CommandId { session: SessionId(draw.edgy()), number: draw.edgy() };
                Input::Resubmit { request, id }
            }
            _ => {
                let kind = CommandKind { machine: MachineId(draw.edgy()), codec: CODEC_MESSAGE_PACK, version: 1 };
                let command = draw.short_piece();
                let mut batch = CommandBuffer::new(kind, command, 0);
                // The first byte says how often the command is repeated in its batch.
                (0..command.first().map_or(0, |byte| byte % 4)).for_each(|_| assert!(batch.push(kind, command)));
                Input::Submit { request, commands: batch.freeze() }
            }
        };
        self.handle(input);
    }

    /// Handles an input that comes from no peer, such as a full disk or a shutdown.
    fn interfere(&mut self, draw: &mut Draw<'_>) {
        let input = match draw.u8() % 12 {
            0 => Input::StorageFull(draw.bool().then(|| "full".to_owned())),
            1 => {
                self.wall = WallTime(draw.edgy());
                return;
            }
            2 if draw.bool() => Input::Release { waiter: draw.edgy() },
            2 => {
                let permits = draw.u8().into();
                let request =
                    LockRequest { lock: "x".to_owned(), permits, waits: draw.bool(), is_share: permits % 2 == 1 };
                Input::Acquire { waiter: draw.edgy(), request }
            }
            3 => Input::Discovered((0..draw.u8() % 8).map(|_| draw_address(draw)).collect()),
            4 => Input::Advertise(Meta { http: Some("n1:80".to_owned()), consensus: draw.bool(), ..Meta::default() }),
            5 => Input::StorageFailed("the input says so".to_owned()),
            6 => Input::Shutdown,
            7 => Input::Leave { request: RequestId(draw.edgy()) },
            8 => Input::Written(WriteSeq(draw.edgy())),
            9 => Input::Connected(LinkId(draw.edgy())),
            10 => Input::Accepted { link: LinkId(2 * (draw.edgy() >> 1)), from: draw_address(draw) },
            _ => Input::Fetched(Fetched { group: GroupId(draw.edgy()), first: Index(draw.edgy()), runs: Vec::new() }),
        };
        self.handle(input);
    }

    fn draw_raft(&self, draw: &mut Draw<'_>) -> raft::Message {
        // Half of the terms are the node's own or slightly higher. Random terms alone would hardly ever match.
        let term = if draw.u8() & 1 == 0 { Term(self.term().0 + draw.u8() as u64 % 3) } else { Term(draw.edgy()) };
        let id = |draw: &mut Draw<'_>| LogId::new(Term(draw.edgy()), Index(draw.edgy()));
        match draw.u8() % 7 {
            0 => raft::Message::PreVote(PreVote { term, last: id(draw) }),
            1 => raft::Message::PreVoteResponse(PreVoteResponse { term, asked: Term(draw.edgy()), granted: true }),
            2 => raft::Message::RequestVote(RequestVote { term, last: id(draw), released: draw.bool() }),
            3 => raft::Message::RequestVoteResponse(RequestVoteResponse { term, granted: draw.bool() }),
            4 => raft::Message::AppendEntries(AppendEntries {
                term,
                prev: id(draw),
                prev_chain: draw.edgy(),
                leader_commit: Index(draw.edgy()),
                round: draw.edgy(),
                runs: Vec::new(),
            }),
            5 => {
                let (round, match_index) = (draw.edgy(), Index(draw.edgy()));
                let received = Index(match_index.0.saturating_add(draw.u8().into()));
                let conflict = draw.bool().then(|| Conflict { rejected: Index(draw.edgy()), hint: id(draw) });
                let response =
                    AppendEntriesResponse { term, round, match_index, received, conflict, ..Default::default() };
                raft::Message::AppendEntriesResponse(response)
            }
            _ => raft::Message::Resign(Resign { term, successor: draw.bool(), ends_tenure: draw.bool() }),
        }
    }

    /// Entries that follow the node's log, or replace its end.
    fn entries(&self, draw: &mut Draw<'_>) -> raft::Message {
        let term = Term(self.term().0 + u64::from(draw.one_in(16)));
        let back = draw.u8() as usize % 4;
        let kept = self.runs.len().saturating_sub(if back == 3 { 1 } else { 0 });
        let (prev, chain) = match kept.checked_sub(1).and_then(|at| self.runs.get(at)) {
            Some(run) => (run.last_id(), run.chain_end()),
            None => (self.log.base(), self.log.baseline().chain),
        };
        let kinds = [RunKind::Noop, RunKind::Session, RunKind::Machine, RunKind::Configuration];
        let runs = match usize::from(draw.u8() % 8) {
            0 => Vec::new(),
            pick => vec![run_at(prev, chain, term, *kinds.get(pick - 1).unwrap_or(&RunKind::Command), draw)],
        };
        let leader_commit = Index(prev.index.0.saturating_sub(1) + u64::from(draw.u8() % 3));
        let round = draw.edgy();
        raft::Message::AppendEntries(AppendEntries { term, prev, prev_chain: chain, leader_commit, round, runs })
    }

    fn draw_request(&self, draw: &mut Draw<'_>) -> PeerMessage {
        let (group, term) = (GroupId::DEFAULT, self.term());
        let ahead = self.log.last().index.next();
        let drawn = draw.u8();
        match drawn % 8 {
            _ if drawn >= 240 => {
                let kind = [Kind::Gap, Kind::Plain, Kind::Request(1), Kind::Answer(1, None)][draw.below(4)];
                let bytes = draw.short_piece().to_vec().into();
                PeerMessage::Piece(Piece { kind, topic: "topic".to_owned(), bytes, is_last: draw.bool() })
            }
            4 => {
                let baseline = Baseline { last: LogId::new(term, ahead), ..self.log.baseline().clone() };
                PeerMessage::SnapshotOffer { group, baseline }
            }
            5 => PeerMessage::SnapshotRequest { group, index: Index(draw.edgy()), piece: draw.edgy() },
            6 => {
                let bytes = [&[0; 8], draw.short_piece()].concat().into();
                PeerMessage::SnapshotPiece { group, index: ahead, piece: 0, of: draw.edgy(), bytes }
            }
            7 => {
                let node = NodeId(u128::from(draw.u8() % 5));
                let changes = [
                    Change::KeepVoters(draw.u8().into()),
                    Change::Remove(node),
                    Change::Replace(node),
                    Change::Lead(node),
                    Change::DoWithout(node),
                    Change::Voters(vec![node]),
                ];
                let change = changes[draw.below(changes.len())].clone();
                if draw.bool() {
                    PeerMessage::Change { group, change }
                } else {
                    PeerMessage::ChangeRefused { group, change, reason: "no".to_owned(), may_pass: draw.bool() }
                }
            }
            0 => PeerMessage::ReadIndex { group, question: Question { id: draw.edgy(), by_lease: draw.bool(), term } },
            1 => PeerMessage::ReadIndexResponse { group, id: draw.edgy(), index: Some(Index(draw.edgy())) },
            2 => {
                use ForwardOutcome::{Appended, NotLeading, Overloaded};
                let outcome = [Appended, NotLeading, Overloaded][draw.below(3)];
                let kind = [RunKind::Command, RunKind::Session, RunKind::Machine][draw.below(3)];
                PeerMessage::ForwardResponse(ForwardResponse { group, number: draw.edgy(), kind, outcome })
            }
            _ => {
                let kind = [RunKind::Command, RunKind::Session, RunKind::Machine, RunKind::Noop][draw.below(4)];
                let run = run_at(LogId::ZERO, 0, term, kind, draw);
                PeerMessage::Forward(Forward { run, number: draw.edgy(), answered_below: draw.edgy() })
            }
        }
    }

    /// The node receives a message from a peer that has introduced itself.
    fn hear(&mut self, draw: &mut Draw<'_>, message: &PeerMessage) {
        let peers: Vec<LinkId> = self.inbound.values().copied().collect();
        match peers.get(draw.below(peers.len())) {
            Some(&link) => self.receive(link, message),
            // No peer has introduced itself yet, so introduce a peer instead.
            None => self.introduce(draw),
        }
    }

    fn receive(&mut self, link: LinkId, message: &PeerMessage) {
        for bytes in encode_peer_message(self.codec, message) {
            self.handle(Input::Frame { link, bytes });
        }
    }

    fn hello(&self, peer: NodeId, draw: &mut Draw<'_>) -> Hello {
        let oddity = draw.u8();
        let claim = match oddity % 8 {
            0..=2 => bootstrap::Claim::Formed { uuid: UUID, members: (1..=3).map(NodeId).collect(), is_final: true },
            3 => bootstrap::Claim::Fresh { sees: None },
            4 => bootstrap::Claim::Promised { uuid: ClusterUuid(u128::from(draw.u8())) },
            5 => bootstrap::Claim::JoinOnly { uuid: UUID, is_alone: draw.bool() },
            6 => bootstrap::Claim::Formed {
                uuid: ClusterUuid(draw.u8().into()),
                members: vec![peer, OWN],
                is_final: false,
            },
            _ => bootstrap::Claim::Fresh { sees: Some(ClusterUuid(u128::from(draw.u8()))) },
        };
        let is_fresh = matches!(claim, bootstrap::Claim::Fresh { .. });
        let bootstrap = bootstrap::Hello {
            name: format!("n{peer:?}"),
            may_vote: oddity & 8 == 0,
            is_leaving: oddity & 16 == 0,
            node_count: if oddity & 64 == 0 { 3 } else { draw.u8().into() },
            durability: Durability::Fsync,
            placement: Some(bootstrap::Placement { zone: Some(format!("z{}", oddity % 3)), returns: oddity & 1 == 0 }),
            revision: draw.edgy(),
            claim,
        };
        Hello {
            cluster_id: if oddity & 128 == 0 || oddity & 32 == 0 { CLUSTER_ID.to_owned() } else { "other".to_owned() },
            uuid: (!is_fresh).then_some(UUID),
            from: peer,
            to: None,
            name: format!("n{peer:?}"),
            address: address_of(peer),
            generation: Generation(draw.edgy() >> 16),
            nonce: Nonce(draw.edgy()),
            last: LogId::ZERO,
            format_max: peer.0.is_multiple_of(2).then_some(slimcluster_core::log::format::FORMAT_MAX),
            protocol: slimcluster_core::wire::message::PROTOCOL,
            meta: Meta { http: None, consensus: true, ..Meta::default() },
            bootstrap: Some(bootstrap),
        }
    }

    /// One of the existing links, or an unknown one.
    fn link(&self, draw: &mut Draw<'_>) -> LinkId {
        let links: Vec<LinkId> = self.inbound.values().chain(&self.dialled).copied().collect();
        links.get(draw.below(links.len() + 1)).copied().unwrap_or(LinkId(draw.edgy()))
    }

    fn term(&self) -> Term {
        self.node.status().term
    }

    fn handle(&mut self, input: Input) {
        self.turn([input]);
    }

    fn turn(&mut self, arrived: impl IntoIterator<Item = Input>) {
        self.node.begin_turn(self.now, self.wall);
        arrived.into_iter().for_each(|input| self.node.handle(input));
        self.node.end_turn();
    }

    /// Carries out the outputs of the node, and everything that follows from them.
    fn settle(&mut self) {
        for _ in 0..OUTPUTS_MAX {
            match self.node.poll_output() {
                Some(output) => self.carry_out(output),
                None => return,
            }
        }
        panic!("more than {OUTPUTS_MAX} outputs for one event");
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            // This node has no machine on disk.
            Output::Durable(index) => unreachable!("the node says that its log is durable up to {index}"),
            Output::Datagram { bytes, .. } => {
                assert!(bytes.len() <= 1_232, "a datagram of {} bytes", bytes.len());
                let decoded = decode_datagram(cluster_tag(CLUSTER_ID), &bytes);
                assert!(decoded.is_ok(), "the node sends what no member can read: {decoded:?}");
            }
            Output::Frame { link, bytes, .. } => {
                assert!(bytes.len() <= FRAME_BYTES_MAX);
                let assembled = self.assemblers.entry(link).or_default().push(&bytes).expect("own frames are sound");
                if let Some(assembled) = assembled {
                    let decoded = decode_peer_message(assembled.clone());
                    assert!(decoded.is_ok(), "the node sends what no peer can read: {assembled:?}");
                }
            }
            Output::Connect { link, .. } => self.dialled.push(link),
            Output::Close(link) => {
                self.dialled.retain(|dialled| *dialled != link);
                self.inbound.retain(|_, inbound| *inbound != link);
                self.assemblers.remove(&link);
            }
            Output::Write(write) => {
                assert!(write.seq > self.last_write, "writes are numbered in order");
                self.last_write = write.seq;
                if let Some(identity) = write.identity
                    && self.runs.is_empty()
                {
                    self.log = identity.phase.founding_log(GroupId::DEFAULT);
                }
                if let Some(baseline) = write.begins_after {
                    self.log = LogSummary::new(*baseline);
                    self.runs.clear();
                }
                for run in write.runs {
                    self.log.splice(&run).expect("what is written continues the log");
                    while self.runs.last().is_some_and(|last| last.last() >= run.first()) {
                        let cut = self.runs.pop();
                        self.runs.extend(cut.and_then(|cut| cut.slice(Index(0), run.first().prev())));
                    }
                    self.runs.push(run);
                }
            }
            Output::Fetch { group, first, last, .. } => {
                let runs = self.runs.iter().filter_map(|run| run.slice(first, last)).collect();
                self.handle(Input::Fetched(Fetched { group, first, runs }));
            }
            // A peer may have sent a snapshot that nobody can read. Then apply halts.
            Output::Restore(baseline) => drop(self.host.restore(baseline)),
            Output::KeepSnapshot(baseline) => self.handle(Input::SnapshotKept(baseline)),
            Output::Receive { index, piece } => {
                let received = self.host.receive(index, piece);
                self.handle(Input::Received { index, received });
            }
            Output::ReadPiece { to, index, piece } => {
                let read = Ok((Bytes::from_static(b"a piece"), 1));
                self.handle(Input::PieceRead { to, index, piece, read });
            }
            Output::Apply(runs) => {
                self.host.apply(runs);
                while let Some(applied) = self.host.step(Budget { entries_max: 100, bytes_max: 1 << 20 }) {
                    self.handle(Input::Applied(applied));
                }
            }
            Output::Renamed { node, generation } => self.host.change_owner(node, generation),
            Output::Stopped => self.stopped = true,
            Output::Discover
            | Output::Announce(_)
            | Output::GiveUpDamaged
            | Output::RefuseRestore
            | Output::FreeLog(_)
            | Output::TakeSnapshot { .. }
            | Output::RememberPeers(_)
            | Output::Submitted { .. }
            | Output::ReadReady { .. }
            | Output::Changed { .. }
            | Output::Tenure(_)
            | Output::Lock(_)
            | Output::LockRefused { .. }
            | Output::Message(_)
            | Output::Event(_) => {}
        }
    }
}

fn draw_bootstrap(draw: &mut Draw<'_>) -> bootstrap::Message {
    let ids = |draw: &mut Draw<'_>| (0..draw.u8() % 5).map(|_| NodeId(u128::from(draw.u8() % 6))).collect();
    match draw.u8() % 3 {
        2 => {
            let id = NodeId(u128::from(draw.u8() % 6));
            let (name, durability, standing) = (format!("n{id:?}"), Durability::Fsync, Standing::Voter);
            let founders = Configuration::new(vec![ConfiguredNode { id, name, durability, standing }]);
            bootstrap::Message::Invitation(founders.unwrap_or_default())
        }
        0 => bootstrap::Message::Promises { uuid: UUID, promised: ids(draw) },
        _ => {
            let node = NodeId(u128::from(draw.u8() % 6));
            bootstrap::Message::Abandoned(vec![slimcluster_core::log::storage::Abandoned { node, set: ids(draw) }])
        }
    }
}

/// A run (entries of one term) that follows `prev`. All its commands belong to one session.
fn run_at(prev: LogId, chain: u64, term: Term, kind: RunKind, draw: &mut Draw<'_>) -> Run {
    let header = RunHeader {
        group: GroupId::DEFAULT,
        kind,
        codec: CODEC_MESSAGE_PACK,
        command_version: 1,
        term,
        first: prev.index.next(),
        machine: MachineId(draw.edgy()),
        log_time: LogTime(draw.edgy()),
        wall_time: WallTime(draw.edgy()),
        chain,
    };
    if kind != RunKind::Command {
        return Run::single(header, Bytes::copy_from_slice(draw.short_piece()));
    }
    let count = 1 + draw.u8() % 4;
    let first_number = draw.edgy().min(u64::MAX - u64::from(count));
    let (session, acked_below) = (SessionId(draw.edgy()), draw.edgy());
    let block = Block { session, first_number, count: count.into(), acked_below };
    let command = draw.short_piece();
    Run::commands(header, vec![block], (0..count).map(|_| command)).expect("blocks and commands agree")
}

fn raft_message(message: raft::Message) -> PeerMessage {
    PeerMessage::Raft { group: GroupId::DEFAULT, message }
}

fn draw_peer(draw: &mut Draw<'_>) -> NodeId {
    NodeId(2 + u128::from(draw.u8()) % PEERS)
}

fn address_of(node: NodeId) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 7_000 + node.0 as u16))
}

fn draw_address(draw: &mut Draw<'_>) -> SocketAddr {
    match draw.u8() {
        byte @ 0..=239 => address_of(NodeId(1 + u128::from(byte) % 6)),
        _ => SocketAddr::from((draw.u32().to_be_bytes(), draw.u16())),
    }
}
