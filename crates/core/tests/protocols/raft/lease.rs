//! Leases, and the promises of voters on which they rest.

use std::time::Duration;

use slimcluster_core::raft::{Input, Message, Options, PreVoteResponse, RequestVote};

use super::cluster::Cluster;
use super::leadership_transfer::{N1, N2, N3, led};

const MILLISECOND: Duration = Duration::from_millis(1);

fn with_leases() -> Cluster {
    led(Options { lease_drift: Some(250_000), ..Options::lan() })
}

#[test]
fn a_lease_counts_from_the_question_and_allows_for_drift() {
    let mut cluster = with_leases();
    let sent = cluster.raft(N1).poll_timeout().unwrap();
    cluster.advance_to(sent);
    cluster.now += 40 * MILLISECOND;
    cluster.settle();
    // Seven eighths of 200 ms, times 0.75, divided by 1.25.
    let has_lease = |after| cluster.raft(N1).leased_index(sent + after * MILLISECOND).is_some();
    assert_eq!([104, 105].map(has_lease), [true, false]);
}

#[test]
fn a_successor_has_no_lease_before_its_first_commit() {
    let mut cluster = with_leases();
    cluster.handle(N1, Input::HandOver(Some(N2)));
    while cluster.leader().is_some() {
        cluster.deliver(0);
    }
    assert_eq!(cluster.raft(N1).leased_index(cluster.now), None);
    while !cluster.network.is_empty() {
        cluster.automatic.sync = cluster.leader().is_none();
        cluster.deliver(0);
    }
    assert_eq!((cluster.leader(), cluster.raft(N2).leased_index(cluster.now)), (Some(N2), None));
    cluster.settle();
    assert!(cluster.raft(N2).leased_index(cluster.now).is_some());
}

#[test]
fn a_higher_term_does_not_end_the_promise_of_a_voter() {
    let mut cluster = with_leases();
    let (term, last) = (cluster.raft(N2).term().next(), cluster.raft(N2).last());
    let late = Message::PreVoteResponse(PreVoteResponse { term, asked: last.term, granted: false });
    cluster.handle(N2, Input::Message { from: N3, message: late });
    for vote in [None, Some(N3)] {
        let message = Message::RequestVote(RequestVote { term, last, released: false });
        cluster.handle(N2, Input::Message { from: N3, message });
        assert_eq!(cluster.raft(N2).hard_state().vote, vote);
        cluster.now += 200 * MILLISECOND;
    }
}

#[cfg(feature = "mutants")]
#[test]
fn the_mutants_are_caught() {
    use slimcluster_core::base::mutants::Mutant;
    crate::samples::assert_caught(&[
        (Mutant::LeaseFromAnswer, a_lease_counts_from_the_question_and_allows_for_drift),
        (Mutant::LeaseWithoutDrift, a_lease_counts_from_the_question_and_allows_for_drift),
        (Mutant::LeaseBeforeOwnCommit, a_successor_has_no_lease_before_its_first_commit),
        (Mutant::PromiseEndsWithTerm, a_higher_term_does_not_end_the_promise_of_a_voter),
    ]);
}
