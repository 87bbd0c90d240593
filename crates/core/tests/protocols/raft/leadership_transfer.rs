//! The transfer of leadership.

use std::time::Duration;

use slimcluster_core::NodeId;
use slimcluster_core::log::configuration::Standing;
use slimcluster_core::raft::{Fitness, Input, Message, Options, ProposeError};

use super::cluster::Cluster;

pub const N1: NodeId = NodeId(1);
pub const N2: NodeId = NodeId(2);
pub const N3: NodeId = NodeId(3);

/// Three voters that node 1 leads.
pub fn led(options: Options) -> Cluster {
    let mut cluster = Cluster::new(&[Standing::Voter; 3], options, 7);
    cluster.now = cluster.raft(N1).poll_timeout().unwrap();
    cluster.handle(N1, Input::Timeout);
    cluster.settle();
    assert_eq!(cluster.leader(), Some(N1));
    cluster
}

#[test]
fn the_leader_refuses_commands_and_waits_for_its_successor() {
    let mut cluster = led(Options::lan());
    let last = cluster.propose(N1, &["a"]).unwrap();
    let late: Vec<_> = cluster.network.extract_if(.., |envelope| envelope.to == N2).collect();
    cluster.handle(N1, Input::HandOver(Some(N2)));
    cluster.settle();
    assert_eq!(cluster.leader(), Some(N1));
    assert_eq!(cluster.propose(N1, &["b"]), Err(ProposeError::NotLeader { leader: None }));

    cluster.network.extend(late);
    cluster.settle();
    assert_eq!(cluster.leader(), Some(N2), "no timeout was needed");
    assert_eq!(cluster.raft(N2).commit_index(), last.index.next());
}

#[test]
fn the_leader_continues_if_its_successor_does_not_catch_up() {
    let mut cluster = led(Options::lan());

    cluster.crash(N2, 0);
    let first = cluster.propose(N1, &["a"]).unwrap();
    cluster.handle(N1, Input::HandOver(Some(N2)));
    for _ in 0..8 {
        assert!(cluster.propose(N1, &["b"]).is_err());
        cluster.advance_to(cluster.now + Duration::from_millis(50));
        cluster.settle();
    }
    assert_eq!(cluster.propose(N1, &["b"]).unwrap().term, first.term);

    cluster.handle(N1, Input::Reelect);
    cluster.settle();
    assert_eq!((cluster.leader(), cluster.raft(N1).term()), (Some(N1), first.term.next()));
}

#[test]
fn the_fittest_voter_takes_over() {
    use Fitness::{Fit, Reluctant, Unfit};
    for (second, third, leader) in [(Fit, Reluctant, N2), (Unfit, Reluctant, N3), (Unfit, Unfit, N1)] {
        let mut cluster = led(Options::lan());
        cluster.handle(N2, Input::Fitness(second));
        cluster.handle(N3, Input::Fitness(third));
        cluster.settle();
        cluster.handle(N1, Input::HandOver(None));
        cluster.settle();
        assert_eq!(cluster.leader(), Some(leader), "{second:?}, {third:?}");
    }
}

#[test]
fn a_voter_whose_disk_hangs_does_not_stand_in_the_way_of_a_drained_one() {
    let mut cluster = led(Options::lan());
    cluster.handle(N3, Input::Fitness(Fitness::Reluctant));
    cluster.settle();
    let held = cluster.raft(N2).last().index;
    cluster.propose(N1, &["a"]).unwrap();
    cluster.handle(N1, Input::HandOver(None));
    for _ in 0..10 {
        while !cluster.network.is_empty() {
            for envelope in cluster.network.iter_mut().filter(|envelope| envelope.from == N2) {
                if let Message::AppendEntriesResponse(response) = &mut envelope.message {
                    response.match_index = held;
                }
            }
            cluster.deliver(0);
        }
        cluster.advance_to(cluster.now + Duration::from_millis(50));
    }
    assert_eq!(cluster.leader(), Some(N3));
}

#[cfg(feature = "mutants")]
#[test]
fn the_mutants_are_caught() {
    use slimcluster_core::base::mutants::Mutant;
    crate::samples::assert_caught(&[
        (Mutant::SuccessorNotAwaited, the_leader_refuses_commands_and_waits_for_its_successor),
        (Mutant::CommandsDuringHandover, the_leader_refuses_commands_and_waits_for_its_successor),
        (Mutant::HandoverWithoutEnd, the_leader_continues_if_its_successor_does_not_catch_up),
        (Mutant::UnfitSuccessor, the_fittest_voter_takes_over),
    ]);
}
