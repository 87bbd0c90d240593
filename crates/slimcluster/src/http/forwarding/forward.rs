//! Forwards one request to the node that must handle it (the *target*), with retries.
//!
//! The retry rule keeps a request from taking effect twice:
//!
//! * A request that the target certainly did not handle is retried until the layer's wait is over, if its body can be
//!   sent again. The client then gets 503.
//! * A request that the target may have handled is retried only once, and only with a safe method such as GET and a
//!   buffered body. Otherwise the client gets 504.
//!
//! The *layer* is the middleware that calls this file, and has the settings. An *optional* layer forwards only to save
//! time: it runs the request on this node instead of retrying. The layer's *locator* finds the target, and knows the
//! health of this node's *link* to it: the separate connection for Raft and gossip.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{Method, StatusCode, Version};
use http_body::Body as _;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};

use super::cancellation::{CancelOnDrop, RequestId};
use super::delegate::Delegate;
use super::download::{ResponseBody, ResponseKind};
use super::locator::{HandlerContext, Location, Target, end_of_stream, has_vanished, next_change, wait_until_stable};
use super::payload::Payload;
use super::probes::{TargetHealth, is_remote_loopback};
use super::{outgoing, tunnel};
use crate::http::body::AnswerTimer;
use crate::http::client::{Connection, Protocol, Route, SendError};
use crate::http::server::streams;
use crate::http::server::streams::WebSocketSlot;
use crate::http::{answers, grpc, headers};

pub(super) enum Routed {
    /// This node handles the request after all: it has become the target meanwhile, or forwarding is optional.
    Here(Request, HandlerContext),
    /// The answer of the handler on another node.
    Answered(Response),
    /// An error response of this layer.
    Failed(Response),
}

/// Brings a request to the node that handles `key`.
pub(super) async fn run(layer: &Delegate, key: String, request: Request) -> Routed {
    match Forward::new(layer, key, request).await {
        Ok(forward) => forward.run().await,
        Err(refusal) => Routed::Failed(refusal),
    }
}

/// One request during its attempts.
struct Forward<'a> {
    layer: &'a Delegate,
    key: String,
    parts: Parts,
    payload: Payload,
    timer: Arc<AnswerTimer>,
    protocol: Protocol,
    /// The connection of the client, if it asks for a WebSocket.
    upgrade: Option<OnUpgrade>,
}

/// The permits that a WebSocket or an HTTP/2 request holds until its response has ended.
struct StreamPermits {
    /// Counts towards the layer's limit of streams.
    stream: Option<OwnedSemaphorePermit>,
    /// Counts towards the process's limit of WebSockets.
    _web_socket: Option<WebSocketSlot>,
}

/// The head of the target's response, with everything that must live until its body has ended.
struct TargetResponse {
    response: Response<Incoming>,
    connection: Connection,
    permits: StreamPermits,
}

/// Why one attempt has failed.
enum Failure {
    /// Certainly not handled.
    NotAccepted(String),
    /// Not sent, because the target has not responded to its health probe yet (`probes.rs`), or has gone silent.
    NotReady(String),
    /// Not sent, and waiting would not help: this node is at a limit, or the target does not work.
    NotRetryable(String),
    /// Perhaps handled.
    Unknown(String),
    /// The response lacks the target's `slimcluster-from` header, so it comes from another node, server or layer.
    WrongServer(StatusCode),
}

impl<'a> Forward<'a> {
    async fn new(layer: &'a Delegate, key: String, request: Request) -> Result<Self, Response> {
        let (parts, body) = request.into_parts();
        let shared = &layer.shared;
        let role = layer.shared.locator.role();
        let wants_web_socket = headers::wants_web_socket(&parts.headers);
        let upgrade = if wants_web_socket { parts.extensions.get::<OnUpgrade>().cloned() } else { None };
        if parts.method == Method::CONNECT || (wants_web_socket && upgrade.is_none()) {
            return Err(answers::not_forwardable(role));
        }
        // This node closes its forwarded WebSockets when it stops, so a new one would end at once.
        if wants_web_socket && shared.locator.stopping().now_or_never().is_some() {
            return Err(answers::not_applied("not applied: this node stops; connect to another node"));
        }
        // gRPC needs HTTP/2 all the way. Other requests of HTTP/2 may fall back to HTTP/1.1.
        let protocol = match parts.version {
            _ if grpc::is_call(parts.version, &parts.headers) => Protocol::Http2,
            Version::HTTP_2 => Protocol::PreferHttp2,
            _ => Protocol::Http1,
        };
        // A short body is buffered whole. A longer one is streamed, and its beginning is recorded for a retry.
        let payload = Payload::of(body, &parts).await?;
        let slot = Arc::clone(&shared.first_attempts)
            .try_acquire_owned()
            .map_err(|_| not_applied(layer, too_many("requests", role)))?;
        // The second argument lifts the client's timeout for gRPC, where a stream may have nothing to send for hours.
        let timer = Arc::new(AnswerTimer::new(layer.answer_timeout, protocol == Protocol::Http2, slot));
        Ok(Forward { layer, key, parts, payload, timer, protocol, upgrade })
    }

    async fn run(self) -> Routed {
        let locator = &*self.layer.shared.locator;
        let optional = self.layer.optional.as_deref();
        let begin = Instant::now();
        // Set once an attempt may have been handled. From then on, the client must never be told "not applied".
        let mut unknown = None::<String>;
        let mut is_first = true;
        let refusal = loop {
            // Subscribe first, because the target may change while the request is on its way.
            let mut changes = locator.changes();
            let refusal = match locator.locate(&self.key) {
                Location::Here(context) => return self.here(context),
                Location::There(target) if self.prefers_this_node(&target) => {
                    return self.here(HandlerContext::default());
                }
                Location::NodeStopped => break "this node has stopped".to_owned(),
                Location::Unavailable(reason) => reason,
                Location::There(target) => match self.attempt(&target).await {
                    Ok(answer) => return Routed::Answered(self.answer(answer, target)),
                    Err(Failure::NotRetryable(reason)) => break reason,
                    Err(Failure::WrongServer(status)) => {
                        let reason = format!(
                            "the answer from {} is not from the {} that was asked; the outcome is unknown. Its \
                             status is {status}. That route may lack the layer there, or an outer layer has answered",
                            target.authority,
                            locator.role()
                        );
                        return Routed::Failed(answers::from_wrong_server(
                            self.layer.error_for_client(reason, OUTCOME_UNKNOWN),
                        ));
                    }
                    Err(Failure::NotReady(reason)) => reason,
                    Err(Failure::NotAccepted(reason)) => {
                        // An optional layer then keeps its requests on this node for a while, instead of asking this
                        // target.
                        optional.inspect(|optional| optional.on_refusal(&target, &reason));
                        reason
                    }
                    Err(Failure::Unknown(reason)) => {
                        let may_repeat = self.parts.method.is_safe() && self.payload.is_whole();
                        let was_repeated = unknown.replace(reason.clone()).is_some();
                        if was_repeated || !may_repeat || self.timer.has_expired() {
                            break reason;
                        }
                        reason
                    }
                },
            };
            // `rewind` prepares the body for another attempt. It fails if more has been sent than was recorded.
            if optional.is_some() || !self.payload.rewind() || begin.elapsed() >= self.layer.wait {
                break refusal;
            }
            // Move the request to the limit for retries, so that waiting requests do not block new ones.
            if std::mem::take(&mut is_first) {
                match Arc::clone(&self.layer.shared.retries).try_acquire_owned() {
                    Ok(slot) => self.timer.replace_slot(slot),
                    Err(_) => break format!("{}: {refusal}", too_many("requests", locator.role())),
                }
            }
            // Soon this node may learn of another target, or the asked node may learn that it is the right one.
            let _ = timeout(RETRY_PAUSE, next_change(&mut changes)).await;
        };
        // An aborted upload also breaks the connection to the target. It is still the client's error, and a 5xx would
        // make a load balancer blame this node.
        Routed::Failed(match (unknown, self.payload.error()) {
            (Some(_), Some(error)) => answers::incomplete_upload(StatusCode::BAD_REQUEST, error),
            (None, Some(error)) => answers::unreadable_body(error),
            (Some(_), None) if self.timer.is_client_late() => {
                answers::incomplete_upload(StatusCode::REQUEST_TIMEOUT, "the client did not send the rest in time")
            }
            (Some(reason), None) => answers::unknown(
                self.layer.error_for_client(format!("the outcome is unknown: {reason}"), OUTCOME_UNKNOWN),
            ),
            (None, None) if optional.is_some() && self.payload.rewind() => return self.here(HandlerContext::default()),
            (None, None) => not_applied(self.layer, refusal),
        })
    }

    /// Whether an optional layer keeps the request: `target` has refused one lately, or could refuse this one for the
    /// size of its headers.
    fn prefers_this_node(&self, target: &Target) -> bool {
        let Some(optional) = &self.layer.optional else { return false };
        optional.avoids(target) || !outgoing::fits_header_limits(&self.parts)
    }

    fn here(self, context: HandlerContext) -> Routed {
        Routed::Here(Request::from_parts(self.parts, self.payload.for_local_handler()), context)
    }

    /// Makes one attempt. Returns the head of the response, if it comes from the handler on `target`.
    async fn attempt(&self, target: &Target) -> Result<TargetResponse, Failure> {
        let permits = self.take_permits().map_err(Failure::NotRetryable)?;
        let health = self.check_probe(target).await?;
        let (response, connection) = self.send(target, health.as_deref()).await?;
        let authority = &target.authority;
        let role = self.layer.shared.locator.role();
        // The target's layer names its node in the response, which proves that the right node has handled the request.
        let is_echoed = headers::is_exactly(response.headers(), &headers::FROM, &target.echo);
        match response.status() {
            // No node would switch protocols for a request that has not asked for a WebSocket.
            StatusCode::SWITCHING_PROTOCOLS if self.upgrade.is_none() => Err(Failure::WrongServer(response.status())),
            _ if is_echoed => {
                // A real response counts as a successful probe, so that a busy target is not judged as hung.
                health.inspect(|health| health.record_answer());
                Ok(TargetResponse { response, connection, permits })
            }
            // A 421 without the expected header means that no handler saw the request (RFC 9110, 15.5.20).
            StatusCode::MISDIRECTED_REQUEST => Err(Failure::NotAccepted(format!("{authority} is not the {role}"))),
            status => Err(Failure::WrongServer(status)),
        }
    }

    /// Fails unless the target has passed its health probe. Returns `None` for a target that is not probed.
    async fn check_probe(&self, target: &Target) -> Result<Option<Arc<TargetHealth>>, Failure> {
        let Some(cluster) = self.layer.cluster() else { return Ok(None) };
        let Some(health) = TargetHealth::of(cluster, target.node) else {
            // A loopback address of another host would reach the wrong server, so an optional request stays here.
            let runs_here =
                self.layer.optional.is_some() && is_remote_loopback(cluster, target.node, &target.authority);
            return if runs_here {
                Err(Failure::NotRetryable(format!(
                    "{} is a loopback address of another host, so this node cannot reach it",
                    target.authority
                )))
            } else {
                Ok(None)
            };
        };
        let Err(failure) = health.check().await else { return Ok(Some(health)) };
        let reason = format!("the {} takes no requests: {}", self.layer.shared.locator.role(), failure.reason);
        // Waiting helps only if the target's server is about to start, or another node is about to take over.
        Err(if failure.will_outlast(self.layer.wait, cluster, target.node) {
            Failure::NotRetryable(reason)
        } else {
            Failure::NotReady(reason)
        })
    }

    /// Takes the permits for a WebSocket or an HTTP/2 request. Other requests need none.
    fn take_permits(&self) -> Result<StreamPermits, String> {
        let shared = &self.layer.shared;
        let is_web_socket = self.upgrade.is_some();
        let is_stream = is_web_socket || self.protocol != Protocol::Http1;
        let permit = is_stream.then(|| Arc::clone(&shared.streams).try_acquire_owned()).transpose();
        let permit = permit.map_err(|_| too_many("WebSockets and requests of HTTP/2", shared.locator.role()))?;
        Ok(StreamPermits { stream: permit, _web_socket: is_web_socket.then(WebSocketSlot::take).transpose()? })
    }

    /// Sends the request. A pooled connection that turns out to be closed is replaced by another one.
    async fn send(
        &self,
        target: &Target,
        health: Option<&TargetHealth>,
    ) -> Result<(Response<Incoming>, Connection), Failure> {
        // A probed target may have an encrypted route. Any other is reached in plain HTTP, at its advertised address.
        let route = health.map_or_else(|| Route::Plain(target.authority.clone()), |health| health.route.clone());
        let client = &self.layer.shared.client;
        let locator = &*self.layer.shared.locator;
        let authority = &target.authority;
        // The loop ends, because each attempt uses up an idle connection, and a new connection is the last attempt.
        loop {
            // The link is replaced when it dies. If that happens from now on, this HTTP connection has probably died
            // too.
            let replacements = locator.link(target.node).replacements;
            // A target has vanished if it has lost its role, and its link is silent.
            let is_dead =
                || locator.link(target.node).replacements > replacements || has_vanished(locator, &self.key, target);
            let is_unusable = || is_dead() || health.is_some_and(TargetHealth::has_failed);
            let mut connection = tokio::select! {
                biased;
                connection = client.connection(&route, self.protocol, replacements) => {
                    connection.map_err(Failure::NotAccepted)?
                }
                // The condition must hold for half a second, because a pause of this process could mislead a single
                // check.
                () = wait_until_stable(is_unusable) => return Err(Failure::NotReady(silence_error(target))),
            };
            let body = self.payload.for_attempt(&self.timer);
            let Some(mut request) = outgoing::request(self.layer, &self.parts, body, target, connection.version())
            else {
                return Err(Failure::NotAccepted(format!("the advertised address {authority:?} cannot be used")));
            };
            // If the client disconnects, this future is dropped, and `cancel` tells the target to stop the handler.
            let cancel = CancelOnDrop { cluster: self.layer.cluster(), target: target.node, request: RequestId::new() };
            cancel.request.add_to(request.headers_mut());
            self.timer.restart();
            let sent = tokio::select! {
                biased;
                sent = connection.send(request) => sent,
                () = self.timer.expired() => {
                    Err(SendError::Unknown { reason: format!("{authority} has not answered in time") })
                }
                () = wait_until_stable(is_dead) => Err(SendError::Unknown { reason: silence_error(target) }),
            };
            cancel.disarm();
            match sent {
                Ok(response) => return Ok((response, connection)),
                // The server had closed this pooled connection, so try the next one.
                Err(SendError::NotSent { .. }) if connection.was_idle() && self.payload.rewind() => {}
                Err(SendError::NotSent { reason }) => return Err(Failure::NotAccepted(reason)),
                Err(SendError::Unknown { reason }) => return Err(Failure::Unknown(reason)),
            }
        }
    }

    /// Builds the response for the client, and connects it to the rest of the target's response.
    fn answer(self, answer: TargetResponse, target: Target) -> Response {
        let TargetResponse { mut response, connection, permits } = answer;
        // The target has responded, so no retry follows, and the recorded beginning of the body can be freed.
        self.payload.stop_recording();
        let shared = Arc::clone(&self.layer.shared);
        let key = self.key;
        // Makes the future that resolves, with a reason, when this node must cut the response off.
        let end = move |kind| -> BoxFuture<'static, String> {
            Box::pin(async move {
                let locator = &*shared.locator;
                match kind {
                    // An endless stream ends when its target is outdated, for example after a shard has moved, or when
                    // this node stops.
                    ResponseKind::Grpc => end_of_stream(locator, &key, &target, GRPC_SHUTDOWN_GRACE).await,
                    ResponseKind::Events => end_of_stream(locator, &key, &target, Duration::ZERO).await,
                    ResponseKind::Finite => {
                        wait_until_stable(|| has_vanished(locator, &key, &target)).await;
                        silence_error(&target)
                    }
                }
            })
        };
        headers::strip_hop_by_hop(response.headers_mut());
        if response.status() == StatusCode::SWITCHING_PROTOCOLS
            && let Some(client) = self.upgrade
        {
            headers::add_web_socket_upgrade(response.headers_mut());
            let server = hyper::upgrade::on(&mut response);
            // A WebSocket is endless too, so it ends by the same rule as server-sent events.
            tunnel::open(client, server, end(ResponseKind::Events), (connection, permits));
            return with_head(response, |_| Body::empty());
        }
        let kind = if response.body().size_hint().exact().is_some() {
            ResponseKind::Finite
        } else if self.protocol == Protocol::Http2 && grpc::has_messages(response.headers()) {
            ResponseKind::Grpc
        } else if self.parts.method == Method::GET && streams::has_events(response.headers()) {
            ResponseKind::Events
        } else {
            ResponseKind::Finite
        };
        with_head(response, |incoming| {
            Body::new(ResponseBody::new(incoming, connection, permits.stream, kind, end(kind)))
        })
    }
}

fn not_applied(layer: &Delegate, reason: String) -> Response {
    answers::not_applied(format_args!(
        "not applied: {}",
        layer.error_for_client(reason, "the service is unavailable, try again")
    ))
}

fn silence_error(target: &Target) -> String {
    format!("the connection to {} has fallen silent: that node may be down or cut off", target.authority)
}

fn too_many(things: &str, role: &str) -> String {
    format!("too many {things} are on their way to the {role}")
}

/// Keeps only status and headers. The version and the extensions belong to the connection to the target.
fn with_head(from: Response<Incoming>, body: impl FnOnce(Incoming) -> Body) -> Response {
    let (head, incoming) = from.into_parts();
    let mut response = Response::new(body(incoming));
    *response.status_mut() = head.status;
    *response.headers_mut() = head.headers;
    response
}

const OUTCOME_UNKNOWN: &str = "the outcome is unknown: the request may have taken effect";
/// The pause before the next attempt, unless the target changes earlier.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A unary gRPC call looks like a stream. When this node shuts down, such a call gets this time to finish.
const GRPC_SHUTDOWN_GRACE: Duration = Duration::from_secs(1);
