//! The paths that programs for 0.1.0 use.

#![expect(deprecated, reason = "these programs use deprecated items")]

use slimcluster_sim::kit::{Fault, Faults};
use slimcluster_sim::plan::Plan;
use slimcluster_sim::run::{Outcome, run_plan};
use slimcluster_sim::totals::Totals;
use slimcluster_sim::trace::Detail;
use slimcluster_sim::world::RunOptions;

#[test]
fn the_old_paths_lead_to_the_present_items() {
    let _: fn(&Plan, RunOptions) -> Outcome = run_plan;
    let _: fn(RunOptions, Detail) -> RunOptions = RunOptions::with_detail;
    let _: fn(Faults, Fault) -> Faults = Faults::without;
    assert_eq!((Totals::default().seeds, slimcluster_sim::median([3, 1, 2])), (0, 2));
}
