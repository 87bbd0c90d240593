//! Reads that need no round, and reads that run before their round.

use slimcluster_core::Term;
use slimcluster_core::log::configuration::Standing;
use slimcluster_core::raft::{Input, Options};

use super::cluster::Cluster;
use super::leadership_transfer::{N1, N2, N3, led};

fn counted_askers(cluster: &Cluster) -> [bool; 2] {
    [N2, N3].map(|asker| cluster.raft(N1).index_for(asker, cluster.raft(N1).term()).is_some())
}

#[test]
fn an_asker_counts_only_in_the_term_of_the_leader() {
    let cluster = led(Options::lan());
    let leader = cluster.raft(N1);
    let indices = [Term(0), leader.term(), leader.term().next()].map(|term| leader.index_for(N2, term));
    assert_eq!(indices, [None, Some(leader.commit_index()), None]);
}

#[test]
fn an_asker_must_complete_both_majorities() {
    let mut cluster = led(Options::lan());
    assert_eq!(counted_askers(&cluster), [true, true]);
    cluster.change(N1, |id| Some(if id == N3 { Standing::Learner } else { Standing::Voter })).unwrap();
    assert!(cluster.raft(N1).configuration().is_joint());
    assert_eq!(counted_askers(&cluster), [true, false]);
    cluster.settle();
    assert_eq!(counted_askers(&cluster), [true, false]);
}

#[test]
fn only_a_later_round_confirms_a_mark() {
    let mut cluster = led(Options::lan());
    cluster.read(N1);
    let mark = cluster.raft(N1).read_mark();
    for is_confirmed in [false, true] {
        cluster.settle();
        assert_eq!(mark.is_confirmed_by(&cluster.raft(N1).read_mark()), is_confirmed);
        cluster.read(N1);
    }
}

#[test]
fn only_the_commit_of_a_later_entry_confirms_a_mark() {
    let mut cluster = led(Options::lan());
    cluster.propose(N1, &["a"]).unwrap();
    let mark = cluster.raft(N1).read_mark();
    for is_confirmed in [false, true] {
        cluster.settle();
        assert_eq!(mark.is_confirmed_by(&cluster.raft(N1).read_mark()), is_confirmed);
        cluster.propose(N1, &["b"]).unwrap();
    }
}

#[test]
fn a_leader_confirms_its_marks_before_it_hands_over() {
    let mut cluster = led(Options::lan());
    let mark = cluster.raft(N1).read_mark();
    cluster.handle(N1, Input::HandOver(Some(N2)));
    assert_eq!(cluster.raft(N1).read_mark().index, None);
    cluster.settle();
    assert_eq!(cluster.leader(), Some(N2));
    assert!(mark.is_confirmed_by(&cluster.raft(N1).read_mark()));
}

#[cfg(feature = "mutants")]
#[test]
fn the_mutants_are_caught() {
    use slimcluster_core::base::mutants::Mutant;
    crate::samples::assert_caught(&[
        (Mutant::AskerTermIgnored, an_asker_counts_only_in_the_term_of_the_leader),
        (Mutant::AskerSufficesWhileJoint, an_asker_must_complete_both_majorities),
        (Mutant::AskingLearnerCounted, an_asker_must_complete_both_majorities),
        (Mutant::MarkJoinsEarlierRound, only_a_later_round_confirms_a_mark),
        (Mutant::HandoverSkipsRound, a_leader_confirms_its_marks_before_it_hands_over),
    ]);
}
