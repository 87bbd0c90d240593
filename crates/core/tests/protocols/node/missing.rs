//! A peer works on its link, but SWIM has declared it dead or does not know it.

use super::support::{Host, SECOND, datagram, hello, ping};
use crate::samples::{CLUSTER, address, alive};
use slimcluster_core::NodeId;
use slimcluster_core::io::{Event, Input};
use slimcluster_core::swim::{Body, MemberState};
use slimcluster_core::wire::{Codec, cluster_tag, decode_datagram};

/// Node 1 has no seeds. Node 2 answers all its messages of Raft.
fn linked() -> Host {
    let mut host = Host::formed();
    host.accepts = Some(hello());
    host.agrees_on = Some(host.greet(hello()));
    host
}

fn answer_pings(host: &mut Host, seconds: u32) {
    for _ in 0..10 * seconds {
        host.wait(SECOND / 10);
        for (to, bytes) in std::mem::take(&mut host.sent) {
            assert_eq!(to, address(2));
            if let Body::Ping { seq, .. } = decode_datagram(cluster_tag(CLUSTER), &bytes).unwrap().1.body {
                let bytes = datagram(Codec::Protobuf, 2, Body::Ack { seq }, vec![alive(2, to)], 0);
                host.turn([Input::Datagram { from: to, bytes }]);
            }
        }
    }
}

fn state(host: &Host) -> Option<MemberState> {
    host.node.members().iter().find(|member| member.id == NodeId(2)).map(|member| member.state)
}

fn warnings(host: &Host) -> usize {
    let advice = format!("open UDP port {}", address(2).port());
    host.events.iter().filter(|event| matches!(event, Event::Warning(text) if text.contains(&advice))).count()
}

#[test]
fn a_link_leads_to_a_forgotten_member_without_any_seed() {
    let mut host = linked();
    answer_pings(&mut host, 5);
    assert_eq!(state(&host), Some(MemberState::Alive));
    answer_pings(&mut host, 30);
    assert_eq!(warnings(&host), 0);
}

#[test]
fn a_dead_member_that_works_on_its_link_causes_one_warning_about_udp() {
    let mut host = linked();
    host.turn([ping(2, vec![alive(2, address(2))])]);
    host.wait(10 * SECOND);
    assert_eq!((state(&host), warnings(&host)), (Some(MemberState::Dead), 0));
    for seconds in [12, 60] {
        host.wait(seconds * SECOND);
        assert_eq!((state(&host), warnings(&host)), (Some(MemberState::Dead), 1));
    }
}
