//! Lets the handler of a forwarded request finish after its connection has closed. Such a handler is an *orphan*.
//!
//! A server drops the handler of a client that disconnects. If a forwarding node crashes, that would cancel all its
//! requests at once, in the middle of their work. Few programs are written for that. But if the forwarding node reports
//! that its own client has disconnected (`cancellation.rs`), the handler is dropped, as it would be on that node.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::cancellation::RequestId;
use super::delegate::Delegate;
use super::payload::Payload;
use crate::base::spawn::boxed;
use crate::driver::OwnServer;
use crate::log;

/// A handler that moves to a task of its own if it is dropped too early. So the usual request needs no further task.
pub(super) struct FinishOnDisconnect<T: 'static> {
    pub handler: Option<BoxFuture<'static, T>>,
    /// A second handle of the request body, to check whether all of it has arrived.
    pub body: Payload,
    /// The forwarding layer that has accepted the request. It has the limit of orphans, and their timeout.
    pub layer: Delegate,
    /// `None` if the request names no id.
    pub request: Option<RequestId>,
}

impl<T> Future for FinishOnDisconnect<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        // Take the handler out while it is polled. After a panic, `drop` then finds none, and does not poll it again.
        let Some(mut handler) = self.handler.take() else { return Poll::Pending };
        let polled = handler.poll_unpin(cx);
        if polled.is_pending() {
            self.handler = Some(handler);
        }
        polled
    }
}

impl<T> Drop for FinishOnDisconnect<T> {
    fn drop(&mut self) {
        // Continue only with a complete request body, because the handler could mistake a truncated one for the whole.
        if let Some(handler) = self.handler.take()
            && self.body.has_arrived()
        {
            finish_in_background(Box::pin(handler.map(drop)), self.layer.clone(), self.request);
        }
    }
}

/// Runs the handler in its own task, until it ends, is cancelled, or reaches the layer's answer timeout.
fn finish_in_background(handler: BoxFuture<'static, ()>, layer: Delegate, request: Option<RequestId>) {
    let Ok(runtime) = Handle::try_current() else { return };
    let Ok(slot) = Arc::clone(&layer.shared.orphans).try_acquire_owned() else {
        return log!(
            WARN,
            "a forwarded handler is cancelled, because too many others have lost their connections. Check whether a \
             node has crashed"
        );
    };
    runtime.spawn(boxed(async move {
        // `OwnServer` makes a graceful shutdown wait for this handler, as for any other request.
        let _running = (slot, layer.shared.cluster.as_ref().map(|cluster| OwnServer::new(cluster.shared())));
        let cancelled = async {
            match layer.cluster().zip(request) {
                Some((cluster, request)) => cluster.cancellations().wait_for(request).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = cancelled => {}
            _ = timeout(layer.answer_timeout, handler) => {}
        }
    }));
}
