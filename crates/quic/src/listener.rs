//! Dials and accepts. Each stream is a QUIC connection of its own, so it stalls and ends without affecting others.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use quinn::{Connecting, VarInt};
use slimcluster::discovery::BoxFuture;
use slimcluster::transport::{Stream, StreamListener};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::socket::{Port, canonical};
use crate::stream::QuicStream;

type Accepted = (Box<dyn Stream>, SocketAddr);

pub(crate) struct Listener {
    endpoint: quinn::Endpoint,
    accepted: Mutex<mpsc::Receiver<Accepted>>,
    /// Keeps the socket open, even if the node drops its side for datagrams.
    _port: Arc<Port>,
}

impl Listener {
    pub fn new(endpoint: quinn::Endpoint, port: Arc<Port>, connections_max: usize) -> Self {
        let (queue, accepted) = mpsc::channel(BACKLOG);
        tokio::spawn(listen(endpoint.clone(), queue, connections_max));
        Listener { endpoint, accepted: Mutex::new(accepted), _port: port }
    }
}

impl StreamListener for Listener {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<Accepted>> {
        let mut accepted = self.accepted.lock().unwrap_or_else(PoisonError::into_inner);
        accepted.poll_recv(cx).map(|stream| stream.ok_or(io::ErrorKind::NotConnected.into()))
    }

    fn connect(&self, to: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let endpoint = self.endpoint.clone();
        Box::pin(async move {
            // TLS requires the name of a server. The peer ignores it.
            let connecting = endpoint.connect(to, "slimcluster").map_err(io::Error::other)?;
            Ok(Box::new(QuicStream::open(connecting).await?) as Box<dyn Stream>)
        })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        // This ends `listen` and the tasks of all connections.
        self.endpoint.close(VarInt::from_u32(0), b"");
    }
}

async fn listen(endpoint: quinn::Endpoint, queue: mpsc::Sender<Accepted>, connections_max: usize) {
    while let Some(incoming) = endpoint.accept().await {
        if !incoming.remote_address_validated() {
            // The dialler must first return a token (RFC 9000, section 8.1.2). So a forged source address costs no
            // memory, and gets fewer bytes than were sent.
            let _ = incoming.retry();
        } else if endpoint.open_connections() >= connections_max {
            incoming.refuse();
        } else if let Ok(connecting) = incoming.accept() {
            tokio::spawn(finish_handshake(connecting, queue.clone()));
        }
    }
}

/// A failure or a full queue closes the connection, and the other node tries again.
async fn finish_handshake(connecting: Connecting, queue: mpsc::Sender<Accepted>) {
    let from = canonical(connecting.remote_address());
    if let Ok(Ok(stream)) = timeout(HANDSHAKE_TIMEOUT, QuicStream::accept(connecting)).await {
        let _ = queue.try_send((Box::new(stream), from));
    }
}

/// The limit for streams that wait to be accepted. It is high, because a whole large cluster may restart at once.
const BACKLOG: usize = 1024;
/// A node cancels its dial after 3 s, so only a stranger takes longer.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
