//! The read-only routes for operators and load balancers: `/livez`, `/readyz`, `/metrics`, `/cluster` and
//! `/commands/{id}`. `cluster_view.rs` defines the JSON of `/cluster`.

use std::time::Duration;

use axum::extract::{Path, Query};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, StatusCode};
use serde::Deserialize;
use slimcluster_core::machine::CommandStatus;

use super::access::Access;
use super::cluster_view::ClusterView;
use super::page;
use crate::Cluster;
use crate::http::{answers, headers};
use crate::metrics::Metrics;

/// How long `/cluster/nodes` waits for a node. The CLI waits longer for the answer.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NodesQuery {
    name: Option<String>,
}

/// # HTTP: routes that show the cluster
impl Cluster {
    /// All routes that show the state of this node, to merge into the application's router: those of
    /// [`Cluster::health_router`], [`Cluster::metrics_router`] and [`Cluster::page_router`], and this one:
    ///
    /// * `GET /commands/{id}`: what became of a command whose request got a 504. The id is in the header
    ///   `slimcluster-command` of that answer. 200 with `applied`, `refused` (certainly not applied), `open` (may still
    ///   be applied) or `forgotten`, as far as this node knows.
    ///
    /// The status and the metrics need an [API token](Cluster::admin_router), for which the scope `monitor` is enough.
    /// [`Cluster::serve_ops`] serves all these routes on a port of their own, where they need none.
    pub fn ops_router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        self.ops_routes().with_state(())
    }

    fn ops_routes(&self) -> Router {
        let cluster = self.clone();
        Router::new()
            .route("/commands/{id}", get(move |Path(id): Path<String>| async move { command(&cluster, &id).await }))
            .merge(self.health_routes())
            .merge(self.metrics_routes())
            .merge(self.page_routes())
    }

    /// The health checks:
    ///
    /// * `GET /livez`: 200 while the process answers, unless it [needs a restart](crate::ProblemKind::NeedsRestart).
    /// * `GET /readyz`: 200 if this node can take requests, otherwise 503 with [the reason](Cluster::why_not_ready).
    pub fn health_router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        self.health_routes().with_state(())
    }

    fn health_routes(&self) -> Router {
        let cluster = self.clone();
        let living = self.clone();
        Router::new()
            .route("/livez", get(move |request_headers: HeaderMap| async move { livez(&living, &request_headers) }))
            .route("/readyz", get(move || async move { readyz(&cluster) }))
    }

    /// `GET /metrics`: the [metrics](Cluster::metrics) of this node, for Prometheus.
    pub fn metrics_router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        self.metrics_routes().with_state(())
    }

    fn metrics_routes(&self) -> Router {
        let cluster = self.clone();
        let text = move || async move { ([(CONTENT_TYPE, Metrics::CONTENT_TYPE)], cluster.metrics().to_string()) };
        self.guard(Router::new().route("/metrics", get(text)), Access::Monitors)
    }

    /// The routes for the dashboard, and for `slimcluster status`, `members` and `top`:
    ///
    /// * `GET /cluster`: what this node knows about its cluster, as JSON, also while it is not ready.
    /// * `GET /cluster/nodes`: a list with the same from each other node that answers, without `members`. With
    ///   `?name=NAME`, only that node is asked.
    /// * `GET /cluster/ui`: the dashboard, which shows the whole cluster. `GET /cluster/now` has its data.
    ///   `GET /cluster/live` sends that each second as server-sent events, for up to 32 operators and 32 other viewers.
    ///   Further viewers are refused.
    ///
    /// In `GET /cluster`, `version` is the node's release of SlimCluster, and `members[].build` is each node's build
    /// name. `machines[].in_force` is the version under which the cluster applies the commands of a state machine.
    /// `machines[].can_go_back` is `true` while the nodes run different versions and you can still roll back.
    ///
    /// # The dashboard
    ///
    /// The dashboard needs no external assets. It shows the replication lag of the nodes, and the leaders of the last
    /// hour. In each list, rows that need attention come first. The filter box finds rows by their name, node or state,
    /// also among thousands of databases. If the page's own node stops answering, the page marks its data as old.
    /// Paused queues and dead jobs are flagged at the top of every view.
    ///
    /// The view of a queue shows its size, its workers, and its ready, delayed, running and dead jobs:
    ///
    /// * A job that waits for a retry is listed as delayed. Each job has its payload, its number of attempts and its
    ///   last error. Finished jobs and earlier errors are not kept. You cannot search by payload.
    /// * The buttons pause the queue, or act on one job, on all jobs in one state, or on all jobs with one job key.
    ///   "Retry all" and "Delete all" change only the jobs that their question has counted, and none that arrive later.
    ///   The node writes each change to its log output. Only your program can change the concurrency of the workers.
    /// * The charts of finished and failed jobs cover the last hour, or the time since this node started, if that is
    ///   shorter. For longer periods, use the queue metrics.
    pub fn page_router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        self.page_routes().with_state(())
    }

    fn page_routes(&self) -> Router {
        let cluster = self.clone();
        let asking = self.clone();
        let others = async move |Query(NodesQuery { name })| Json(asking.views_of_others(name, STATUS_TIMEOUT).await);
        let routes = Router::new()
            .route("/cluster", get(move || async move { Json(ClusterView::of(&cluster)) }))
            .route("/cluster/nodes", get(others));
        self.guard(routes, Access::Monitors).merge(page::router(self))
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
        None => answers::not_applied("this node cannot answer now: try again, or ask another node"),
    }
}

/// On the application's own server, this route also responds to the health probes of forwarding nodes.
fn livez(cluster: &Cluster, request_headers: &HeaderMap) -> Response {
    let mut answer = ok_unless(cluster.why_not_alive());
    // `slimcluster doctor` reads the date here, also from a server of the application.
    headers::add_date(answer.headers_mut());
    if request_headers.contains_key(&headers::PROBE) {
        headers::add_probe_response(answer.headers_mut(), cluster.node_id());
    }
    answer
}

fn readyz(cluster: &Cluster) -> Response {
    ok_unless(cluster.why_not_ready())
}

fn ok_unless(reason: Option<String>) -> Response {
    match reason {
        None => "ok\n".into_response(),
        Some(reason) => answers::text(StatusCode::SERVICE_UNAVAILABLE, reason),
    }
}
