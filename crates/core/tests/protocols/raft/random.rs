//! Random histories with lost, doubled and reordered messages, late syncs, and crashes that lose unsynced writes. A
//! quiet phase follows, in which all nodes must agree within a limited time.

use std::time::Duration;

use slimcluster_core::base::random::Random;
use slimcluster_core::log::configuration::Standing;
use slimcluster_core::raft::{Input, Options, Role};
use slimcluster_core::{Index, NodeId, Term};

use super::cluster::{Automatic, Cluster};

/// Counts what the histories have covered. If that is too little, the test fails.
#[derive(Debug, Default)]
pub struct Tally {
    pub applied: u64,
    pub terms: u64,
    pub reads: u64,
    pub changed: u64,
}

/// Small limits, so that windows fill, caches evict entries, and messages are split.
fn tight() -> Options {
    Options {
        append_bytes_max: 300,
        inflight_messages_max: 3,
        inflight_bytes_max: 700,
        uncommitted_bytes_max: 4000,
        cache_bytes_max: 900,
        apply_bytes_max: 600,
        ..Options::lan()
    }
}

pub fn run(rng_seed: u64, steps: u32) -> Tally {
    let mut rng = Random::new(rng_seed);
    let standings: &[Standing] = match rng.below(6) {
        0 => &[Standing::Voter],
        1 | 2 => &[Standing::Voter; 3],
        3 => &[Standing::Voter; 5],
        4 => &[Standing::Voter, Standing::Voter, Standing::Voter, Standing::Learner],
        _ => &[Standing::Voter, Standing::Voter, Standing::Outgoing, Standing::Incoming, Standing::Demoting],
    };
    let options = if rng.chance(2, 3) { tight() } else { Options::lan() };
    let mut cluster = Cluster::new(standings, options, rng_seed);
    cluster.automatic = Automatic { sync: false, apply: false, fetch: false };
    let ids = cluster.ids();
    // Some seeds have many faults and some have few, because the two kinds reach different states.
    let loss = rng.below(20);
    let crashes = rng.below(8);
    let pace = if rng.chance(1, 2) { 12_000 } else { 100_000 };
    let delivery = 15 + rng.below(40);
    let mut cut: Option<NodeId> = None;
    let changes = rng.chance(1, 2);
    let mut changed = 0;
    let mut commit = None;

    for _ in 0..steps {
        commit = check_commit(&cluster, commit);
        // Only the newest lines help when a seed fails.
        if cluster.trace.len() > 200_000 {
            cluster.trace.drain(..100_000);
        }
        let id = ids[rng.below(ids.len() as u64) as usize];
        match rng.below(100) {
            0..50 => {
                if rng.below(50) > delivery {
                    continue;
                }
                if cluster.network.is_empty() {
                    continue;
                }
                // Deliver mostly the oldest message, sometimes any.
                let at = if rng.chance(3, 4) { 0 } else { rng.below(cluster.network.len() as u64) as usize };
                let envelope = cluster.network[at].clone();
                let is_cut = cut.is_some_and(|cut| envelope.from == cut || envelope.to == cut);
                if is_cut || rng.chance(loss, 100) {
                    cluster.network.remove(at);
                    continue;
                }
                if rng.chance(1, 20) {
                    cluster.network.push(envelope);
                }
                cluster.deliver(at);
            }
            50..66 => {
                cluster.sync_one(id);
            }
            66..72 => cluster.apply(id),
            72 => cluster.load(id),
            73..78 => cluster.fetch(id),
            78..86 => {
                let until = cluster.now + Duration::from_micros(rng.below(pace));
                cluster.advance_to(until);
            }
            86..94 => {
                let target = cluster.leader().filter(|_| rng.chance(9, 10)).unwrap_or(id);
                for count in 0..=rng.below(3) {
                    let payloads = ["x", "a longer payload of some bytes", "y"];
                    let _ = cluster.propose_silently(target, &payloads[..=count as usize]);
                }
                cluster.drain(target);
            }
            94 | 95 => {
                let target = cluster.leader().unwrap_or(id);
                cluster.read(target);
            }
            96 => {
                let peer = ids[rng.below(ids.len() as u64) as usize];
                let input = if rng.chance(1, 2) { Input::PeerConnected(peer) } else { Input::PeerDisconnected(peer) };
                cluster.handle(id, input);
            }
            97 if changes => {
                let target = cluster.leader().unwrap_or(id);
                // The second change must wait until the first one is committed.
                for _ in 0..2 {
                    let voter = ids[rng.below(ids.len() as u64) as usize];
                    let standings = [Some(Standing::Voter), Some(Standing::Voter), Some(Standing::Learner), None];
                    let drawn: Vec<_> = ids.iter().map(|_| standings[rng.below(4) as usize]).collect();
                    let standing = |id: NodeId| if id == voter { standings[0] } else { drawn[id.0 as usize - 1] };
                    changed += u64::from(cluster.change(target, standing).is_ok());
                }
            }
            97 => {
                let peer = ids[rng.below(ids.len() as u64) as usize];
                cluster.handle(id, Input::LeaderGone(peer));
            }
            98 => cut = rng.chance(2, 3).then(|| cluster.leader().filter(|_| rng.chance(1, 2)).unwrap_or(id)),
            _ => {
                if !cluster.is_up(id) {
                    cluster.start(id);
                } else if rng.below(8) < crashes {
                    if rng.chance(1, 4) {
                        cluster.handle(id, Input::Resign { is_final: true });
                    }
                    let kept = rng.below(1 + cluster.nodes[&id].disk.unsynced() as u64) as usize;
                    cluster.crash(id, kept);
                }
            }
        }
    }
    Tally { changed, ..peace(&mut cluster) }
}

/// A leader moves its commit index only to an entry of its own term (paper 5.4.2). Returns its term and that index.
fn check_commit(cluster: &Cluster, before: Option<(Term, Index)>) -> Option<(Term, Index)> {
    let raft = cluster.raft(cluster.leader()?);
    let (term, commit) = (raft.term(), raft.commit_index());
    if before.is_some_and(|before| before.0 == term && before.1 < commit) {
        assert_eq!(raft.term_at(commit), Some(term), "the leader has committed {commit}:\n{}", cluster.trace);
    }
    Some((term, commit))
}

/// All nodes run and no message is lost. Soon a leader must commit, all nodes become voters, and all apply the same
/// entries.
fn peace(cluster: &mut Cluster) -> Tally {
    for id in cluster.ids() {
        // Restart every node, because a node that has resigned never campaigns again.
        cluster.crash(id, usize::from(cluster.nodes[&id].disk.unsynced() > 0));
        cluster.start(id);
    }
    cluster.automatic = Automatic { sync: true, apply: true, fetch: true };
    let mut is_proposed = false;
    for _ in 0..400 {
        let until = cluster.now + Duration::from_millis(10);
        cluster.advance_to(until);
        cluster.settle();
        let Some(leader) = cluster.leader() else { continue };
        if !is_proposed {
            is_proposed = cluster.propose(leader, &["peace"]).is_ok() && cluster.read(leader);
            cluster.settle();
            continue;
        }
        if cluster.raft(leader).configuration().voters().count() < cluster.ids().len() {
            // Another change may be under way.
            let _ = cluster.change(leader, |_| Some(Standing::Voter));
            cluster.settle();
            continue;
        }
        let raft = cluster.raft(leader);
        let (last, term) = (raft.last().index, raft.term());
        let is_level = |id: &NodeId| {
            let raft = cluster.raft(*id);
            (raft.applied_index(), raft.term(), raft.last().index) == (last, term, last)
        };
        if cluster.ids().iter().all(is_level) {
            assert!(cluster.ids().iter().all(|&id| id == leader || cluster.raft(id).role() == Role::Follower));
            return Tally { applied: last.0, terms: term.0, reads: cluster.reads_ready, changed: 0 };
        }
    }
    panic!("no agreement after four quiet seconds:\n{}", &cluster.trace[cluster.trace.len().saturating_sub(20_000)..]);
}

#[test]
fn random_histories_keep_every_invariant_and_end_in_agreement() {
    let mut sum = Tally::default();
    for rng_seed in 0..300 {
        let Ok(tally) = std::panic::catch_unwind(|| run(rng_seed, 4000)) else { panic!("seed {rng_seed} failed") };
        sum.applied += tally.applied;
        sum.terms += tally.terms;
        sum.reads += tally.reads;
        sum.changed += tally.changed;
    }
    let is_busy = sum.applied > 15_000 && sum.terms > 1_200 && sum.reads > 1_500 && sum.changed > 200;
    assert!(is_busy, "too quiet to prove much: {sum:?}");
}

#[cfg(feature = "mutants")]
#[test]
fn every_mutant_is_caught() {
    use slimcluster_core::base::mutants::Mutant;

    let mutants = [
        Mutant::VoteNotPersisted,
        Mutant::OwnTermCommit,
        Mutant::AckBeforeDurable,
        Mutant::VoteTermNotCompared,
        Mutant::ChangeNotAwaited,
        Mutant::JointConfigurationLeftEarly,
        Mutant::OldVotersIgnored,
    ];
    for mutant in mutants {
        let is_caught = |rng_seed: &u64| {
            let _planted = slimcluster_core::base::mutants::plant(Some(mutant));
            std::panic::catch_unwind(|| run(*rng_seed, 4000)).is_err()
        };
        let caught = (0..1000).find(is_caught);
        println!("{mutant}: caught by seed {caught:?}");
        assert!(caught.is_some(), "{mutant} survives");
    }
}
