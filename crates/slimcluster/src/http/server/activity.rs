//! Tracks the activity of one connection of the server: whether the server is waiting for the client, and since when.
//!
//! At the connection limit, `connections.rs` evicts the clients that have kept the server waiting longest. It never
//! evicts a client as slow while a handler is working for it.
//!
//! An *exchange* is one request with its response. An HTTP/2 connection has many exchanges at a time, and waits for its
//! client only if all of them do.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use http::header::{self, HeaderValue};
use http::{Method, StatusCode, Version};
use http_body::Body as _;
use hyper::body::Incoming;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::streams;
use crate::http::body::{DrainOnDrop, ObservedBody};
use crate::http::{client, grpc, headers};

pub(super) struct Activity {
    state: Mutex<ActivityState>,
    /// Whether the server has no room, and every connection is busy.
    is_at_limit: Arc<AtomicBool>,
    /// The connection has had at least one request.
    had_request: AtomicBool,
    /// Another node forwards requests on this connection.
    is_from_node: AtomicBool,
    /// Tells an HTTP/2 connection to send GOAWAY, and so to take no further requests.
    pub go_away: Notify,
    /// The connection has become a WebSocket. Its socket keeps this value alive.
    pub upgraded: OnceLock<streams::WebSocketSlot>,
}

struct ActivityState {
    /// The exchanges under way.
    open: usize,
    /// Those of them in which the client waits for the server.
    busy: usize,
    /// Those of them whose answer is a stream that the client can resume after a reconnect: server-sent events, or
    /// gRPC.
    streams: usize,
    /// The time of the last progress.
    since: Instant,
    /// How long the client may stall without being evicted.
    grace: Duration,
    /// The bytes that were transferred since the last progress.
    bytes: usize,
}

/// One request with its answer. It counts until the body of the answer is dropped.
pub(super) struct Exchange {
    activity: Arc<Activity>,
    is_get: bool,
    is_http2: bool,
    // These change only under the lock of `activity`.
    is_busy: AtomicBool,
    /// The handler has returned the head of its response.
    is_answered: AtomicBool,
    is_stream: AtomicBool,
    has_upload_failed: AtomicBool,
}

impl Activity {
    pub fn new(is_at_limit: Arc<AtomicBool>) -> Self {
        let state =
            ActivityState { open: 0, busy: 0, streams: 0, since: Instant::now(), grace: Duration::ZERO, bytes: 0 };
        let (had_request, is_from_node) = Default::default();
        Activity {
            state: Mutex::new(state),
            is_at_limit,
            had_request,
            is_from_node,
            go_away: Notify::new(),
            upgraded: OnceLock::new(),
        }
    }

    /// Counts a new request. The returned request reports when its handler waits for more of the body.
    pub fn begin_exchange(self: &Arc<Self>, request: http::Request<Incoming>) -> (http::Request<Body>, Arc<Exchange>) {
        let (parts, body) = request.into_parts();
        let exchange = Arc::new(Exchange {
            activity: Arc::clone(self),
            is_get: parts.method == Method::GET,
            is_http2: parts.version == Version::HTTP_2,
            is_busy: AtomicBool::new(false),
            is_answered: AtomicBool::new(false),
            is_stream: AtomicBool::new(false),
            has_upload_failed: AtomicBool::new(false),
        });
        self.had_request.store(true, Ordering::Relaxed);
        self.lock().open += 1;
        // The handler works first, so the client now waits for the server.
        exchange.set_busy(true).restart(STALL_GRACE);
        // A handler may keep the body of the request longer than the exchange lasts.
        let weak_exchange = Arc::downgrade(&exchange);
        // Do not change `since`, because only transferred bytes count as progress.
        let on_poll = move |upload: &DrainOnDrop, waits: bool| {
            if let Some(exchange) =
                weak_exchange.upgrade().filter(|exchange| !exchange.is_answered.load(Ordering::Relaxed))
            {
                exchange.has_upload_failed.store(upload.has_failed(), Ordering::Relaxed);
                // A handler that waits for more of the upload waits for the client, so the exchange is not busy.
                drop(exchange.set_busy(!waits));
            }
        };
        let body = DrainOnDrop::new(body, &parts);
        (http::Request::from_parts(parts, Body::new(ObservedBody { body, on_poll })), exchange)
    }

    /// Counts bytes that were read or written.
    pub fn record_bytes(&self, bytes: usize) {
        let mut state = self.lock();
        state.bytes += bytes;
        if state.bytes >= PROGRESS_BYTES {
            state.since = Instant::now();
            state.bytes = 0;
        }
    }

    /// The socket's send buffer is full. The response may be complete, but the client still needs time to read it.
    pub fn record_blocked_write(&self) {
        let mut state = self.lock();
        state.grace = state.grace.max(STALL_GRACE);
    }

    /// Returns since when the server has waited for the client, if that is at least `grace` and the connection's own
    /// grace period. Otherwise the connection must not be evicted.
    pub fn stalled_since(&self, grace: Duration) -> Option<Instant> {
        let state = self.lock();
        let grace = grace.max(state.grace).max(if state.open > 0 { STALL_GRACE } else { Duration::ZERO });
        (state.busy == 0 && state.since.elapsed() >= grace).then_some(state.since)
    }

    /// How long the connection has had neither an exchange nor progress.
    pub fn idle_for(&self) -> Duration {
        let state = self.lock();
        if state.open == 0 { state.since.elapsed() } else { Duration::ZERO }
    }

    /// Whether a request is probably on its way, or would not be repeated if it met a closing connection. An ordinary
    /// client of a kept connection expects that race, but a new client and a forwarding node cannot repeat a `POST`.
    pub fn may_lose_a_request(&self) -> bool {
        !self.had_request.load(Ordering::Relaxed) || self.is_from_node.load(Ordering::Relaxed)
    }

    /// Whether the connection carries streams that the client can continue, and nothing else.
    pub fn has_only_streams(&self) -> bool {
        let state = self.lock();
        state.streams > 0 && state.streams == state.open
    }

    fn lock(&self) -> MutexGuard<'_, ActivityState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ActivityState {
    fn restart(&mut self, grace: Duration) {
        self.since = Instant::now();
        self.grace = grace;
        self.bytes = 0;
    }
}

impl Exchange {
    /// Prepares the response. Its body reports whether it waits for the handler or for the client.
    pub fn answer(self: Arc<Self>, mut response: Response) -> Response {
        // Many handlers turn every error into a 500. A forwarding node answers 400 for the same upload.
        if response.status() == StatusCode::INTERNAL_SERVER_ERROR && self.has_upload_failed.load(Ordering::Relaxed) {
            *response.status_mut() = StatusCode::BAD_REQUEST;
        }
        // At the connection limit, close the connection after this response, so that waiting clients get their turn.
        if self.activity.is_at_limit.load(Ordering::Relaxed) && !response.status().is_informational() {
            if self.is_http2 {
                self.activity.go_away.notify_one();
            } else {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
        }
        // Events as the answer to another method are no stream that a client could continue.
        let is_stream = (self.is_get && streams::has_events(response.headers()))
            || (self.is_http2 && grpc::has_messages(response.headers()));
        // These headers mark the response to a forwarding node. Keep such a connection longer, because a request that
        // meets a closing connection has an unknown outcome.
        let is_node = [&headers::FROM, &headers::PROBE].into_iter().any(|name| response.headers().contains_key(name));
        self.activity.is_from_node.fetch_or(is_node, Ordering::Relaxed);
        let idle_grace = if is_node { client::IDLE_TIMEOUT } else { Duration::ZERO };
        {
            let mut state = self.set_busy(false);
            self.is_answered.store(true, Ordering::Relaxed);
            self.is_stream.store(is_stream, Ordering::Relaxed);
            state.streams += usize::from(is_stream);
            state.restart(STALL_GRACE.max(idle_grace));
        }
        let on_poll = move |body: &Body, waits: bool| {
            // Unlike for the upload, a pending poll means that the client waits for the server. After the last frame,
            // an ordinary client is idle, and has no grace period.
            self.set_busy(waits).restart(if body.is_end_stream() { idle_grace } else { STALL_GRACE });
        };
        response.map(|body| Body::new(ObservedBody { body, on_poll }))
    }

    /// Notes whether this exchange waits for the server.
    fn set_busy(&self, is_busy: bool) -> MutexGuard<'_, ActivityState> {
        let mut state = self.activity.lock();
        let was_busy = self.is_busy.swap(is_busy, Ordering::Relaxed);
        state.busy = state.busy + usize::from(is_busy) - usize::from(was_busy);
        state
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let mut state = self.set_busy(false);
        state.open -= 1;
        state.streams -= usize::from(self.is_stream.load(Ordering::Relaxed));
        state.since = Instant::now();
    }
}

/// During a request or an answer, a client may always keep the server waiting this long. Most network stalls are
/// shorter, and so are most pauses of active clients between requests.
pub(super) const STALL_GRACE: Duration = Duration::from_secs(1);
/// Fewer bytes are no progress, so a client cannot keep its connection by sending a byte now and then.
const PROGRESS_BYTES: usize = 1024;
