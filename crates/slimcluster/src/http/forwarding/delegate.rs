//! The part that both forwarding layers (to the leader, and to the owner of a key) share. For each request, it decides
//! whether this node handles it, forwards it or refuses it. The public API calls forwarding *delegation*.
//!
//! A forwarded request names its target node in the header `slimcluster-to` (the *addressee*). The target names itself
//! in the response header `slimcluster-from` (the *echo*), which proves that the right node has responded.
//!
//! A router may have several layers. The outermost layer that selects a request decides where it is handled.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use http::HeaderValue;
use slimcluster_seal::Keyring;
use tokio::sync::Semaphore;
use tower::Service;

use super::cancellation::{Cancellations, RequestId};
use super::forward::{self, Routed};
use super::locator::{HandlerContext, Location, Locator, Verdict};
use super::optional::LocalFallback;
use super::origin::ClientAddress;
use super::orphans::FinishOnDisconnect;
use super::payload::Payload;
use crate::http::client::Client;
use crate::http::server::streams;
use crate::http::{answers, grpc, headers};
use crate::{Cluster, log};

/// The settings of one forwarding layer.
#[derive(Clone)]
pub(super) struct Delegate {
    pub shared: Arc<Shared>,
    /// How long a request waits for a node that accepts it.
    pub wait: Duration,
    pub answer_timeout: Duration,
    /// Set if a request may run on this node when the target does not accept it.
    pub optional: Option<Arc<LocalFallback>>,
    /// Whether forwarding is hidden from handlers and clients; see `DelegateToLeader::transparent`.
    pub is_transparent: bool,
}

/// The state that all clones of a layer share.
pub(super) struct Shared {
    /// `None` only in tests with scripted nodes.
    pub cluster: Option<Cluster>,
    /// Finds the node that must handle a key: the leader, or the owner of its shard.
    pub locator: Box<dyn Locator>,
    key_of: Box<KeyOf>,
    pub client: Client,
    /// One permit for each request in its first attempt, until its answer begins.
    pub first_attempts: Arc<Semaphore>,
    /// The same for requests that are being retried. The limit is separate, so that requests for a crashed owner cannot
    /// block those for the other owners.
    pub retries: Arc<Semaphore>,
    /// One permit for each WebSocket and each request of HTTP/2, because the server's connections do not limit those.
    pub streams: Arc<Semaphore>,
    /// One permit for each handler that keeps running after its connection has closed.
    pub orphans: Arc<Semaphore>,
    /// When the reason of an error was last logged.
    last_logged: Mutex<Option<Instant>>,
}

/// Extracts the routing key from a request. Returns `None` for a request that the layer does not select.
type KeyOf = dyn Fn(&Request) -> Option<String> + Send + Sync;

/// In the extensions of a request: an outer layer has decided that this node handles it.
#[derive(Clone)]
struct RoutedHere;

enum Decision {
    /// The inner service handles the request. The header value is the echo, if another node has forwarded the request.
    Handle(Request, HandlerContext, Option<HeaderValue>),
    /// The request belongs to another layer, so this one changes neither request nor answer.
    NotForThisLayer(Request),
    /// The response is ready: it comes from another node, or is an error of this layer.
    Answer(Response),
}

impl Delegate {
    pub fn new(cluster: Option<Cluster>, locator: Box<dyn Locator>, key_of: Box<KeyOf>, wait: Duration) -> Self {
        let [first_attempts, retries, orphans] = [(); 3].map(|()| Arc::new(Semaphore::new(DELEGATED_MAX)));
        // The limit is a share of this process's connections, so that short requests always find one.
        let streams = Arc::new(Semaphore::new(streams::forwarded_max()));
        // Share the connection pool with the health probes, which keep a connection to each target open.
        let client = cluster.as_ref().map(|cluster| cluster.probes().client.clone()).unwrap_or_default();
        let shared = Shared {
            cluster,
            locator,
            key_of,
            client,
            first_attempts,
            retries,
            streams,
            orphans,
            last_logged: Mutex::default(),
        };
        Delegate {
            shared: Arc::new(shared),
            wait,
            answer_timeout: ANSWER_TIMEOUT,
            optional: None,
            is_transparent: false,
        }
    }

    pub fn call<S>(self, request: Request, inner: S) -> BoxFuture<'static, Result<Response, S::Error>>
    where
        S: Service<Request> + Clone + Send + 'static,
        S::Response: IntoResponse,
        S::Future: Send,
    {
        Box::pin(async move {
            match self.decide(request).await {
                Decision::Answer(response) => Ok(response),
                Decision::NotForThisLayer(request) => self.handle(request, inner).await,
                Decision::Handle(mut request, HandlerContext { extensions, guard }, echo) => {
                    request.extensions_mut().extend(extensions);
                    let mut response = self.handle(request, inner).await?;
                    // The guard has kept the key's shard from moving gracefully while the handler ran.
                    drop(guard);
                    headers::strip_internal(response.headers_mut());
                    if let Some(echo) = echo {
                        response.headers_mut().insert(&headers::FROM, echo);
                    }
                    Ok(response)
                }
            }
        })
    }

    /// The cluster keys, with which the client's address is signed and verified.
    pub fn keyring(&self) -> Option<&Keyring> {
        Some(&self.cluster()?.shared().settings().ring)
    }

    pub fn cluster(&self) -> Option<&Cluster> {
        self.shared.cluster.as_ref()
    }

    /// Returns the error text for the client. A transparent layer must not reveal nodes, so it logs `reason` and
    /// returns `public_text`.
    pub fn error_for_client(&self, reason: String, public_text: &str) -> String {
        if !self.is_transparent {
            return reason;
        }
        let mut last_logged = self.shared.last_logged.lock().unwrap_or_else(PoisonError::into_inner);
        if last_logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            *last_logged = Some(Instant::now());
            log!(WARN, "a forwarded request fails: {reason}");
        }
        public_text.to_owned()
    }

    /// Calls the inner service. For a request that was forwarded to a transparent layer, it first restores the client's
    /// address, and lets the handler outlive its connection. An outer layer may have accepted that request.
    async fn handle<S>(self, mut request: Request, mut inner: S) -> Result<Response, S::Error>
    where
        S: Service<Request, Response: IntoResponse, Future: Send> + 'static,
    {
        // Only `receive` inserts a `ClientAddress`, so its presence marks a forwarded request.
        let origin = if self.is_transparent { request.extensions_mut().remove::<ClientAddress>() } else { None };
        let Some(origin) = origin else { return inner.call(request).await.map(IntoResponse::into_response) };
        origin.set_connect_info(&mut request);
        // The forwarding node sends this id in a message if its client disconnects, which cancels the handler.
        let id = request.extensions_mut().remove::<RequestId>();
        // Start listening for those messages here too, because the layer may have been created outside a runtime.
        self.cluster().inspect(|cluster| Cancellations::listen(cluster));
        let (parts, body) = request.into_parts();
        // As a `Payload`, the body has a second handle, which later tells whether the whole body has arrived.
        let body = match Box::pin(Payload::of(body, &parts)).await {
            Ok(body) => body,
            Err(refusal) => return Ok(refusal),
        };
        let handler = Box::pin(inner.call(Request::from_parts(parts, body.for_local_handler())));
        FinishOnDisconnect { handler: Some(handler), body, layer: self, request: id }
            .await
            .map(IntoResponse::into_response)
    }

    async fn decide(&self, mut request: Request) -> Decision {
        if request.extensions().get::<RoutedHere>().is_some() {
            return Decision::NotForThisLayer(request);
        }
        if let Some(addressee) = request.headers().get(&headers::TO).cloned() {
            return self.receive(request, &addressee);
        }
        // No node has forwarded this request, so any forwarding headers come from the client and must not be trusted.
        headers::strip_internal(request.headers_mut());
        let key = (self.shared.key_of)(&request);
        let Some(key) = key.filter(|_| !self.cluster().is_some_and(|it| it.is_authenticated_for_library(&request)))
        else {
            // The layer does not select this request, so it runs here. No node has forwarded it, so it needs no echo.
            return Decision::Handle(request, HandlerContext::default(), None);
        };
        request.extensions_mut().insert(RoutedHere);
        if let Location::Here(context) = self.shared.locator.locate(&key) {
            return Decision::Handle(request, context, None);
        }
        self.forward(key, request).await
    }

    fn forward(&self, key: String, request: Request) -> BoxFuture<'_, Decision> {
        Box::pin(async move {
            let is_grpc = grpc::is_call(request.version(), request.headers());
            match forward::run(self, key, request).await {
                Routed::Here(request, context) => Decision::Handle(request, context, None),
                Routed::Answered(response) => Decision::Answer(response),
                Routed::Failed(response) if is_grpc => Decision::Answer(grpc::from_http_error(response).await),
                Routed::Failed(response) => Decision::Answer(response),
            }
        })
    }

    /// Checks a request that another node has forwarded. Only the node that it names may handle it. It is never
    /// forwarded again, which rules out loops.
    fn receive(&self, mut request: Request, addressee: &HeaderValue) -> Decision {
        let Shared { locator, key_of, .. } = &*self.shared;
        let key = key_of(&request);
        // A request with several such headers is ambiguous, and is refused.
        let is_named_once = headers::is_exactly(request.headers(), &headers::TO, addressee);
        match locator.check_forwarded(addressee, key.as_deref()) {
            Verdict::Accepted { context, echo } if is_named_once => {
                // The forwarding node has signed the client's address, and has added an id with which it can cancel the
                // request.
                let origin = ClientAddress::of(&request, self.keyring(), addressee);
                request.extensions_mut().insert(origin);
                if let Some(id) = RequestId::of(request.headers()) {
                    request.extensions_mut().insert(id);
                }
                headers::strip_internal(request.headers_mut());
                // A request that this layer does not select stays unmarked, so that an inner layer can still route it.
                if key.is_some() {
                    request.extensions_mut().insert(RoutedHere);
                }
                Decision::Handle(request, context, Some(echo))
            }
            Verdict::ForOtherLayer => Decision::NotForThisLayer(request),
            Verdict::Accepted { .. } | Verdict::Refused => Decision::Answer(answers::misdirected(locator.role())),
        }
    }
}

const LOG_EVERY: Duration = Duration::from_secs(1);
/// Longer than a command may take by default, so that the handler's own 504 with the id of its command comes first.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(6);
/// The limit of one layer. Further requests are refused, not queued. Requests that wait for their clients do not count.
pub(crate) const DELEGATED_MAX: usize = if cfg!(test) { 8 } else { 1024 };
