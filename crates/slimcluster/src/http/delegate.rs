//! The layer that sends selected requests to the leader.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{ConnectInfo, OriginalUri, Request};
use axum::response::{IntoResponse, Response};
use http::header::{self, HeaderValue};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, Uri};
use slimcluster_core::ClusterUuid;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tower::{Layer, Service};

use super::answers;
use super::body::{Download, Patience, Payload, PayloadError};
use super::client::{Client, SendError};
use super::headers;
use super::leader_view::{LeaderSource, wait_for_leader};
use crate::Leader;

/// A tower layer that sends selected requests to the leader, and streams both bodies. See
/// [`Cluster::delegate_to_leader`](crate::Cluster::delegate_to_leader).
///
/// If the leader's handler gives no answer, the status code says what happened to the request:
///
/// | status | meaning |
/// |---|---|
/// | 503 with `slimcluster-outcome: not-applied` | certainly not handled: no leader was reached, or it refused |
/// | 504 with `slimcluster-outcome: unknown` | the leader may have handled the request, but its answer did not come |
/// | 502 with `slimcluster-outcome: unknown` | the answer did not come from the leader that was asked |
/// | 501 | WebSockets and tunnels cannot be delegated: connect to the leader directly. Other upgrades are ignored |
/// | 400, 408 | not handled: the body of the request broke off or did not arrive in time |
///
/// If the asked node refuses, a request with a body of up to 64 KiB goes to the next leader. Longer bodies are sent
/// only once. Safe methods such as GET are repeated once if the connection breaks. Trailers are dropped.
///
/// The handler sees the client's `Host` on every node. A delegated request also has `Via` and `X-Forwarded-For`.
///
/// Use the same layer on every node, outside of all layers that read the body.
#[derive(Clone)]
pub struct DelegateToLeader {
    shared: Arc<Shared>,
    leader_wait: Duration,
    answer_timeout: Duration,
}

struct Shared {
    source: Arc<dyn LeaderSource>,
    selects: Box<dyn Fn(&Request) -> bool + Send + Sync>,
    client: Client,
    slots: Arc<Semaphore>,
}

impl DelegateToLeader {
    pub(super) fn new(
        source: Arc<dyn LeaderSource>,
        selects: impl Fn(&Request) -> bool + Send + Sync + 'static,
    ) -> Self {
        let shared = Shared {
            source,
            selects: Box::new(selects),
            client: Client::default(),
            slots: Arc::new(Semaphore::new(DELEGATED_MAX)),
        };
        DelegateToLeader { shared: Arc::new(shared), leader_wait: LEADER_WAIT, answer_timeout: ANSWER_TIMEOUT }
    }

    /// How long a request waits for a leader that accepts it. Default: 3 s.
    #[must_use]
    pub fn leader_wait(mut self, wait: Duration) -> Self {
        self.leader_wait = wait;
        self
    }

    /// How long the answer may take to begin. Each piece of a streamed body restarts this time. Default: 5 s.
    #[must_use]
    pub fn answer_timeout(mut self, timeout: Duration) -> Self {
        self.answer_timeout = timeout;
        self
    }
}

impl fmt::Debug for DelegateToLeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DelegateToLeader")
            .field("leader_wait", &self.leader_wait)
            .field("answer_timeout", &self.answer_timeout)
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
        let layer = self.layer.clone();
        // Use `self.inner` now, because `poll_ready` was called on it and not on the clone.
        let clone = self.inner.clone();
        let inner = std::mem::replace(&mut self.inner, clone);
        Box::pin(layer.handle(request, inner))
    }
}

impl DelegateToLeader {
    async fn handle<S>(self, mut request: Request, inner: S) -> Result<Response, S::Error>
    where
        S: Service<Request>,
        S::Response: IntoResponse,
    {
        if request.headers().contains_key(&headers::TO) {
            // A delegated request is never delegated again, and only the node that it names may handle it.
            return match self.echo_if_addressed(request.headers()) {
                Some(echo) => {
                    headers::strip_own(request.headers_mut());
                    here(request, inner, Some(echo)).await
                }
                None => Ok(answers::misdirected()),
            };
        }
        headers::strip_own(request.headers_mut());
        if !(self.shared.selects)(&request) {
            return here(request, inner, None).await;
        }
        match self.route(request).await {
            Routed::Here(request) => here(request, inner, None).await,
            Routed::Answered(response) => Ok(response),
        }
    }

    fn echo_if_addressed(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let addressee = headers.get(&headers::TO)?;
        let once = headers::is_exactly(headers, &headers::TO, addressee);
        once.then(|| self.shared.source.leader_view().echo_if_addressed(addressee)).flatten()
    }

    async fn route(&self, request: Request) -> Routed {
        if self.shared.source.leader_view().is_led_here() {
            return Routed::Here(request);
        }
        if request.method() == Method::CONNECT || headers::wants_web_socket(request.headers()) {
            return Routed::Answered(answers::not_delegable());
        }
        let (parts, body) = request.into_parts();
        let payload = match Payload::of(body).await {
            Ok(payload) => payload,
            Err(PayloadError::Broken(reason)) => return Routed::Answered(answers::broken_request(reason)),
            Err(PayloadError::TimedOut) => return Routed::Answered(answers::slow_request()),
        };
        let Ok(slot) = Arc::clone(&self.shared.slots).try_acquire_owned() else {
            return Routed::Answered(answers::not_applied(
                "not applied: too many requests are on their way to the leader",
            ));
        };
        let patience = Arc::new(Patience::new(self.answer_timeout, slot));
        Errand { layer: self, parts, payload, patience }.run().await
    }
}

enum Routed {
    Here(Request),
    Answered(Response),
}

/// One request on its way to the leader.
struct Errand<'a> {
    layer: &'a DelegateToLeader,
    parts: Parts,
    payload: Payload,
    patience: Arc<Patience>,
}

enum Failure {
    /// Certainly not handled.
    NotAccepted(String),
    /// Perhaps handled.
    Unknown(String),
    /// Another node or server answered.
    Stranger,
}

impl Errand<'_> {
    async fn run(mut self) -> Routed {
        let source = &*self.layer.shared.source;
        let deadline = Instant::now() + self.layer.leader_wait;
        let mut refusal = "no leader is known".to_owned();
        let mut unknown: Option<String> = None;
        loop {
            // Subscribe first, because the leader may change while the request is on its way.
            let mut changes = source.changes();
            let view = wait_for_leader(source, deadline).await;
            if let (Some(cluster), Some(leader)) = (view.cluster, view.leader) {
                if leader.is_self {
                    return Routed::Here(Request::from_parts(self.parts, self.payload.into_body()));
                }
                if let Some(authority) = leader.http.clone() {
                    match self.ask(cluster, &leader, &authority).await {
                        Ok(response) => return Routed::Answered(response),
                        Err(Failure::Stranger) => return Routed::Answered(answers::not_from_the_leader(&authority)),
                        Err(Failure::NotAccepted(reason)) => refusal = reason,
                        Err(Failure::Unknown(reason)) => {
                            let repeat = self.parts.method.is_safe() && self.payload.is_whole();
                            if !repeat || unknown.is_some() || self.patience.is_over() {
                                let sentence = format!("the outcome is unknown: {reason}");
                                return Routed::Answered(answers::unknown(sentence));
                            }
                            unknown = Some(reason);
                        }
                    }
                } else {
                    refusal = format!("the leader, node {}, advertises no HTTP address", leader.id);
                }
            } else if let Some(waiting) = view.waiting {
                refusal = format!("no leader is known: {waiting}");
            }
            if self.payload.is_spent() || Instant::now() >= deadline {
                return Routed::Answered(match unknown {
                    Some(reason) => answers::unknown(format!("the outcome is unknown: {reason}")),
                    None => answers::not_applied(format!("not applied: {refusal}")),
                });
            }
            // Soon this node may learn of a new leader, or the asked node may learn that it leads.
            let _ = timeout(RETRY_PAUSE, changes.changed()).await;
        }
    }

    async fn ask(&mut self, cluster: ClusterUuid, leader: &Leader, authority: &str) -> Result<Response, Failure> {
        let Some(mut request) = outgoing(&self.parts, authority) else {
            return Err(Failure::NotAccepted(format!("the leader's advertised address {authority:?} cannot be used")));
        };
        request.headers_mut().insert(&headers::TO, headers::addressee(cluster, leader.id, leader.term));
        let was_stream = !self.payload.is_whole();
        *request.body_mut() = self.payload.take(&self.patience);
        if was_stream && !request.headers().contains_key(header::CONTENT_LENGTH) {
            // For GET and HEAD, hyper sends a body of unknown length only with this header.
            request.headers_mut().insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }

        let sent = self.layer.shared.client.send(authority, request, &self.patience).await;
        let (response, connection) = match sent {
            Ok(answered) => answered,
            Err(SendError::NotSent { request, reason }) => {
                if was_stream {
                    self.payload.give_back(request.into_body());
                }
                return Err(Failure::NotAccepted(reason));
            }
            Err(SendError::Unknown { reason }) => return Err(Failure::Unknown(reason)),
        };
        if !headers::is_exactly(response.headers(), &headers::FROM, &headers::echo(leader.id, leader.term)) {
            // A 421 without the expected header means that no handler saw the request (RFC 9110, 15.5.20).
            return Err(match response.status() {
                StatusCode::MISDIRECTED_REQUEST => Failure::NotAccepted(format!("{authority} does not lead")),
                _ => Failure::Stranger,
            });
        }
        let (mut parts, incoming) = response.into_parts();
        headers::strip_hop_by_hop(&mut parts.headers);
        let mut response = Response::new(Body::new(Download::new(incoming, connection)));
        *response.status_mut() = parts.status;
        *response.headers_mut() = parts.headers;
        Ok(response)
    }
}

/// The request for the leader, without its body. `None` if the authority is not a valid header value.
fn outgoing(parts: &Parts, authority: &str) -> Option<http::Request<Body>> {
    let mut request = http::Request::new(Body::empty());
    *request.method_mut() = parts.method.clone();
    // In a nested router, `parts.uri` lacks the beginning of the path.
    let uri = parts.extensions.get::<OriginalUri>().map_or(&parts.uri, |original| &original.0);
    *request.uri_mut() = uri.path_and_query().map_or_else(|| Uri::from_static("/"), |path| Uri::from(path.clone()));

    let headers = request.headers_mut();
    headers.clone_from(&parts.headers);
    headers::strip_hop_by_hop(headers);
    // This node reads the client's body, so it has already answered `Expect: 100-continue`.
    headers.remove(header::EXPECT);
    let asked = parts.headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let asked = asked.or_else(|| uri.authority().map(|authority| authority.as_str()));
    let client = parts.extensions.get::<ConnectInfo<std::net::SocketAddr>>().map(|info| info.0.ip().to_canonical());
    headers::note_origin(headers, client, asked);
    headers::note_hop(headers, parts.version);
    // A client of HTTP/1.0 may have named no host.
    headers.insert(header::HOST, HeaderValue::from_str(asked.unwrap_or(authority)).ok()?);
    Some(request)
}

async fn here<S>(request: Request, mut inner: S, echo: Option<HeaderValue>) -> Result<Response, S::Error>
where
    S: Service<Request>,
    S::Response: IntoResponse,
{
    let mut response = inner.call(request).await?.into_response();
    headers::strip_own(response.headers_mut());
    if let Some(echo) = echo {
        response.headers_mut().insert(&headers::FROM, echo);
    }
    Ok(response)
}

/// Enough for several elections.
const LEADER_WAIT: Duration = Duration::from_secs(3);
/// As long as a command may take by default.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before the next attempt, unless the leader changes earlier.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The limit of one layer. Further requests are refused, not queued. Requests that wait for their clients do not count.
pub(super) const DELEGATED_MAX: usize = if cfg!(test) { 8 } else { 1024 };
