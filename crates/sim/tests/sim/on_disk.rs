//! A slow state machine on disk delays only its own callers.

use slimcluster_sim::{Plan, RunOptions, Stats, run_plan};

fn with(faults: &str) -> Stats {
    let text =
        format!("format = 1\nseed = 1\nstrikes = [{faults}]\n[world]\nhas_disk_machine = true\nforms_first = true");
    run_plan(&Plan::from_text(&text).unwrap(), RunOptions::default())
        .unwrap_or_else(|failure| panic!("{failure}"))
        .stats
}

#[test]
fn slow_replicas_cost_no_election_and_no_command_of_another_machine() {
    let faults: String = (0..90).map(|n| format!("\"{}.000000 slow-replica {n}\", ", n / 2)).collect();
    let (calm, slow) = (with(""), with(&faults));
    assert_eq!((slow.elections, slow.unknown), (calm.elections, calm.unknown));
    // One command in 16 needs the new build, and is refused in any world.
    assert!(12 * slow.refused < slow.refused + slow.acknowledged, "{slow:?}");
    assert!(100 * slow.acknowledged_in_faults >= 95 * calm.acknowledged_in_faults, "{slow:?}\n{calm:?}");
}
