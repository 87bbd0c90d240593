//! The timing of the attacker's messages. A hostile fault starts a siege: a series of messages with random pauses.

use std::net::SocketAddr;

use bytes::Bytes;
use slimcluster_core::base::random::Random;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::{LinkId, Meta};
use slimcluster_core::wire::message::{Hello, PeerMessage};
use slimcluster_core::wire::{Assembler, cluster_tag, decode_datagram, decode_peer_message};
use slimcluster_core::{ClusterUuid, Generation, Index, LogId, NodeId, Nonce, Term};
use slimcluster_seal::OPENING_BYTES;

use super::forge;
use super::intruder::{ADDRESS, Attacker, Guise, NOBODY, Weapon};
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{MILLISECOND, SECOND};
use crate::cluster::network::{Arrival, Endpoint};
use crate::run::parameters::{CLUSTER_ID, log_uniform};
use crate::run::plan::{Concern, stream};
use crate::world::phase::Phase;
use crate::world::{Place, World};

/// The mean pause between two messages of a siege while a healthy majority must work: about twenty messages per second.
const PAUSE_OF_THE_MAJORITY: u64 = 50 * MILLISECOND;
/// During the faults, a flood sends this many pings or sync requests at the same time.
const FLOOD_AT_ONCE: u64 = 16;
/// A crowd of links to one node: their number, the mean pause between them, and the time for which each is held. A node
/// accepts 256 links from guests (nodes outside its cluster), and three of four links in a crowd come from guests. A
/// guest may be replaced after 10 s. The crowd takes 15 s to arrive, so its last guests replace the first ones.
const CROWD: (u64, u64, u64) = (600, 25 * MILLISECOND, 20 * SECOND);
/// A guest sends fewer frames than this after its greeting.
const GUEST_FRAMES: u64 = 6;
/// A replayed datagram counts as old if it was sent longer ago than this.
const OLD: u64 = 10 * SECOND;

struct Siege {
    weapon: Weapon,
    rng: Random,
    left: u64,
    pause: u64,
    /// The place (simulated machine) that a flood or a crowd attacks. Other messages go to random nodes.
    victim: usize,
    /// Whether the siege opens many links to one node.
    is_crowd: bool,
    /// The siege ends with this phase.
    phase: Phase,
}

impl World {
    pub(crate) fn lay_siege(&mut self, weapon: Weapon, victim: usize, mut rng: Random) {
        let Some(attacker) = self.scenario.attacker.as_mut() else { return };
        attacker.weapons.insert(weapon);
        attacker.listen(&mut self.network);
        let is_crowd = self.may_crowd(weapon, &mut rng);
        let (left, pause) = match weapon {
            Weapon::Link if is_crowd => (CROWD.0, CROWD.1),
            Weapon::Garbage | Weapon::Replay => {
                (log_uniform(&mut rng, 2, 64), log_uniform(&mut rng, MILLISECOND, 100 * MILLISECOND))
            }
            Weapon::Link | Weapon::Lie => {
                (log_uniform(&mut rng, 1, 16), log_uniform(&mut rng, MILLISECOND, 500 * MILLISECOND))
            }
            Weapon::Flood => (log_uniform(&mut rng, 4, 100), 2 * MILLISECOND),
        };
        self.besiege(Siege { weapon, rng, left, pause, victim, is_crowd, phase: Phase::Faults });
    }

    /// Draws whether a siege becomes a crowd. A fixed membership forbids it, because every greeting would add a member.
    fn may_crowd(&self, weapon: Weapon, rng: &mut Random) -> bool {
        weapon == Weapon::Link && !self.parameters.static_members && rng.chance(1, 8)
    }

    /// Begins the sieges that last while a healthy majority must work. They use every weapon that was used before.
    pub(crate) fn besiege_the_majority(&mut self) {
        let weapons = self.scenario.attacker.iter().flat_map(|attacker| &attacker.weapons);
        for weapon in weapons.copied().collect::<Vec<_>>() {
            let mut rng = stream(self.seed, Concern::Attacker, weapon as u64);
            let is_crowd = self.may_crowd(weapon, &mut rng);
            let victim = rng.below(self.parameters.nodes as u64) as usize;
            let left = u64::MAX;
            let pause = if is_crowd { CROWD.1 } else { PAUSE_OF_THE_MAJORITY };
            self.besiege(Siege { weapon, rng, left, pause, victim, is_crowd, phase: Phase::Majority });
        }
    }

    /// Sends the next message of a siege.
    fn besiege(&mut self, mut siege: Siege) {
        let Some(left) = siege.left.checked_sub(1).filter(|_| siege.phase == self.scenario.phase) else { return };
        siege.left = left;
        let anybody = siege.rng.below(self.parameters.nodes as u64) as usize;
        match siege.weapon {
            Weapon::Garbage => self.send_garbage(anybody, &mut siege.rng),
            Weapon::Replay => self.replay_gossip(anybody, &mut siege.rng),
            Weapon::Link if siege.is_crowd => self.crowd(siege.victim, &mut siege.rng),
            Weapon::Link => self.dial_as_attacker(anybody, &mut siege.rng),
            Weapon::Flood if siege.phase == Phase::Faults => {
                (0..FLOOD_AT_ONCE).for_each(|_| self.ask_as_nobody(siege.victim, &mut siege.rng));
            }
            Weapon::Flood => self.ask_as_nobody(anybody, &mut siege.rng),
            Weapon::Lie => self.lie(anybody, &mut siege.rng),
        }
        let pause = siege.rng.below(2 * siege.pause);
        self.later(pause, move |world| world.besiege(siege));
    }

    fn send_garbage(&mut self, victim: usize, rng: &mut Random) {
        let World { scenario, network, places, now, .. } = self;
        let Some(attacker) = &mut scenario.attacker else { return };
        let bytes = forge::datagram(rng, &attacker.tape);
        let from = if rng.chance(1, 2) { ADDRESS } else { places[rng.below(places.len() as u64) as usize].address };
        network.send_datagram(*now, attacker.endpoint.place, from, places[victim].address, bytes);
    }

    /// Sends a recorded datagram from the address of its sender, of another node, or of the attacker.
    fn replay_gossip(&mut self, victim: usize, rng: &mut Random) {
        let World { scenario, network, places, now, .. } = self;
        let Some(attacker) = &mut scenario.attacker else { return };
        let Some(heard) = attacker.tape.datagrams.pick(rng) else { return };
        let (sender, bytes) = heard.what.clone();
        let from = match rng.below(4) {
            0 | 1 => sender,
            2 => places[rng.below(places.len() as u64) as usize].address,
            _ => ADDRESS,
        };
        if *now > heard.at + OLD {
            sometimes(Situation::OldGossipReplayed);
        }
        network.send_datagram(*now, attacker.endpoint.place, from, places[victim].address, bytes);
    }

    fn ask_as_nobody(&mut self, victim: usize, rng: &mut Random) {
        let World { scenario, network, places, now, .. } = self;
        let Some(attacker) = &mut scenario.attacker else { return };
        let bytes = forge::question(rng);
        network.send_datagram(*now, attacker.endpoint.place, NOBODY, places[victim].address, bytes);
    }

    fn dial_as_attacker(&mut self, victim: usize, rng: &mut Random) {
        let World { scenario, network, places, now, parameters, .. } = self;
        let Some(attacker) = &mut scenario.attacker else { return };
        let id = places[victim].process.as_ref().map(|process| process.node.id());
        let (guise, says) = match rng.below(6) {
            0 => (Guise::Silent, Vec::new()),
            1 | 2 => (Guise::Forger, forge::frames(rng, &attacker.tape)),
            3 if !parameters.static_members => (Guise::Guest, guest(attacker, id, rng)),
            3 => (Guise::Forger, refused(attacker, rng)),
            _ => copy(attacker, id, scenario.phase, rng),
        };
        let link = attacker.dial((*now, network), (victim, places[victim].address), guise, says);
        self.hang_up_after(rng.below(4 * SECOND), link);
    }

    /// Adds a link to a crowd. One in eight guests begins a message that never ends.
    fn crowd(&mut self, victim: usize, rng: &mut Random) {
        let World { scenario, network, places, now, .. } = self;
        let Some(attacker) = &mut scenario.attacker else { return };
        let (guise, mut says) = match rng.below(4) {
            0 => (Guise::Silent, Vec::new()),
            _ => (Guise::Guest, guest(attacker, None, rng)),
        };
        if guise == Guise::Guest && rng.chance(1, 8) {
            says.extend(forge::unfinished());
        }
        let link = attacker.dial((*now, network), (victim, places[victim].address), guise, says);
        self.hang_up_after(CROWD.2, link);
    }

    /// Sends a lie, as a datagram or on a new link.
    fn lie(&mut self, victim: usize, rng: &mut Random) {
        let World { scenario, network, places, now, .. } = self;
        let Some(attacker) = &mut scenario.attacker else { return };
        let Some(hello) = attacker.tape.greetings.pick(rng).cloned() else { return };
        let to = places[victim].address;
        if rng.chance(1, 2) {
            let lie = forge::gossip(rng, &attacker.tape, &hello);
            return network.send_datagram(*now, attacker.endpoint.place, hello.address, to, lie);
        }
        let (is_protected, id) = match &places[victim].process {
            Some(process) => (process.gate.is_some(), Some(process.node.id())),
            None => (false, None),
        };
        // Without a key, the node believes the greeting and keeps the link.
        let guise = if is_protected { Guise::Forger } else { Guise::Impostor };
        let says = forge::leadership(rng, &attacker.tape, Hello { to: id, ..hello });
        let link = attacker.dial((*now, network), (victim, to), guise, says);
        self.hang_up_after(rng.below(4 * SECOND), link);
    }

    fn hang_up_after(&mut self, delay: u64, link: LinkId) {
        self.later(delay, move |World { scenario, network, now, .. }| {
            scenario.attacker.iter_mut().for_each(|attacker| attacker.hang_up(*now, network, link));
        });
    }

    /// Returns whether the endpoint is the attacker's. If so, the attacker handles the arrival.
    pub(crate) fn reaches_attacker(&mut self, endpoint: Endpoint, arrival: &Arrival) -> Result<bool, Violation> {
        let World { scenario, network, now, .. } = self;
        let Some(attacker) = &mut scenario.attacker else { return Ok(false) };
        let is_reached = endpoint == attacker.endpoint;
        if is_reached {
            attacker.on_arrival(*now, network, arrival)?;
        }
        Ok(is_reached)
    }

    pub(crate) fn note_hostile(&mut self, endpoint: Endpoint, arrival: &Arrival) {
        let Arrival::Datagram(from, bytes) = arrival else { return };
        if let Some(attacker) = self.scenario.attacker.as_mut().filter(|_| *from == NOBODY) {
            attacker.amplification.on_heard(endpoint, bytes.len());
        }
        let is_garbage = decode_datagram(cluster_tag(CLUSTER_ID), bytes).is_err();
        // With a key, it never reaches the node.
        if let Some(process) = self.process(endpoint).filter(|process| is_garbage && process.gate.is_none()) {
            process.app.garbage += 1;
        }
    }

    /// A process that has handled its inputs must have counted every invalid datagram as dropped.
    pub(crate) fn check_drops(&mut self, endpoint: Endpoint) -> Verdict {
        // With a fixed membership, nodes do not read datagrams.
        let is_unable_to_hear = self.parameters.static_members;
        let Some(process) = self.process(endpoint).filter(|process| process.app.garbage > 0) else { return Ok(()) };
        if is_unable_to_hear || process.is_stopping || process.stopped {
            return Ok(());
        }
        sometimes(Situation::HostileDatagramDropped);
        let drops = process.node.drops().filter(|(reason, _)| reason.starts_with("datagram"));
        let dropped = drops.map(|(_, count)| count).sum::<u64>();
        let garbage = process.app.garbage;
        if dropped < garbage {
            let detail = format!("n{} has got {garbage} and counts {dropped}", endpoint.place + 1);
            return Err(Violation::of("what is no datagram is counted", detail));
        }
        Ok(())
    }
}

impl World {
    /// A process sends a datagram. [`NOBODY`] gets no more than it has sent. A seal, which a node adds to its answer
    /// while the cluster gets its first key, does not count.
    pub(crate) fn check_amplification(&mut self, endpoint: Endpoint, to: SocketAddr, bytes: usize) -> Verdict {
        let World { scenario, places, now, .. } = self;
        let Some(attacker) = &mut scenario.attacker else { return Ok(()) };
        let Place { clock, process: Some(process), .. } = &places[endpoint.place] else { return Ok(()) };
        if to != NOBODY {
            return Ok(());
        }
        attacker.amplification.on_datagram(endpoint, process.node.id(), process.time(clock, *now), bytes)
    }

    /// A process sends a datagram, which the attacker records.
    pub(crate) fn overhear_datagram(&mut self, from: SocketAddr, bytes: &Bytes) {
        if let Some(attacker) = &mut self.scenario.attacker {
            attacker.tape.hear_datagram(self.now, from, bytes.clone());
        }
    }

    /// A handshake, which the attacker records.
    pub(crate) fn overhear_opening(&mut self, bytes: &Bytes) {
        if let Some(attacker) = self.scenario.attacker.as_mut().filter(|_| bytes.len() == OPENING_BYTES) {
            attacker.tape.hear_opening(bytes.clone());
        }
    }

    /// A process sends a frame, which the attacker records. `message` is `None` if the frame belongs to a long message.
    pub(crate) fn overhear_frame(&mut self, frame: &Bytes, message: Option<&PeerMessage>) {
        match (&mut self.scenario.attacker, message) {
            (None, _) => {}
            (Some(attacker), Some(PeerMessage::Hello(hello))) => attacker.tape.hear_greeting(hello),
            (Some(attacker), _) => attacker.tape.hear_frame(frame.clone()),
        }
    }
}

/// Returns the greeting of an invented node outside our cluster, and then some frames that our nodes have sent.
fn guest(attacker: &Attacker, victim: Option<NodeId>, rng: &mut Random) -> Vec<Bytes> {
    let hello = Hello {
        cluster_id: CLUSTER_ID.to_owned(),
        uuid: rng.chance(1, 2).then(|| ClusterUuid(rng.next_u128())),
        from: NodeId(rng.next_u128()),
        to: victim.filter(|_| rng.chance(1, 2)),
        name: "guest".to_owned(),
        address: if rng.chance(1, 2) { ADDRESS } else { NOBODY },
        generation: Generation(1 + rng.below(1 << 40)),
        nonce: Nonce(rng.next()),
        last: LogId { index: Index(rng.below(1 << 40)), term: Term(rng.below(1 << 40)) },
        format_max: None,
        protocol: slimcluster_core::wire::message::PROTOCOL,
        meta: Meta { http: None, consensus: true, ..Meta::default() },
        bootstrap: None,
    };
    let mut says = forge::greeting(rng, hello);
    let frames = (0..rng.below(GUEST_FRAMES)).filter_map(|_| attacker.tape.frames.pick(rng).cloned());
    says.extend(frames.filter(is_of_a_formed_cluster));
    says
}

/// Whether only members of a cluster may send the message in `frame`. From a guest, this message has no effect.
fn is_of_a_formed_cluster(frame: &Bytes) -> bool {
    let message = Assembler::unproven().push(frame).ok().flatten().map(decode_peer_message);
    use PeerMessage::{Forward, ForwardResponse, Raft, ReadIndex, ReadIndexResponse};
    matches!(
        message,
        Some(Ok(Raft { .. } | Forward(_) | ForwardResponse(_) | ReadIndex { .. } | ReadIndexResponse { .. }))
    )
}

/// Returns the greeting of a node, changed to another cluster id. Nodes refuse it.
fn refused(attacker: &Attacker, rng: &mut Random) -> Vec<Bytes> {
    let hello = attacker.tape.greetings.pick(rng).cloned();
    let hello = hello.map(|hello| Hello { cluster_id: "another".to_owned(), ..hello });
    hello.map(|hello| forge::greeting(rng, hello)).unwrap_or_default()
}

/// Returns an unchanged copy of a node's greeting. If the greeting was meant for another node, the victim refuses it.
/// Otherwise the victim accepts it, so the attacker sends it only during the faults (see [`crate::faults::attacker`]).
fn copy(attacker: &Attacker, victim: Option<NodeId>, phase: Phase, rng: &mut Random) -> (Guise, Vec<Bytes>) {
    let hello = attacker.tape.greetings.pick(rng).cloned();
    let Some(hello) = hello else { return (Guise::Forger, forge::frames(rng, &attacker.tape)) };
    let is_meant_for_another = hello.to.is_some() && victim.is_some() && hello.to != victim;
    if is_meant_for_another {
        (Guise::Forger, forge::greeting(rng, hello))
    } else if phase == Phase::Faults {
        (Guise::Impostor, forge::greeting(rng, hello))
    } else {
        (Guise::Forger, refused(attacker, rng))
    }
}
