//! The connections of the HTTP server. A slow or silent client keeps its connection until another client needs room.
//!
//! At the limit, a new client replaces the client for which the server has waited longest. If the server waits for no
//! client, each connection closes after its current answer, so that clients take turns. If no answer ends either, a
//! stream of events is closed, because its client can continue.

use std::collections::HashMap;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::Response;
use http::Method;
use http::header::{self, HeaderValue};
use http_body::Body as _;
use hyper::body::Incoming;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::{AbortHandle, Id, JoinSet};
use tokio::time::timeout;

use super::body::{Observed, Upload};
use super::{client, headers, streams};
use crate::descriptors;
use crate::spawn::boxed;

#[derive(Default)]
pub(super) struct Connections {
    tasks: JoinSet<()>,
    turns: HashMap<Id, (AbortHandle, Arc<Turn>)>,
    /// Whether there is no room, and every connection is busy.
    crowded: Arc<AtomicBool>,
    warned: Option<Instant>,
}

impl Connections {
    /// Waits until there is room for the connection.
    pub async fn admit(&mut self, stream: TcpStream) -> io::Result<Socket> {
        let mut stream = stream.into_std()?;
        while self.tasks.len() >= CONNECTIONS_MAX || !descriptors::clients_may_keep(&stream) {
            if !self.make_room().await && !self.end_a_stream().await {
                self.warn();
            }
            // The copy gets the lowest free descriptor number, which may be below the reserve now.
            stream = stream.try_clone().unwrap_or(stream);
        }
        self.crowded.store(false, Ordering::Relaxed);
        let stream = TcpStream::from_std(stream)?;
        // Without this option, small answers wait until the client has acknowledged earlier ones.
        let _ = stream.set_nodelay(true);
        let wait = Wait { for_client: true, since: Instant::now(), patience: Duration::ZERO, bytes: 0 };
        let turn = Turn {
            wait: Mutex::new(wait),
            crowded: Arc::clone(&self.crowded),
            is_get: AtomicBool::new(false),
            has_events: AtomicBool::new(false),
        };
        Ok(Socket { stream, turn: Arc::new(turn) })
    }

    pub fn spawn(&mut self, turn: Arc<Turn>, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.tasks.spawn(boxed(task));
        self.turns.insert(task.id(), (task, turn));
    }

    /// Closes connections that wait for their clients. Returns `false` if no connection ends within 100 ms.
    pub async fn make_room(&mut self) -> bool {
        // First close connections that have waited for 1 s. After a shorter pause, the next request may be on its way.
        for (patience, share) in [(PATIENCE, 64), (PATIENCE_MIN, 2)] {
            let has_ended = self.end_those_waiting(patience, share);
            self.crowded.store(!has_ended, Ordering::Relaxed);
            if timeout(MOMENT, self.one_ended()).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// Closes a stream of events. Returns `false` if there is none.
    async fn end_a_stream(&mut self) -> bool {
        let Some((stream, _)) = self.turns.values().find(|(_, turn)| turn.has_events.load(Ordering::Relaxed)) else {
            return false;
        };
        stream.abort();
        timeout(MOMENT, self.one_ended()).await.is_ok()
    }

    fn warn(&mut self) {
        if self.warned.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
            self.warned = Some(Instant::now());
            let count = self.tasks.len();
            tracing::warn!("new clients wait: all {count} HTTP connections are busy; a higher `ulimit -n` allows more");
        }
    }

    /// Closes one in `share` of the connections that have waited `patience` for their clients, longest wait first.
    fn end_those_waiting(&self, patience: Duration, share: usize) -> bool {
        let waiting = self.turns.values().filter_map(|(task, turn)| Some((turn.waited_for_since(patience)?, task)));
        let mut waiting: Vec<(Instant, &AbortHandle)> = waiting.collect();
        waiting.sort_unstable_by_key(|(since, _)| *since);
        waiting.iter().take(waiting.len().div_ceil(share)).for_each(|(_, task)| task.abort());
        !waiting.is_empty()
    }

    /// Waits until a connection has ended, or forever if there are none.
    pub async fn one_ended(&mut self) {
        let id = match self.tasks.join_next_with_id().await {
            Some(Ok((id, ()))) => id,
            Some(Err(error)) => error.id(),
            None => std::future::pending().await,
        };
        self.turns.remove(&id);
    }

    pub async fn all_ended(&mut self) {
        while !self.tasks.is_empty() {
            self.one_ended().await;
        }
    }
}

/// Whether the server waits for the client, or the client for the server.
pub(super) struct Turn {
    wait: Mutex<Wait>,
    crowded: Arc<AtomicBool>,
    is_get: AtomicBool,
    has_events: AtomicBool,
}

struct Wait {
    for_client: bool,
    since: Instant,
    /// How long the client may take, even if others need the room.
    patience: Duration,
    bytes: usize,
}

impl Turn {
    pub fn ask(self: &Arc<Self>, request: http::Request<Incoming>) -> http::Request<Body> {
        self.wait(false, PATIENCE);
        self.has_events.store(false, Ordering::Relaxed);
        self.is_get.store(request.method() == Method::GET, Ordering::Relaxed);
        let turn = Arc::clone(self);
        // Do not change `since`, because only transferred bytes count as progress.
        let tell = move |_: &Upload, waits| turn.lock().for_client = waits;
        let (parts, body) = request.into_parts();
        let body = Upload::new(body, &parts.headers);
        http::Request::from_parts(parts, Body::new(Observed { body, tell }))
    }

    pub fn answer(self: &Arc<Self>, mut response: Response) -> Response {
        if self.crowded.load(Ordering::Relaxed) {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        self.wait(true, PATIENCE);
        // The answer to another method is no stream that a client could continue.
        self.has_events.store(self.is_get.load(Ordering::Relaxed) && streams::has_events(&response), Ordering::Relaxed);
        // Keep a node's connection longer, because a request that meets a closing connection has an unknown outcome.
        let is_node = response.headers().contains_key(&headers::FROM);
        let idle_patience = if is_node { client::IDLE_TIMEOUT } else { Duration::ZERO };
        let turn = Arc::clone(self);
        let tell = move |body: &Body, waits: bool| {
            turn.wait(!waits, if body.is_end_stream() { idle_patience } else { PATIENCE });
        };
        response.map(|body| Body::new(Observed { body, tell }))
    }

    fn wait(&self, for_client: bool, patience: Duration) {
        *self.lock() = Wait { for_client, since: Instant::now(), patience, bytes: 0 };
    }

    fn moved(&self, bytes: usize) {
        let mut wait = self.lock();
        wait.bytes += bytes;
        if wait.bytes >= PROGRESS_BYTES {
            (wait.since, wait.bytes) = (Instant::now(), 0);
        }
    }

    fn waited_for_since(&self, patience: Duration) -> Option<Instant> {
        let wait = self.lock();
        (wait.for_client && wait.since.elapsed() >= patience.max(wait.patience)).then_some(wait.since)
    }

    fn lock(&self) -> MutexGuard<'_, Wait> {
        self.wait.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Socket {
    stream: TcpStream,
    pub turn: Arc<Turn>,
}

impl Socket {
    fn wrote(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        match &written {
            Poll::Ready(Ok(bytes)) => self.turn.moved(*bytes),
            Poll::Ready(Err(_)) => {}
            // The answer may be complete, but the client has not read it yet.
            Poll::Pending => {
                let mut wait = self.turn.lock();
                wait.patience = wait.patience.max(PATIENCE);
            }
        }
        written
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.turn.moved(buffer.filled().len() - before);
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.wrote(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bytes);
        self.wrote(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Each connection needs a file descriptor and up to two buffers of 64 KiB.
pub(super) const CONNECTIONS_MAX: usize = if cfg!(test) { 8 } else { 16_384 };
/// During a request or an answer, a client may always keep the server waiting this long. Most network stalls are
/// shorter, and so are most pauses of active clients between requests.
const PATIENCE: Duration = Duration::from_secs(1);
/// If no connection has waited for `PATIENCE`, the server may close those that were idle this long between requests.
const PATIENCE_MIN: Duration = Duration::from_millis(100);
/// A busy server finishes some answer within this time.
const MOMENT: Duration = Duration::from_millis(50);
const WARN_INTERVAL: Duration = Duration::from_secs(60);
/// Fewer bytes are no progress, so a client cannot keep its connection by sending a byte now and then.
const PROGRESS_BYTES: usize = 1024;
