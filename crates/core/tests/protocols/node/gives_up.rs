//! A node gives up its id if half of the nodes that formed the cluster have given up theirs. Until its disk has
//! confirmed the new id, the node sends no Raft messages.

use super::support::{Host, SECOND, hello};
use crate::samples::{UUID, formed_by, header};
use bytes::Bytes;
use slimcluster_core::bootstrap::{Claim, Hello as BootstrapHello, Message};
use slimcluster_core::log::storage::Abandoned;
use slimcluster_core::wire::message::{Hello, PeerMessage};
use slimcluster_core::{Durability, HardState, Index, NodeId, Run, RunKind, Term};

const SET: [NodeId; 2] = [NodeId(1), NodeId(2)];

/// Node 2 greets the node, and claims that node `gone` has given up its id. The disk confirms nothing. Returns how many
/// identities the node writes.
fn hears_of(host: &mut Host, gone: u128) -> usize {
    let bootstrap = BootstrapHello {
        name: "n2".to_owned(),
        node_count: 2,
        may_vote: true,
        is_leaving: false,
        durability: Durability::Fsync,
        placement: None,
        revision: 1,
        claim: Claim::Formed { uuid: UUID, members: SET.to_vec(), is_final: false },
    };
    let hello = Hello { bootstrap: Some(bootstrap), ..hello() };
    host.confirms = false;
    host.accepts = Some(hello.clone());
    let link = host.greet(hello);
    host.wait(10 * SECOND);
    assert!(votes_asked(host) > 0, "it asks for votes as long as it is a voter");
    host.written.clear();
    let abandoned = Abandoned { node: NodeId(gone), set: SET.to_vec() };
    host.say(link, &PeerMessage::Bootstrap(Message::Abandoned(vec![abandoned])));
    host.written.iter().filter(|write| write.identity.is_some()).count()
}

/// How often the node has asked for votes since the last call.
fn votes_asked(host: &mut Host) -> usize {
    host.told.drain(..).filter(|(_, message)| matches!(message, PeerMessage::Raft { .. })).count()
}

#[test]
fn a_node_that_gives_up_its_id_is_silent_until_the_new_one_is_written() {
    let mut host = Host::formed();
    assert_eq!(hears_of(&mut host, 2), 1, "half of the set is enough for its end");
    host.told.clear();
    host.wait(10 * SECOND);
    // The node asks for no votes. It writes only the new identity, because any other write would belong to the new id.
    assert_eq!((votes_asked(&mut host), host.written.len()), (0, 1));
}

#[test]
fn nobody_else_can_say_that_this_node_gave_up_its_id() {
    // The claim may come from a process that runs on a copy of this node's directory.
    assert_eq!(hears_of(&mut Host::formed(), 1), 0);
    assert_eq!(hears_of(&mut Host::formed(), 9), 0);
}

#[test]
fn a_node_whose_log_shows_an_election_keeps_its_id_whatever_it_is_told() {
    let mut host = Host::start_with(2, formed_by(2), |_, recovered| {
        let noop = header(RunKind::Noop, Term(2), Index(2), recovered.log.chain());
        recovered.log.splice(&Run::single(noop, Bytes::new())).unwrap();
        recovered.hard_state = HardState { term: Term(2), vote: None };
    });
    assert_eq!(hears_of(&mut host, 2), 0);
}
