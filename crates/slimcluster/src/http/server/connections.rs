//! The connection limit of the HTTP server, and the eviction of connections at that limit. A slow or idle client keeps
//! its connection until another client needs room. This defends against slowloris attacks without short timeouts.
//!
//! At the limit, a new client replaces the client for which the server has waited longest. If the server waits for no
//! client, each connection closes after its current answer, so that clients take turns. If no answer ends either, a
//! connection with nothing but streams of events or of gRPC is closed, because its client can continue.
//!
//! A WebSocket leaves this count with its upgrade, because its handler owns it then. It still needs a file descriptor
//! outside the reserve that the node keeps for its log and its peers, and each forwarding middleware limits the
//! WebSockets that it forwards.

use std::collections::HashMap;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use slimcluster_seal::Session;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinSet};
use tokio::time::{Instant, timeout};

use super::activity::{Activity, STALL_GRACE};
use crate::base::spawn::boxed;
use crate::driver::Carrier;
use crate::http::client;
use crate::http::sealed::EncryptedStream;
use crate::log;
use crate::os::descriptors;
use crate::transport::{NoSigpipeStream, Stream};

#[derive(Default)]
pub(super) struct Connections {
    tasks: JoinSet<()>,
    /// For each connection's task: the handle that aborts it, and the activity of the connection.
    by_task: HashMap<Id, (AbortHandle, Arc<Activity>)>,
    /// Whether there is no room, and every connection is busy.
    is_at_limit: Arc<AtomicBool>,
    last_warning: Option<Instant>,
    /// Each socket has a receiver, also after an upgrade. So the channel closes when all sockets are closed.
    sockets: watch::Sender<()>,
}

impl Connections {
    /// Waits until there is room for the connection. `carrier` is its socket. `session` has the keys if it is an
    /// encrypted connection from another node.
    pub async fn admit(&mut self, carrier: Carrier, session: Option<Session>) -> io::Result<Socket> {
        // A stream of another transport, such as QUIC, needs no file descriptor. It brings a permit of its own limit.
        let (mut stream, permit): (Box<dyn Stream>, _) = match carrier {
            Carrier::Tcp(stream) => (Box::new(NoSigpipeStream::new(self.find_room(stream).await?)), None),
            Carrier::Other(stream, permit) => {
                (stream.into_inner().unwrap_or_else(PoisonError::into_inner), Some(permit))
            }
        };
        if let Some(session) = session {
            stream = Box::new(EncryptedStream::new(stream, session, permit));
        }
        let activity = Arc::new(Activity::new(Arc::clone(&self.is_at_limit)));
        Ok(Socket { stream, unread: Vec::new(), activity, _open: self.sockets.subscribe() })
    }

    /// Evicts other connections until this one is within the limits of connections and of file descriptors.
    async fn find_room(&mut self, mut stream: std::net::TcpStream) -> io::Result<TcpStream> {
        while self.tasks.len() >= CONNECTIONS_MAX || !descriptors::clients_may_keep(&stream) {
            // The program's own files, such as those of many databases, may fill all but the reserve. One connection at
            // a time may then use it, or no health check would get an answer.
            if self.sockets.is_closed() && self.tasks.is_empty() {
                break;
            }
            if !self.make_room().await && !self.evict_stream().await {
                self.warn();
            }
            // The highest descriptor numbers are reserved for the node. A copy gets the lowest free number, which may
            // be outside that reserve now.
            stream = stream.try_clone().unwrap_or(stream);
        }
        self.is_at_limit.store(false, Ordering::Relaxed);
        let stream = TcpStream::from_std(stream)?;
        client::set_socket_options(&stream, KEEPALIVE_TIME);
        Ok(stream)
    }

    pub fn spawn(&mut self, activity: Arc<Activity>, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.tasks.spawn(boxed(task));
        self.by_task.insert(task.id(), (task, activity));
    }

    /// Closes connections that wait for their clients. Returns `false` if no connection ends within 100 ms.
    pub async fn make_room(&mut self) -> bool {
        // First close 1 in 64 of the connections that have waited for 1 s. Only then close half of those that have
        // waited for 100 ms, whose next request may be on its way.
        for (grace, one_in) in [(STALL_GRACE, 64), (EVICTABLE_AFTER_MIN, 2)] {
            // If no connection was aborted, all are busy, and each must close after its current response.
            let has_aborted_any = self.evict_waiting(grace, one_in);
            self.is_at_limit.store(!has_aborted_any, Ordering::Relaxed);
            if timeout(EVICTION_WAIT, self.one_ended()).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// Closes a connection that has only resumable streams. Returns `false` if there is none.
    async fn evict_stream(&mut self) -> bool {
        let Some((stream, _)) = self.by_task.values().find(|(_, activity)| activity.has_only_streams()) else {
            return false;
        };
        stream.abort();
        timeout(EVICTION_WAIT, self.one_ended()).await.is_ok()
    }

    fn warn(&mut self) {
        if self.last_warning.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
            self.last_warning = Some(Instant::now());
            let count = self.tasks.len();
            log!(WARN, "new clients wait: all {count} HTTP connections are busy; a higher `ulimit -n` allows more");
        }
    }

    /// Closes one in `one_in` of the connections that have waited `grace` for their clients, longest wait first.
    fn evict_waiting(&self, grace: Duration, one_in: usize) -> bool {
        let waiting = self.by_task.values().filter_map(|(task, activity)| Some((activity.stalled_since(grace)?, task)));
        let mut waiting: Vec<(Instant, &AbortHandle)> = waiting.collect();
        waiting.sort_unstable_by_key(|(since, _)| *since);
        waiting.iter().take(waiting.len().div_ceil(one_in)).for_each(|(_, task)| task.abort());
        !waiting.is_empty()
    }

    /// Waits until a connection has ended, or forever if there are none.
    pub async fn one_ended(&mut self) {
        let id = match self.tasks.join_next_with_id().await {
            Some(Ok((id, ()))) => id,
            Some(Err(error)) => error.id(),
            None => std::future::pending().await,
        };
        self.by_task.remove(&id);
    }

    pub async fn all_ended(&mut self) {
        while !self.tasks.is_empty() {
            self.one_ended().await;
        }
    }

    /// Also waits for the WebSockets.
    pub async fn all_closed(&self) {
        self.sockets.closed().await;
    }
}

/// A connection's stream. It reports the bytes that it transfers to the connection's [`Activity`].
pub(super) struct Socket {
    stream: Box<dyn Stream>,
    /// The first bytes of the client, which were read to tell its protocol.
    unread: Vec<u8>,
    pub activity: Arc<Activity>,
    _open: watch::Receiver<()>,
}

impl Socket {
    /// Whether the client's bytes begin with `expected`. They can be read again afterwards.
    pub async fn begins_with(&mut self, expected: &[u8]) -> io::Result<bool> {
        while self.unread.len() < expected.len() && expected.starts_with(&self.unread) {
            self.unread.reserve(FIRST_READ_BYTES);
            if self.stream.read_buf(&mut self.unread).await? == 0 {
                break;
            }
        }
        Ok(self.unread.starts_with(expected))
    }

    fn record_write(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        match &written {
            Poll::Ready(Ok(bytes)) => self.activity.record_bytes(*bytes),
            Poll::Ready(Err(_)) => {}
            Poll::Pending => self.activity.record_blocked_write(),
        }
        written
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            let count = self.unread.len().min(buffer.remaining());
            buffer.put_slice(&self.unread[..count]);
            self.unread = self.unread[count..].to_vec();
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.activity.record_bytes(buffer.filled().len() - before);
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.record_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bytes);
        self.record_write(written)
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
pub(crate) const CONNECTIONS_MAX: usize = if cfg!(test) { 8 } else { 16_384 };
/// If no connection has waited for `STALL_GRACE`, the server may close those that were idle this long between requests.
const EVICTABLE_AFTER_MIN: Duration = Duration::from_millis(100);
/// How long an eviction waits for a connection to end. A busy server finishes some response within this time.
const EVICTION_WAIT: Duration = Duration::from_millis(50);
const WARN_INTERVAL: Duration = Duration::from_secs(60);
/// A silent stream or WebSocket ends 60 + 3 * 5 s after the host of its client has disappeared.
const KEEPALIVE_TIME: Duration = Duration::from_secs(60);
/// Most requests fit, so that telling the protocol costs no further read.
const FIRST_READ_BYTES: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::no_sigpipe::tests::{assert_no_sigpipe, connected_pair};

    #[tokio::test]
    async fn a_response_raises_no_sigpipe() {
        if slimcluster_harness::ran_in_own_process() {
            return;
        }
        let (stream, _peer) = connected_pair().await;
        let socket = Connections::default().admit(Carrier::Tcp(stream.into_std().unwrap()), None).await;
        assert_no_sigpipe(socket.unwrap()).await;
    }
}
