//! Stores that are damaged, copied or rolled back.

use slimcluster_core::io::{Event, Input, Meta, Role, Stage};
use slimcluster_core::log::storage::{Damaged, KnownPeer, Phase};
use slimcluster_core::wire::message::{Hello, PeerMessage, Refusal};
use slimcluster_core::{Generation, Index, LogId, NodeId, Nonce, Term};

use super::leader::led;
use super::support::{Host, SECOND, hello};
use crate::samples::{UUID, address, formed_by};

#[test]
fn a_damaged_node_waits_for_a_leader_and_founds_no_cluster() {
    let damaged = Damaged::Store { reason: "log-1 is damaged".to_owned(), node: None, kept_in: String::new() };
    let mut host = Host::start_with(1, Phase::Fresh, |_, recovered| recovered.damaged.push(damaged));
    host.wait(60 * SECOND);
    assert_eq!(host.written, []);
    assert!(matches!(host.node.status().stage, Stage::Forming { waiting } if waiting.contains("log-1 is damaged")));
    assert!(matches!(&host.events[..], [Event::Damaged(text), ..] if text.contains("log-1 is damaged")));
}

/// Whether node 1 refuses this process of node 2 as outdated, and reports it.
fn refuses(host: &mut Host, generation: u64, nonce: u64, last: LogId) -> bool {
    let (generation, nonce, meta) = (Generation(generation), Nonce(nonce), Meta { consensus: true, ..Meta::default() });
    host.events.clear();
    let link = host.greet(Hello { generation, nonce, last, meta, ..hello() });
    let answer = host.told.iter().find(|(on, _)| *on == link);
    let refuses = matches!(answer, Some((_, PeerMessage::Refused(refusal))) if refusal.outdated == Some(nonce));
    assert_eq!(host.events.iter().any(|event| matches!(event, Event::IdentityClash(_))), refuses);
    refuses
}

#[test]
fn a_restarted_node_still_knows_the_latest_process_of_a_peer() {
    for (generation, nonce, is_refused) in [(4, 9, true), (5, 9, true), (5, 2, false), (6, 9, false)] {
        let peer = KnownPeer {
            id: NodeId(2),
            name: "n2".to_owned(),
            address: address(2),
            generation: Generation(5),
            nonce: Nonce(2),
        };
        let mut host = Host::start_with(2, formed_by(2), |_, recovered| recovered.peers.push(peer));
        assert_eq!(refuses(&mut host, generation, nonce, LogId::ZERO), is_refused, "{generation}, {nonce}");
    }
}

#[test]
fn a_node_without_consensus_still_knows_the_latest_process_of_a_peer() {
    let mut host = Host::formed();
    let link = host.greet(Hello { generation: Generation(5), ..hello() });
    host.turn([Input::StorageFailed("the disk is broken".to_owned())]);
    host.accepts = None;
    host.hang_up(link);
    host.greet(Hello { from: NodeId(9), name: "n9".to_owned(), address: address(9), ..hello() });
    assert_eq!(host.remembered, [NodeId(2)]);
    assert!(refuses(&mut host, 4, 9, LogId::ZERO));
}

#[test]
fn the_leader_refuses_a_peer_that_has_lost_acknowledged_entries() {
    let (mut host, _) = led();
    let last = host.node.raft().unwrap().last();
    assert!(refuses(&mut host, 2, 8, LogId::new(Term(1), Index(1))));
    // The first process of node 2 is gone, and answers no dial.
    host.accepts = None;
    assert!(!refuses(&mut host, 2, 9, last));
}

#[test]
fn an_outdated_process_takes_a_new_id_and_keeps_its_log() {
    let (mut host, link) = led();
    let last = host.node.raft().unwrap().last();
    let refusal = |nonce| {
        PeerMessage::Refused(Refusal {
            cluster_id: hello().cluster_id,
            reason: "old".to_owned(),
            outdated: Some(Nonce(nonce)),
        })
    };
    host.say(link, &refusal(7));
    assert_eq!(host.node.status().role, Role::Leader, "another process was meant");

    host.say(link, &refusal(1));
    assert_ne!(host.node.id(), NodeId(1));
    assert_eq!((host.node.status().role, host.node.raft().unwrap().last()), (Role::Learner, last));
    let identity = host.written.iter().rev().find_map(|write| write.identity.as_ref()).unwrap();
    assert_eq!((identity.node, &identity.phase, identity.abandoned.len()), (host.node.id(), &formed_by(2), 0));
    assert!(host.events.iter().any(|event| matches!(event, Event::IdentityOutdated(_))));
}

#[test]
fn a_node_stops_when_it_meets_the_cluster_that_was_recovered_without_it() {
    let (mut host, _) = led();
    host.greet(Hello { from: NodeId(3), uuid: Some(UUID.recovered(UUID, 1, 1)), ..hello() });
    assert!(matches!(host.node.status().stage, Stage::Stopped { reason } if reason.contains("recovered")));
}

#[test]
fn a_process_of_another_cluster_outdates_no_peer() {
    let Phase::Formed { founders, .. } = formed_by(2) else { unreachable!() };
    let uuid = UUID.recovered(UUID, 1, 1);
    let mut host = Host::start(2, Phase::Formed { uuid, founders });
    let survivor = Hello { uuid: Some(uuid), generation: Generation(3), ..hello() };
    host.greet(survivor.clone());
    host.greet(Hello { generation: Generation(4), nonce: Nonce(9), address: address(9), ..hello() });
    let link = host.greet(survivor);
    let answer = host.told.iter().find(|(on, _)| *on == link);
    assert!(matches!(answer, Some((_, PeerMessage::Welcome(_)))), "{answer:?}");
}

#[test]
fn a_stranger_cannot_take_the_id_of_a_voter() {
    let (mut host, _) = led();
    let link = host.greet(Hello { from: NodeId(9), uuid: None, address: address(9), ..hello() });
    let refusal = Refusal { cluster_id: hello().cluster_id, reason: "old".to_owned(), outdated: Some(Nonce(1)) };
    host.say(link, &PeerMessage::Refused(refusal));
    assert_eq!(host.node.id(), NodeId(1));
}

/// Without its vote, the successor can neither be elected nor commit. So the handover would end the reads, too.
#[test]
fn a_full_leader_stays_if_the_others_are_no_quorum() {
    let (mut host, _) = led();
    host.confirms = false;
    host.turn([Input::StorageFull(Some("no space".to_owned()))]);
    host.wait(2 * SECOND);
    assert_eq!(host.node.status().role, Role::Leader);
}

#[cfg(feature = "mutants")]
#[test]
fn the_mutants_are_caught() {
    use slimcluster_core::base::mutants::Mutant;
    crate::samples::assert_caught(&[
        (Mutant::RecoveryIgnored, a_node_stops_when_it_meets_the_cluster_that_was_recovered_without_it),
        (Mutant::GenerationsForgotten, a_restarted_node_still_knows_the_latest_process_of_a_peer),
        (Mutant::LostEntriesIgnored, the_leader_refuses_a_peer_that_has_lost_acknowledged_entries),
        (Mutant::OutdatedIdKept, an_outdated_process_takes_a_new_id_and_keeps_its_log),
        (Mutant::DamagedNodeFounds, a_damaged_node_waits_for_a_leader_and_founds_no_cluster),
    ]);
}
