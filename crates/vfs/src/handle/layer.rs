//! The tower layer for the routes that use a database. It runs each request within `DatabaseFile::confirm`.
//!
//! It can also forward writing requests to the leader, so that the write token stays on one node. The HTTP method
//! decides only where a request runs: any request may read and write.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use slimcluster::http::DelegateToLeader;
use slimcluster::{Cluster, Member, log};
use tower::{Layer, Service};

use crate::base::address::Reads;
use crate::replica::Replica;
use crate::{Cause, DatabaseFile, Failure};

/// The `RUST_LOG` filters of users name this target, so it does not follow the path of the module.
const LOG_TARGET: &str = "slimcluster_vfs::layer";
/// A node with this tag accepts forwarded writes. During the deployment that adds the layer, the leader may lack it.
const TAG_NAME: &str = "slimcluster.sql";
const TAG_VALUE: &str = "layer";
/// How long a node waits for the leader's answer to a forwarded request. This is the timeout of usual proxies.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
const GRPC: &str = "application/grpc";

pub(super) type Answer<E> = Pin<Box<dyn Future<Output = Result<Response, E>> + Send>>;

/// The layer of [`DatabaseFile::confirm_layer`].
#[derive(Clone)]
#[non_exhaustive]
pub struct Confirm {
    replica: Arc<Replica>,
    reads: Reads,
    /// False after `without_failure_check`, and for local reads.
    checks_failures: bool,
    /// `None` without forwarding. The first service initializes it, so that the node announces its tag only if a
    /// forwarding layer is really in use.
    forwarding: Option<Arc<OnceLock<DelegateToLeader>>>,
}

/// The service of [`DatabaseFile::confirm_layer`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConfirmService<S> {
    layer: Confirm,
    forwarding: Option<DelegateToLeader>,
    inner: S,
}

impl DatabaseFile {
    /// A tower layer that does [`DatabaseFile::confirm`] for each request. It holds the head of a response, and not the
    /// later parts of a stream. Make it the outermost layer of its routes.
    ///
    /// With a handle from [`per_request`](DatabaseFile::per_request), the layer also
    /// [forwards](Cluster::delegate_to_leader) each request to the leader, unless its method is safe, like `GET`. Any
    /// request may read and write. The forwarding is [transparent](DelegateToLeader::transparent).
    ///
    /// Layers outside this one run on both nodes. If such a layer rejects a forwarded request on the leader, the client
    /// gets a 502. It is safe, though, to put one database's layer outside another's. A handler sees the original
    /// client address in `ConnectInfo`, provided that the nodes have a cluster key.
    ///
    /// # When a request is not forwarded
    /// The receiving node runs the request itself in these cases:
    ///
    /// * The leader does not use this layer. Nodes that do use it announce the membership tag `slimcluster.sql`.
    /// * The leader runs another build, according to its `SLIMCLUSTER_BUILD`.
    /// * The leader's HTTP server has not responded to this node's probes for 3 s, or a different server responds at
    ///   its address.
    ///
    /// # Error responses
    /// The layer responds with 503 and `slimcluster-outcome: not-applied` if the handler has not run. It responds with
    /// 504 or 502, and `slimcluster-outcome: unknown`, if the handler may have committed but no reliable response
    /// exists. There are four causes:
    ///
    /// * The handler may have read a commit that was still being replicated, and was then lost.
    /// * The handler ran on a leader that could not confirm its leadership, as in a network partition.
    /// * The cluster has [failed a statement](DatabaseFile::without_failure_check) on the node while the handler ran,
    ///   and the handler's own status is below 500.
    /// * The request was forwarded, and no response came back from its handler.
    pub fn confirm_layer(&self) -> Confirm {
        let forwarding = (self.reads == Reads::PerRequest).then(Arc::default);
        Confirm {
            replica: Arc::clone(&self.replica),
            reads: self.reads,
            checks_failures: self.checks_failures(),
            forwarding,
        }
    }
}

impl Confirm {
    /// Handles each request on the node that received it. Use it for routes that are not on the server whose address
    /// the node advertises, go to the owner of a shard key, or take long.
    #[must_use]
    pub fn without_forwarding(self) -> Self {
        Confirm { forwarding: None, ..self }
    }

    /// Runs the handler of one request on this node.
    pub(super) async fn run<E: Send>(
        &self,
        purpose: Purpose,
        handler: impl Future<Output = Result<Response, E>> + Send,
    ) -> Result<Result<Response, E>, Failure> {
        let Confirm { replica, reads, checks_failures, .. } = self;
        // `work` also tells whether the cluster has failed a statement meanwhile. Both ways to run it wait for the
        // commits that it has read. On the leader, a writing request may save the linearizable read.
        let work = replica.watch_outages(handler);
        let answer = if *reads == Reads::PerRequest && purpose.may_write {
            replica.run_writing_request(work).await
        } else {
            replica.run_request(*reads, work).await
        };
        // A statement has failed in an outage, so an answer that reports no server error may be false.
        let unless_hidden = |(answer, outage): (Result<Response, E>, Option<Failure>)| {
            let may_hide = *checks_failures && answer.as_ref().is_ok_and(|answer| !admits_failure(answer));
            match outage {
                Some(failure) if may_hide => Err(failure),
                _ => Ok(answer),
            }
        };
        answer.and_then(unless_hidden).inspect_err(|failure| replica.record_failure(failure))
    }
}

/// The facts about a request that the layer needs after the handler has taken it.
#[derive(Clone, Copy)]
pub(super) struct Purpose {
    may_write: bool,
    is_grpc: bool,
}

impl Purpose {
    pub fn of(request: &Request) -> Self {
        let is_grpc = request.headers().get(CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(GRPC.as_bytes()));
        Purpose { may_write: !request.method().is_safe(), is_grpc }
    }
}

/// Announces that this node accepts forwarded writes, and builds the layer that forwards its own.
pub(super) fn forwarding(node: &Cluster) -> DelegateToLeader {
    let cluster = node.clone();
    if let Err(error) = cluster.tag(TAG_NAME, TAG_VALUE) {
        log!(
            target: LOG_TARGET,
            WARN,
            node = cluster.node_name(),
            "other nodes will not forward their writes to this one: {error}"
        );
    }

    let selects = move |request: &Request| !request.method().is_safe() && leader_takes_writes(&cluster);
    // With `optional`, a request that the leader certainly has not taken runs on this node.
    node.delegate_to_leader(selects).answer_timeout(ANSWER_TIMEOUT).optional().transparent()
}

fn leader_takes_writes(cluster: &Cluster) -> bool {
    let Some(leader) = cluster.leader() else { return false };
    // Another build may have other routes.
    let takes_them = |member: Member| member.build == cluster.self_node().build && member.tags.contains_key(TAG_NAME);
    leader.is_self || cluster.member(leader.id).is_some_and(takes_them)
}

impl<S> Layer<S> for Confirm {
    type Service = ConfirmService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        let start = || {
            // From now on, this node keeps the write token while it leads, even when it is idle.
            self.replica.are_writes_forwarded.send_replace(true);
            forwarding(self.replica.cluster())
        };
        let forwarding = self.forwarding.as_ref().map(|it| it.get_or_init(start).clone());
        ConfirmService { layer: self.clone(), forwarding, inner }
    }
}

impl<S> Service<Request> for ConfirmService<S>
where
    S: Service<Request, Response: IntoResponse, Error: Send, Future: Send> + Clone + Send + 'static,
{
    type Response = Response;
    type Error = S::Error;
    type Future = Answer<S::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let clone = self.clone();
        // `poll_ready` was called on this value, and not on the clone.
        let mut ready = std::mem::replace(self, clone);
        match ready.forwarding.take() {
            // The forwarding layer sends the request to the leader, or calls `ready`. That has no forwarding now, so it
            // takes the other arm.
            Some(forwarding) => forwarding.layer(ready).call(request),
            None => Box::pin(async move {
                let ConfirmService { layer, mut inner, .. } = ready;
                let purpose = Purpose::of(&request);
                let handler = async move { inner.call(request).await.map(IntoResponse::into_response) };
                layer.run(purpose, handler).await.unwrap_or_else(|failure| Ok(refusal(&failure, purpose)))
            }),
        }
    }
}

/// Whether the response reports a server error. gRPC has its own codes for that: unknown, deadline exceeded, internal
/// and unavailable.
fn admits_failure(answer: &Response) -> bool {
    let grpc_code = answer.headers().get("grpc-status").map(|code| code.as_bytes());
    answer.status().is_server_error() || matches!(grpc_code, Some(b"2" | b"4" | b"13" | b"14"))
}

/// The response that replaces the handler's after a failure. Anybody may read it, so only the log has the details.
///
/// A client of gRPC would turn a 504 into `UNAVAILABLE`, and repeat a call that may have committed. So it gets the gRPC
/// code 2 (`UNKNOWN`) in that case, and otherwise 14 (`UNAVAILABLE`).
pub(super) fn refusal(failure: &Failure, purpose: Purpose) -> Response {
    let (status, grpc_code, outcome, text) = match failure.cause() {
        Cause::Unknown => {
            (StatusCode::GATEWAY_TIMEOUT, "2", "unknown", "the outcome is unknown: the request may have taken effect")
        }
        _ => {
            (StatusCode::SERVICE_UNAVAILABLE, "14", "not-applied", "not applied: the service is unavailable, try again")
        }
    };
    let outcome = ("slimcluster-outcome", outcome);
    if purpose.is_grpc {
        return [outcome, ("content-type", GRPC), ("grpc-status", grpc_code), ("grpc-message", text)].into_response();
    }
    (status, [outcome], format!("{text}\n")).into_response()
}

impl fmt::Debug for Confirm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Confirm").field(&self.replica.name()).finish()
    }
}
