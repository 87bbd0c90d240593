//! `Condition`: which work a node should take, given its health.
//!
//! Each health problem may add a *cause*, such as "slow" or "memory full". `slimcluster_core::health` has the table
//! that says what follows from each cause. This file adds the causes of the problems that arise outside the core.

use slimcluster_core::health::{self, SqlWrites};

use super::Problem;

/// The work that a node should take now. Let your own services ask this instead of [`Status::problems`], whose kinds
/// grow with each release.
///
/// ```no_run
/// # async fn work(cluster: slimcluster::Cluster) {
/// let mut status = cluster.watch_status();
/// while status.wait_for(|status| status.condition.takes_jobs()).await.is_some() {
///     // Take the next message from your broker.
/// }
/// # }
/// ```
///
/// [`Status::problems`]: crate::Status::problems
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Condition(pub(crate) health::Condition);

impl Condition {
    /// Whether this node should take background work that another node can do as well. For example, a node should not
    /// if it is slow or drained, or has a wrong clock.
    pub fn takes_jobs(self) -> bool {
        self.0.takes_jobs()
    }

    /// Adds the findings of the services and the extensions, which they report as problems.
    pub(crate) fn add_reported(&mut self, problems: &[Problem]) {
        problems.iter().filter_map(|problem| problem.kind.cause()).for_each(|cause| self.0.add_if(true, cause));
    }
}

/// Which writes to a shared database a node in this condition takes.
pub fn sql_writes(condition: Condition) -> SqlWrites {
    condition.0.sql_writes()
}
