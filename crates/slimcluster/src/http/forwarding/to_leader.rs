//! The public tower layer that forwards selected HTTP requests to the leader. `delegate.rs` has the mechanism.
//!
//! The public names call forwarding *delegation*.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use tokio::runtime::Handle;
use tower::{Layer, Service};

use super::cancellation::Cancellations;
use super::delegate::Delegate;
use super::leader_view::{LeaderLocator, LeaderSource};
use super::probes::follow_leader;
use crate::Cluster;
use crate::spawn::boxed;

/// # HTTP: forward to the leader
impl Cluster {
    /// Returns a tower layer that forwards a request to the leader if `selects` returns true for it. It forwards
    /// HTTP/1.1, HTTP/2, gRPC and WebSockets.
    ///
    /// Use it for handlers that should run on only one node. Two nodes may still run them at the same time, because a
    /// leader that was cut off may believe that it leads. If something must not happen twice, use
    /// [`Replicated`](crate::Replicated), which works on every node.
    ///
    /// ```
    /// # async fn example(cluster: slimcluster::Cluster) {
    /// use axum::{Router, routing::post};
    ///
    /// let app: Router = Router::new()
    ///     .route("/reports", post(|| async { "made on the leader" }))
    ///     .layer(cluster.delegate_to_leader(|request| request.uri().path().starts_with("/reports")));
    /// # }
    /// ```
    #[doc(alias = "forward_to_leader")]
    pub fn delegate_to_leader(&self, selects: impl Fn(&Request) -> bool + Send + Sync + 'static) -> DelegateToLeader {
        // A layer must not keep the node running.
        let layer = DelegateToLeader::new(self.unowned(), selects);
        self.probe_leader_for(&layer);
        layer
    }

    /// Starts the health probes of the leader. Outside a tokio runtime, the first request starts them instead.
    fn probe_leader_for(&self, layer: &DelegateToLeader) {
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(boxed(follow_leader(self.unowned(), Arc::downgrade(&layer.0.shared))));
        }
    }
}

/// A tower layer that sends selected requests to the leader, and streams both bodies with their trailers. See
/// [`Cluster::delegate_to_leader`].
///
/// If the leader's handler gives no answer, the status code says what happened to the request:
///
/// | status | gRPC | `slimcluster-outcome` | meaning |
/// |---|---|---|---|
/// | 503 | `UNAVAILABLE` | `not-applied` | certainly not handled: no leader was reached, or it refused |
/// | 504 | `UNKNOWN` | `unknown` | the leader may have handled the request, but its answer did not come |
/// | 502 | `UNKNOWN` | `unknown` | the answer did not come from the leader that was asked |
/// | 501 | | `not-applied` | `CONNECT` is not forwarded. Upgrades other than WebSocket are ignored |
/// | 400, 408 | | `not-applied` | the body of the request broke off or did not arrive in time |
/// | 400, 408 | `UNKNOWN` | `unknown` | the same, after the leader has got the beginning of the body |
///
/// If the asked node refuses, the request goes to the next leader, unless more than 64 KiB of its body were sent. Safe
/// methods such as GET are repeated once if the connection breaks.
///
/// The handler sees the client's `Host` on every node. A delegated request also has `Via` and `X-Forwarded-For`.
///
/// Use the same layer on every node, outside of all layers that read the body. For tonic, put it on the router that
/// `Routes::into_axum_router` returns.
#[derive(Clone)]
pub struct DelegateToLeader(Delegate);

impl DelegateToLeader {
    pub(crate) fn new(source: impl LeaderSource, selects: impl Fn(&Request) -> bool + Send + Sync + 'static) -> Self {
        // All selected requests go to the same node, so they all have the same, empty key.
        let key_of = move |request: &Request| selects(request).then(String::new);
        DelegateToLeader(Delegate::new(
            source.cluster(),
            Box::new(LeaderLocator(source)),
            Box::new(key_of),
            LEADER_WAIT,
        ))
    }

    /// How long a request waits for a leader that accepts it. Default: 3 s.
    #[must_use]
    pub fn leader_wait(mut self, wait: Duration) -> Self {
        self.0.wait = wait;
        self
    }

    /// How long the answer may take to begin. Each piece of a streamed body restarts this time. Default: 6 s.
    #[must_use]
    pub fn answer_timeout(mut self, timeout: Duration) -> Self {
        self.0.answer_timeout = timeout;
        self
    }

    /// Runs a request on its own node if the leader certainly has not taken it, instead of waiting for another attempt.
    /// That leader then gets no request for 10 s. Use it if forwarding only saves time.
    #[must_use]
    pub fn optional(mut self) -> Self {
        self.0.optional = Some(Default::default());
        self
    }

    /// Hides the forwarding from handlers and clients that were not written for it:
    ///
    /// * `ConnectInfo<SocketAddr>` names the client. That needs a cluster key; without one, it is `0.0.0.0:0`.
    /// * `X-Forwarded-For` and `Forwarded` stay as they came.
    /// * A handler that has its whole request goes on if the forwarding node crashes, for up to the answer timeout. It
    ///   is cancelled if its client leaves, as on the client's own node.
    /// * The errors of this layer name no node. Their reasons go to the log.
    #[must_use]
    pub fn transparent(mut self) -> Self {
        self.0.is_transparent = true;
        // Receive the messages with which forwarding nodes cancel the requests of clients that have left.
        self.0.cluster().inspect(|cluster| Cancellations::listen(cluster));
        self
    }
}

impl fmt::Debug for DelegateToLeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DelegateToLeader")
            .field("leader_wait", &self.0.wait)
            .field("answer_timeout", &self.0.answer_timeout)
            .finish_non_exhaustive()
    }
}

impl<S> Layer<S> for DelegateToLeader {
    type Service = DelegateToLeaderService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        DelegateToLeaderService { layer: self.clone(), inner }
    }
}

/// The service that [`DelegateToLeader`] makes.
#[derive(Clone, Debug)]
pub struct DelegateToLeaderService<S> {
    layer: DelegateToLeader,
    inner: S,
}

impl<S> Service<Request> for DelegateToLeaderService<S>
where
    S: Service<Request> + Clone + Send + 'static,
    S::Response: IntoResponse,
    S::Future: Send,
{
    type Response = Response;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        self.layer.0.call(request, &mut self.inner)
    }
}

/// Enough for several elections.
const LEADER_WAIT: Duration = Duration::from_secs(3);
