//! The problems that other crates report about this node.

use arc_swap::ArcSwap;
use slimcluster_core::io::Status;

use crate::{Cluster, Problem, ProblemKind};

#[derive(Default)]
pub(super) struct Reported(ArcSwap<Vec<Problem>>);

impl Reported {
    pub fn add_to(&self, status: &mut Status) {
        let reported = self.0.load();
        if !reported.is_empty() {
            // The reason of a restore says better why there is no cluster.
            let restores = reported.iter().any(|problem| problem.kind == ProblemKind::Restoring);
            let own = status.problems.iter().filter(|problem| !restores || problem.kind != ProblemKind::NoCluster);
            status.problems = own.chain(reported.iter()).cloned().collect();
        }
    }
}

impl Cluster {
    /// Sets a problem in the status of this node, or clears it with `None`. A later call with the same kind replaces
    /// it. The problems that the node finds by itself stay.
    pub fn report_problem(&self, kind: ProblemKind, text: Option<String>) {
        self.services().reported.0.rcu(|before| {
            let others = before.iter().filter(|problem| problem.kind != kind).cloned();
            others.chain(text.clone().map(|text| Problem::new(kind, text))).collect::<Vec<_>>()
        });
    }
}
