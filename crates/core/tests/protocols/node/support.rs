//! Node 1 of a cluster. The test plays the node's host and its peers (mostly node 2).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use slimcluster_core::bootstrap::BootstrapOptions;
use slimcluster_core::io::topics;
use slimcluster_core::io::{Event, Input, LinkEnd, LinkId, Meta, Output, RequestId};
use slimcluster_core::log::storage::{Phase, Recovered, Write};
use slimcluster_core::machine::Applied;
use slimcluster_core::node::{ConsensusOptions, Membership, Node, NodeOptions, ProposalOptions};
use slimcluster_core::raft::{AppendEntriesResponse, Message, PreVoteResponse, RequestVoteResponse};
use slimcluster_core::swim::{Body, Update};
use slimcluster_core::wire::message::{Hello, PeerMessage};
use slimcluster_core::wire::{
    Assembler, Codec, Envelope, cluster_tag, decode_peer_message, encode_datagram, encode_peer_message,
};
use slimcluster_core::{
    Durability, Generation, GroupId, HardState, Index, Instant, LogId, MachineId, NodeId, Nonce, Run, WallTime, raft,
    swim,
};

use crate::samples::{CLUSTER, UUID, address, formed_by, identity};

pub const SECOND: Duration = Duration::from_secs(1);

pub struct Host {
    pub node: Node,
    pub now: Instant,
    /// Whether the disk confirms what it has written.
    pub confirms: bool,
    /// If set, node 2 accepts every link that node 1 dials, and answers with this greeting.
    pub accepts: Option<Hello>,
    /// If set, node 2 agrees to all Raft messages, and answers on this link.
    pub agrees_on: Option<LinkId>,

    pub open: BTreeSet<LinkId>,
    // The actions of the node. Tests take them out.
    pub dialled: Vec<(LinkId, SocketAddr)>,
    pub closed: Vec<LinkId>,
    pub told: Vec<(LinkId, PeerMessage)>,
    pub pings: usize,
    pub sent: Vec<(SocketAddr, Bytes)>,
    pub written: Vec<Write>,
    pub remembered: Vec<NodeId>,
    /// The snapshots that the storage must keep.
    pub kept: Vec<Index>,
    pub events: Vec<Event>,
    pub messages: Vec<topics::Output>,
    /// The reads that were answered.
    pub answered: Vec<RequestId>,
    /// Whether each ended request for a change has succeeded.
    pub changed: Vec<bool>,
    accepted: u64,
    assemblers: BTreeMap<LinkId, Assembler>,
}

impl Host {
    /// Starts node 1 at time zero. It expects a cluster of `founders` nodes. `phase` says whether it is formed.
    pub fn start(founders: usize, phase: Phase) -> Host {
        Host::start_with(founders, phase, |_, _| {})
    }

    /// Node 1 of a cluster that it has formed with node 2.
    pub fn formed() -> Host {
        Host::start(2, formed_by(2))
    }

    /// Like [`Host::start`], with changes to the options or the store.
    pub fn start_with(founders: usize, phase: Phase, change: impl FnOnce(&mut NodeOptions, &mut Recovered)) -> Host {
        let log = phase.founding_log(GroupId::DEFAULT);
        let (identity, hard_state) = (identity(NodeId(1), phase), HardState::default());
        let mut recovered = Recovered {
            identity,
            hard_state,
            log,
            tail: Vec::new(),
            snapshots: Vec::new(),
            damaged: Vec::new(),
            peers: Vec::new(),
        };
        let mut options = NodeOptions {
            name: "n1".to_owned(),
            address: address(1),
            meta: Meta::default(),
            codec: Codec::Protobuf,
            nonce: Nonce(1),
            membership: Membership::Swim(swim::Options::lan()),
            announce: false,
            consensus: Some(ConsensusOptions {
                raft: raft::Options::lan(),
                bootstrap: BootstrapOptions::new("n1".to_owned(), founders, Durability::Fsync),
                proposals: ProposalOptions::default(),
                replace_after: Duration::from_secs(60),
            }),
            strangers_max: 256,
            returns: true,
            restart_within: Duration::from_secs(10),
            zone: None,
        };
        change(&mut options, &mut recovered);
        Host {
            node: Node::new(options, recovered, 7, Instant::ZERO).unwrap(),
            now: Instant::ZERO,
            confirms: true,
            accepts: None,
            agrees_on: None,
            open: BTreeSet::new(),
            dialled: Vec::new(),
            closed: Vec::new(),
            told: Vec::new(),
            pings: 0,
            sent: Vec::new(),
            written: Vec::new(),
            remembered: Vec::new(),
            kept: Vec::new(),
            events: Vec::new(),
            messages: Vec::new(),
            answered: Vec::new(),
            changed: Vec::new(),
            accepted: 0,
            assemblers: BTreeMap::new(),
        }
    }

    /// Runs one turn of the node's event loop, with these inputs.
    pub fn turn(&mut self, arrived: impl IntoIterator<Item = Input>) {
        turn(&mut self.node, self.now, arrived);
        self.settle();
    }

    /// Wakes the node at its deadlines. Panics if the node asks again and again to be woken at the same time.
    pub fn wait(&mut self, time: Duration) {
        let (end, mut steps) = (self.now + time, 0);
        while let Some(due) = self.node.poll_timeout().filter(|due| *due <= end) {
            steps = if due > self.now { 0 } else { steps + 1 };
            assert!(steps < 50, "it does not sleep at {:?}", self.now);
            self.now = self.now.max(due);
            self.turn([]);
        }
        self.now = end;
    }

    pub fn accept(&mut self, from: SocketAddr) -> LinkId {
        self.accepted += 2;
        let link = LinkId(self.accepted);
        self.open.insert(link);
        self.turn([Input::Accepted { link, from }]);
        link
    }

    pub fn greet(&mut self, hello: Hello) -> LinkId {
        let link = self.accept(hello.address);
        self.say(link, &PeerMessage::Hello(Box::new(hello)));
        link
    }

    pub fn say(&mut self, link: LinkId, message: &PeerMessage) {
        let frames = encode_peer_message(Codec::Protobuf, message).into_iter();
        self.turn(frames.map(|bytes| Input::Frame { link, bytes }));
    }

    pub fn hang_up(&mut self, link: LinkId) {
        self.open.remove(&link);
        self.turn([Input::Disconnected { link, reason: "closed by peer".to_owned(), end: LinkEnd::Closed }]);
    }

    pub fn settle(&mut self) {
        while let Some(output) = self.node.poll_output() {
            match output {
                Output::Connect { link, to } => {
                    self.open.insert(link);
                    self.dialled.push((link, to));
                    if self.accepts.is_some() {
                        self.turn([Input::Connected(link)]);
                    }
                }
                Output::Close(link) => {
                    self.open.remove(&link);
                    self.closed.push(link);
                }
                Output::Frame { link, bytes, .. } => {
                    let assembled = self.assemblers.entry(link).or_default().push(&bytes).unwrap();
                    if let Some(message) = assembled.map(|message| decode_peer_message(message).unwrap()) {
                        self.answer(link, &message);
                        match message {
                            PeerMessage::Echo(_) => self.pings += 1,
                            // A keepalive.
                            PeerMessage::Receipt(0) => {}
                            message => self.told.push((link, message)),
                        }
                    }
                }
                Output::Datagram { to, bytes } => self.sent.push((to, bytes)),
                Output::Write(write) => {
                    let seq = write.seq;
                    self.written.push(write);
                    if self.confirms {
                        self.turn([Input::Written(seq)]);
                    }
                }
                Output::Apply(runs) => {
                    let through = runs.last().map(Run::last).unwrap_or_default();
                    let machines = vec![("counter".to_owned(), MachineId(2))];
                    self.turn([Input::Applied(Applied { through, machines, ..Applied::default() })]);
                }
                Output::KeepSnapshot(baseline) => self.kept.push(baseline.last.index),
                Output::RememberPeers(peers) => self.remembered = peers.iter().map(|peer| peer.id).collect(),
                Output::Message(output) => self.messages.push(output),
                Output::Event(event) => self.events.push(event),
                Output::ReadReady { request, .. } => self.answered.push(request),
                Output::Changed { result, .. } => self.changed.push(result.is_ok()),
                _ => {}
            }
        }
    }

    fn answer(&mut self, link: LinkId, message: &PeerMessage) {
        match (message, &self.accepts, self.agrees_on) {
            (PeerMessage::Echo(sent), Some(_), _) => {
                self.say(link, &PeerMessage::EchoResponse(*sent, Default::default(), None))
            }
            (PeerMessage::Hello(_), Some(hello), _) => {
                let welcome = PeerMessage::Welcome(Box::new(hello.clone()));
                // Node 2 keeps only the newest link that node 1 has dialled. Such links have odd ids.
                let older = self.open.iter().copied().find(|other| *other != link && other.0 % 2 == 1);
                if let Some(older) = older {
                    self.open.remove(&older);
                    let closed =
                        Input::Disconnected { link: older, reason: "closed by peer".to_owned(), end: LinkEnd::Closed };
                    turn(&mut self.node, self.now, [closed]);
                }
                self.say(link, &welcome);
            }
            (PeerMessage::Raft { group, message }, _, Some(link)) => {
                if let Some(message) = agreement(message) {
                    self.say(link, &PeerMessage::Raft { group: *group, message });
                }
            }
            _ => {}
        }
    }
}

pub fn agreement(message: &Message) -> Option<Message> {
    let granted = true;
    Some(match message {
        Message::PreVote(m) => Message::PreVoteResponse(PreVoteResponse { term: m.term, asked: m.term, granted }),
        Message::RequestVote(m) => Message::RequestVoteResponse(RequestVoteResponse { term: m.term, granted }),
        Message::AppendEntries(m) => {
            let match_index = m.runs.last().map_or(m.prev.index, Run::last);
            let (term, round, received, conflict) = (m.term, m.round, match_index, None);
            Message::AppendEntriesResponse(AppendEntriesResponse {
                term,
                round,
                match_index,
                received,
                conflict,
                ..Default::default()
            })
        }
        _ => return None,
    })
}

pub fn turn(node: &mut Node, now: Instant, arrived: impl IntoIterator<Item = Input>) {
    node.begin_turn(now, WallTime(0));
    arrived.into_iter().for_each(|input| node.handle(input));
    node.end_turn();
}

/// The greeting of node 2.
pub fn hello() -> Hello {
    Hello {
        cluster_id: CLUSTER.to_owned(),
        uuid: Some(UUID),
        from: NodeId(2),
        to: None,
        name: "n2".to_owned(),
        address: address(2),
        generation: Generation(1),
        nonce: Nonce(2),
        last: LogId::default(),
        format_max: Some(slimcluster_core::log::format::FORMAT_MAX),
        protocol: slimcluster_core::wire::message::PROTOCOL,
        meta: Meta::default(),
        bootstrap: None,
    }
}

pub fn datagram(codec: Codec, sender: u128, body: Body, updates: Vec<Update>, bytes_min: usize) -> Bytes {
    let envelope = Envelope { cluster_tag: cluster_tag(CLUSTER), sender: NodeId(sender), generation: Generation(1) };
    encode_datagram(codec, &envelope, &swim::Message { body, updates }, bytes_min)
}

/// A ping that comes from the address of `sender`.
pub fn ping(sender: u8, updates: Vec<Update>) -> Input {
    let body = Body::Ping { seq: swim::Seq(1), target: None };
    Input::Datagram { from: address(sender), bytes: datagram(Codec::Protobuf, sender.into(), body, updates, 0) }
}
