//! Shows whether the state of a machine can be loaded from its snapshot. The core's `Loadability` has decided that.

use slimcluster_core::machine::{Decision, Finding};

use crate::driver::Shared;
use crate::services::state::Services;
use crate::{ProblemKind, log};

pub(in crate::services) fn on_checked(services: &Services, shared: &Shared, finding: &Finding) {
    let Finding { machine, decision } = finding;
    if let Decision::KeepUnchecked { bytes } = decision {
        log!(
            WARN,
            node = shared.settings().node_name,
            "the snapshot of {machine:?} replaces the log without a check that it can be loaded, because a second \
             state of {} MiB may not fit into memory: give the node more memory",
            bytes >> 20
        );
    }
    let problem = finding.problem();
    let was_known = services.reported.set_for(ProblemKind::SnapshotFailed, machine, problem.clone());
    // Log only the first failure, and not each repeated check.
    if !was_known && let Some(problem) = problem {
        log!(ERROR, node = shared.settings().node_name, "{problem}");
    }
}
