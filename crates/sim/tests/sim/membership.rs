//! Living members are not declared dead. `slimcluster-sim membership` measures more and larger clusters.

use slimcluster_sim::special::membership::{deaths_beside_a_lossy_member, deaths_with_pauses, mass_death};

#[test]
fn a_member_may_pause_for_five_seconds() {
    assert_eq!((0..5).map(|seed| deaths_with_pauses(10, 5, seed)).sum::<u64>(), 0);
}

#[test]
fn a_lossy_member_does_no_harm_to_others() {
    assert_eq!((0..10).map(|seed| deaths_beside_a_lossy_member(8, seed)).sum::<u64>(), 0);
}

/// With this seed, all gossip about a suspicion was once lost, but the verdict "dead" was not.
#[test]
fn a_lossy_member_repeats_its_suspicions() {
    assert_eq!(deaths_beside_a_lossy_member(100, 6), 0);
}

#[test]
fn survivors_learn_of_a_mass_death_within_twenty_seconds() {
    let micros: Vec<u64> = (0..10).map(mass_death).collect();
    assert!(micros.iter().all(|micros| *micros <= 20_000_000), "{micros:?}");
}
