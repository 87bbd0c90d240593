//! Health checks and metrics: `/cluster`, `/livez`, `/readyz`, `/metrics`.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use http::StatusCode;
use serde::Serialize;
use slimcluster_core::machine::CommandStatus;

use super::{answers, metrics, page};
use crate::services::tasks::Progress;
use crate::{Cluster, Member, MemberState, Problem, ProblemKind, Role, Stage, Status};

impl Cluster {
    /// Routes for health checks, to merge into the application's router:
    ///
    /// * `GET /cluster`: what this node knows about its cluster, as JSON. Always 200.
    /// * `GET /livez`: 200 while the process answers.
    /// * `GET /readyz`: 200 if this node can take requests, otherwise 503 with the reason.
    /// * `GET /commands/{id}`: what became of a command whose request got a 504. The id is in the header
    ///   `slimcluster-command` of that answer. 200 with `applied`, `refused` (certainly not applied), `open` (may still
    ///   be applied) or `forgotten`, as far as this node knows.
    /// * `GET /metrics`: the state of this node for Prometheus. `docs/operations.md` explains each metric.
    /// * `GET /cluster/ui`: a page about the whole cluster, for people. `GET /cluster/live` feeds it with server-sent
    ///   events, for up to 32 operators and 32 other viewers. Further viewers are refused.
    pub fn ops_router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        let [cluster, readiness, commands, metrics] = [(); 4].map(|()| self.clone());
        Router::new()
            .route("/cluster", get(move || async move { Json(ClusterView::of(&cluster)) }))
            .route("/commands/{id}", get(move |Path(id): Path<String>| async move { command(&commands, &id).await }))
            .route("/livez", get(|| async { "ok\n" }))
            .route("/metrics", get(|| async move { metrics::response(&metrics) }))
            .route("/readyz", get(move || async move { readyz(&readiness) }))
            .merge(page::router(self))
    }
}

async fn command(cluster: &Cluster, id: &str) -> Response {
    let Ok(command) = id.parse() else {
        let text = format_args!("{id:?} is no id of a command: take it from the header slimcluster-command");
        return answers::text(StatusCode::BAD_REQUEST, text);
    };
    match cluster.command_status(command).await {
        Some(CommandStatus::Applied(index)) => format!("applied at {index}\n").into_response(),
        Some(CommandStatus::Refused) => "refused\n".into_response(),
        Some(CommandStatus::Open) => "open\n".into_response(),
        Some(CommandStatus::Forgotten) => "forgotten\n".into_response(),
        None => answers::not_applied("this node cannot answer now"),
    }
}

fn readyz(cluster: &Cluster) -> Response {
    match why_not_ready(cluster) {
        None => "ok\n".into_response(),
        Some(reason) => answers::text(StatusCode::SERVICE_UNAVAILABLE, reason),
    }
}

pub(super) fn why_not_ready(cluster: &Cluster) -> Option<String> {
    let shared = cluster.shared();
    let (stopping, drained) = (shared.ending.load(Ordering::Relaxed), *shared.drained.borrow());
    judge(&cluster.status(), cluster.has_consensus(), stopping, drained)
}

fn judge(status: &Status, has_consensus: bool, stopping: bool, drained: bool) -> Option<String> {
    if let Stage::Stopped { reason } = &status.stage {
        return Some(format!("stopped: {reason}"));
    }
    if stopping {
        return Some("stopping".to_owned());
    }
    if let Some(waiting) = status.waiting() {
        return Some(waiting.to_owned());
    }
    // A drained leader has just transferred its leadership, and catches up with the new leader in a moment.
    if drained {
        return Some("drained: restart it to use it again".to_owned());
    }
    if has_consensus && status.leader.is_none() {
        return Some("no leader is known".to_owned());
    }
    if has_consensus && !status.ready {
        let has_all = status.role == Role::Learner && status.applied_index == status.commit_index;
        return Some(if has_all { "waiting for its vote" } else { "not caught up with the leader yet" }.to_owned());
    }
    let serves_old_data = |problem: &&Problem| matches!(problem.kind, ProblemKind::Behind | ProblemKind::Stalled);
    status.problems.iter().find(serves_old_data).map(Problem::to_string)
}

/// The JSON of `GET /cluster`. Tools read it, so the names must not change.
#[derive(Serialize)]
pub(super) struct ClusterView {
    cluster_id: String,
    /// The version of this crate.
    version: &'static str,
    node: NodeView,
    role: &'static str,
    term: u64,
    leader: Option<String>,
    /// The seconds since the election of the leader.
    leader_seconds: Option<u64>,
    commit: u64,
    applied: u64,
    waiting: Option<String>,
    problems: Vec<ProblemView>,
    /// How many more voters may fail, if a leader has said it.
    tolerates: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    damage: Option<String>,
    /// An operator has taken the work from this node.
    drained: bool,
    tasks: Vec<TaskView>,
    voters: Vec<String>,
    learners: Vec<String>,
    /// A node that has lost its data has the name of a voter, but not its id.
    voter_ids: Vec<String>,
    autopilot: AutopilotView,
    log: LogView,
    snapshot: Option<SnapshotView>,
    receiving: Option<ReceivingView>,
    /// The names of the key that encrypts, of all keys that open, and of those that were heard in the last minute.
    key: Option<String>,
    keys_accepted: Vec<String>,
    keys_heard: Vec<String>,
    members: Vec<MemberView>,
}

#[derive(Serialize)]
struct ProblemView {
    kind: &'static str,
    text: String,
    remedy: &'static str,
    stops_writes: bool,
}

#[derive(Serialize)]
struct TaskView {
    name: String,
    /// `waits` for its turn on this node, `runs`, `failed` and begins again soon, or `done`.
    state: &'static str,
    failures: u64,
    last_error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<ScheduleView>,
}

#[derive(Serialize)]
struct ScheduleView {
    cron: String,
    /// Due times in the zone of the schedule, as RFC 3339.
    last_run: Option<String>,
    next_run: Option<String>,
    /// How far the date of this node went back since the last run.
    set_back_seconds: Option<u64>,
}

#[derive(Serialize)]
struct AutopilotView {
    /// How many voters the leader keeps. 0: it leaves them alone.
    target: usize,
    /// What the leader does next, or waits for. Only the leader knows.
    next: Option<String>,
}

#[derive(Serialize)]
struct LogView {
    first: u64,
    last: u64,
    bytes: u64,
}

#[derive(Serialize)]
struct SnapshotView {
    index: u64,
    bytes: u64,
}

#[derive(Serialize)]
struct ReceivingView {
    index: u64,
    bytes: u64,
    of: u64,
}

#[derive(Serialize)]
struct NodeView {
    id: String,
    name: String,
}

#[derive(Serialize)]
pub(super) struct MemberView {
    id: String,
    name: String,
    address: String,
    http: Option<String>,
    state: &'static str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    tags: BTreeMap<String, String>,
}

impl ClusterView {
    pub(super) fn of(cluster: &Cluster) -> Self {
        let status = cluster.status();
        ClusterView {
            cluster_id: cluster.cluster_id().to_owned(),
            version: env!("CARGO_PKG_VERSION"),
            node: NodeView { id: cluster.node_id().to_string(), name: cluster.node_name().to_owned() },
            role: match status.role {
                Role::Leader => "leader",
                Role::Follower => "follower",
                Role::Candidate => "candidate",
                Role::Learner => "learner",
                Role::None => "none",
            },
            term: status.term.0,
            commit: status.commit_index.0,
            applied: status.applied_index.0,
            waiting: status.waiting().map(str::to_owned),
            problems: status.problems.into_iter().map(ProblemView::of).collect(),
            tolerates: status.tolerates,
            drained: *cluster.shared().drained.borrow(),
            tasks: cluster.tasks().map(|(name, progress)| TaskView::of(cluster, &name, progress)).collect(),
            leader_seconds: status.leader.as_ref().map(|leader| leader.since.elapsed().unwrap_or_default().as_secs()),
            leader: status.leader.map(|leader| leader.name),
            voters: status.voters,
            voter_ids: cluster.shared().view.load().configuration.voters().map(|id| id.to_string()).collect(),
            learners: status.learners,
            damage: status.damage,
            autopilot: AutopilotView { target: status.voters_wanted, next: status.next_change },
            log: LogView { first: status.log.first.0, last: status.log.last.0, bytes: status.log.bytes },
            snapshot: status.snapshot.map(|kept| SnapshotView { index: kept.index.0, bytes: kept.bytes }),
            receiving: status.receiving.map(|one| ReceivingView { index: one.index.0, bytes: one.bytes, of: one.of }),
            key: status.key,
            keys_accepted: status.keys_accepted,
            keys_heard: status.keys_heard,
            members: members(cluster),
        }
    }
}

/// The members, but not those whose name and place another one has taken.
fn members(cluster: &Cluster) -> Vec<MemberView> {
    let view = cluster.shared().view.load();
    let is_replaced = |member: &Member| {
        let is_gone = (!member.is_present() || member.restarting) && !view.configuration.contains(member.id);
        is_gone
            && view.members.iter().any(|other| other.id != member.id && other.name == member.name && other.is_present())
    };
    view.members.iter().filter(|member| !is_replaced(member)).map(MemberView::of).collect()
}

impl ProblemView {
    fn of(Problem { kind, text, .. }: Problem) -> Self {
        ProblemView { kind: kind.name(), text, remedy: kind.remedy(), stops_writes: kind.stops_writes() }
    }
}

impl TaskView {
    fn of(cluster: &Cluster, name: &str, Progress { stage, failures, last_error, times, set_back }: Progress) -> Self {
        let schedule = times.map(|times| {
            let [last_run, next_run] = cluster.runs_of(name, &times).map(|run| times.show(run?));
            let set_back_seconds = set_back.map(|time| time.as_secs());
            ScheduleView { cron: times.expression().to_owned(), last_run, next_run, set_back_seconds }
        });
        TaskView { name: name.to_owned(), state: stage.name(), failures, last_error, schedule }
    }
}

impl MemberView {
    pub(super) fn of(member: &Member) -> Self {
        MemberView {
            id: member.id.to_string(),
            name: member.name.clone(),
            address: member.address.to_string(),
            http: member.http.clone(),
            state: state_name(member.state),
            tags: member.tags.clone(),
        }
    }
}

pub(super) fn state_name(state: MemberState) -> &'static str {
    match state {
        MemberState::Alive => "alive",
        MemberState::Suspect => "suspect",
        MemberState::Dead => "dead",
        MemberState::Left => "left",
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::UNIX_EPOCH;

    use slimcluster_core::{NodeId, Term};

    use super::*;
    use crate::Leader;

    /// `cargo xtask interface` guards the other fields. Its nodes are healthy, so they never show these.
    #[test]
    fn the_rare_fields_keep_their_names() {
        let mut view = ClusterView::of(&Cluster::new(Arc::new(crate::driver::shared()), Arc::default()));
        view.damage = Some("a snapshot".to_owned());
        view.receiving = Some(ReceivingView { index: 1, bytes: 2, of: 3 });
        let tags = BTreeMap::from([("zone".to_owned(), "a".to_owned())]);
        let [id, name, address] = [const { String::new() }; 3];
        view.members = vec![MemberView { id, name, address, http: None, state: "alive", tags }];
        let json = serde_json::json!(view);
        assert_eq!(json["damage"], "a snapshot");
        assert_eq!(["index", "bytes", "of"].map(|field| &json["receiving"][field]), [1, 2, 3]);
        assert_eq!(json["members"][0]["tags"]["zone"], "a");
    }

    #[test]
    fn a_node_is_ready_once_caught_up_with_a_leader() {
        let leader =
            Leader { id: NodeId(1), name: "n1".into(), term: Term(3), http: None, is_self: false, since: UNIX_EPOCH };
        let working =
            Status { role: Role::Follower, leader: Some(leader), ready: true, ..Status::in_stage(Stage::Working) };
        let why = |status: &Status| judge(status, true, false, false);
        assert_eq!(why(&working), None);
        assert_eq!(judge(&working, true, true, true).as_deref(), Some("stopping"));
        let drained = judge(&Status { ready: false, ..working.clone() }, true, false, true);
        assert!(drained.unwrap().starts_with("drained"));
        assert!(why(&Status { ready: false, ..working.clone() }).is_some());
        let problems = vec![Problem::new(ProblemKind::Behind, "it lags")];
        assert!(why(&Status { problems, ..working.clone() }).is_some_and(|why| why.starts_with("it lags. ")));
        let learner = Status { ready: false, role: Role::Learner, ..working.clone() };
        assert_eq!(why(&learner).as_deref(), Some("waiting for its vote"));
        assert!(why(&Status { leader: None, ..working.clone() }).is_some());
        let waiting = "waiting for 1 of 3: n2".to_owned();
        let forming = Status { stage: Stage::Forming { waiting: waiting.clone() }, ..working.clone() };
        assert_eq!(why(&forming), Some(waiting.clone()));
        assert!(why(&Status { stage: Stage::WaitingForMachine { waiting }, ..working.clone() }).is_some());
        let stopped = Status { stage: Stage::Stopped { reason: "disk".into() }, ..working.clone() };
        assert_eq!(why(&stopped).as_deref(), Some("stopped: disk"));
        assert_eq!(judge(&Status { leader: None, ready: false, ..working }, false, false, false), None);
    }
}
