//! Nodes that join and leave.

use slimcluster_core::bootstrap::{self, Claim};
use slimcluster_core::io::{Input, RequestId};
use slimcluster_core::raft::{AppendEntries, Message};
use slimcluster_core::wire::message::{Change, Hello, PeerMessage};
use slimcluster_core::{Durability, GroupId, Index, NodeId, Nonce, Term};

use super::support::{Host, SECOND, hello, ping};
use crate::samples::{UUID, address, alive, formed_by};

fn greeting(number: u8) -> Hello {
    let (from, name) = (NodeId(number.into()), format!("n{number}"));
    Hello { from, name, address: address(number), nonce: Nonce(number.into()), ..hello() }
}

/// Returns the greeting of one of three founders.
pub(super) fn formed(number: u8) -> bootstrap::Hello {
    let claim = Claim::Formed { uuid: UUID, members: (1..=3).map(NodeId).collect(), is_final: true };
    let (name, durability, revision) = (format!("n{number}"), Durability::Fsync, 1);
    bootstrap::Hello {
        name,
        node_count: 3,
        may_vote: true,
        is_leaving: false,
        durability,
        placement: None,
        revision,
        claim,
    }
}

/// Node 1 gets a link from the peer, and one to it.
fn link_both_ways(host: &mut Host, peer: Hello) -> slimcluster_core::io::LinkId {
    let to = peer.address;
    host.greet(peer.clone());
    host.wait(SECOND);
    let (link, _) = *host.dialled.iter().rev().find(|(_, dialled)| *dialled == to).unwrap();
    host.turn([Input::Connected(link)]);
    host.say(link, &PeerMessage::Welcome(Box::new(peer)));
    link
}

#[test]
fn a_joiner_gets_a_link_although_there_are_many_configured_nodes() {
    let mut host = Host::start_with(5, formed_by(5), |options, _| options.strangers_max = 4);
    for number in 2..=5 {
        link_both_ways(&mut host, greeting(number));
    }
    host.greet(greeting(6));
    host.wait(20 * SECOND);
    assert!(host.dialled.iter().any(|(_, to)| *to == address(6)));
}

/// Node 3 does not answer the leader for a moment, when an operator removes it.
#[test]
fn a_node_that_is_removed_during_a_pause_is_told_to_leave() {
    let mut host = Host::start(3, formed_by(3));
    host.accepts = Some(hello());
    let from_node_2 = host.greet(hello());
    host.agrees_on = Some(from_node_2);
    host.wait(3 * SECOND);
    host.accepts = None;
    host.dialled.clear();
    let link = link_both_ways(&mut host, Hello { bootstrap: Some(formed(3)), ..greeting(3) });
    host.turn([ping(3, vec![alive(3, address(3))])]);
    host.told.clear();
    let change = Change::Remove(NodeId(3));
    host.say(from_node_2, &PeerMessage::Change { group: GroupId::DEFAULT, change });
    host.wait(SECOND / 2);
    assert!(host.told.iter().any(|(to, message)| *to == link && matches!(message, PeerMessage::Change { .. })));
    assert!(host.node.raft().unwrap().configuration().contains(NodeId(3)));
}

/// Node 1 leads, and node 2 agrees to everything.
fn settled() -> Host {
    let mut host = Host::start(3, formed_by(3));
    let peer = Hello { bootstrap: Some(formed(2)), ..hello() };
    host.accepts = Some(peer.clone());
    let link = host.greet(peer);
    host.agrees_on = Some(link);
    host.wait(3 * SECOND);
    host.say(link, &PeerMessage::Bootstrap(bootstrap::Message::Hello(formed(2))));
    assert!(!repeats_that_it_stays(&mut host));
    host
}

fn repeats_that_it_stays(host: &mut Host) -> bool {
    host.told.clear();
    host.wait(2 * SECOND);
    host.told
        .iter()
        .any(|(_, told)| matches!(told, PeerMessage::Bootstrap(bootstrap::Message::Hello(hello)) if !hello.is_leaving))
}

/// The node may have been removed without its knowledge.
#[test]
fn a_node_that_has_lost_its_leader_asks_to_join() {
    let mut host = settled();
    host.agrees_on = None;
    host.wait(5 * SECOND);
    assert_eq!(host.node.status().leader, None);
    assert!(repeats_that_it_stays(&mut host));
}

/// A leader that has missed this would never give the node a vote again.
#[test]
fn a_node_that_could_not_leave_repeats_that_it_stays() {
    let mut host = settled();
    host.turn([Input::Leave { request: RequestId(1) }]);
    host.wait(5 * SECOND);
    assert!(host.node.status().leader.is_some() && !host.node.is_stopping());
    assert!(repeats_that_it_stays(&mut host));
}

/// A node that is cut off cannot know whether the others have added the node, or changed the voters or the leader.
#[test]
fn an_outdated_log_fulfils_no_request() {
    for change in [Change::Remove(NodeId(9)), Change::KeepVoters(3), Change::Lead(NodeId(1))] {
        for is_cut_off in [false, true] {
            let mut host = settled();
            if is_cut_off {
                host.agrees_on = None;
            }
            host.turn([Input::Change { request: RequestId(1), change: change.clone() }]);
            host.wait(20 * SECOND);
            assert_eq!(host.changed, [!is_cut_off], "{change:?}");
        }
    }
}

/// A program may ask for its number of voters at each start.
#[test]
fn a_request_that_is_already_fulfilled_writes_no_configuration() {
    let mut host = settled();
    let before = host.node.raft().unwrap().configured_at();
    host.turn([Input::Change { request: RequestId(1), change: Change::KeepVoters(3) }]);
    host.wait(SECOND);
    assert_eq!(host.changed, [true]);
    assert_eq!(host.node.raft().unwrap().configured_at(), before);
}

#[test]
fn a_node_that_lags_confirms_the_leader_by_its_read() {
    let (mut host, group) = (Host::formed(), GroupId::DEFAULT);
    host.accepts = Some(hello());
    let link = host.greet(hello());
    host.wait(SECOND / 10);
    let (prev, leader_commit) = (host.node.raft().unwrap().last(), Index(1_000));
    let append = AppendEntries { term: Term(2), prev, prev_chain: 0, leader_commit, round: 1, runs: Vec::new() };
    host.say(link, &PeerMessage::Raft { group, message: Message::AppendEntries(append) });
    host.turn([Input::Change { request: RequestId(1), change: Change::Lead(NodeId(2)) }]);
    host.wait(SECOND / 100);
    let id = host.told.iter().rev().find_map(|(_, told)| match told {
        PeerMessage::ReadIndex { question, .. } => Some(question.id),
        _ => None,
    });
    host.say(link, &PeerMessage::ReadIndexResponse { group, id: id.unwrap(), index: Some(leader_commit) });
    host.wait(SECOND / 100);
    assert_eq!(host.changed, [true]);
}
