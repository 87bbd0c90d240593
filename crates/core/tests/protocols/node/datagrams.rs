//! Datagrams from unknown senders, and datagrams that reach the wrong node, must do no harm.

use std::net::SocketAddr;
use std::time::Duration;

use super::support::{Host, SECOND, datagram, ping};
use crate::samples::{CLUSTER, address, alive};
use bytes::Bytes;
use slimcluster_core::base::random::Random;
use slimcluster_core::io::Input;
use slimcluster_core::log::storage::Phase;
use slimcluster_core::swim::{Body, Incarnation, Key, MemberState, Seq, Update};
use slimcluster_core::wire::{Announcement, Codec, cluster_tag, decode_datagram, encode_announcement};
use slimcluster_core::{Generation, NodeId, WallTime};

/// No node has ever received anything from these addresses.
const VICTIMS: [SocketAddr; 2] = [
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 66, 0, 1)), 7_000),
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 66, 0, 2)), 7_000),
];

/// The bodies of the datagrams that the node has sent to `to` since the last call.
fn asked(host: &mut Host, to: SocketAddr) -> Vec<Body> {
    let sent = host.sent.drain(..).filter(|(of, _)| *of == to);
    sent.map(|(_, bytes)| decode_datagram(cluster_tag(CLUSTER), &bytes).unwrap().1.body).collect()
}

#[test]
fn the_address_of_a_seed_is_not_taken_for_its_own_for_good() {
    let mut host = Host::start(3, Phase::Fresh);
    host.turn([Input::Discovered(vec![address(2)])]);
    let (to, bytes) = host.sent.pop().unwrap();
    assert_eq!(to, address(2));
    // Something on the way sends the question back to the node that asked it.
    host.turn([Input::Datagram { from: address(2), bytes }]);
    host.wait(300 * SECOND);
    assert!(!asked(&mut host, address(2)).is_empty());
}

#[test]
fn the_address_of_a_member_is_not_stale_for_good() {
    let mut host = Host::start(3, Phase::Fresh);
    host.turn([ping(2, vec![alive(2, address(2))])]);
    let probe = |body: Body| if let Body::Ping { seq, target: Some((NodeId(2), _)) } = body { Some(seq) } else { None };
    let seq = loop {
        if let Some(seq) = asked(&mut host, address(2)).into_iter().find_map(probe) {
            break seq;
        }
        host.now = host.node.poll_timeout().unwrap();
        host.turn([]);
    };
    // The ping has reached node 3, which answers that it is not node 2.
    let bytes = datagram(Codec::Protobuf, 3, Body::Gone { seq }, vec![alive(3, address(3))], 0);
    host.turn([Input::Datagram { from: address(3), bytes }]);
    host.sent.clear();
    host.wait(4 * SECOND);
    assert!(asked(&mut host, address(2)).into_iter().any(|body| probe(body).is_some()));
}

fn update(rng: &mut Random) -> Update {
    let ranks = [MemberState::Alive, MemberState::Suspect, MemberState::Dead, MemberState::Left];
    let id = u128::from(1 + rng.below(8));
    let address = if rng.chance(1, 2) { VICTIMS[rng.below(2) as usize] } else { address(id as u8) };
    let key = Key::alive(Generation(1 + rng.below(2)), Incarnation(rng.below(3))).seen_as(ranks[rng.below(4) as usize]);
    let record = alive(id, address).record.filter(|_| rng.chance(2, 3));
    Update { id: NodeId(id), key, record, age: Duration::ZERO }
}

fn question(rng: &mut Random) -> Bytes {
    let seq = Seq(rng.next());
    let node = |rng: &mut Random| NodeId(u128::from(1 + rng.below(10)));
    let some = |rng: &mut Random| rng.chance(1, 2).then(|| node(rng));
    let body = match rng.below(6) {
        0 => Body::Ping { seq, target: some(rng).map(|id| (id, Generation(1 + rng.below(2)))) },
        1 => Body::Ack { seq },
        2 => Body::PingReq { seq, target: node(rng) },
        3 => Body::Gone { seq },
        4 => Body::SyncRequest { seq, after: some(rng) },
        _ => Body::SyncResponse { seq, next: some(rng), observed: VICTIMS[0] },
    };
    let updates = (0..rng.below(8)).map(|_| update(rng)).collect();
    let codec = if rng.chance(1, 2) { Codec::Json } else { Codec::Protobuf };
    let bytes_min = rng.below(1_233) as usize;
    datagram(codec, u128::from(2 + rng.below(9)), body, updates, bytes_min)
}

/// A node with members, and with updates to send about them.
fn busy_node(rng: &mut Random) -> Host {
    let codec = if rng.chance(1, 2) { Codec::Json } else { Codec::Protobuf };
    let mut host = Host::start_with(3, Phase::Fresh, |options, _| options.codec = codec);
    host.turn((2..2 + rng.below(6) as u8).map(|id| ping(id, vec![alive(id.into(), address(id))])));
    for _ in 0..rng.below(20) {
        host.now = host.node.poll_timeout().unwrap();
        host.turn([]);
    }
    host.sent.clear();
    host
}

#[test]
fn who_has_not_answered_gets_no_more_than_was_sent() {
    let mut answered = 0;
    for seed in 0..4_000 {
        let mut rng = Random::new(seed);
        let mut host = busy_node(&mut rng);
        let from = VICTIMS[0];
        let (input, length) = if rng.chance(1, 10) {
            let announcement = Announcement { node: NodeId(9), port: from.port() };
            let bytes = encode_announcement(cluster_tag(CLUSTER), Generation(1), &announcement);
            (Input::Announcement { from, bytes: bytes.clone() }, bytes.len())
        } else {
            let bytes = question(&mut rng);
            (Input::Datagram { from, bytes: bytes.clone() }, bytes.len())
        };
        let told = format!("{input:?}");
        // Without `end_turn`, no deadline fires. So all output is a reaction to the datagram.
        host.node.begin_turn(host.now, WallTime(0));
        host.node.handle(input);
        host.settle();
        for victim in VICTIMS {
            let bytes: usize = host.sent.iter().filter(|(to, _)| *to == victim).map(|(_, bytes)| bytes.len()).sum();
            assert!(bytes <= length, "seed {seed}: {bytes} bytes to {victim} for {length}: {told}");
            answered += usize::from(bytes > 0);
        }
    }
    assert!(answered > 1_000, "{answered} were answered at all");
}
