//! Fixed work for `.ci/instructions`, which counts the instructions of [`counted`]. Three nodes run in one thread, with
//! a disk and a network that take no time. The driver and the log's files are not part of it.
//! Commands follow each other without a pause, so the commit index travels with the next one.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use slimcluster_core::bootstrap::BootstrapOptions;
use slimcluster_core::io::{CommandBuffer, CommandKind, Input, LinkId, Meta, Outcome, Output, RequestId, Role};
use slimcluster_core::log::snapshots::MemorySnapshots;
use slimcluster_core::log::storage::Recovered;
use slimcluster_core::machine::{ApplyContext, Budget, CODEC_MESSAGE_PACK, Host, StateMachine, Typed, decode_reply};
use slimcluster_core::node::{ConsensusOptions, Membership, Node, NodeOptions, ProposalOptions};
use slimcluster_core::swim::{self, Body, Seq};
use slimcluster_core::wire::{Codec, Envelope, cluster_tag, encode_datagram};
use slimcluster_core::{Durability, Generation, GroupId, HardState, Instant, MachineId, NodeId, Nonce, WallTime, raft};

#[expect(dead_code, reason = "the tests use the rest")]
#[path = "../tests/protocols/samples.rs"]
mod samples;
use samples::{CLUSTER, address, alive, formed_by, identity};

/// The number of commands or datagrams in each case.
const COUNT: u64 = 4_096;

fn main() {
    let mut cluster = Cluster::start();
    match std::env::args().nth(1).as_deref() {
        Some("command-alone") => counted(&mut || (0..COUNT).for_each(|_| cluster.commit(1))),
        Some("command-in-batch") => counted(&mut || (0..COUNT / 256).for_each(|_| cluster.commit(256))),
        Some("datagram") => {
            let mut pings: Vec<Input> = (0..COUNT).map(ping).collect();
            counted(&mut || {
                for ping in pings.drain(..) {
                    cluster.arrived[0].push(ping);
                    cluster.turn(0);
                }
            });
            assert_eq!(cluster.nodes[0].0.members().len(), 103);
        }
        other => panic!("{other:?} is none of the cases in .ci/instructions.txt"),
    }
}

#[inline(never)]
fn counted(work: &mut dyn FnMut()) {
    work();
}

/// One of 100 members says that it and three others are alive.
fn ping(number: u64) -> Input {
    let members = [0, 1, 2, 3].map(|step| 10 + ((number + step) % 100) as u8);
    let envelope =
        Envelope { cluster_tag: cluster_tag(CLUSTER), sender: NodeId(members[0].into()), generation: Generation(1) };
    let updates = members.map(|member| alive(member.into(), address(member))).to_vec();
    let message =
        swim::Message { body: Body::Ping { seq: Seq(number), target: Some((NodeId(1), Generation(1))) }, updates };
    Input::Datagram { from: address(members[0]), bytes: encode_datagram(Codec::Protobuf, &envelope, &message, 0) }
}

#[derive(Default, Serialize, Deserialize)]
struct Total(usize);

#[derive(Serialize, Deserialize)]
enum Command {
    Add { value: Bytes },
}

impl StateMachine for Total {
    type Command = Command;
    type Reply = usize;

    fn apply(&mut self, _: &ApplyContext, Command::Add { value }: Command) -> usize {
        self.0 += value.len();
        self.0
    }
}

#[derive(Default)]
struct Cluster {
    nodes: Vec<(Node, Host)>,
    arrived: [Vec<Input>; 3],
    /// The other end of each link.
    links: BTreeMap<(usize, LinkId), (usize, LinkId)>,
    now: Instant,
    machine: Option<MachineId>,
    replies: u64,
}

impl Cluster {
    fn start() -> Cluster {
        let mut cluster = Cluster { nodes: (1..=3).map(start_node).collect(), ..Cluster::default() };
        for _ in 0..300 {
            cluster.now += Duration::from_millis(10);
            (0..3).for_each(|at| cluster.turn(at));
            cluster.settle();
        }
        cluster
    }

    fn commit(&mut self, commands: u64) {
        let leader = self.nodes.iter().position(|(node, _)| node.status().role == Role::Leader).unwrap();
        let kind = CommandKind { machine: self.machine.unwrap(), codec: CODEC_MESSAGE_PACK, version: 1 };
        let (mut bytes, end) = (Vec::with_capacity(512), self.replies + commands);
        let mut batch: Option<CommandBuffer> = None;
        for _ in 0..commands {
            bytes.clear();
            let command = Command::Add { value: Bytes::from_static(&[7; 256]) };
            (Total::ENCODING.write_command)(kind.codec, &command, &mut bytes).unwrap();
            match &mut batch {
                Some(batch) => assert!(batch.push(kind, &bytes)),
                None => batch = Some(CommandBuffer::new(kind, &bytes, commands as usize * (bytes.len() + 4))),
            }
        }
        let (request, commands) = (RequestId(self.replies), batch.unwrap().freeze());
        self.arrived[leader].push(Input::Submit { request, commands });
        self.settle();
        assert_eq!(self.replies, end);
    }

    fn settle(&mut self) {
        while let Some(at) = self.arrived.iter().position(|inputs| !inputs.is_empty()) {
            self.turn(at);
        }
    }

    fn turn(&mut self, at: usize) {
        let ((node, host), arrived, from) = (&mut self.nodes[at], &mut self.arrived, address(at as u8 + 1));
        let place = |to: SocketAddr| (1..=3).position(|number| address(number) == to);
        node.begin_turn(self.now, WallTime(0));
        arrived[at].drain(..).for_each(|input| node.handle(input));
        node.end_turn();
        while let Some(output) = node.poll_output() {
            match output {
                Output::Discover => arrived[at].push(Input::Discovered((1..=3).map(address).collect())),
                Output::Datagram { to, bytes } => {
                    if let Some(to) = place(to) {
                        arrived[to].push(Input::Datagram { from, bytes });
                    }
                }
                Output::Connect { link, to } => {
                    let Some(to) = place(to) else { continue };
                    let accepted = LinkId(self.links.len() as u64 + 2);
                    self.links.extend([((at, link), (to, accepted)), ((to, accepted), (at, link))]);
                    arrived[to].push(Input::Accepted { link: accepted, from });
                    arrived[at].push(Input::Connected(link));
                }
                Output::Frame { link, bytes, .. } => {
                    let (to, link) = self.links[&(at, link)];
                    arrived[to].push(Input::Frame { link, bytes });
                }
                Output::Write(write) => arrived[at].push(Input::Written(write.seq)),
                Output::Restore(baseline) => host.restore(baseline).unwrap(),
                Output::Apply(runs) => {
                    host.apply(runs);
                    while let Some(applied) = host.step(Budget { entries_max: 4_096, bytes_max: 4 << 20 }) {
                        self.machine = self.machine.or(applied.machines.first().map(|(_, id)| *id));
                        arrived[at].push(Input::Applied(applied));
                    }
                }
                Output::Submitted { outcomes, .. } => {
                    for outcome in &outcomes {
                        if let Outcome::Committed { reply, .. } = outcome {
                            self.replies += u64::from(decode_reply::<usize>(reply).is_ok());
                        }
                    }
                }
                _ => {}
            }
        }
    }
}

fn start_node(number: u8) -> (Node, Host) {
    let (id, name, phase) = (NodeId(number.into()), format!("n{number}"), formed_by(3));
    let recovered = Recovered {
        log: phase.founding_log(GroupId::DEFAULT),
        identity: identity(id, phase),
        hard_state: HardState::default(),
        tail: Vec::new(),
        snapshots: Vec::new(),
        damaged: Vec::new(),
        peers: Vec::new(),
    };
    let consensus = ConsensusOptions {
        raft: raft::Options::lan(),
        bootstrap: BootstrapOptions::new(name.clone(), 3, Durability::Fsync),
        proposals: ProposalOptions::default(),
        replace_after: Duration::from_secs(60),
    };
    let options = NodeOptions {
        name,
        address: address(number),
        meta: Meta::default(),
        codec: Codec::Protobuf,
        nonce: Nonce(number.into()),
        membership: Membership::Swim(swim::Options::lan()),
        announce: false,
        consensus: Some(consensus),
        strangers_max: 256,
        returns: true,
        restart_within: Duration::from_secs(10),
        zone: None,
    };
    let mut host = Host::new(id, Generation(1), Arc::new(MemorySnapshots::default()), u64::MAX);
    host.register("total", Box::new(Typed::<Total>::new())).unwrap();
    (Node::new(options, recovered, number.into(), Instant::ZERO).unwrap(), host)
}
