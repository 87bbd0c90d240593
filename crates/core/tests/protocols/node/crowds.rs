//! A crowd of strangers must not cost a node too much. A stranger knows only the cluster id, which is no secret.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use super::support::{Host, SECOND, hello, ping};
use crate::samples::{address, alive, formed_by, header};
use bytes::Bytes;
use slimcluster_core::io::{Input, LinkId};
use slimcluster_core::log::storage::Phase;
use slimcluster_core::node::Membership;
use slimcluster_core::wire::message::{Forward, Hello, PeerMessage};
use slimcluster_core::wire::{Codec, encode_peer_message};
use slimcluster_core::{Generation, Index, NodeId, Nonce, Run, RunKind, Term};

/// Whether the node has answered on this link and keeps it open.
fn is_welcome(host: &Host, link: LinkId) -> bool {
    host.open.contains(&link) && host.told.iter().any(|(answered, _)| *answered == link)
}

fn has_dialled(host: &Host, to: SocketAddr) -> bool {
    host.dialled.iter().any(|(_, dialled)| *dialled == to)
}

/// The greeting of a stranger. It is valid, so the node accepts the link.
fn stranger(number: u64) -> Hello {
    let address = SocketAddr::from(([10, 66, (number >> 8) as u8, number as u8], 7_000));
    let (from, nonce) = (NodeId(1_000 + u128::from(number)), Nonce(number));
    Hello { from, nonce, address, name: format!("s{number}"), ..hello() }
}

#[test]
fn strangers_lock_no_voter_out_and_let_the_node_sleep() {
    let mut host = Host::formed();
    let links: Vec<LinkId> = (0..1_100).map(|number| host.greet(stranger(number))).collect();
    let link = host.greet(hello());
    assert!(is_welcome(&host, link));
    host.wait(10 * SECOND);
    assert!(has_dialled(&host, address(2)), "it gets its answers");
    // A process usually has 1,024 file descriptors. The strangers must not use them up.
    assert!(links.iter().filter(|link| host.open.contains(link)).count() < 500);
}

#[test]
fn a_stranger_that_only_stays_makes_room() {
    let mut host = Host::start(3, Phase::Fresh);
    let links: Vec<LinkId> = (0..1_100).map(|number| host.greet(stranger(number))).collect();
    host.wait(20 * SECOND);
    let founder = host.greet(stranger(5_000));
    assert!(is_welcome(&host, founder));
    assert!(!host.open.contains(&links[0]) && host.open.contains(&links[1]), "the oldest went");
}

#[test]
fn links_that_nobody_needs_any_more_make_room_to_dial() {
    let mut host = Host::formed();
    for number in 0..1_100 {
        let link = host.greet(stranger(number));
        host.wait(Duration::ZERO);
        let Some((back, _)) = host.dialled.pop() else { break };
        host.turn([Input::Connected(back)]);
        host.say(back, &PeerMessage::Welcome(Box::new(stranger(number))));
        host.hang_up(link);
    }
    assert!(host.open.len() < 500, "{} links are held", host.open.len());
    host.dialled.clear();
    host.greet(hello());
    host.wait(SECOND);
    assert!(has_dialled(&host, address(2)));
}

#[test]
fn silent_links_make_room_the_oldest_first() {
    // The host derives this limit from its number of file descriptors.
    for strangers_max in [256, 32] {
        let mut host = Host::start_with(2, formed_by(2), |options, _| options.strangers_max = strangers_max);
        let links: Vec<LinkId> = (0..1_100).map(|number| host.accept(stranger(number).address)).collect();
        let link = host.greet(hello());
        assert!(is_welcome(&host, link));
        let open: Vec<&LinkId> = links.iter().filter(|link| host.open.contains(link)).collect();
        assert!(open.len() <= strangers_max && open.last() == links.last().as_ref(), "{} are open", open.len());
    }
}

#[test]
fn one_source_has_few_silent_links_whatever_addresses_it_uses() {
    let in_one_network = |number: u16| IpAddr::from(Ipv6Addr::new(0x2001, 0xdb8, 0, 1, number, 1, 2, 3));
    let count = |source: &dyn Fn(u16) -> IpAddr| {
        let mut host = Host::formed();
        for number in 0..100 {
            host.accept(SocketAddr::new(source(number), 7_000 + number));
        }
        host.open.len()
    };
    assert_eq!(count(&in_one_network), 16);
    assert_eq!(count(&|_| IpAddr::from([10, 66, 0, 1])), 16);
    // The local machine has no such limit. It may run many nodes, or a proxy for them.
    assert_eq!(count(&|_| IpAddr::from([127, 0, 0, 1])), 100);
}

#[test]
fn silent_links_do_not_end_a_handshake() {
    let mut host = Host::start(2, formed_by(2));
    let member = hello();
    let link = host.accept(member.address);
    host.turn([Input::Opened(link)]);
    for number in 0..1_100 {
        let from = if number % 2 == 0 { member.address } else { stranger(number).address };
        host.accept(from);
    }
    host.say(link, &PeerMessage::Hello(Box::new(member)));
    assert!(is_welcome(&host, link));
}

#[test]
fn unfinished_messages_of_strangers_share_one_limit_and_cost_no_voter_its_link() {
    let mut host = Host::formed();
    let run = Run::single(header(RunKind::Noop, Term(1), Index(2), 0), Bytes::from(vec![0; 1 << 20]));
    let message = PeerMessage::Forward(Forward { run, number: 1, answered_below: 1 });
    let frames = encode_peer_message(Codec::Protobuf, &message);
    let (last, first) = frames.split_last().unwrap();
    let voter = host.greet(hello());
    let say = |host: &mut Host, link, frames: &[Bytes]| {
        host.turn(frames.iter().map(|bytes| Input::Frame { link, bytes: bytes.clone() }));
    };
    say(&mut host, voter, first);
    let links: Vec<LinkId> = (0..80).map(|number| host.greet(stranger(number))).collect();
    links.iter().for_each(|link| say(&mut host, *link, first));
    let open = links.iter().filter(|link| host.open.contains(link)).count();
    assert!(open <= 32, "{open} strangers make it hold a megabyte each");
    let drops = |host: &Host| host.node.drops().map(|(_, count)| count).sum::<u64>();
    let before = drops(&host);
    say(&mut host, voter, std::slice::from_ref(last));
    assert!(is_welcome(&host, voter) && drops(&host) == before + 1, "whole, and then no forward that it may make");
}

#[test]
fn a_static_list_has_a_bound_and_strangers_leave_no_trace_in_it() {
    let mut host = Host::start_with(3, Phase::Fresh, |options, _| options.membership = Membership::Static);
    for number in 0..3_000 {
        let link = host.greet(stranger(number));
        host.hang_up(link);
    }
    assert!(host.node.members().len() <= 769, "{} members", host.node.members().len());
    host.wait(30 * SECOND);
    host.dialled.clear();
    host.wait(30 * SECOND);
    assert_eq!(host.dialled, [], "the dead are found by the list, or call");
    host.greet(stranger(5_000));
    assert!(host.node.members().iter().any(|member| member.id == stranger(5_000).from));
}

#[test]
fn addresses_that_lead_nowhere_make_room() {
    let mut host = Host::start_with(3, Phase::Fresh, |options, _| options.membership = Membership::Static);
    host.turn([Input::Discovered((0..300).map(|number| stranger(number).address).collect())]);
    host.wait(60 * SECOND);
    host.turn([Input::Discovered(vec![address(2)])]);
    host.wait(SECOND);
    assert!(has_dialled(&host, address(2)));
}

#[test]
fn strangers_are_not_remembered_on_disk() {
    let mut host = Host::formed();
    host.greet(hello());
    assert!(host.remembered.contains(&NodeId(2)));
    for number in 0..100 {
        host.greet(stranger(number));
    }
    assert_eq!(host.remembered, [NodeId(2)]);
}

#[test]
fn whoever_takes_the_name_of_a_voter_does_not_lock_it_out_for_good() {
    let mut host = Host::formed();
    host.greet(hello());
    // With the uuid of the cluster, this would be a clone, and the voter would have to take a new id.
    host.greet(Hello {
        uuid: None,
        generation: Generation(1 << 48),
        nonce: Nonce(9),
        address: stranger(1).address,
        ..hello()
    });
    host.wait(10 * SECOND);
    // The impostor's greeting closed the voter's link, so the voter dials again.
    host.greet(hello());
    host.dialled.clear();
    host.wait(10 * SECOND);
    assert!(has_dialled(&host, address(2)));
}

#[test]
fn a_reported_address_that_leads_to_a_stranger_does_not_hide_the_right_one() {
    let mut host = Host::formed();
    host.turn([ping(2, vec![alive(2, address(9))])]);
    host.greet(hello());
    // Both addresses lead to another node for now.
    host.accepts = Some(stranger(1));
    host.wait(60 * SECOND);
    for to in [address(2), address(9)] {
        let dials = host.dialled.iter().filter(|(_, dialled)| *dialled == to).count();
        assert!(dials > 1, "{dials} dials to {to}");
    }
}

/// A name may have an IPv4 and an IPv6 address. The node dials both, and its peer keeps only the newest link.
#[test]
fn an_old_greeting_that_a_stranger_repeats_hides_no_voter_for_good() {
    let mut host = Host::formed();
    host.turn([ping(2, vec![alive(2, address(2))])]);
    host.greet(hello());
    host.wait(SECOND);
    let link = host.greet(Hello { address: address(9), ..hello() });
    host.hang_up(link);
    host.wait(SECOND);
    assert!(has_dialled(&host, address(9)));
    host.dialled.clear();
    host.wait(10 * SECOND);
    assert!(has_dialled(&host, address(2)), "other members know its address");
}

#[test]
fn a_peer_with_two_listed_addresses_keeps_its_link() {
    let mut host = Host::start_with(2, formed_by(2), |options, _| options.membership = Membership::Static);
    host.accepts = Some(hello());
    host.turn([Input::Discovered(vec![address(2), address(3)])]);
    host.wait(60 * SECOND);
    assert!(host.dialled.len() < 10, "{} dials in a minute", host.dialled.len());
}
