//! How a node treats peers that are too old, and a log that release 0.1.0 began.

use std::time::Duration;

use bytes::Bytes;
use slimcluster_core::io::{CommandKind, Commands, Event, Input, LinkId, Outcome, Output, Refused, RequestId, Stage};
use slimcluster_core::log::format::LogFormat;
use slimcluster_core::log::storage::{Baseline, Phase};
use slimcluster_core::machine::{Applied, Builds, CODEC_FENCED, CODEC_MESSAGE_PACK};
use slimcluster_core::wire::message::{Hello, PeerMessage};
use slimcluster_core::{GroupId, HardState, Index, MachineId, NodeId, Run, RunHeader, RunKind, Term};

use super::support::{Host, SECOND, hello, turn};
use crate::samples::formed_by;

fn released() -> Hello {
    Hello { protocol: 6, bootstrap: Some(super::changes::formed(2)), ..hello() }
}

/// Node 1 with the data of 0.1.0. A snapshot may cover its only entry.
fn upgraded(has_snapshot: bool) -> Host {
    Host::start_with(2, formed_by(2), |_, recovered| {
        let header = RunHeader::unplaced(GroupId::DEFAULT, RunKind::Machine, Term(2));
        let header = RunHeader { first: Index(2), chain: recovered.log.chain(), ..header };
        let run = Run::single(header, Bytes::from_static(b"\x0a\x07counter"));
        recovered.log.splice(&run).unwrap();
        recovered.hard_state = HardState { term: Term(2), vote: None };
        let mut baseline: Baseline = recovered.log.baseline().clone();
        baseline.advance(&run).unwrap();
        recovered.snapshots.extend(has_snapshot.then_some(baseline));
        recovered.tail.push(run);
    })
}

fn remedies(host: &Host) -> usize {
    host.events.iter().filter(|event| matches!(event, Event::Warning(text) if text.contains("stop all nodes"))).count()
}

fn is_refused(host: &mut Host, hello: Hello) -> bool {
    let link = host.greet(hello);
    let is_refusal = |message: &PeerMessage| matches!(message, PeerMessage::Refused(refusal) if refusal.reason.contains("stop all nodes"));
    host.told.iter().any(|(on, message)| *on == link && is_refusal(message)) && !host.open.contains(&link)
}

#[test]
fn a_peer_that_is_too_old_gets_one_refusal() {
    let mut host = upgraded(false);
    assert!(is_refused(&mut host, released()) && is_refused(&mut host, released()));
    assert_eq!(remedies(&host), 1);
    host.wait(30 * SECOND);
    assert_eq!(host.written, []);
    let Stage::WaitingForLeader { waiting } = host.node.status().stage else { panic!("it has no majority") };
    assert!(waiting.contains("n2 (it runs an older release). To go on, upgrade release by release"), "{waiting}");
    assert!(!is_refused(&mut host, hello()));
}

/// Otherwise enough such nodes would form a second cluster.
#[test]
fn a_new_node_of_an_older_build_learns_that_the_cluster_exists() {
    let mut host = upgraded(false);
    let link = host.greet(Hello { uuid: None, ..released() });
    assert!(matches!(&host.told[0], (on, PeerMessage::Welcome(own)) if *on == link && own.uuid == hello().uuid));
}

#[test]
fn a_node_sends_nothing_to_an_older_build_that_welcomes_it() {
    let mut host = upgraded(false);
    host.greet(hello());
    host.accepts = Some(released());
    host.told.clear();
    host.wait(30 * SECOND);
    assert!(!host.told.is_empty() && host.told.iter().all(|(_, message)| matches!(message, PeerMessage::Hello(_))));
}

#[test]
fn one_snapshot_after_the_conversion_frees_the_postcard_commands() {
    let mut host = upgraded(true);
    host.turn([]);
    let format = LogFormat::Converted { at: Index(2) };
    turn(&mut host.node, host.now, [Input::Applied(Applied { through: Index(2), format, ..Applied::default() })]);
    let outputs: Vec<Output> = std::iter::from_fn(|| host.node.poll_output()).collect();
    assert!(outputs.iter().any(|output| matches!(output, Output::FreeLog(covered) if covered.last.index == Index(2))));
}

/// Lets the peer welcome node 1. Returns the link.
fn welcome(host: &mut Host, hello: Hello) -> LinkId {
    host.greet(hello.clone());
    let (link, _) = host.dialled.pop().unwrap();
    host.turn([Input::Connected(link)]);
    host.say(link, &PeerMessage::Welcome(Box::new(hello)));
    link
}

/// Otherwise it might form a second cluster beside the old one.
#[test]
fn a_new_node_keeps_its_link_to_an_older_cluster_and_sends_no_ping() {
    for (peer, pings) in [(released(), 0), (hello(), 1)] {
        let mut host = Host::start(3, Phase::Fresh);
        let link = welcome(&mut host, peer);
        assert!(host.open.contains(&link) && host.pings.min(1) == pings);
    }
}

#[test]
fn an_older_peer_without_consensus_is_refused_at_once() {
    assert!(is_refused(&mut Host::start(3, Phase::Fresh), Hello { uuid: None, bootstrap: None, ..released() }));
}

#[test]
fn the_snapshot_after_the_conversion_is_demanded_again_if_it_fails() {
    let demands_after = |host: &mut Host, time: Duration, arrived: Vec<Input>| {
        host.now += time;
        turn(&mut host.node, host.now, arrived);
        std::iter::from_fn(|| host.node.poll_output()).filter(|out| matches!(out, Output::TakeSnapshot { .. })).count()
    };
    let format = LogFormat::Converted { at: Index(2) };
    let converted = || Input::Applied(Applied { through: Index(2), format, ..Applied::default() });
    let failed = || Input::SnapshotTaken(Err("no file descriptor is free".to_owned()));
    for (has_snapshot, demands) in [(false, 1), (true, 0)] {
        let mut host = upgraded(has_snapshot);
        host.turn([]);
        assert_eq!(demands_after(&mut host, Duration::ZERO, vec![converted(), failed()]), 0, "not at once");
        assert_eq!(demands_after(&mut host, 10 * SECOND, vec![]), demands);
        assert_eq!(demands_after(&mut host, 10 * SECOND, vec![]), 0, "one demand for each failure");
        let disk_has_room = vec![failed(), Input::StorageFull(None)];
        assert_eq!(demands_after(&mut host, SECOND, disk_has_room), demands);
    }
}

/// An earlier release would halt at such a command.
#[test]
fn no_fenced_command_is_sent_while_a_node_cannot_apply_it() {
    let mut host = Host::formed();
    let mut outcomes = |without_fences: &[NodeId], codec| {
        let mut builds = Box::<Builds>::default();
        builds.without_fences = without_fences.to_vec();
        let applied = Input::Applied(Applied { builds: Some(builds), ..Applied::default() });
        let commands = Commands::one(CommandKind { machine: MachineId(2), codec, version: 1 }, b"");
        turn(&mut host.node, host.now, [applied, Input::Submit { request: RequestId(1), commands }]);
        std::iter::from_fn(|| host.node.poll_output()).fold(Vec::new(), |found, output| match output {
            Output::Submitted { outcomes, .. } => outcomes,
            _ => found,
        })
    };
    assert_eq!(outcomes(&[NodeId(2)], CODEC_FENCED), [Outcome::NotCommitted(Refused::Unreadable(vec![NodeId(2)]))]);
    assert_eq!(outcomes(&[NodeId(2)], CODEC_MESSAGE_PACK), [], "it waits for a leader");
    assert_eq!(outcomes(&[], CODEC_FENCED), []);
}
