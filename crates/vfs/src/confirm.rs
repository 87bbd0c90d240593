//! Holds an answer until the commits that it may rest on are decided.
//!
//! A writer reads the commits of its copy that are still on their way. If it commits too, the log checks that. If it
//! rolls back, the program has its rows and its errors before anything can object. Letting each transaction wait
//! would give each commit a round of its own, so the answer waits instead.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{HeaderValue, Response, StatusCode};
use tower_layer::Layer;
use tower_service::Service;

use crate::replica::Replica;
use crate::{Cause, DatabaseFile, Failure};

/// The layer of [`DatabaseFile::confirm_layer`].
#[derive(Clone)]
#[non_exhaustive]
pub struct Confirm(Arc<Replica>);

/// The service of [`DatabaseFile::confirm_layer`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConfirmService<S> {
    layer: Confirm,
    inner: S,
}

impl DatabaseFile {
    /// Runs `work`, and returns its result once everything that its transactions have read is committed. Use it
    /// wherever you act on a transaction that has rolled back: on its duplicate key, or on a balance that was too low.
    ///
    /// All transactions must begin within `work`, so put a `spawn_blocking` into an async block. The call usually
    /// waits for nothing, and otherwise for one round between the nodes.
    ///
    /// # Errors
    /// [`Cause::Unknown`] if this copy has meanwhile lost a commit that some transaction had read. The result of
    /// `work` may be false then, and its own commits may have happened.
    pub async fn confirm<T>(&self, work: impl Future<Output = T>) -> Result<T, Failure> {
        let span = Span::begin(&self.replica);
        span.end(work.await).await
    }

    /// A tower layer that does [`DatabaseFile::confirm`] for each request. After a loss, it answers 504 with
    /// `slimcluster-outcome: unknown`. It holds the head of a response, and not the later parts of a stream.
    pub fn confirm_layer(&self) -> Confirm {
        Confirm(Arc::clone(&self.replica))
    }
}

/// The time in which one answer is made.
struct Span {
    replica: Arc<Replica>,
    lost_before: u64,
    _running: Arc<()>,
}

impl Span {
    fn begin(replica: &Arc<Replica>) -> Self {
        let _running = Arc::clone(&replica.confirming);
        Span { replica: Arc::clone(replica), lost_before: replica.pages.lost_reads(), _running }
    }

    async fn end<T>(self, answer: T) -> Result<T, Failure> {
        let reason = "the outcome is unknown: the answer may rest on a commit that this copy has lost";
        let is_true = self.replica.pages.confirm_reads(self.lost_before).await;
        if is_true { Ok(answer) } else { Err(Failure::new(Cause::Unknown, reason)) }
    }
}

impl<S> Layer<S> for Confirm {
    type Service = ConfirmService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        ConfirmService { layer: self.clone(), inner }
    }
}

impl<S, R, B> Service<R> for ConfirmService<S>
where
    S: Service<R, Response = Response<B>, Error: Send, Future: Send + 'static>,
    B: From<String> + Send,
{
    type Response = Response<B>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<B>, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: R) -> Self::Future {
        let span = Span::begin(&self.layer.0);
        let answer = self.inner.call(request);
        Box::pin(async move {
            span.end(answer.await).await.unwrap_or_else(|failure| {
                let mut response = Response::new(format!("{failure}\n").into());
                *response.status_mut() = StatusCode::GATEWAY_TIMEOUT;
                response.headers_mut().insert("slimcluster-outcome", HeaderValue::from_static("unknown"));
                Ok(response)
            })
        })
    }
}

impl fmt::Debug for Confirm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Confirm").field(&self.0.name()).finish()
    }
}
