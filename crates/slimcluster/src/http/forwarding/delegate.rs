//! The mechanism of the layers that delegate. It decides whether a request is handled here, sent on or refused.
//!
//! A router may have several layers. The outermost layer that selects a request decides where it is handled.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use http::HeaderValue;
use tokio::sync::Semaphore;
use tower::Service;

use super::forward::{self, Routed};
use super::locator::{Locator, Pass, Place, Verdict};
use super::optional::Optional;
use crate::http::client::Client;
use crate::http::server::streams;
use crate::http::{answers, grpc, headers};

#[derive(Clone)]
pub(super) struct Delegate {
    pub shared: Arc<Shared>,
    /// How long a request waits for a node that accepts it.
    pub wait: Duration,
    pub answer_timeout: Duration,
    pub optional: Option<Arc<Optional>>,
}

pub(super) struct Shared {
    pub locator: Box<dyn Locator>,
    key_of: Box<KeyOf>,
    pub client: Client,
    /// One permit for each request in its first attempt, until its answer begins.
    pub slots: Arc<Semaphore>,
    /// The same for requests in later attempts. So those for a crashed owner leave room for the other owners.
    pub retries: Arc<Semaphore>,
    /// One permit for each WebSocket and each request of HTTP/2, because the server's connections do not limit those.
    pub streams: Arc<Semaphore>,
}

/// Returns `None` for a request that the layer does not select.
type KeyOf = dyn Fn(&Request) -> Option<String> + Send + Sync;

/// In the extensions of a request: an outer layer has decided that this node handles it.
#[derive(Clone)]
struct Placed;

enum Step {
    /// The inner service gets the request, and its answer gets the echo.
    Handle(Request, Pass, Option<HeaderValue>),
    /// The request belongs to another layer, so this one changes neither request nor answer.
    PassOn(Request),
    Answer(Response),
}

impl Delegate {
    pub fn new(locator: Box<dyn Locator>, key_of: Box<KeyOf>, wait: Duration) -> Self {
        let [slots, retries] = [(); 2].map(|()| Arc::new(Semaphore::new(DELEGATED_MAX)));
        let streams = Arc::new(Semaphore::new(streams::forwarded_max()));
        let shared = Shared { locator, key_of, client: Client::default(), slots, retries, streams };
        Delegate { shared: Arc::new(shared), wait, answer_timeout: ANSWER_TIMEOUT, optional: None }
    }

    pub fn call<S>(&self, request: Request, inner: &mut S) -> BoxFuture<'static, Result<Response, S::Error>>
    where
        S: Service<Request> + Clone + Send + 'static,
        S::Response: IntoResponse,
        S::Future: Send,
    {
        let layer = self.clone();
        let clone = inner.clone();
        // Use `inner` now, because `poll_ready` was called on it and not on the clone.
        let mut inner = std::mem::replace(inner, clone);
        Box::pin(async move {
            match layer.decide(request).await {
                Step::Answer(response) => Ok(response),
                Step::PassOn(request) => inner.call(request).await.map(IntoResponse::into_response),
                Step::Handle(mut request, Pass { extensions, guard }, echo) => {
                    request.extensions_mut().extend(extensions);
                    let mut response = inner.call(request).await?.into_response();
                    drop(guard);
                    headers::strip_own(response.headers_mut());
                    if let Some(echo) = echo {
                        response.headers_mut().insert(&headers::FROM, echo);
                    }
                    Ok(response)
                }
            }
        })
    }

    async fn decide(&self, mut request: Request) -> Step {
        if request.extensions().get::<Placed>().is_some() {
            return Step::PassOn(request);
        }
        if let Some(addressee) = request.headers().get(&headers::TO).cloned() {
            return self.receive(request, &addressee);
        }
        headers::strip_own(request.headers_mut());
        let Some(key) = (self.shared.key_of)(&request) else { return Step::Handle(request, Pass::default(), None) };
        request.extensions_mut().insert(Placed);
        if let Place::Here(pass) = self.shared.locator.locate(&key) {
            return Step::Handle(request, pass, None);
        }
        self.forward(key, request).await
    }

    fn forward(&self, key: String, request: Request) -> BoxFuture<'_, Step> {
        Box::pin(async move {
            let is_grpc = grpc::is_call(request.version(), request.headers());
            match forward::run(self, key, request).await {
                Routed::Here(request, pass) => Step::Handle(request, pass, None),
                Routed::Answered(response) => Step::Answer(response),
                Routed::Failed(response) if is_grpc => Step::Answer(grpc::instead_of(response).await),
                Routed::Failed(response) => Step::Answer(response),
            }
        })
    }

    /// A delegated request is never delegated again, and only the node that it names may handle it.
    fn receive(&self, mut request: Request, addressee: &HeaderValue) -> Step {
        let Shared { locator, key_of, .. } = &*self.shared;
        let key = key_of(&request);
        let is_named_once = headers::is_exactly(request.headers(), &headers::TO, addressee);
        match locator.judge(addressee, key.as_deref()) {
            Verdict::Accepted { pass, echo } if is_named_once => {
                headers::strip_own(request.headers_mut());
                if key.is_some() {
                    request.extensions_mut().insert(Placed);
                }
                Step::Handle(request, pass, Some(echo))
            }
            Verdict::Foreign => Step::PassOn(request),
            Verdict::Accepted { .. } | Verdict::Refused => Step::Answer(answers::misdirected(locator.role())),
        }
    }
}

/// Longer than a command may take by default, so that the handler's own 504 with the id of its command comes first.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(6);
/// The limit of one layer. Further requests are refused, not queued. Requests that wait for their clients do not count.
pub(crate) const DELEGATED_MAX: usize = if cfg!(test) { 8 } else { 1024 };
