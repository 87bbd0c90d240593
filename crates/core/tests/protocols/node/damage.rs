//! Stores that are damaged, copied or rolled back.

use slimcluster_core::node::io::{Event, Stage};
use slimcluster_core::storage::{Damaged, Phase};

use super::support::{Host, SECOND};

#[test]
fn a_damaged_node_waits_for_a_leader_and_founds_no_cluster() {
    let damaged = Damaged::Store { reason: "log-1 is damaged".to_owned(), node: None, kept_in: String::new() };
    let mut host = Host::start_with(1, Phase::Fresh, |_, recovered| recovered.damaged.push(damaged));
    host.wait(60 * SECOND);
    assert_eq!(host.written, []);
    assert!(matches!(host.node.status().stage, Stage::Forming { waiting } if waiting.contains("log-1 is damaged")));
    assert!(matches!(&host.events[..], [Event::Damaged(text), ..] if text.contains("log-1 is damaged")));
}

#[cfg(feature = "mutants")]
#[test]
fn the_mutants_are_caught() {
    use slimcluster_core::mutants::Mutant;
    crate::samples::assert_caught(&[(
        Mutant::DamagedNodeFounds,
        a_damaged_node_waits_for_a_leader_and_founds_no_cluster,
    )]);
}
