//! Messages at their limits. Node 1 sends, and the test plays the members 2 and 3.

use std::time::Duration;

use bytes::Bytes;
use slimcluster_core::io::topics::{Input, Output};
use slimcluster_core::io::{self, Event, LinkEnd, LinkId, RequestId, Stage};
use slimcluster_core::log::storage::Phase;
use slimcluster_core::node::Membership;
use slimcluster_core::wire::message::{BYTES_MAX, Unanswered};
use slimcluster_core::wire::message::{Hello, Kind, PeerMessage};
use slimcluster_core::wire::{Codec, encode_peer_message};
use slimcluster_core::{Generation, NodeId};

use super::support::{Host, SECOND, hello, ping};
use crate::samples::{address, alive};

fn among_members() -> Host {
    let mut host = Host::start_with(1, Phase::Fresh, |options, _| options.consensus = None);
    host.turn([ping(2, vec![alive(2, address(2)), alive(3, address(3))])]);
    host
}

/// Node 1 with a static list, and its link to node 2.
fn linked() -> (Host, LinkId) {
    let mut host = Host::start_with(1, Phase::Fresh, |options, _| {
        (options.consensus, options.membership) = (None, Membership::Static);
    });
    host.accepts = Some(hello());
    host.turn([io::Input::Discovered(vec![address(2)])]);
    let link = host.dialled[0].0;
    (host, link)
}

fn broadcast(bytes: usize) -> io::Input {
    io::Input::Message(Input::Broadcast { topic: "t".to_owned(), bytes: vec![0; bytes].into() })
}

fn request(number: u64, to: u128) -> io::Input {
    let (request, to, topic) = (RequestId(number), NodeId(to), "t".to_owned());
    io::Input::Message(Input::Request { request, to, topic, bytes: Bytes::new(), timeout: Duration::MAX })
}

/// The kinds of the messages that node 1 has sent completely.
fn finished(host: &Host) -> Vec<Kind> {
    let kind = |(_, message): &(LinkId, PeerMessage)| match message {
        PeerMessage::Piece(piece) if piece.is_last => Some(piece.kind),
        _ => None,
    };
    host.told.iter().filter_map(kind).collect()
}

#[test]
fn large_messages_arrive_under_overload() {
    let (mut host, link) = linked();
    for _ in 0..4 {
        host.turn((0..10).map(|_| broadcast(BYTES_MAX)));
        host.say(link, &PeerMessage::Receipt(u32::MAX));
    }
    assert_eq!(finished(&host), [Kind::Plain, Kind::Gap]);
}

#[test]
fn a_new_link_does_not_carry_the_rest_of_a_message() {
    let (mut host, outbound) = linked();
    let inbound = host.greet(hello());
    host.turn([broadcast(300_000)]);
    let piece = host.told.last().unwrap().1.clone();
    host.say(inbound, &piece);
    // Node 2 has a second address. Its welcome from there arrives together with the end of both links.
    host.accepts = None;
    host.turn([io::Input::Discovered(vec![address(22)])]);
    let link = host.dialled.last().unwrap().0;
    host.turn([io::Input::Connected(link)]);
    let bytes = encode_peer_message(Codec::Protobuf, &PeerMessage::Welcome(Box::new(hello()))).remove(0);
    let lost = |link| io::Input::Disconnected { link, reason: String::new(), end: LinkEnd::Failed };
    host.turn([lost(inbound), lost(outbound), io::Input::Frame { link, bytes }]);
    assert_eq!(finished(&host), [Kind::Gap]);
}

#[test]
fn an_answer_without_room_becomes_an_error() {
    let (mut host, link) = linked();
    let answer = |number| Input::Answer { to: NodeId(2), number, answer: Ok(vec![0; BYTES_MAX].into()) };
    host.turn((0..9).map(answer).map(io::Input::Message));
    (0..40).for_each(|_| host.say(link, &PeerMessage::Receipt(u32::MAX)));
    assert_eq!(finished(&host)[7..], [Kind::Answer(8, None), Kind::Answer(1, Some(Unanswered::Dropped))]);
}

#[test]
fn requests_to_one_member_do_not_concern_another() {
    let mut host = among_members();
    host.turn((0..=4_096).map(|number| request(number, 2)));
    assert_eq!(host.dialled.len(), 1);
    host.turn([request(5_000, 3)]);
    assert_eq!(host.messages, [Output::Answered { request: RequestId(4_096), answer: Err(Unanswered::Overloaded) }]);
}

#[test]
fn a_restart_ends_requests_and_tells_new_tags() {
    let (mut host, _) = linked();
    host.turn([request(1, 2)]);
    let mut restarted = Hello { generation: Generation(2), ..hello() };
    restarted.meta.tags.set("zone", "a").unwrap();
    host.greet(restarted);
    let gone = Output::Answered { request: RequestId(1), answer: Err(Unanswered::Gone) };
    assert_eq!(host.messages, [Output::Missed { from: NodeId(2) }, gone]);
    assert!(matches!(host.events.last(), Some(Event::MetaChanged(_))));
}

#[test]
fn a_stop_waits_a_second_for_unsent_messages() {
    let (mut host, _) = linked();
    host.turn([broadcast(BYTES_MAX), io::Input::Shutdown]);
    assert_eq!(host.node.status().stage, Stage::Working);
    host.wait(SECOND);
    assert!(matches!(host.node.status().stage, Stage::Stopped { .. }));
}
