//! The health problem `near_limit`, which warns when 80 % of a limit is in use, before the limit refuses anything.

use std::fmt::Display;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use slimcluster_core::coordination::Coordination;
use slimcluster_core::log::configuration::NODES_MAX;
use slimcluster_core::node::Node;

use super::ShownProblem;
use crate::{Cluster, Problem, ProblemKind};

/// Shows the problem `near_limit` while four fifths of a limit are in use. Dropping this value ends the problem.
///
/// ```no_run
/// # fn look(cluster: &slimcluster::Cluster, rooms: u64) {
/// let mut warning = slimcluster::internal::LimitWarning::default();
/// // Repeat this about once a second.
/// warning.update(cluster, "rooms", rooms, 10_000);
/// # }
/// ```
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct LimitWarning(Option<ShownProblem>);

impl LimitWarning {
    /// States that `used` of `limit` units are in use. `units` is a plural, such as "bytes of all queues".
    pub fn update(&mut self, cluster: &Cluster, units: impl Display, used: u64, limit: u64) {
        let problem = near_limit(units, used, limit);
        if problem.as_ref() != self.0.as_ref().map(ShownProblem::problem) {
            self.0 = problem.map(|problem| cluster.show_problem(problem));
        }
    }
}

/// The usage of the node's own limits. The event loop reads it here, because it must not wait for a state machine.
#[derive(Default)]
pub(super) struct BuiltInLimits {
    /// The usage of keys, locks and rate limits, each with the time at which it last grew.
    coordination: Mutex<[(usize, Option<Instant>); Coordination::LIMITS.len()]>,
}

/// The cluster stores one token bucket (a *budget*) for each rate limit. Expired budgets are removed only when a new
/// one needs room. So a high count is a problem only if it has grown within this time.
const BUDGETS_MATTER_FOR: Duration = Duration::from_secs(60);

impl BuiltInLimits {
    /// `usage` has the numbers for keys, locks and rate limits, in the order of `Coordination::LIMITS`.
    pub fn record_usage(&self, usage: [usize; Coordination::LIMITS.len()]) {
        let mut all = self.coordination.lock().unwrap_or_else(PoisonError::into_inner);
        for ((known, grown), used) in all.iter_mut().zip(usage) {
            if std::mem::replace(known, used) < used {
                *grown = Some(Instant::now());
            }
        }
    }

    pub fn problems(&self, node: &Node) -> Vec<Problem> {
        let nodes = node.raft().map_or(0, |raft| raft.configuration().nodes().len());
        let [(keys, _), (locks, _), (budgets, grown)] =
            *self.coordination.lock().unwrap_or_else(PoisonError::into_inner);
        let budgets_grow = grown.is_some_and(|at| at.elapsed() < BUDGETS_MATTER_FOR);
        let usage = [keys, locks, if budgets_grow { budgets } else { 0 }];
        let all = Coordination::LIMITS.into_iter().zip(usage).chain([(("voters and learners", NODES_MAX), nodes)]);
        all.filter_map(|((units, limit), used)| near_limit(units, used as u64, limit as u64)).collect()
    }
}

fn near_limit(units: impl Display, used: u64, limit: u64) -> Option<Problem> {
    if used == 0 || used < limit - limit / 5 {
        return None;
    }
    // Round down to 10 %, because each new text wakes all watchers of the status.
    // A limit of 0 counts as fully used.
    let percent = (u128::from(used) * 10).checked_div(limit.into()).map_or(10, |tenths| tenths.min(10)) * 10;
    Some(Problem::new(ProblemKind::NearLimit, format!("{percent} % of the limit of {limit} {units} are in use")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_begins_at_four_fifths() {
        let text = |used, limit| near_limit("queues", used, limit).map(|problem| problem.text);
        assert_eq!([text(819, 1_024), text(0, 0)], [None, None]);
        assert_eq!(text(820, 1_024).unwrap(), "80 % of the limit of 1024 queues are in use");
        assert_eq!(text(u64::MAX, 0).unwrap(), "100 % of the limit of 0 queues are in use");
    }
}
