//! Addresses that change, NAT, firewalls and long distances. `node/missing.rs` has the cases that need a link.

use std::net::SocketAddr;
use std::time::Duration;

use super::network::{is_accusation, secs, settled};
use super::support::{Nat, Net, address};
use slimcluster_core::swim::{Event, Input, MemberState};

fn count(net: &Net, is_meant: impl Fn(&Event) -> bool) -> usize {
    net.events.iter().filter(|(_, _, event)| is_meant(event)).count()
}

fn is_failure(event: &Event) -> bool {
    matches!(event, Event::Failed(_))
}

/// See hashicorp/serf#115.
#[test]
fn a_new_node_at_the_address_of_a_crashed_one_does_not_keep_it_alive() {
    for seed in 0..10 {
        let mut net = settled(seed, 3);
        net.crash(3);
        net.start(4, address(3), vec![address(1)]);
        net.run_until(secs(12), |net| (1..=2).all(|id| net.member(id, 3).unwrap().state == MemberState::Dead));
        net.run_for(secs(60));
        assert!(net.is_settled(), "seed {seed}");
        assert_eq!(count(&net, |event| matches!(event, Event::Suspected(member) if member.name != "n3")), 0);
    }
}

/// See hashicorp/consul#6897.
#[test]
fn a_member_that_returns_at_a_new_address_is_alive_within_a_second() {
    for seed in 0..10 {
        for goodbye in [None, Some(Input::Leave), Some(Input::Restarting { for_: secs(10) })] {
            let mut net = settled(seed, 4);
            if let Some(goodbye) = goodbye {
                net.input(4, goodbye);
                net.run_until(secs(1), |net| net.nodes[&4].goodbye_acknowledged);
            }
            net.crash(4);
            net.restart(4, address(44));
            let has_moved = |net: &Net| (1..=3).all(|id| net.member(id, 4).unwrap().address == address(44));
            net.run_until(secs(1), |net| net.is_settled() && has_moved(net));
            net.run_for(secs(30));
            assert_eq!(count(&net, is_accusation), 0, "seed {seed}");
        }
    }
}

/// See hashicorp/serf#216.
#[test]
fn a_member_whose_datagrams_are_blocked_fails_once_and_does_not_flap() {
    let inbound = [(1, 3), (2, 3)];
    let outbound = [(3, 1), (3, 2)];
    for seed in 0..5 {
        for blocked in [inbound.to_vec(), outbound.to_vec(), [inbound, outbound].concat()] {
            let mut net = settled(seed, 3);
            net.cut.extend(blocked);
            net.run_for(secs(30));
            assert_eq!(net.member(1, 3).unwrap().state, MemberState::Dead, "seed {seed}");
            net.events.clear();
            net.run_for(secs(120));
            assert_eq!(net.events, [], "seed {seed}");
            net.cut.clear();
            net.run_until(secs(10), Net::is_settled);
        }
    }
}

/// See hashicorp/consul#1465.
#[test]
fn a_member_whose_source_port_is_changed_is_not_suspected_until_it_crashes() {
    for seed in 0..10 {
        for forwards in [true, false] {
            let mut net = settled(seed, 4);
            net.crash(4);
            net.nat.insert(address(4), Nat { source: SocketAddr::new(address(4).ip(), 1_024), forwards });
            net.restart(4, address(4));
            // In this time, the member probes each of the others.
            net.run_for(secs(10));
            assert_eq!(count(&net, is_failure), 0, "seed {seed}");
            net.events.clear();
            net.run_for(secs(60));
            assert!(net.is_settled(), "seed {seed}");
            assert_eq!(count(&net, is_accusation), 0, "seed {seed}");
            net.crash(4);
            net.run_until(secs(15), |net| count(net, is_failure) == 3);
        }
    }
}

/// The source of a datagram is easily forged.
#[test]
fn a_probe_never_goes_to_another_host_than_the_advertised_one() {
    let mut net = settled(1, 3);
    net.nat.insert(address(3), Nat { source: SocketAddr::new(address(99).ip(), 1_024), forwards: true });
    net.run_for(secs(10));
    net.crash(3);
    net.run_for(Duration::from_millis(10));
    net.lines.clear();
    net.trace = true;
    net.run_for(secs(15));
    assert_eq!(net.lines.iter().find(|line| line.contains(":1024: ping")), None);
}

/// See kurrent-io/KurrentDB#3116.
#[test]
fn a_seed_heals_a_partition_that_has_outlasted_the_memory_of_the_dead() {
    let sides: [(&[u128], &[u128]); 3] = [(&[1], &[2, 3, 4]), (&[1, 2], &[3, 4]), (&[1, 2, 3], &[4])];
    for (seed, (left, right)) in (0..9).zip(sides.into_iter().cycle()) {
        let mut net = Net::new(seed);
        net.options.tombstone_time = secs(120);
        (1..=4).for_each(|id| net.start(id, address(id), vec![address(1)]));
        net.run_until(secs(30), Net::is_settled);
        net.cut_between(left, right);
        net.run_for(secs(200));
        assert_eq!((net.member(1, 4), net.member(4, 1)), (None, None), "seed {seed}");
        net.cut.clear();
        net.run_until(secs(15), Net::is_settled);
    }
}

#[test]
fn round_trips_of_half_a_second_declare_nobody_dead() {
    for (seed, n) in (0..9).zip([2, 3, 10].into_iter().cycle()) {
        let mut net = Net::new(seed);
        net.latency = (Duration::from_millis(250), Duration::from_millis(275));
        (1..=n).for_each(|id| net.start(id, address(id), vec![address(1)]));
        net.run_until(secs(30), Net::is_settled);
        net.run_for(secs(120));
        assert_eq!(count(&net, is_accusation), 0, "seed {seed}");
        // An indirect probe is too slow here, so each lost ping causes a suspicion.
        net.loss = 50;
        net.run_for(secs(120));
        assert_eq!(count(&net, is_failure), 0, "seed {seed}");
    }
}
