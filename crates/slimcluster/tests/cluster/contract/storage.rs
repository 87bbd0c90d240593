//! Our storages pass all contract tests. Each of these tests fails for a storage with a flaw.

use slimcluster::contract::storage::{self, Trial};

use super::assert_all_fail;
use super::flawed_storage::{Flaw, FlawedStorage};

mod memory {
    slimcluster::contract::storage_tests!(ephemeral: slimcluster::Memory);
}

mod log_in_a_directory {
    slimcluster::contract::storage_tests!(durable: slimcluster::Wal::at(tempfile::tempdir().unwrap().path()));
}

mod log_on_a_faulty_disk {
    use super::FlawedStorage;

    slimcluster::contract::storage_tests!(durable: FlawedStorage::new(None).0);
    slimcluster::contract::storage_tests!(failing: FlawedStorage::new(None));
}

#[test]
fn each_promise_fails_for_a_flawed_storage() {
    use Flaw::*;
    assert_all_fail::<Flaw, fn(Trial)>(
        &[
            (Prefilled, storage::a_new_storage_is_empty),
            (GarblesRuns, storage::acknowledged_runs_are_read_back),
            (BackwardBatches, storage::a_batch_is_executed_in_order),
            (ReadsReplacedEntries, storage::a_run_replaces_everything_from_its_first_index_on),
            (IgnoresTheLastIndex, storage::a_fetch_keeps_to_its_range),
            (IgnoresBytes, storage::a_fetch_keeps_to_its_bytes_but_returns_an_entry),
            (NothingIfTooLarge, storage::a_fetch_keeps_to_its_bytes_but_returns_an_entry),
            (ErrorIfMissing, storage::a_fetch_of_missing_entries_is_empty),
            (DropsLargeRuns, storage::large_runs_are_kept_whole),
            (ForgetsThePhase, storage::the_log_of_a_formed_cluster_starts_at_index_2),
            (AlwaysNeedsIdle, storage::prepare_and_idle_change_nothing),
            (WritesLater, storage::readers_see_acknowledged_runs_at_once),
            (AcceptsHoles, storage::a_run_that_leaves_a_hole_stops_the_storage),
            (LosesTheFifthReplacement, storage::random_changes_agree_with_a_plain_list),
            (SameGeneration, storage::every_open_raises_the_generation),
            (TakesNewIds, storage::the_identity_of_the_first_open_stays),
            (AnyCluster, storage::another_cluster_id_is_refused),
            (NoLock, storage::a_storage_has_one_holder_at_a_time),
            (ForgetsVotes, storage::term_and_vote_survive),
            (LosesReplacements, storage::acknowledged_runs_survive),
            (ForgetsAbandoned, storage::each_phase_of_the_identity_survives),
            (ForgetsThePhase, storage::a_joining_node_stays_with_its_cluster),
            (NoTail, storage::the_tail_ends_the_log),
            (ForgetsSnapshots, storage::a_snapshot_is_read_back),
            (HidesItsSize, storage::the_storage_says_what_it_holds),
            (SnapshotsStayOpen, storage::a_closed_storage_takes_no_snapshot),
            (ForgetsSnapshots, storage::the_newest_snapshot_survives),
            (FreesTheWholeLog, storage::freeing_the_log_keeps_the_later_entries),
            (KeepsTheOldLog, storage::a_log_begins_anew_after_a_snapshot_of_another_node),
            (ForgetsPeers, storage::the_peers_are_remembered),
            (LosesTheTwentiethRestart, storage::many_restarts_lose_nothing),
        ],
        |flaw, promise| promise(Trial::durable(FlawedStorage::new(Some(flaw)).0)),
    );
    assert_all_fail::<Flaw, fn(Trial)>(
        &[(RemembersThoughEphemeral, storage::every_open_of_an_ephemeral_storage_is_a_new_node)],
        |flaw, promise| promise(Trial::ephemeral(FlawedStorage::new(Some(flaw)).0)),
    );
    assert_all_fail::<Flaw, fn(Box<dyn Fn() -> Trial>)>(
        &[
            (WritesLater, storage::acknowledged_writes_survive_a_killed_process),
            (NeverSyncs, storage::a_write_that_cannot_be_synced_fails),
            (ContinuesAfterFailure, storage::a_failed_write_stops_the_storage),
            (RunsFirst, storage::term_and_vote_are_written_before_runs),
            (FullIsFailure, storage::a_full_medium_is_not_a_failure),
            (StaysFull, storage::a_full_medium_is_not_a_failure),
        ],
        |flaw, promise| promise(Box::new(move || Trial::failing(FlawedStorage::new(Some(flaw))))),
    );
}
