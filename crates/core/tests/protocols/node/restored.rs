//! A restored node beside its original cluster. Both are real nodes, and the test carries their frames.

use std::collections::BTreeMap;
use std::time::Duration;

use slimcluster_core::io::{Input, LinkId, Role, Stage};
use slimcluster_core::log::recovery::mark_of;
use slimcluster_core::log::storage::Phase;
use slimcluster_core::node::Membership;
use slimcluster_core::{ClusterUuid, HardState, NodeId, Term};

use super::support::{Host, SECOND};
use crate::samples::{UUID, address, formed_by};

const STEP: Duration = Duration::from_millis(20);
const RESTORED_AT: u64 = 1_800_000_000;

/// The node with this id and address, as one of `voters` of the cluster `uuid`.
fn member(uuid: ClusterUuid, voters: u128, vote: Option<NodeId>, place: u8) -> Host {
    let Phase::Formed { founders, .. } = formed_by(voters) else { unreachable!() };
    let founders = founders.edited(|nodes| nodes[0].id = NodeId(place.into())).unwrap();
    at(place, voters as usize, Phase::Formed { uuid, founders }, vote)
}

fn at(place: u8, founders: usize, phase: Phase, vote: Option<NodeId>) -> Host {
    Host::start_with(founders, phase, |options, recovered| {
        options.address = address(place);
        options.membership = Membership::Static;
        recovered.identity.node = NodeId(place.into());
        recovered.hard_state = HardState { term: Term(1), vote };
    })
}

/// The node at address 9, with the seed at address 1.
fn restored(is_forced: bool) -> Host {
    let mut host = member(UUID.recovered(UUID, RESTORED_AT, 0), 1, (!is_forced).then(|| mark_of(UUID)), 9);
    host.turn([Input::Discovered(vec![address(1)])]);
    host
}

struct Pair {
    hosts: [Host; 2],
    /// The other end of each link, by host.
    ends: [BTreeMap<LinkId, LinkId>; 2],
    /// The first host cannot connect to the second one.
    is_one_way: bool,
}

impl Pair {
    fn new(seed: Host, restored: Host) -> Pair {
        Pair { hosts: [seed, restored], ends: Default::default(), is_one_way: false }
    }

    fn run(&mut self, time: Duration) {
        for _ in 0..time.as_millis() / STEP.as_millis() {
            self.hosts.iter_mut().for_each(|host| host.wait(STEP));
            self.carry(0, 1);
            self.carry(1, 0);
        }
    }

    fn carry(&mut self, from: usize, to: usize) {
        for (link, _) in std::mem::take(&mut self.hosts[from].dialled) {
            if self.is_one_way && from == 0 {
                self.hosts[from].hang_up(link);
                continue;
            }
            let accepted = self.hosts[to].accept(address([1, 9][from]));
            self.ends[from].insert(link, accepted);
            self.ends[to].insert(accepted, link);
            self.hosts[from].turn([Input::Connected(link)]);
        }
        for (link, message) in std::mem::take(&mut self.hosts[from].told) {
            self.ends[from].get(&link).into_iter().for_each(|end| self.hosts[to].say(*end, &message));
        }
        for link in std::mem::take(&mut self.hosts[from].closed) {
            self.ends[from].remove(&link).into_iter().for_each(|end| self.hosts[to].hang_up(end));
        }
    }

    /// The fates of the seed and of the restored node.
    fn fates(&self) -> [&'static str; 2] {
        self.hosts.each_ref().map(|host| match host.node.status() {
            status if matches!(status.stage, Stage::Stopped { .. }) => "stopped",
            status if status.role == Role::Leader => "leads",
            _ => "waits",
        })
    }
}

fn beside(uuid: ClusterUuid, is_forced: bool) -> Pair {
    let mut seed = member(uuid, 1, None, 1);
    seed.wait(SECOND);
    let mut pair = Pair::new(seed, restored(is_forced));
    pair.run(10 * SECOND);
    pair
}

#[test]
fn a_restored_node_stops_beside_a_cluster_with_a_leader_and_writes_nothing() {
    let pair = beside(UUID, false);
    assert_eq!(pair.fates(), ["leads", "stopped"]);
    let [original, restored] = &pair.hosts;
    assert!(matches!(restored.node.status().stage, Stage::Stopped { reason } if reason.contains("still works")));
    assert_eq!((restored.written.len(), restored.remembered.len()), (0, 0));
    assert_eq!(original.node.raft().unwrap().configuration().nodes().len(), 1);
}

#[test]
fn a_forced_restore_and_a_later_sibling_take_the_place_of_the_other_cluster() {
    assert_eq!(beside(UUID, true).fates(), ["stopped", "leads"]);
    assert_eq!(beside(UUID.recovered(UUID, RESTORED_AT - 60, 0), false).fates(), ["stopped", "leads"]);
}

#[test]
fn a_cluster_that_was_restored_from_the_same_backup_a_day_ago_is_no_sibling() {
    assert_eq!(beside(UUID.recovered(UUID, RESTORED_AT - 86_400, 0), false).fates(), ["leads", "stopped"]);
}

#[test]
fn a_survivor_without_a_leader_does_not_stop_a_restored_node() {
    let mut pair = Pair::new(member(UUID, 3, None, 1), restored(false));
    pair.run(2 * SECOND);
    assert_eq!(pair.fates(), ["waits", "waits"]);
    pair.run(3 * SECOND);
    assert_eq!(pair.fates()[1], "leads");
    let vote = pair.hosts[1].written.iter().rev().find_map(|write| write.hard_state).unwrap().vote;
    assert_eq!(vote, Some(NodeId(9)), "the next start does not ask again");
}

#[test]
fn a_restored_node_waits_for_a_member_that_cannot_answer() {
    let mut pair = Pair { is_one_way: true, ..Pair::new(member(UUID, 1, None, 1), restored(false)) };
    pair.run(20 * SECOND);
    assert_eq!(pair.fates(), ["leads", "waits"]);
    let stage = pair.hosts[1].node.status().stage;
    assert!(matches!(&stage, Stage::Forming { waiting } if waiting.contains("has not answered")), "{stage:?}");
    pair.is_one_way = false;
    pair.run(5 * SECOND);
    assert_eq!(pair.fates(), ["leads", "stopped"]);
}

#[test]
fn an_empty_node_founds_no_cluster_while_a_restored_one_asks() {
    let mut pair = Pair::new(at(1, 1, Phase::Fresh, None), restored(false));
    pair.run(2 * SECOND + SECOND / 2);
    assert_eq!((pair.hosts[0].written.len(), pair.fates()), (0, ["waits", "waits"]));
    pair.run(3 * SECOND);
    assert_eq!(pair.hosts[0].node.status().uuid, pair.hosts[1].node.status().uuid);
}
