//! Tests of the node's deadlines. A host measures its delay from a deadline, so no new deadline may be in the past.

use std::time::Duration;

use super::support::{Host, SECOND, ping};
use crate::samples::{address, alive};
use slimcluster_core::io::{Event, Input, MemberState, RequestId};
use slimcluster_core::log::storage::Phase;
use slimcluster_core::{Instant, NodeId, swim};

#[test]
fn a_link_that_is_wanted_at_once_was_not_wanted_before() {
    let mut host = Host::start(3, Phase::Fresh);
    host.now = Instant::from_micros(60_000_000);
    host.turn([]);
    host.turn([ping(2, vec![alive(2, address(2))])]);
    assert_eq!(host.node.members().len(), 2, "the greeting was taken");
    // The node was alone for a minute, and wants a link only since the greeting. So the host is not a minute late.
    let due = host.node.poll_timeout().unwrap();
    assert!(due >= host.now, "due at {due:?}, the last input came at {:?}", host.now);
}

/// How long a member is suspected before it is declared dead. The host first misses a deadline by `late`.
fn suspected_for(late: Duration) -> Duration {
    let mut host = Host::start(3, Phase::Fresh);
    let dead = alive(3, address(3));
    host.turn([ping(2, vec![alive(2, address(2)), dead.clone()])]);
    let heard = host.node.poll_timeout().unwrap() + late;
    host.now = heard;
    let key = swim::Key { rank: MemberState::Suspect, ..dead.key };
    host.turn([ping(2, vec![swim::Update { key, record: None, ..dead }])]);
    while !host.events.iter().any(|event| matches!(event, Event::Failed(member) if member.id == NodeId(3))) {
        host.now = host.node.poll_timeout().unwrap();
        host.turn([]);
    }
    host.now - heard
}

/// A message that arrives while the host is paused counts as if it arrived after the pause.
#[test]
fn a_suspicion_that_a_late_host_reads_lasts_no_longer_than_any_other() {
    let (usual, late) = (suspected_for(Duration::ZERO), suspected_for(8 * SECOND));
    assert!(late < usual + SECOND, "{late:?}, not {usual:?}");
}

/// A request must not wait for a leader that cannot exist.
#[test]
fn a_request_is_refused_at_once_while_the_majority_is_dead() {
    let mut host = Host::formed();
    host.turn([ping(2, vec![alive(2, address(2))])]);
    let ask = |host: &mut Host, request| {
        host.turn([Input::Read { request: RequestId(request), by_lease: false }]);
        host.answered.contains(&RequestId(request))
    };
    assert!(!ask(&mut host, 1), "a leader may be elected soon");
    host.wait(60 * SECOND);
    assert!(ask(&mut host, 2));
}
