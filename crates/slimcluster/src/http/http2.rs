//! HTTP/2 with prior knowledge (RFC 9113, 3.3): its limits on both sides, and the test whether a server speaks it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use hyper::rt::Executor;
use hyper::{client, server};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, ReadBuf, ReadHalf};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::client::CONNECT_TIMEOUT;
use crate::spawn::boxed;
use crate::transport::Stream;

/// The first bytes of every client.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The client's side of a connection.
pub(super) struct Sender {
    pub requests: client::conn::http2::SendRequest<Body>,
    _scope: Scope,
}

/// Dropping this value ends all tasks of a connection. hyper alone would keep them while a stream is open.
pub(super) struct Scope {
    _alive: watch::Sender<()>,
}

/// Starts the tasks of one connection.
#[derive(Clone)]
pub(super) struct Tasks(watch::Receiver<()>);

pub(super) fn server() -> (server::conn::http2::Builder<Tasks>, Scope) {
    let (tasks, scope) = scoped();
    let mut builder = server::conn::http2::Builder::new(tasks);
    builder
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(HEAD_BYTES_MAX)
        .max_send_buf_size(SEND_BUFFER_BYTES);
    (builder, scope)
}

/// Returns `None` unless the server answers in HTTP/2. No request is sent before, so another protocol may be tried.
pub(super) async fn greet(stream: Box<dyn Stream>) -> Option<Sender> {
    let (tasks, scope) = scoped();
    let (tell, verdict) = oneshot::channel();
    let (reader, writer) = tokio::io::split(stream);
    let stream = tokio::io::join(Greeting { reader, first: Vec::new(), tell: Some(tell) }, writer);
    let mut builder = client::conn::http2::Builder::new(tasks.clone());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(HEAD_BYTES_MAX)
        .max_send_buf_size(SEND_BUFFER_BYTES);
    let greeted = async {
        let (requests, connection) = builder.handshake(TokioIo::new(stream)).await.ok()?;
        // The task that waits for an answer also gets the error.
        tasks.execute(async { drop(connection.await) });
        verdict.await.ok()?.then_some(Sender { requests, _scope: scope })
    };
    timeout(CONNECT_TIMEOUT, greeted).await.ok()?
}

fn scoped() -> (Tasks, Scope) {
    let (alive, tasks) = watch::channel(());
    (Tasks(tasks), Scope { _alive: alive })
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Tasks {
    fn execute(&self, task: F) {
        let mut scope = self.0.clone();
        tokio::spawn(boxed(async move {
            tokio::select! {
                biased;
                () = task => {}
                _ = scope.changed() => {}
            }
        }));
    }
}

/// Tells whether a server begins with a SETTINGS frame (RFC 9113, 3.4). Another server sends text, or closes.
struct Greeting {
    reader: ReadHalf<Box<dyn Stream>>,
    first: Vec<u8>,
    tell: Option<oneshot::Sender<bool>>,
}

impl AsyncRead for Greeting {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(cx, buffer))?;
        if self.tell.is_some() {
            self.first.extend(buffer.filled()[before..].iter().take(TYPE_AT + 1));
            if let Some(&kind) = self.first.get(TYPE_AT)
                && let Some(tell) = self.tell.take()
            {
                let _ = tell.send(kind == SETTINGS);
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// The type of a frame follows the three bytes of its length.
const TYPE_AT: usize = 3;
const SETTINGS: u8 = 4;
/// The requests of one connection at a time. A client queues further ones, or opens another connection.
pub(super) const STREAMS_MAX: u32 = if cfg!(test) { 4 } else { 256 };
/// The bytes of one stream that may wait unread. They allow 250 MB/s at a round trip of 1 ms.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
/// Larger than the window of a stream, so that one handler that does not read leaves room for others.
const CONNECTION_WINDOW_BYTES: u32 = 1024 * 1024;
/// The same limits as for HTTP/1.1.
const HEAD_BYTES_MAX: u32 = 64 * 1024;
const SEND_BUFFER_BYTES: usize = 64 * 1024;
/// A node whose process stands still is noticed after 10 + 15 s, like a host that has disappeared.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
