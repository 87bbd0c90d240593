//! HTTP/1.1 connections to other nodes. Those to the leader are kept for the next request.
//!
//! A request was *not sent* if no connection could be made, or if the connection was closed before the first byte was
//! written. In the second case, hyper returns the request. After any other failure, the outcome is *unknown*, and this
//! client does not repeat the request.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use super::body::Patience;
use crate::descriptors;
use crate::spawn::boxed;

/// Keeps connections to one address only, because there is one leader.
#[derive(Default)]
pub(super) struct Client {
    pool: Arc<Mutex<Pool>>,
}

/// Idle connections to one authority (`HOST:PORT`), the longest idle first.
#[derive(Default)]
struct Pool {
    authority: Arc<str>,
    idle: Vec<Idle>,
}

struct Idle {
    sender: SendRequest<Body>,
    since: Instant,
}

pub(super) struct Connection {
    sender: SendRequest<Body>,
    authority: Arc<str>,
    pool: Arc<Mutex<Pool>>,
}

pub(super) enum SendError {
    NotSent { request: Box<Request<Body>>, reason: String },
    Unknown { reason: String },
}

impl Client {
    /// Sends `request` and returns the head of the answer. The caller gives the connection back after the body.
    pub async fn send(
        &self,
        authority: &str,
        mut request: Request<Body>,
        patience: &Patience,
    ) -> Result<(Response<Incoming>, Connection), SendError> {
        // The loop ends, because each attempt uses up an idle connection, and a new connection is the last attempt.
        loop {
            let (mut connection, reused) = match self.take_idle(authority) {
                Some(connection) => (connection, true),
                None => match self.connect(authority).await {
                    Ok(connection) => (connection, false),
                    Err(reason) => return Err(SendError::NotSent { request: Box::new(request), reason }),
                },
            };
            let answer = connection.sender.try_send_request(request);
            let mut error = tokio::select! {
                biased;
                answer = answer => match answer {
                    Ok(response) => return Ok((response, connection)),
                    Err(error) => error,
                },
                () = patience.ends() => {
                    let reason = format!("{authority} has not answered in time");
                    return Err(SendError::Unknown { reason });
                }
            };
            request = match error.take_message() {
                Some(request) if reused => request,
                Some(request) => {
                    let reason = describe(authority, error.into_error());
                    return Err(SendError::NotSent { request: Box::new(request), reason });
                }
                None => return Err(SendError::Unknown { reason: describe(authority, error.into_error()) }),
            };
        }
    }

    fn take_idle(&self, authority: &str) -> Option<Connection> {
        let mut pool = self.pool.lock().unwrap_or_else(PoisonError::into_inner);
        if *pool.authority != *authority {
            return None;
        }
        pool.idle.retain(|idle| !idle.sender.is_closed());
        // Waiting for a connection that is not ready yet could take longer than opening a new one.
        let position =
            pool.idle.iter().rposition(|idle| idle.sender.is_ready() && idle.since.elapsed() < IDLE_TIMEOUT)?;
        let sender = pool.idle.remove(position).sender;
        Some(Connection { sender, authority: Arc::clone(&pool.authority), pool: Arc::clone(&self.pool) })
    }

    async fn connect(&self, authority: &str) -> Result<Connection, String> {
        let stream = match timeout(CONNECT_TIMEOUT, TcpStream::connect(authority)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(describe(authority, error)),
            Err(_) => return Err(format!("{authority} cannot be reached")),
        };
        if !descriptors::nodes_may_keep(&stream) {
            return Err(format!("no file descriptor is left for a connection to {authority}"));
        }
        // Without these options, requests are slower and a dead leader is noticed later, but everything works.
        let _ = stream.set_nodelay(true);
        let _ = SockRef::from(&stream).set_tcp_keepalive(
            &TcpKeepalive::new()
                .with_time(KEEPALIVE_TIME)
                .with_interval(KEEPALIVE_INTERVAL)
                .with_retries(KEEPALIVE_RETRIES),
        );
        let handshake = http1::handshake(TokioIo::new(stream)).await;
        let (sender, connection) = handshake.map_err(|error| describe(authority, error))?;
        tokio::spawn(boxed(async move {
            // The task that waits for the answer also gets the error.
            let _ = connection.await;
        }));
        Ok(Connection { sender, authority: authority.into(), pool: Arc::clone(&self.pool) })
    }
}

impl Connection {
    /// Keeps the connection for the next request, after the whole answer has arrived.
    pub fn give_back(self) {
        let mut pool = self.pool.lock().unwrap_or_else(PoisonError::into_inner);
        if pool.authority != self.authority {
            // The leader has changed. Late answers of the old leader may switch the pool back for a moment.
            pool.idle.clear();
            pool.authority = self.authority;
        }
        let stale = pool.idle.iter().take_while(|idle| idle.since.elapsed() >= IDLE_TIMEOUT).count();
        pool.idle.drain(..stale);
        if pool.idle.len() < IDLE_MAX && !self.sender.is_closed() {
            pool.idle.push(Idle { sender: self.sender, since: Instant::now() });
        }
    }
}

/// Sends a request once, on a connection of its own, and reads the whole answer.
pub(super) async fn ask(
    authority: &str,
    request: Request<Body>,
    within: Duration,
) -> Result<Response<Bytes>, SendError> {
    let deadline = Instant::now() + within;
    let late = || format!("{authority} has not answered in time");
    let connected = timeout_at(deadline, Client::default().connect(authority)).await;
    let mut connection = match connected.unwrap_or_else(|_| Err(late())) {
        Ok(connection) => connection,
        Err(reason) => return Err(SendError::NotSent { request: Box::new(request), reason }),
    };
    let answer = async {
        let answer = connection.sender.send_request(request).await.map_err(|error| describe(authority, error))?;
        let (head, body) = answer.into_parts();
        let body = to_bytes(Body::new(body), ANSWER_BYTES_MAX).await;
        Ok(Response::from_parts(head, body.map_err(|error| describe(authority, error))?))
    };
    timeout_at(deadline, answer).await.unwrap_or_else(|_| Err(late())).map_err(|reason| SendError::Unknown { reason })
}

fn describe(authority: &str, error: impl std::error::Error) -> String {
    match error.source() {
        Some(source) => format!("{authority}: {error}: {source}"),
        None => format!("{authority}: {error}"),
    }
}

/// A node of a large cluster tells less about itself.
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// A live leader accepts within a millisecond. A dead one is about to be replaced.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A busy follower delegates about this many requests at the same time.
const IDLE_MAX: usize = 256;
/// Shorter than the idle timeout of servers, because a request that meets a closing connection has an unknown outcome.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// If the leader's host disappears during an answer, this node notices it after 10 + 3 * 5 s.
const KEEPALIVE_TIME: Duration = Duration::from_secs(10);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_RETRIES: u32 = 3;
