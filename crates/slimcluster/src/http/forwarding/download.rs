//! Streams the response body of a forwarded request from the target node back to the client.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::sync::OwnedSemaphorePermit;

use crate::BoxError;
use crate::http::client::Connection;
use crate::http::grpc;

/// The response body. If the connection to the target node or to the client breaks, the other one is closed.
pub(super) struct ResponseBody {
    incoming: Incoming,
    /// The connection to the target node, and the permit in the limit of WebSockets and HTTP/2 requests that this node
    /// forwards at a time. `None` after the last frame.
    connection: Option<(Connection, Option<OwnedSemaphorePermit>)>,
    /// Resolves with a reason when this node must end the response early, for example because the target has vanished.
    end: BoxFuture<'static, String>,
    kind: ResponseKind,
}

/// The kind of a response. Server-sent events and gRPC streams may be endless, and their clients reconnect, so this
/// node may end them at any time. Ending a finite response early is an error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ResponseKind {
    Finite,
    Events,
    Grpc,
}

impl ResponseBody {
    pub fn new(
        incoming: Incoming,
        connection: Connection,
        permit: Option<OwnedSemaphorePermit>,
        kind: ResponseKind,
        end: BoxFuture<'static, String>,
    ) -> Self {
        let mut download = ResponseBody { incoming, connection: Some((connection, permit)), end, kind };
        if download.incoming.is_end_stream() {
            download.release();
        }
        download
    }

    /// Returns the connection to the pool, after the whole response has arrived.
    fn release(&mut self) {
        if let Some((connection, _)) = self.connection.take() {
            connection.return_to_pool();
        }
    }

    /// Closes the connection to the target node. For gRPC, returns the trailers that tell the client why.
    fn abort(&mut self, reason: &str) -> Option<Frame<Bytes>> {
        self.connection = None;
        (self.kind == ResponseKind::Grpc).then(|| Frame::trailers(grpc::abort_trailers(reason)))
    }
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.connection.is_none() {
            return Poll::Ready(None);
        }
        // An endless stream must end even while data keeps arriving, so check that before reading.
        if self.kind != ResponseKind::Finite
            && let Poll::Ready(reason) = self.end.as_mut().poll(cx)
        {
            // A gRPC stream ends with error trailers. Server-sent events simply end, and their client reconnects.
            return Poll::Ready(self.abort(&reason).map(Ok));
        }
        let Poll::Ready(next) = Pin::new(&mut self.incoming).poll_frame(cx) else {
            if self.kind != ResponseKind::Finite {
                return Poll::Pending;
            }
            // A finite response is given up only while no data is available.
            let reason = ready!(self.end.as_mut().poll(cx));
            // `abort` returns no trailers for a finite response, so the body ends with an error.
            return Poll::Ready(Some(self.abort(&reason).ok_or(reason.into())));
        };
        Poll::Ready(match next.map(|frame| frame.map_err(BoxError::from)) {
            Some(Err(error)) => Some(self.abort(&error.to_string()).ok_or(error)),
            Some(Ok(frame)) if frame.is_data() && !self.incoming.is_end_stream() => Some(Ok(frame)),
            // Do not wait for `None`, because hyper does not poll again after trailers, or after the last byte.
            last => {
                self.release();
                last
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}
