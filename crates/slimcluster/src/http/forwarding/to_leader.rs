//! The public tower layer that forwards selected HTTP requests to the leader. `delegate.rs` has the mechanism.
//!
//! The public names call forwarding *delegation*.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use tokio::runtime::Handle;

use super::cancellation::Cancellations;
use super::delegate::Delegate;
use super::leader_view::{LeaderLocator, LeaderSource};
use super::probes::follow_leader;
use crate::Cluster;
use crate::base::spawn::boxed;
use crate::http::layer::service_of_layer;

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
/// If the leader's host disappears, a request that was already forwarded to it fails with status 504 after about 1.5 s.
/// A former leader that is still running may finish the requests that it has accepted.
///
/// Use the same layer on every node, outside of all layers that read the body. For tonic, put it on the router that
/// `Routes::into_axum_router` returns.
///
/// Forwarding also works while a firewall blocks UDP between the nodes. However, the `per_request()` middleware of a
/// replicated SQLite database, which normally forwards requests such as `POST` to the leader, may then run them locally
/// for about the first 12 s.
///
/// # Headers
///
/// The handler sees the client's original `Host` header on every node. A forwarded request also has the headers
/// `X-Forwarded-Host`, and `Via: 1.1 slimcluster` or `Via: 2 slimcluster`. The layer appends the client's address to
/// `X-Forwarded-For`, and to `Forwarded` if the request has that header, unless the layer is
/// [transparent](DelegateToLeader::transparent). `docs/operate/your-own-server.md` shows how a handler gets the
/// client's address.
///
/// # Protocols
///
/// | client protocol | between nodes | notes |
/// |---|---|---|
/// | HTTP/1.1 | HTTP/1.1 | request and response bodies are streamed |
/// | HTTP/2 | HTTP/2 | falls back to HTTP/1.1 if the target node's server supports nothing else |
/// | gRPC | HTTP/2 | unary calls and all three kinds of streaming calls are forwarded, with metadata and status |
/// | WebSocket over HTTP/1.1 | HTTP/1.1 | the handler negotiates subprotocols and extensions with the client |
///
/// Trailers are always forwarded over HTTP/2. Over HTTP/1.1, they are forwarded only if the `Trailer` header lists
/// them. A client that sends `Expect: 100-continue` gets the `100` response when the handler reads the body.
///
/// `Cluster::serve` accepts HTTP/1.1 and HTTP/2 with prior knowledge on the same port. It does not offer WebSockets
/// over HTTP/2, because those use the `CONNECT` method, which is not forwarded.
///
/// # Streams and WebSockets
///
/// Once a forwarded response has begun, it has no timeout and may be idle indefinitely. A gRPC client may also leave
/// its request stream open and idle. Other clients may pause for up to 60 s while they send a request body.
///
/// If a response fails midway, the client sees a broken connection or stream. A gRPC client gets the status
/// `UNAVAILABLE` with the outcome `unknown`.
///
/// The forwarding node closes a WebSocket, a gRPC stream or a stream of server-sent events in these cases:
///
/// * The forwarding node begins to shut down. A gRPC call then has 1 s to finish.
/// * The stream goes to a shard owner, and the shard has had a different owner for 1 s.
/// * The stream goes to a former leader that was declared dead or left the cluster 1 s ago. A leader change alone does
///   not close any stream.
/// * The client or the target node closes the stream, or the host of either disappears.
/// * One side of a WebSocket accepts no bytes for 60 s.
///
/// The forwarding node sends no close frame when it closes a WebSocket.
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
    /// * **axum's `ConnectInfo` holds the client's address.** The forwarding node signs that address with the cluster
    ///   key. Without a cluster key, the address is `0.0.0.0:0`. The forwarding node's own address is not used, because
    ///   an external client would then pass a handler's check for private networks.
    /// * **The headers `X-Forwarded-For` and `Forwarded` are passed on unchanged.** If `X-Forwarded-For` is missing,
    ///   the layer sets it to the client's address. The layer also adds `Via` and `X-Forwarded-Host`.
    /// * **A crash of the forwarding node does not cancel the handler on the leader,** if the whole request has
    ///   arrived. Up to 1,024 such handlers continue, each for up to the layer's `answer_timeout` (6 s by default). A
    ///   client that disconnects does cancel its handler, as it would on its own node. The forwarding node reports that
    ///   to the leader in a message. If the message is lost, the handler finishes.
    /// * **The layer's error responses do not reveal node names.** The cause is logged instead, at most once per
    ///   second.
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

service_of_layer!(DelegateToLeader.0 => DelegateToLeaderService);

/// Enough for several elections.
const LEADER_WAIT: Duration = Duration::from_secs(3);
