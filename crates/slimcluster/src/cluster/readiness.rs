//! The readiness and liveness checks behind `/readyz` and `/livez`: whether a node should get requests, and whether it
//! needs a restart.
//!
//! The *condition* in the status is the set of *causes* that limit the work of this node, such as `Slow` or `Drained`.
//! Most of them stem from a health problem. `Hung` is the only one that needs a restart.

use slimcluster_core::health::Cause;

use crate::{Cluster, Problem, Role, Stage, Status};

/// A hint for a node that waits for a state machine, and has others on disk. The missing one is then probably a
/// database that the program opens only on demand.
const LATE_DATABASES: &str = "A program that attaches databases late must call slimcluster_vfs::attach_stored";

/// # Health checks
impl Cluster {
    /// The reason why this node should get no requests now, or `None` if it is ready. `GET /readyz` answers with this,
    /// and so can the health check of any other server.
    pub fn why_not_ready(&self) -> Option<String> {
        let status = self.status();
        let reason = reason_not_ready(&status, self.has_consensus())?;
        let may_lack_database =
            matches!(status.stage, Stage::WaitingForMachine { .. }) && !self.shared().disks().is_empty();
        Some(if may_lack_database { format!("{reason}. {LATE_DATABASES}") } else { reason })
    }

    /// The reason why only a restart helps this process, or `None`. `GET /livez` answers with this. A lost majority is
    /// no such reason, but an event loop that has stood still for 30 s is.
    pub fn why_not_alive(&self) -> Option<String> {
        let status = self.status();
        if status.condition.0.has(Cause::Hung) { Some(explain(&status, Cause::Hung)) } else { None }
    }
}

/// The most important reason why the node is not ready, or `None` if it is ready.
fn reason_not_ready(status: &Status, has_consensus: bool) -> Option<String> {
    if let Stage::Stopped { reason } = &status.stage {
        return Some(format!("stopped: {reason}"));
    }
    // The first cause that fails the probe. The causes do not cover a missing leader, which is checked below.
    let cause = status.condition.0.why_not_ready();
    if cause == Some(Cause::Stopping) {
        return Some("stopping".to_owned());
    }
    if let Some(waiting) = status.waiting() {
        return Some(waiting.to_owned());
    }
    // This comes before the checks for a leader. A drained node has just transferred its leadership, and would
    // otherwise report for a moment that it has not caught up.
    if cause == Some(Cause::Drained) {
        return Some("drained: restart it to use it again".to_owned());
    }
    if has_consensus && status.leader.is_none() {
        return Some("no leader is known".to_owned());
    }
    if has_consensus && !status.ready {
        // A learner that has caught up and is still not ready waits to become a voter.
        let has_all = status.role == Role::Learner && status.applied_index == status.commit_index;
        return Some(
            if has_all { "caught up, and waiting to become a voter" } else { "not caught up with the leader yet" }
                .to_owned(),
        );
    }
    Some(explain(status, cause?))
}

/// The text of the health problem behind `cause`.
fn explain(status: &Status, cause: Cause) -> String {
    let problem = status.problems.iter().find(|problem| problem.kind.cause() == Some(cause));
    problem.map_or_else(|| format!("{cause:?}"), Problem::to_string)
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use slimcluster_core::{NodeId, Term};

    use super::*;
    use crate::{Leader, ProblemKind};

    #[test]
    fn a_node_is_ready_once_caught_up_with_a_leader() {
        let leader =
            Leader { id: NodeId(1), name: "n1".into(), term: Term(3), http: None, is_self: false, since: UNIX_EPOCH };
        let working =
            Status { role: Role::Follower, leader: Some(leader), ready: true, ..Status::in_stage(Stage::Working) };
        let why = |status: &Status| reason_not_ready(status, true);
        let with = |mut status: Status, causes: &[Cause]| {
            causes.iter().for_each(|cause| status.condition.0.add_if(true, *cause));
            why(&status)
        };
        assert_eq!(why(&working), None);
        assert_eq!(with(working.clone(), &[Cause::Stopping, Cause::Drained]).as_deref(), Some("stopping"));
        let drained = with(Status { ready: false, ..working.clone() }, &[Cause::Drained]);
        assert!(drained.unwrap().starts_with("drained"));
        assert!(why(&Status { ready: false, ..working.clone() }).is_some());
        let problems = vec![Problem::new(ProblemKind::Behind, "it lags")];
        assert!(
            with(Status { problems, ..working.clone() }, &[Cause::Behind])
                .is_some_and(|why| why.starts_with("it lags. "))
        );
        let learner = Status { ready: false, role: Role::Learner, ..working.clone() };
        assert_eq!(why(&learner).as_deref(), Some("caught up, and waiting to become a voter"));
        assert!(why(&Status { leader: None, ..working.clone() }).is_some());
        let waiting = "waiting for 1 of 3: n2".to_owned();
        let forming = Status { stage: Stage::Forming { waiting: waiting.clone() }, ..working.clone() };
        assert_eq!(why(&forming), Some(waiting.clone()));
        assert!(why(&Status { stage: Stage::WaitingForMachine { waiting }, ..working.clone() }).is_some());
        let stopped = Status { stage: Stage::Stopped { reason: "disk".into() }, ..working.clone() };
        assert_eq!(why(&stopped).as_deref(), Some("stopped: disk"));
        assert_eq!(reason_not_ready(&Status { leader: None, ready: false, ..working }, false), None);
    }
}
