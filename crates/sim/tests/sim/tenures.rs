//! How soon another node runs the leader tasks, with the default options and a healthy network.

use slimcluster_sim::run::stats::Stats;
use slimcluster_sim::{Plan, RunOptions, run_plan};

/// One fault every six seconds. Not every one hits the leader.
fn after(fault: &str, seeds: u64) -> Stats {
    let faults: String = (0..30).map(|n| format!("\"{}.000000 {fault} {n}\", ", 5 + 6 * n)).collect();
    let mut stats = Stats::default();
    for seed in 0..seeds {
        let text = format!(
            "format = 1\nseed = {seed}\nstrikes = [{faults}]\n[world]\nhas_tasks = true\nfaults_for = 180000000"
        );
        let report = run_plan(&Plan::from_text(&text).unwrap(), RunOptions::default());
        stats.add(&report.unwrap_or_else(|failure| panic!("{failure}")).stats);
    }
    stats
}

/// With `SIM_SEEDS=1000`, about ten thousand leaders crash.
fn seeds() -> u64 {
    std::env::var("SIM_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(2)
}

#[test]
fn tasks_run_elsewhere_soon_after_a_crash() {
    let Stats { takeovers, takeovers_slow, takeovers_late, .. } = after("process-crash", seeds());
    println!("{takeovers} leaders crashed; {takeovers_slow} times it took over 1 s, {takeovers_late} times over 1.5 s");
    assert!(takeovers >= 5 * seeds() && 2 * takeovers_slow < takeovers && 100 * takeovers_late <= takeovers);
}

#[test]
fn tasks_run_elsewhere_at_once_after_an_orderly_stop() {
    let Stats { leadership_transfers, leadership_transfers_late, .. } = after("stop", seeds());
    println!("{leadership_transfers} leaders stopped in order; {leadership_transfers_late} times it took over 100 ms");
    assert!(leadership_transfers >= 5 * seeds() && leadership_transfers_late == 0);
}
