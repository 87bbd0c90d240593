//! Bodies that pass through this node piece by piece, and the time limits for the client and the leader.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderMap, header};
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::{Instant, sleep_until, timeout};

use super::client::Connection;
use crate::spawn::boxed;

/// A request body. A short body is kept, so that it can go to the next leader after a refusal.
pub(super) enum Payload {
    Whole(Bytes),
    /// A body that is too long to keep, or of unknown length. It can be sent only once.
    Stream(Body),
    Spent,
}

pub(super) enum PayloadError {
    Broken(String),
    TimedOut,
}

impl Payload {
    pub async fn of(body: Body) -> Result<Self, PayloadError> {
        if body.is_end_stream() {
            return Ok(Payload::Whole(Bytes::new()));
        }
        if body.size_hint().exact().is_none_or(|bytes| bytes > PAYLOAD_WHOLE_BYTES_MAX) {
            return Ok(Payload::Stream(body));
        }
        let whole = axum::body::to_bytes(body, PAYLOAD_WHOLE_BYTES_MAX as usize);
        match timeout(CLIENT_TIMEOUT, whole).await {
            Ok(Ok(bytes)) => Ok(Payload::Whole(bytes)),
            Ok(Err(error)) => Err(PayloadError::Broken(error.to_string())),
            Err(_) => Err(PayloadError::TimedOut),
        }
    }

    /// A stream can be taken only once.
    pub fn take(&mut self, patience: &Arc<Patience>) -> Body {
        match std::mem::replace(self, Payload::Spent) {
            Payload::Whole(bytes) => {
                *self = Payload::Whole(bytes.clone());
                Body::from(bytes)
            }
            Payload::Stream(body) => {
                let patience = Arc::clone(patience);
                Body::new(Observed { body, tell: move |_: &Body, waits| patience.note(waits) })
            }
            Payload::Spent => Body::empty(),
        }
    }

    pub fn give_back(&mut self, body: Body) {
        if self.is_spent() {
            *self = Payload::Stream(body);
        }
    }

    pub fn is_spent(&self) -> bool {
        matches!(self, Payload::Spent)
    }

    pub fn is_whole(&self) -> bool {
        matches!(self, Payload::Whole(_))
    }

    pub fn into_body(self) -> Body {
        match self {
            Payload::Whole(bytes) => Body::from(bytes),
            Payload::Stream(body) => body,
            Payload::Spent => Body::empty(),
        }
    }
}

/// The time limit of a delegated request. It is `answer_timeout`, and starts again with each piece of a streamed body.
/// While the next piece must come from the client, `CLIENT_TIMEOUT` applies instead. As soon as the request waits for
/// its client, it no longer counts towards `DELEGATED_MAX`.
pub(super) struct Patience {
    answer_timeout: Duration,
    state: Mutex<Wait>,
    resumed: Notify,
}

struct Wait {
    since: Instant,
    for_client: bool,
    slot: Option<OwnedSemaphorePermit>,
}

impl Patience {
    pub fn new(answer_timeout: Duration, slot: OwnedSemaphorePermit) -> Self {
        let wait = Wait { since: Instant::now(), for_client: false, slot: Some(slot) };
        Patience { answer_timeout, state: Mutex::new(wait), resumed: Notify::new() }
    }

    pub async fn ends(&self) {
        loop {
            let deadline = self.deadline();
            if deadline <= Instant::now() {
                return;
            }
            tokio::select! {
                () = sleep_until(deadline) => {}
                // The deadline may be earlier now.
                () = self.resumed.notified() => {}
            }
        }
    }

    pub fn is_over(&self) -> bool {
        self.deadline() <= Instant::now()
    }

    fn deadline(&self) -> Instant {
        let wait = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        wait.since + if wait.for_client { CLIENT_TIMEOUT } else { self.answer_timeout }
    }

    fn note(&self, for_client: bool) {
        let mut wait = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if for_client && wait.for_client {
            return;
        }
        let resumes = wait.for_client;
        (wait.since, wait.for_client) = (Instant::now(), for_client);
        if for_client {
            wait.slot = None;
        }
        drop(wait);
        if resumes {
            self.resumed.notify_one();
        }
    }
}

/// A body that calls `tell` at each poll, with `true` if the next piece is not there yet.
pub(super) struct Observed<B, F> {
    pub body: B,
    pub tell: F,
}

impl<B, F> http_body::Body for Observed<B, F>
where
    B: http_body::Body + Unpin,
    F: FnMut(&B, bool) + Unpin,
{
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let observed = &mut *self;
        let polled = Pin::new(&mut observed.body).poll_frame(cx);
        (observed.tell)(&observed.body, polled.is_pending());
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The body of a request to this server. If the application answers before it has read everything, the rest is read and
/// thrown away. Otherwise the connection would close with unread bytes, and the client could lose the answer.
pub(super) struct Upload {
    incoming: Option<Incoming>,
    /// A client with `Expect: 100-continue` sends the body only if the application reads it.
    is_coming: bool,
}

impl Upload {
    pub fn new(incoming: Incoming, headers: &HeaderMap) -> Self {
        Upload { incoming: Some(incoming), is_coming: !headers.contains_key(header::EXPECT) }
    }
}

impl http_body::Body for Upload {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.is_coming = true;
        self.incoming.as_mut().map_or(Poll::Ready(None), |incoming| Pin::new(incoming).poll_frame(cx))
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let rest = self.incoming.take().filter(|rest| self.is_coming && !rest.is_end_stream());
        if let (Some(mut rest), Ok(runtime)) = (rest, Handle::try_current()) {
            let all = async move { while let Some(Ok(_)) = poll_fn(|cx| Pin::new(&mut rest).poll_frame(cx)).await {} };
            runtime.spawn(boxed(async { drop(timeout(REST_TIMEOUT, all).await) }));
        }
    }
}

/// The body of the leader's answer. If the connection to leader or client breaks, the other connection is closed.
pub(super) struct Download {
    incoming: Incoming,
    held: Option<Connection>,
}

impl Download {
    pub fn new(incoming: Incoming, connection: Connection) -> Self {
        let mut download = Download { incoming, held: Some(connection) };
        if download.incoming.is_end_stream() {
            download.release();
        }
        download
    }

    fn release(&mut self) {
        if let Some(connection) = self.held.take() {
            connection.give_back();
        }
    }
}

impl http_body::Body for Download {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let polled = Pin::new(&mut self.incoming).poll_frame(cx);
        match &polled {
            Poll::Pending => {}
            Poll::Ready(Some(Err(_))) => self.held = None,
            // Do not wait for `None`, because hyper does not poll again after the last piece of a body of known length.
            Poll::Ready(Some(Ok(_))) if !self.incoming.is_end_stream() => {}
            Poll::Ready(_) => self.release(),
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}

/// Up to this length, a request body can be sent again. Most commands are far shorter.
pub(super) const PAYLOAD_WHOLE_BYTES_MAX: u64 = 64 * 1024;
/// Most clients send the rest of a refused body within this time.
const REST_TIMEOUT: Duration = Duration::from_secs(5);
/// A client may pause this long. Network problems are usually shorter.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);
