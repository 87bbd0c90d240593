//! How a node treats a guest: a peer that greets it and goes away.

use std::net::SocketAddr;
use std::time::Duration;

use super::support::{Host, SECOND, hello};
use slimcluster_core::io::{Event, Input, LinkEnd, LinkId};
use slimcluster_core::log::storage::Phase;
use slimcluster_core::wire::message::{Hello, PeerMessage};
use slimcluster_core::{Generation, NodeId, Nonce};

/// The greeting of the guest. Each nonce stands for another process of the guest.
fn guest(nonce: u64) -> Hello {
    let (generation, nonce) = (Generation(nonce), Nonce(nonce));
    Hello { uuid: None, address: ([10, 66, 0, 1], 7_000).into(), generation, nonce, ..hello() }
}

/// How often the node dials the guest within a minute, if every attempt fails.
fn dials(host: &mut Host) -> usize {
    let (end, mut dials) = (host.now + 60 * SECOND, 0);
    while host.now < end {
        host.turn([]);
        for (link, to) in std::mem::take(&mut host.dialled) {
            dials += usize::from(to == guest(1).address);
            host.turn([Input::Disconnected { link, reason: "refused".to_owned(), end: LinkEnd::Refused }]);
        }
        host.now += Duration::from_millis(50);
    }
    dials
}

#[test]
fn a_guest_is_dialled_only_while_linked() {
    let mut host = Host::start(3, Phase::Fresh);
    let link = host.greet(guest(1));
    assert!(dials(&mut host) > 10, "it waits for its answers");
    host.hang_up(link);
    assert_eq!(dials(&mut host), 0);
}

#[test]
fn a_link_to_a_process_that_was_replaced_is_closed_and_made_anew() {
    let mut host = Host::start(3, Phase::Fresh);
    let closes_and_dials = |host: &mut Host| -> (Vec<LinkId>, Vec<SocketAddr>) {
        let dialled = std::mem::take(&mut host.dialled);
        (std::mem::take(&mut host.closed), dialled.into_iter().map(|(_, to)| to).collect())
    };
    let first = host.greet(guest(1));
    let (outbound, _) = host.dialled[0];
    host.turn([Input::Connected(outbound)]);
    host.say(outbound, &PeerMessage::Welcome(Box::new(guest(1))));
    assert_eq!(closes_and_dials(&mut host), (vec![], vec![guest(1).address]));
    let second = host.greet(guest(1));
    // The same process has dialled again, so the node's own link to it still works.
    assert_eq!(closes_and_dials(&mut host), (vec![first], vec![]));
    // Both links lead to a process that is gone. Messages on them would be lost without an error.
    host.greet(guest(2));
    assert_eq!(closes_and_dials(&mut host), (vec![second, outbound], vec![guest(1).address]));
}

#[test]
fn a_flood_of_warnings_hides_no_other() {
    let mut host = Host::start(3, Phase::Fresh);
    let mut warnings = |hello: Hello, after: Duration| {
        host.events.clear();
        host.now += after;
        host.greet(hello);
        host.events.iter().filter(|event| matches!(event, Event::Warning(_) | Event::IdentityClash(_))).count()
    };
    let of_cluster = |number: u64| Hello { cluster_id: format!("other {number}"), ..guest(number) };
    let flood: usize = (0..3_000).map(|number| warnings(of_cluster(number), Duration::ZERO)).sum();
    assert!((1..100).contains(&flood), "{flood} warnings");
    let of_this_identity = Hello { from: NodeId(1), uuid: None, ..hello() };
    assert_eq!(warnings(of_this_identity, Duration::ZERO), 1, "one of another kind comes at once");
    assert_eq!(warnings(of_cluster(5_000), 60 * SECOND), 1, "one of the same kind when the flood is over");
    assert_eq!(warnings(of_cluster(5_000), Duration::ZERO), 0, "each is said once");
}
