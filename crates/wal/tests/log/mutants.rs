//! Tests the other tests: one of them must fail if the store has a deliberate bug. Needs the feature `mutants`.

use std::cell::Cell;
use std::panic::catch_unwind;

use slimcluster_core::base::mutants::Mutant;

use crate::{damage, enumeration, failures};

thread_local! {
    /// The bug in all stores that this thread opens.
    pub static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
}

/// For each bug, one of these tests must fail. The quick ones run first.
const TESTS: &[fn()] = &[
    damage::a_record_from_elsewhere_is_no_part_of_the_log,
    damage::a_mixture_of_two_histories_is_noticed_by_the_links,
    failures::a_lost_write_is_noticed_unless_it_was_the_last,
    failures::a_failure_of_any_call_loses_nothing_acknowledged_and_poisons,
    failures::a_batch_that_was_closed_short_is_not_taken_for_torn_later,
    failures::every_bit_flipped_under_a_running_store_is_noticed_by_the_fetch_that_meets_it,
    failures::only_the_rot_of_the_very_last_write_goes_unnoticed,
    failures::every_flipped_bit_is_noticed_or_harmless,
    enumeration::every_crash_state_holds_what_was_acknowledged,
];

#[test]
fn each_missing_safeguard_of_the_store_is_noticed() {
    let of_the_store = |mutant: &&Mutant| mutant.name().starts_with("wal-") || **mutant == Mutant::RecoverySyncSkipped;
    for mutant in Mutant::ALL.iter().filter(of_the_store) {
        println!("{mutant}:");
        PLANTED.set(Some(*mutant));
        assert!(TESTS.iter().any(|test| catch_unwind(test).is_err()), "no test caught {mutant}");
    }
}
