//! The body of an answer that another node gives to a delegated request.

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

/// If the connection to the other node or to the client breaks, the other connection is closed.
pub(super) struct Download {
    incoming: Incoming,
    /// `None` after the last frame.
    held: Option<(Connection, Option<OwnedSemaphorePermit>)>,
    /// The future ends with a reason when this node must end the answer.
    end: BoxFuture<'static, String>,
    kind: Kind,
}

/// Events and gRPC may never end, and their clients ask again after an end. A broken finite answer is an error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Finite,
    Events,
    Grpc,
}

impl Download {
    pub fn new(
        incoming: Incoming,
        connection: Connection,
        permit: Option<OwnedSemaphorePermit>,
        kind: Kind,
        end: BoxFuture<'static, String>,
    ) -> Self {
        let mut download = Download { incoming, held: Some((connection, permit)), end, kind };
        if download.incoming.is_end_stream() {
            download.release();
        }
        download
    }

    fn release(&mut self) {
        if let Some((connection, _)) = self.held.take() {
            connection.give_back();
        }
    }

    /// Closes the connection to the other node. Returns the last frame, if the client needs one.
    fn break_off(&mut self, reason: &str) -> Option<Frame<Bytes>> {
        self.held = None;
        (self.kind == Kind::Grpc).then(|| Frame::trailers(grpc::broken_off(reason)))
    }
}

impl http_body::Body for Download {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.held.is_none() {
            return Poll::Ready(None);
        }
        if self.kind != Kind::Finite
            && let Poll::Ready(reason) = self.end.as_mut().poll(cx)
        {
            return Poll::Ready(self.break_off(&reason).map(Ok));
        }
        let Poll::Ready(next) = Pin::new(&mut self.incoming).poll_frame(cx) else {
            if self.kind != Kind::Finite {
                return Poll::Pending;
            }
            let reason = ready!(self.end.as_mut().poll(cx));
            return Poll::Ready(Some(self.break_off(&reason).ok_or(reason.into())));
        };
        Poll::Ready(match next.map(|frame| frame.map_err(BoxError::from)) {
            Some(Err(error)) => Some(self.break_off(&error.to_string()).ok_or(error)),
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
