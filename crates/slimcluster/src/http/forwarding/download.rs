//! The body of an answer that another node gives to a delegated request.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::sync::OwnedSemaphorePermit;

use crate::http::client::Connection;
use crate::http::grpc;

/// If the connection to the other node or to the client breaks, the other connection is closed.
pub(super) struct Download {
    incoming: Incoming,
    /// `None` after the last frame.
    held: Option<(Connection, Option<OwnedSemaphorePermit>)>,
    /// The future ends with a reason when this node must end the answer.
    endless: Option<(Endless, BoxFuture<'static, String>)>,
}

/// The kinds of answers that may never end, and whose clients ask again after an end.
pub(super) enum Endless {
    Events,
    Grpc,
}

impl Download {
    pub fn new(
        incoming: Incoming,
        connection: Connection,
        permit: Option<OwnedSemaphorePermit>,
        endless: Option<(Endless, BoxFuture<'static, String>)>,
    ) -> Self {
        let endless = endless.filter(|_| incoming.size_hint().exact().is_none());
        let mut download = Download { incoming, held: Some((connection, permit)), endless };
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
        matches!(self.endless, Some((Endless::Grpc, _))).then(|| Frame::trailers(grpc::broken_off(reason)))
    }
}

impl http_body::Body for Download {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        if self.held.is_none() {
            return Poll::Ready(None);
        }
        if let Some((_, end)) = &mut self.endless
            && let Poll::Ready(reason) = end.as_mut().poll(cx)
        {
            return Poll::Ready(self.break_off(&reason).map(Ok));
        }
        Poll::Ready(match ready!(Pin::new(&mut self.incoming).poll_frame(cx)) {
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
