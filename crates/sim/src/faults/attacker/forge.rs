//! The traffic that the attacker has recorded, and the messages that it forges from this traffic.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use slimcluster_core::base::random::Random;
use slimcluster_core::base::types::COUNTER_MAX;
use slimcluster_core::swim::{Body, Incarnation, Key, MemberState, Message, QUESTION_BYTES_MIN, Record, Seq, Update};
use slimcluster_core::wire::message::{Hello, PeerMessage};
use slimcluster_core::wire::{
    Assembler, Codec, Envelope, FRAME_BYTES_MAX, HANDSHAKE_BYTES_MAX, cluster_tag, decode_datagram,
    decode_peer_message, encode_datagram, encode_peer_message,
};
use slimcluster_core::{Generation, GroupId, Index, LogId, NodeId, Term, raft};

use super::intruder::NOBODY;
use crate::run::parameters::CLUSTER_ID;

/// A sample keeps at most this many messages, to limit its memory.
const KEPT_MAX: usize = 256;

#[derive(Clone, Debug)]
pub(super) struct Heard<T> {
    pub(super) at: u64,
    pub(super) what: T,
}

/// A uniform sample of the recorded traffic (reservoir sampling). Old messages are as likely as new ones.
#[derive(Debug)]
pub(super) struct Sample<T> {
    kept: Vec<T>,
    offered: u64,
}

impl<T> Sample<T> {
    fn offer(&mut self, rng: &mut Random, item: T) {
        self.offered += 1;
        if self.kept.len() < KEPT_MAX {
            self.kept.push(item);
        } else if let Some(kept) = self.kept.get_mut(rng.below(self.offered) as usize) {
            *kept = item;
        }
    }

    pub(super) fn pick(&self, rng: &mut Random) -> Option<&T> {
        rng.pick(&self.kept)
    }
}

impl<T> Default for Sample<T> {
    fn default() -> Self {
        Sample { kept: Vec::new(), offered: 0 }
    }
}

#[derive(Debug)]
pub(super) struct Tape {
    rng: Random,
    /// Datagrams with the addresses of their senders.
    pub(super) datagrams: Sample<Heard<(SocketAddr, Bytes)>>,
    /// All frames except greetings.
    pub(super) frames: Sample<Bytes>,
    /// Greetings of nodes that know the uuid of their cluster.
    pub(super) greetings: Sample<Hello>,
    /// The first messages of sealed streams.
    openings: Sample<Bytes>,
}

impl Tape {
    pub(super) fn new(rng: Random) -> Self {
        let datagrams = Sample::default();
        let frames = Sample::default();
        Tape { rng, datagrams, frames, greetings: Sample::default(), openings: Sample::default() }
    }

    pub(super) fn hear_datagram(&mut self, now: u64, from: SocketAddr, bytes: Bytes) {
        self.datagrams.offer(&mut self.rng, Heard { at: now, what: (from, bytes) });
    }

    pub(super) fn hear_frame(&mut self, frame: Bytes) {
        self.frames.offer(&mut self.rng, frame);
    }

    pub(super) fn hear_opening(&mut self, opening: Bytes) {
        self.openings.offer(&mut self.rng, opening);
    }

    pub(super) fn hear_greeting(&mut self, hello: &Hello) {
        if hello.uuid.is_some() {
            self.greetings.offer(&mut self.rng, hello.clone());
        }
    }
}

/// The offsets of the checksum and of the body in a datagram.
const DATAGRAM_CHECKSUM: usize = 40;
const DATAGRAM_BODY: usize = 44;
/// The offsets of the checksum and of the message part in a frame.
const FRAME_CHECKSUM: usize = 4;
const FRAME_PART: usize = 8;
/// The flag of a frame that begins a message.
const FIRST: u8 = 1;
/// The parts of a sealed datagram around its content.
const SEALED_HEAD: usize = 12;
const NONCE_BYTES: usize = 24;
const TAG_BYTES: usize = 16;
/// The longest datagram that nodes send.
const DATAGRAM_BYTES_MAX: usize = 1_232;
/// The longest datagram that UDP carries.
const UDP_BYTES_MAX: u64 = 65_507;

/// Returns bytes that no node accepts as a datagram.
pub(super) fn datagram(rng: &mut Random, tape: &Tape) -> Bytes {
    let pair = [datagram_heard(rng, tape), datagram_heard(rng, tape)];
    let forged = twisted(rng, &pair, |bytes| (bytes.len() >= DATAGRAM_BODY).then_some(DATAGRAM_CHECKSUM));
    if decode_datagram(cluster_tag(CLUSTER_ID), &forged).is_err() {
        return forged;
    }
    // The result is still valid. Cut it off within the header, so that it is too short.
    forged.slice(..forged.len().min(DATAGRAM_BODY - 1))
}

fn datagram_heard(rng: &mut Random, tape: &Tape) -> Bytes {
    tape.datagrams.pick(rng).map(|heard| heard.what.1.clone()).unwrap_or_default()
}

/// Returns a valid ping or sync request from an unknown sender, padded or as short as possible.
pub(super) fn question(rng: &mut Random) -> Bytes {
    let envelope = Envelope {
        cluster_tag: cluster_tag(CLUSTER_ID),
        sender: NodeId(rng.next_u128()),
        generation: Generation(1 + rng.below(COUNTER_MAX)),
    };
    let seq = Seq(rng.next());
    let body = if rng.chance(1, 2) { Body::SyncRequest { seq, after: None } } else { Body::Ping { seq, target: None } };
    let bytes_min = rng.pick(&[0, QUESTION_BYTES_MIN, DATAGRAM_BYTES_MAX]).copied().unwrap_or_default();
    encode_datagram(codec(rng), &envelope, &Message { body, updates: Vec::new() }, bytes_min)
}

/// Returns a datagram in the name of the node that has sent `hello`. It claims that another node has left, or moves it
/// to the attacker's address. Half of the lies look as if they were sealed.
pub(super) fn gossip(rng: &mut Random, tape: &Tape, hello: &Hello) -> Bytes {
    let victim = tape.greetings.pick(rng).unwrap_or(hello);
    let envelope = Envelope { cluster_tag: cluster_tag(CLUSTER_ID), sender: hello.from, generation: hello.generation };
    let record = Record {
        generation: victim.generation,
        version: COUNTER_MAX,
        name: victim.name.clone(),
        address: NOBODY,
        meta: victim.meta.clone(),
        restarting: None,
        cluster: None,
    };
    let rank = rng.pick(&[MemberState::Alive, MemberState::Dead, MemberState::Left]).copied();
    let key = Key::alive(victim.generation, Incarnation(COUNTER_MAX)).seen_as(rank.unwrap_or(MemberState::Left));
    let update = Update { id: victim.from, key, record: Some(record), age: Duration::ZERO };
    let body = Body::Ping { seq: Seq(rng.next()), target: None };
    let lie = encode_datagram(codec(rng), &envelope, &Message { body, updates: vec![update] }, QUESTION_BYTES_MIN);
    let heard = datagram_heard(rng, tape);
    match heard.get(..SEALED_HEAD) {
        Some(head) if rng.chance(1, 2) => {
            [head, &noise_of(rng, NONCE_BYTES), &lie, &noise_of(rng, TAG_BYTES)].concat().into()
        }
        _ => lie,
    }
}

/// Returns a member's greeting, and then a message of a leader or candidate in the highest term. It ends all elections
/// in a cluster that believes it. Half of the lies follow a copy of a real handshake.
pub(super) fn leadership(rng: &mut Random, tape: &Tape, hello: Hello) -> Vec<Bytes> {
    let term = Term(COUNTER_MAX - 1);
    let last = LogId::new(Term(COUNTER_MAX - 1), Index(1 << 40));
    let vote = raft::Message::RequestVote(raft::RequestVote { term, last, released: true });
    let codec = codec(rng);
    let opening = tape.openings.pick(rng).cloned().filter(|_| rng.chance(1, 2));
    let greeting = encode_peer_message(codec, &PeerMessage::Hello(Box::new(hello)));
    let claim = encode_peer_message(codec, &PeerMessage::Raft { group: GroupId::DEFAULT, message: vote });
    opening.into_iter().chain(greeting).chain(claim).collect()
}

fn codec(rng: &mut Random) -> Codec {
    if rng.chance(1, 2) { Codec::Json } else { Codec::Protobuf }
}

/// Returns frames that no node accepts as a `Hello`, the greeting that must come first on a link.
pub(super) fn frames(rng: &mut Random, tape: &Tape) -> Vec<Bytes> {
    let heard = |rng: &mut Random| tape.frames.pick(rng).cloned().unwrap_or_default();
    let forged = match rng.below(6) {
        // A message from the middle of a conversation, unchanged.
        0 => heard(rng),
        // Noise. One piece in nine is too long for a frame.
        1 => noise(rng, FRAME_BYTES_MAX as u64 * 9 / 8),
        // A whole message that announces more bytes than it has.
        2 => sealed_frame(0b11, &[&u32::MAX.to_le_bytes()[..], &noise(rng, 200)].concat()),
        // A message that begins and never ends.
        3 => sealed_frame(FIRST, &noise(rng, 200)),
        4 => {
            let part = vec![0; HANDSHAKE_BYTES_MAX / 2 + 1];
            return vec![sealed_frame(FIRST, &part), sealed_frame(0, &part)];
        }
        _ => {
            let pair = [heard(rng), heard(rng)];
            twisted(rng, &pair, |bytes| (bytes.len() >= FRAME_PART).then_some(FRAME_CHECKSUM))
        }
    };
    let message = Assembler::unproven().push(&forged).ok().flatten().map(decode_peer_message);
    match message {
        Some(Ok(PeerMessage::Hello(_))) => vec![forged.slice(..FRAME_PART - 1)],
        _ => vec![forged],
    }
}

/// Returns the first megabyte of a message that never ends.
pub(super) fn unfinished() -> Vec<Bytes> {
    let part = vec![0; FRAME_BYTES_MAX - FRAME_PART];
    let first = sealed_frame(FIRST, &part);
    let next = sealed_frame(0, &part);
    std::iter::once(first).chain(std::iter::repeat_n(next, 16)).collect()
}

pub(super) fn greeting(rng: &mut Random, hello: Hello) -> Vec<Bytes> {
    encode_peer_message(codec(rng), &PeerMessage::Hello(Box::new(hello)))
}

/// Returns noise or a changed copy of the first message: cut off, joined with a part of the second one, or with some
/// bytes overwritten. Half of the copies get a valid checksum. `seal` returns the offset of the checksum.
fn twisted(rng: &mut Random, heard: &[Bytes; 2], seal: impl Fn(&[u8]) -> Option<usize>) -> Bytes {
    let mut bytes = heard[0].to_vec();
    match rng.below(5) {
        0 => return noise(rng, 1_600),
        1 => return noise(rng, UDP_BYTES_MAX),
        2 => bytes.truncate(rng.below(bytes.len() as u64 + 1) as usize),
        3 => {
            bytes.truncate(rng.below(bytes.len() as u64 + 1) as usize);
            bytes.extend(heard[1].iter().skip(rng.below(heard[1].len() as u64 + 1) as usize));
        }
        _ => {
            for _ in 0..=rng.below(8) {
                let at = rng.below(bytes.len().max(1) as u64) as usize;
                if let Some(byte) = bytes.get_mut(at) {
                    *byte = rng.next() as u8;
                }
            }
        }
    }
    if let Some(at) = seal(&bytes).filter(|_| rng.chance(1, 2)) {
        let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes[..at]), &bytes[at + 4..]);
        bytes[at..at + 4].copy_from_slice(&crc.to_le_bytes());
    }
    bytes.into()
}

fn noise(rng: &mut Random, bytes_max: u64) -> Bytes {
    let bytes = rng.below(bytes_max + 1) as usize;
    noise_of(rng, bytes)
}

fn noise_of(rng: &mut Random, bytes: usize) -> Bytes {
    (0..bytes.div_ceil(8)).flat_map(|_| rng.next().to_le_bytes()).take(bytes).collect()
}

fn sealed_frame(flags: u8, part: &[u8]) -> Bytes {
    let mut frame = vec![1, 1, 0, flags, 0, 0, 0, 0];
    let crc = crc32c::crc32c_append(crc32c::crc32c(&frame[..FRAME_CHECKSUM]), part);
    frame[FRAME_CHECKSUM..].copy_from_slice(&crc.to_le_bytes());
    frame.extend_from_slice(part);
    frame.into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use slimcluster_core::wire::{Drop, FrameError};

    use super::*;

    #[test]
    fn the_sample_is_uniform_and_bounded() {
        let (mut rng, mut sample) = (Random::new(1), Sample::default());
        (0..10_000_u64).for_each(|item| sample.offer(&mut rng, item));
        assert_eq!(sample.kept.len(), KEPT_MAX);
        assert!(sample.kept.iter().any(|item| *item < 1_000) && sample.kept.iter().any(|item| *item > 9_000));
    }

    fn tape() -> Tape {
        let mut tape = Tape::new(Random::new(1));
        let mut rng = Random::new(2);
        for _ in 0..20 {
            tape.hear_datagram(0, ([10, 0, 0, 1], 7_000).into(), question(&mut rng));
            let question =
                slimcluster_core::wire::message::Question { id: rng.next(), by_lease: false, term: Default::default() };
            let asked = PeerMessage::ReadIndex { group: GroupId::DEFAULT, question };
            encode_peer_message(Codec::Protobuf, &asked).into_iter().for_each(|frame| tape.hear_frame(frame));
        }
        tape
    }

    #[test]
    fn no_forged_datagram_decodes_and_every_check_of_the_envelope_meets_some() {
        let (tape, mut rng) = (tape(), Random::new(3));
        let drops: BTreeSet<Drop> = (0..20_000)
            .filter_map(|_| decode_datagram(cluster_tag(CLUSTER_ID), &datagram(&mut rng, &tape)).err())
            .collect();
        use Drop::*;
        let all = [TooShort, TooLong, Magic, Version, Kind, KeyId, Codec, OtherCluster, Checksum, Malformed];
        assert!(all.iter().all(|drop| drops.contains(drop)), "{drops:?}");
    }

    #[test]
    fn a_question_is_answered_by_whoever_hears_it() {
        let bytes = question(&mut Random::new(4));
        assert!(decode_datagram(cluster_tag(CLUSTER_ID), &bytes).is_ok());
    }

    #[test]
    fn forged_frames_are_no_greeting_and_fail_in_every_way() {
        let (tape, mut rng) = (tape(), Random::new(5));
        let mut kinds = BTreeSet::new();
        for _ in 0..5_000 {
            let mut assembler = Assembler::unproven();
            for frame in frames(&mut rng, &tape) {
                match assembler.push(&frame).and_then(|done| done.map(decode_peer_message).transpose()) {
                    Ok(Some(PeerMessage::Hello(_))) => panic!("a greeting"),
                    Ok(_) => {}
                    Err(FrameError::Version(_)) => drop(kinds.insert("version")),
                    Err(error) => drop(kinds.insert(match error {
                        FrameError::TooShort => "short",
                        FrameError::TooLong => "long",
                        FrameError::Checksum => "checksum",
                        FrameError::MessageTooLong(_) => "much",
                        FrameError::Malformed => "malformed",
                        _ => "other",
                    })),
                }
            }
        }
        let all = ["version", "short", "long", "checksum", "much", "malformed", "other"];
        assert!(all.iter().all(|kind| kinds.contains(kind)), "{kinds:?}");
    }
}
