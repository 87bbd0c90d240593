//! The HTTP client with which this node calls the HTTP servers of other nodes, and its connection pool.
//!
//! A connection carries one request at a time, also with HTTP/2. So a stream that stalls never uses up the window of
//! another client, and the other server's limit of streams does not matter.
//!
//! A request was *not sent* if no connection could be made, or if the connection was closed before the first byte was
//! written. In the second case, hyper returns the request. After any other failure, the outcome is *unknown*, and this
//! client does not repeat the request.
//!
//! A pooled connection may have died unnoticed. So the pool follows this node's *link* to the same peer: its separate
//! connection for Raft and gossip, whose failures are noticed quickly.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use std::{fmt, io};

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use http::{Request, Response, Version};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use super::http2;
use super::sealed::{EncryptedStream, confirm_server_id};
use crate::base::spawn::boxed;
use crate::driver::{Carrier, ForwardedStream};
use crate::os::descriptors;
use crate::transport::{NoSigpipeStream, Stream};
use crate::{Cluster, NodeId};

/// How this node reaches the HTTP server of another node.
#[derive(Clone)]
pub(super) enum Route {
    /// To `HOST:PORT`, unencrypted.
    Plain(String),
    /// Encrypted (*sealed*) with the cluster key, through the cluster port (the port of Raft and gossip) of the node
    /// `to`.
    Sealed { from: Cluster, to: NodeId, address: SocketAddr },
}

/// Clones share their idle connections.
#[derive(Clone, Default)]
pub(super) struct Client {
    pool: Arc<Pool>,
}

#[derive(Default)]
struct Pool {
    /// The connections to all addresses, the longest idle first.
    idle: Mutex<VecDeque<Connection>>,
    /// Notified when a connection returns to the pool.
    connection_returned: Notify,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    Http2,
    /// HTTP/2, with a fallback to HTTP/1.1 if the server does not support it.
    PreferHttp2,
}

/// Dropping this value closes the connection.
pub(super) struct Connection {
    sender: Sender,
    /// The [`Route`] as text. It is the key in the pool.
    authority: Box<str>,
    /// Whether the server has refused HTTP/2. This holds as long as the connection, because the server is the same.
    is_fallback: bool,
    /// How often the node's own link to that host had died and been replaced when this connection was opened.
    replacements: u64,
    idle_since: Option<Instant>,
    pool: Weak<Pool>,
}

enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::Sender),
}

pub(super) enum SendError {
    /// The server certainly did not get the request, so a retry is safe.
    NotSent { reason: String },
    /// The server may have handled the request.
    Unknown { reason: String },
}

impl Client {
    /// Returns an idle connection or a new one. The error is a sentence with the reason.
    ///
    /// `replacements` counts how often the node's own link to that host has died. Pooled connections from before the
    /// last failure are probably dead too, so they are not used.
    pub async fn connection(&self, route: &Route, protocol: Protocol, replacements: u64) -> Result<Connection, String> {
        let authority = &*route.to_string();
        if let Some(idle) = self.take_idle(authority, protocol, replacements) {
            return Ok(idle);
        }
        let is_sealed = matches!(route, Route::Sealed { .. });
        let mut new = Box::pin(self.clone().open(route.clone(), protocol, replacements));
        // Only a few encrypted connections can be opened at a time. In a burst, an earlier request often returns its
        // connection to the pool first, so take the connection that is ready first.
        loop {
            tokio::select! {
                biased;
                new = &mut new => return new,
                _ = timeout(POOL_POLL_INTERVAL, self.pool.connection_returned.notified()), if is_sealed => {}
            }
            if let Some(idle) = self.take_idle(authority, protocol, replacements) {
                // Finish opening the new connection for later requests, so that the pool still grows with the load.
                tokio::spawn(boxed(async move {
                    if let Ok(Ok(new)) = timeout(CONNECT_TIMEOUT, new).await {
                        new.return_to_pool();
                    }
                }));
                return Ok(idle);
            }
        }
    }

    async fn open(self, route: Route, protocol: Protocol, replacements: u64) -> Result<Connection, String> {
        let authority = &*route.to_string();
        let http2 = match protocol {
            Protocol::Http1 => None,
            Protocol::Http2 | Protocol::PreferHttp2 => http2::handshake(route.connect().await?).await,
        };
        let sender = match (http2, protocol) {
            (Some(sender), _) => Sender::Http2(sender),
            (None, Protocol::Http2) => return Err(format!("{authority} does not answer in HTTP/2, which gRPC needs")),
            (None, _) => {
                let handshake = http1::handshake(TokioIo::new(route.connect().await?)).await;
                let (sender, connection) = handshake.map_err(|error| describe_error(authority, error))?;
                // The task that waits for the answer also gets the error.
                tokio::spawn(boxed(async move { drop(connection.with_upgrades().await) }));
                Sender::Http1(sender)
            }
        };
        let is_fallback = protocol == Protocol::PreferHttp2 && matches!(sender, Sender::Http1(_));
        let pool = Arc::downgrade(&self.pool);
        Ok(Connection { sender, authority: authority.into(), is_fallback, replacements, idle_since: None, pool })
    }

    fn take_idle(&self, authority: &str, protocol: Protocol, replacements: u64) -> Option<Connection> {
        let mut pool = lock_and_prune(&self.pool);
        // Take the most recently used connection, so that the surplus ones stay idle and expire.
        let position = pool.iter().rposition(|idle| {
            *idle.authority == *authority && idle.replacements == replacements && idle.is_ready_for(protocol)
        })?;
        pool.remove(position)
    }
}

impl Connection {
    /// Sends `request` and returns the head of the answer. The caller gives the connection back after the body.
    pub async fn send(&mut self, request: Request<Body>) -> Result<Response<Incoming>, SendError> {
        let sent = match &mut self.sender {
            Sender::Http1(sender) => sender.try_send_request(request).await,
            Sender::Http2(sender) => sender.requests.try_send_request(request).await,
        };
        sent.map_err(|mut error| {
            let is_returned = error.take_message().is_some();
            let reason = describe_error(&self.authority, error.into_error());
            if is_returned { SendError::NotSent { reason } } else { SendError::Unknown { reason } }
        })
    }

    pub fn version(&self) -> Version {
        match self.sender {
            Sender::Http1(_) => Version::HTTP_11,
            Sender::Http2(_) => Version::HTTP_2,
        }
    }

    /// Whether the connection comes from the pool, so that the server may have closed it meanwhile.
    pub fn was_idle(&self) -> bool {
        self.idle_since.is_some()
    }

    /// Returns the connection to the pool, after the whole response has arrived.
    pub fn return_to_pool(mut self) {
        let Some(pool) = self.pool.upgrade() else { return };
        if self.is_closed() {
            return;
        }
        let mut idle = lock_and_prune(&pool);
        if idle.len() >= IDLE_MAX {
            idle.pop_front();
        }
        self.idle_since = Some(Instant::now());
        idle.push_back(self);
        pool.connection_returned.notify_one();
    }

    /// Whether the connection can take a request of this protocol now. Waiting for a busy one could take longer than
    /// opening a new one.
    fn is_ready_for(&self, protocol: Protocol) -> bool {
        match (&self.sender, protocol) {
            (Sender::Http1(sender), Protocol::Http1) => sender.is_ready(),
            (Sender::Http1(sender), Protocol::PreferHttp2) => sender.is_ready() && self.is_fallback,
            (Sender::Http2(sender), Protocol::Http2 | Protocol::PreferHttp2) => sender.requests.is_ready(),
            (Sender::Http1(_), Protocol::Http2) | (Sender::Http2(_), Protocol::Http1) => false,
        }
    }

    fn is_closed(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender) => sender.is_closed(),
            Sender::Http2(sender) => sender.requests.is_closed(),
        }
    }
}

/// Locks the pool, and closes the connections that have been idle for `IDLE_TIMEOUT`.
fn lock_and_prune(pool: &Pool) -> MutexGuard<'_, VecDeque<Connection>> {
    let mut pool = pool.idle.lock().unwrap_or_else(PoisonError::into_inner);
    while pool.front().and_then(|idle| idle.idle_since).is_some_and(|since| since.elapsed() >= IDLE_TIMEOUT) {
        pool.pop_front();
    }
    pool
}

impl Route {
    async fn connect(&self) -> Result<Box<dyn Stream>, String> {
        let connected = match self {
            Route::Plain(authority) => {
                timeout(CONNECT_TIMEOUT, async { prepare_stream(TcpStream::connect(authority).await?) }).await
            }
            Route::Sealed { from, to, address } => timeout(SEALED_TIMEOUT, connect_sealed(from, *to, *address)).await,
        };
        connected
            .map_err(|_| format!("{self} cannot be reached"))?
            .map_err(|error| describe_error(&self.to_string(), error))
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Route::Plain(authority) => f.write_str(authority),
            Route::Sealed { address, .. } => write!(f, "the server behind {address}"),
        }
    }
}

async fn connect_sealed(from: &Cluster, to: NodeId, address: SocketAddr) -> io::Result<Box<dyn Stream>> {
    // The event loop connects to the cluster port and does the key handshake.
    let ForwardedStream { carrier, session: session_keys, .. } =
        from.shared().forwarded_streams().dial(address).await?;
    // The node's transport is TCP, or another one such as QUIC, whose streams each come with a permit of its limit.
    let mut stream = match carrier {
        Carrier::Tcp(stream) => EncryptedStream::new(prepare_stream(TcpStream::from_std(stream)?)?, session_keys, None),
        Carrier::Other(stream, permit) => EncryptedStream::new(
            stream.into_inner().unwrap_or_else(PoisonError::into_inner),
            session_keys,
            Some(permit),
        ),
    };
    confirm_server_id(to, &mut stream).await?;
    Ok(Box::new(stream))
}

/// Sets the socket options. Refuses a connection whose file descriptor the node needs for its own work.
fn prepare_stream(stream: TcpStream) -> io::Result<Box<dyn Stream>> {
    // The node reserves the highest descriptor numbers. A forwarded request may use only the lower half of them.
    if !descriptors::nodes_may_keep(&stream) {
        return Err(io::Error::other("no file descriptor is left for a connection"));
    }
    set_socket_options(&stream, KEEPALIVE_TIME);
    Ok(Box::new(NoSigpipeStream::new(stream)))
}

/// Sets `TCP_NODELAY`, and starts TCP keepalive probes after the connection was idle for `silence`.
pub(super) fn set_socket_options(stream: &TcpStream, silence: Duration) {
    // Without these options, requests are slower and a dead host is noticed later, but everything works.
    let _ = stream.set_nodelay(true);
    let probes = TcpKeepalive::new().with_time(silence).with_interval(KEEPALIVE_INTERVAL);
    let _ = SockRef::from(stream).set_tcp_keepalive(&probes.with_retries(KEEPALIVE_RETRIES));
}

/// Sends a request once, on a connection of its own, and reads the whole answer.
pub(super) async fn request_once(
    route: &Route,
    request: Request<Body>,
    within: Duration,
) -> Result<Response<Bytes>, SendError> {
    let deadline = Instant::now() + within;
    let authority = &route.to_string();
    let late = || format!("{authority} has not answered in time");
    // The pool is new and empty, so the count of link replacements does not matter, and is 0.
    let connected = timeout_at(deadline, Client::default().connection(route, Protocol::Http1, 0)).await;
    let mut connection = connected.unwrap_or_else(|_| Err(late())).map_err(|reason| SendError::NotSent { reason })?;
    let answer = async {
        let (head, body) = connection.send(request).await?.into_parts();
        let body = to_bytes(Body::new(body), ANSWER_BYTES_MAX).await;
        let body = body.map_err(|error| SendError::Unknown { reason: describe_error(authority, error) })?;
        Ok(Response::from_parts(head, body))
    };
    timeout_at(deadline, answer).await.unwrap_or_else(|_| Err(SendError::Unknown { reason: late() }))
}

fn describe_error(authority: &str, error: impl std::error::Error) -> String {
    match error.source() {
        Some(source) => format!("{authority}: {error}: {source}"),
        None => format!("{authority}: {error}"),
    }
}

/// The largest response that `request_once` reads. `GET /cluster` returns less, even in a large cluster.
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// A live node accepts within a millisecond. A dead one is about to be replaced.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// This includes the wait for other handshakes, and for a busy application. The caller gives up earlier if the target
/// fails its health probe.
const SEALED_TIMEOUT: Duration = Duration::from_secs(30);
/// A waiting request also polls the pool, because `connection_returned` may have woken a request for another node
/// instead.
const POOL_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A busy node forwards about this many requests at the same time.
const IDLE_MAX: usize = 256;
/// Shorter than the idle timeout of servers, because a request that meets a closing connection has an unknown outcome.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// If the other host disappears during an answer, this node notices it after 10 + 3 * 5 s.
const KEEPALIVE_TIME: Duration = Duration::from_secs(10);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_RETRIES: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::no_sigpipe::tests::{assert_no_sigpipe, connected_pair};

    #[tokio::test]
    async fn a_forwarded_request_raises_no_sigpipe() {
        if slimcluster_harness::ran_in_own_process() {
            return;
        }
        let (stream, _peer) = connected_pair().await;
        assert_no_sigpipe(prepare_stream(stream).unwrap()).await;
    }
}
