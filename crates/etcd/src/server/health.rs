//! The health checks of etcd 3.6: `/health`, `/livez`, `/readyz`, and the service `grpc.health.v1`.

use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{StatusCode, Uri};
use serde_json::json;
use slimcluster::Role;
use tonic::Status;

use super::call::Response;
use super::gateway;
use crate::proto::{HealthRequest, HealthResponse, Serving};
use crate::service::{Node, Requests, Responses, Result};

/// One check of a health page. [`Check::name`] gives the name that etcd has for it.
#[derive(Clone, Copy)]
enum Check {
    /// The node passes its own liveness probe. It has the name of the check that etcd runs for `/livez`.
    Alive,
    /// The data is not corrupt. This always passes.
    NoCorruption,
    /// The store is open, and this node can read it without a majority.
    LocalRead,
    /// The node is ready, and a linearizable read succeeds.
    LinearizableRead,
    /// The node is not a learner.
    Voter,
    /// etcd's alarm `NOSPACE`, which makes the store refuse puts, is not raised.
    Space,
}

/// Runs the checks of a health page, except those named by `?exclude=`. Returns `None` for an unknown path.
pub async fn page(node: &Node, uri: &Uri) -> Option<Response> {
    let query = uri.query().unwrap_or_default().split('&').map(|it| it.split_once('=').unwrap_or((it, "")));
    let has = |parameter| query.clone().any(|it| it == parameter);
    let checks: &[Check] = match uri.path() {
        // `serializable` is etcd's word for a local read, so this form needs no majority.
        "/health" if has(("serializable", "true")) => &[Check::Space],
        "/health" => &[Check::LinearizableRead, Check::Space],
        "/livez" | "/livez/serializable_read" => &[Check::Alive],
        // Unlike in etcd, a learner answers every call, so it is ready.
        "/readyz" => &[Check::NoCorruption, Check::LinearizableRead, Check::LocalRead],
        "/readyz/data_corruption" => &[Check::NoCorruption],
        "/readyz/linearizable_read" => &[Check::LinearizableRead],
        "/readyz/serializable_read" => &[Check::LocalRead],
        "/readyz/non_learner" => &[Check::Voter],
        _ => return None,
    };
    let mut lines = String::new();
    let mut failure = None;
    for check in checks.iter().filter(|check| !has(("exclude", check.name()))) {
        let result = check.run(node).await;
        // `[+]` and `[-]` mark passed and failed checks, as on the pages of etcd and Kubernetes.
        lines += &match &result {
            Ok(()) => format!("[+]{} ok\n", check.name()),
            Err(why) => format!("[-]{} failed: {}\n", check.name(), why.message()),
        };
        failure = failure.or(result.err());
    }
    let status = if failure.is_some() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
    let is_verbose = query.clone().any(|(name, _)| name == "verbose");
    Some(match (uri.path(), is_verbose) {
        // etcd answers `/livez` and `/readyz` with text. Release 0.1.2 answered with this JSON, and users may rely on
        // it.
        ("/health", _) | ("/livez" | "/readyz", false) => {
            let reason = failure.as_ref().map_or("", Status::message);
            gateway::json(status, &json!({"health": failure.is_none().to_string(), "reason": reason}))
        }
        _ if failure.is_some() => gateway::text(status, lines),
        (_, true) => gateway::text(status, lines + "ok\n"),
        (_, false) => gateway::text(status, "ok\n".to_owned()),
    })
}

/// The gRPC health check. Like etcd, a node reports `SERVING` even without a majority, because a restart by a liveness
/// probe would not help. The empty service name means the whole server.
pub async fn check(request: HealthRequest) -> Result<HealthResponse> {
    if request.service.is_empty() { Ok(state_of(&request)) } else { Err(Status::not_found("unknown service")) }
}

/// The streaming gRPC health check. It sends the status once and stays open, because the status never changes.
pub fn watch(_: Arc<Node>, requests: Requests<HealthRequest>) -> Responses<HealthResponse> {
    // Each item of the response stream is a batch of messages, here of one.
    requests.take(1).map_ok(|request| vec![state_of(&request)]).chain(stream::pending()).boxed()
}

fn state_of(request: &HealthRequest) -> HealthResponse {
    HealthResponse { status: if request.service.is_empty() { Serving::Yes } else { Serving::NoSuchService } as i32 }
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::Alive | Check::LocalRead => "serializable_read",
            Check::NoCorruption => "data_corruption",
            Check::LinearizableRead => "linearizable_read",
            Check::Voter => "non_learner",
            Check::Space => "NOSPACE",
        }
    }

    async fn run(self, node: &Node) -> Result<()> {
        let status = node.cluster().status();
        let problem = match self {
            // This gives a reason only if the process needs a restart. A lost majority is no such reason.
            Check::Alive => node.cluster().why_not_alive(),
            // etcd reports its alarm CORRUPT here, which the store does not have.
            Check::NoCorruption => None,
            Check::LocalRead => return node.check_local_read(),
            Check::LinearizableRead => return node.check_linearizable_read().await,
            Check::Voter => (status.role == Role::Learner).then(|| "this node is a learner".to_owned()),
            Check::Space => node.has_alarm().then(|| "ALARM NOSPACE".to_owned()),
        };
        problem.map_or(Ok(()), |why| Err(Status::unavailable(why)))
    }
}
