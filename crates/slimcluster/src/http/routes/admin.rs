//! The routes under `/admin`, with which an operator or the CLI changes a running cluster: voters, leadership, drains,
//! snapshots, backups and schedules.

use std::time::Duration;

use axum::extract::{Path, Query, Request};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::StatusCode;
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;

use super::access::Access;
use super::actions::act;
use super::backup::backup;
use crate::base::excerpt::Excerpt;
use crate::http::answers;
use crate::http::input::NoParameters;
use crate::{ChangeError, Cluster, Error, ProblemKind, Refused, SubmitError, WriteError};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Name {
    name: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NextLeader {
    to: String,
}

/// The query that names the target node of a drain or a snapshot. Without a name, the target is the node that gets the
/// request.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TargetQuery {
    name: Option<String>,
    /// A node of release 0.1.8 passes the request on over HTTP. It adds the target's id, because another node may have
    /// its address by now.
    id: Option<String>,
}

/// A command that concerns one node.
#[derive(Clone, Copy)]
pub(super) enum NodeCommand {
    Drain,
    Snapshot,
}

impl NodeCommand {
    /// Runs the command on this node.
    pub(super) async fn run(self, cluster: &Cluster) -> Response {
        match self {
            NodeCommand::Drain => {
                cluster.drain().await.map(|()| Json(json!({ "drained": cluster.node_name() }))).into_response()
            }
            NodeCommand::Snapshot => take_snapshot(cluster).await,
        }
    }
}

/// # HTTP: routes that change the cluster
impl Cluster {
    /// Routes for operators, to merge into the application's router. Any node answers them:
    ///
    /// * `POST /admin/voters?target=N`: like [`Cluster::set_voters`]. 200, or 409 with the reason.
    /// * `POST /admin/voters?name=A&name=B`: like [`Cluster::change_voters`]. 200, or 409 with the reason.
    /// * `POST /admin/remove?name=NAME`: like [`Cluster::remove`]. 200, or 409 with the reason.
    /// * `POST /admin/transfer?to=NAME`: like [`Cluster::transfer_leadership`]. 200 if the named node is now the
    ///   leader, 409 if it is not a voter or has not caught up with the leader, 503 if the cluster has no leader, and
    ///   504 if it is unknown whether the transfer happened.
    /// * `POST /admin/run?name=NAME`: the leader runs that [schedule](Cluster::schedule) now. 200, 503 or 504, or 409
    ///   if the node that received the request has no schedule with that name.
    /// * `POST /admin/compact`: like [`Kv::compact`](crate::Kv::compact). 200 with the last forgotten revision, 503 or
    ///   504, or 409 with the nodes of an older release.
    /// * `GET /admin/backup`: a file for `slimcluster restore`, with every write that was acknowledged before.
    /// * `POST /admin/slimcluster/TABLE/ACTION?name=ROW`: the [actions](crate::metrics::ShownTable::with_actions) on a
    ///   queue or a database, for the dashboard and for `slimcluster sql`. 404 if this node has no such row.
    /// * `POST /admin/compare`: compares the states in memory on all nodes, whatever their size. All nodes may pause
    ///   for that. 200 with the names of the nodes that have the state of this one and of those that do not, or 503.
    /// * `POST /admin/drain?name=NAME`: like [`Cluster::drain`] on that node. 200, or 409 with the reason.
    /// * `POST /admin/snapshot?name=NAME`: that node saves its state now. 200 with the log position and the size, or
    ///   202 if that takes longer than [`request_timeout`](crate::ClusterBuilder::request_timeout).
    ///
    /// Without a name, the last two are about the node that gets the request. With one, the command travels over the
    /// connection between the nodes, without the API token. The answer is 409 if that node is dead or has left, 503 if
    /// it is too busy, and 504 if the outcome is unknown. An unknown parameter gets a 400.
    ///
    /// A request needs the header `Authorization: Bearer TOKEN`, from any address. `slimcluster token` prints this API
    /// token, which is derived from the cluster key. So a node without a key answers 403, unless it
    /// [trusts its host](crate::ClusterBuilder::require_token). Over plain HTTP, everybody on the way can read the
    /// token. One of `slimcluster token --scope read` may only use the
    /// [actions that read](crate::metrics::ShownTable::with_read_only_actions).
    pub fn admin_router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        self.admin_routes().with_state(())
    }

    fn admin_routes(&self) -> Router {
        // Each route needs its own handle of the cluster.
        let [resized, removed, moved, drained, saved, copied, scheduled, compared, compacted] =
            [(); 9].map(|()| self.clone());
        let resize = |Query(pairs): Query<Vec<(String, String)>>| async move { voters(&resized, &pairs).await };
        let remove = |Query(Name { name }): Query<Name>| async move {
            removed.remove(&name).await.map(|()| Json(json!({ "removed": name })))
        };
        let transfer = |Query(NextLeader { to }): Query<NextLeader>| async move {
            moved.transfer_leadership(&to).await.map(|()| Json(json!({ "leader": to })))
        };
        let acting = self.clone();
        let action = |Path((table, action)), Query(Name { name }), body| act(acting, table, action, name, body);
        let on_node = |cluster, command| post(move |Query(target), request| run_on(cluster, command, target, request));
        let routes = Router::new()
            .route("/admin/drain", on_node(drained, NodeCommand::Drain))
            .route("/admin/snapshot", on_node(saved, NodeCommand::Snapshot))
            .route("/admin/voters", post(resize))
            .route("/admin/run", post(|Query(Name { name })| async move { run(&scheduled, &name).await }))
            .route("/admin/compact", post(|_: NoParameters| compact(compacted)))
            .route("/admin/backup", get(|| backup(copied)))
            .route("/admin/compare", post(|| compare(compared)))
            .route("/admin/transfer", post(transfer))
            .route("/admin/remove", post(remove));
        let actions = Router::new().route("/admin/slimcluster/{table}/{action}", post(action));
        self.guard(routes, Access::Operators).merge(self.guard(actions, Access::Actions))
    }
}

/// Runs a command on the node that the request names.
async fn run_on(cluster: Cluster, command: NodeCommand, target: TargetQuery, request: Request) -> Response {
    let refuse = |reason| ChangeError { reason }.into_response();
    if let Some(id) = target.id.filter(|id| *id != cluster.node_id().to_string()) {
        return refuse(format!(
            "nothing was done: {} now has the address of the node {id:?}, for which the request was meant",
            cluster.node_name()
        ));
    }
    let Some(name) = target.name.filter(|name| name != cluster.node_name()) else { return command.run(&cluster).await };
    let others = cluster.other_members();
    // A dead node and its replacement may have the same name. Prefer the one that is alive.
    let named = others.iter().filter(|member| member.name == name).min_by_key(|member| member.state);
    let Some(member) = named else { return refuse(format!("{name:?} is no member: `slimcluster members` lists them")) };
    if !member.is_present() {
        return refuse(format!("{name:?} is dead or has left: start it again first"));
    }
    cluster.pass_on(command, member, request).await
}

/// Changes the number of voters, or names them.
async fn voters(cluster: &Cluster, query: &[(String, String)]) -> Response {
    let names: Vec<&String> = query.iter().filter(|(key, _)| key == "name").map(|(_, name)| name).collect();
    let changed = if let [(key, value)] = query
        && let ("target", Ok(target)) = (key.as_str(), value.parse())
    {
        cluster.set_voters(target).await.map(|()| json!({ "target": target }))
    } else if !names.is_empty() && names.len() == query.len() {
        cluster.change_voters(&names).await.map(|()| json!({ "voters": names }))
    } else {
        let given: String = query.iter().map(|(key, value)| format!("`{key}` is {value:?}; ")).collect();
        let text = format_args!("{given}give either target=NUMBER, or name=NAME for each voter");
        return answers::text(StatusCode::BAD_REQUEST, text);
    };
    changed.map(Json).into_response()
}

/// Asks for a run of a schedule. The request is durable, so it outlasts a change of the leader.
async fn run(cluster: &Cluster, name: &str) -> Response {
    // A task is a schedule if it has due times.
    if !cluster.all_tasks().any(|(known, progress)| *known == *name && progress.times.is_some()) {
        let text = format!(
            "{} is no schedule of this node: check the name in `slimcluster tasks`, or ask a node that has it",
            Excerpt(name)
        );
        return answers::text(StatusCode::CONFLICT, text);
    }
    cluster.request_run(name).await.map(|_| Json(json!({ "requested": name }))).map_err(Error::from).into_response()
}

async fn compact(cluster: Cluster) -> Response {
    match cluster.kv().compact().await {
        Ok(revision) => Json(json!({ "compacted": revision })).into_response(),
        Err(WriteError::Submit(SubmitError::NotCommitted(Refused::Unreadable { nodes }))) => {
            let reason = format!(
                "nothing was compacted: upgrade {} to release 0.1.8 or later first. A compaction then ends downgrades \
                 to 0.1.7",
                nodes.join(", ")
            );
            answers::text(StatusCode::CONFLICT, reason)
        }
        Err(error) => Error::from(error).into_response(),
    }
}

async fn compare(cluster: Cluster) -> Response {
    match cluster.compare_states().await {
        Some(states) => Json(json!({ "node": cluster.node_name(), "states": states })).into_response(),
        None => answers::not_applied(
            "this node has no replicated state, or did not compute its checksums in time: see `slimcluster status`",
        ),
    }
}

/// Takes a snapshot that includes all applied entries. Responds 202 if that takes longer than the request timeout.
async fn take_snapshot(cluster: &Cluster) -> Response {
    let wanted = cluster.status().applied_index;
    // The last snapshot that was seen here, to notice when another one completes.
    let mut newest = cluster.status().snapshot.map(|saved| saved.index);
    let saved = async {
        loop {
            match cluster.status().snapshot {
                Some(saved) if saved.index >= wanted => return saved,
                // A snapshot that was already running has completed, but is too old. Request another one.
                Some(saved) if newest.replace(saved.index) != Some(saved.index) => drop(cluster.request_snapshot()),
                _ => {}
            }
            tokio::time::sleep(SNAPSHOT_POLL_INTERVAL).await;
        }
    };
    let is_unsaved = cluster.status().snapshot.is_none_or(|saved| saved.index < wanted);
    if is_unsaved && cluster.request_snapshot().is_err() {
        return answers::not_applied("this node is stopping");
    }
    match timeout(cluster.shared().settings().request_timeout.now(), saved).await {
        Ok(saved) => Json(json!({ "index": saved.index.0, "bytes": saved.bytes })).into_response(),
        Err(_) => match cluster.status().problems.iter().find(|problem| problem.kind == ProblemKind::SnapshotFailed) {
            Some(problem) => {
                answers::text(StatusCode::ACCEPTED, format_args!("the last attempt has failed: {problem}"))
            }
            None => answers::text(StatusCode::ACCEPTED, "the node still saves its state; /cluster shows the result"),
        },
    }
}

impl IntoResponse for ChangeError {
    fn into_response(self) -> Response {
        // The change may have been committed (504), or was certainly refused (409).
        if self.is_unknown() { answers::unknown(self) } else { answers::text(StatusCode::CONFLICT, self) }
    }
}

/// How often the status is checked while a snapshot is written.
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(20);
