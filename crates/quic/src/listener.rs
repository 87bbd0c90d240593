//! Opens and accepts the streams between nodes.
//!
//! Each stream is a QUIC connection of its own, so it stalls and ends without affecting others.
//!
//! A *dialler* is the node that opens a connection. `Port` is the one UDP socket that QUIC shares with the datagrams of
//! SWIM.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use quinn::{Connecting, VarInt};
use slimcluster::discovery::BoxFuture;
use slimcluster::transport::{Stream, StreamListener};
use tokio::net::UdpSocket;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{sleep, timeout};

use crate::socket::{Port, canonical};
use crate::stream::QuicStream;

/// A stream after its QUIC handshake, and the address of its dialler.
type Accepted = (Box<dyn Stream>, SocketAddr);

pub(crate) struct Listener {
    endpoint: quinn::Endpoint,
    /// The task `listen` fills this queue.
    accepted: Mutex<mpsc::Receiver<Accepted>>,
    /// Keeps the UDP socket open, even if the node drops its `Datagrams`.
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
            let own = endpoint.local_addr()?.ip();
            // TLS requires the name of a server. The peer ignores it.
            let connecting = endpoint.connect(to, "slimcluster").map_err(io::Error::other)?;
            tokio::select! {
                biased;
                stream = QuicStream::open(connecting) => Ok(Box::new(stream?) as Box<dyn Stream>),
                Ok(()) = until_port_is_closed(own, to) => Err(io::ErrorKind::ConnectionRefused.into()),
            }
        })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        // This ends `listen` and the tasks of all connections.
        self.endpoint.close(VarInt::from_u32(0), b"");
    }
}

/// Ends once the host of `to` says that no process has that port. QUIC cannot tell this from silence, because the
/// system reports it only to a connected socket.
async fn until_port_is_closed(own: IpAddr, to: SocketAddr) -> io::Result<()> {
    // Most handshakes end before this, and need no socket.
    sleep(PROBE_AFTER).await;
    let to = canonical(to);
    let any = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((if own.is_unspecified() { any } else { own }, 0)).await?;
    socket.connect(to).await?;
    // Windows reports a closed port as a reset.
    let is_closed = |kind| matches!(kind, io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset);
    loop {
        let probe = async {
            socket.send(&PROBE).await?;
            socket.recv(&mut [0]).await
        };
        match timeout(PROBE_EVERY, probe).await {
            Ok(Err(error)) if is_closed(error.kind()) => return Ok(()),
            Ok(_) => sleep(PROBE_EVERY).await,
            Err(_) => {}
        }
    }
}

/// Accepts connections until the endpoint closes, and runs each handshake in a task of its own.
async fn listen(endpoint: quinn::Endpoint, queue: mpsc::Sender<Accepted>, connections_max: usize) {
    let mut handshakes = Handshakes::default();
    while let Some(incoming) = endpoint.accept().await {
        if !incoming.remote_address_validated() {
            // The dialler must first return a token (RFC 9000, section 8.1.2). So a forged source address costs no
            // memory, and gets fewer bytes than were sent.
            let _ = incoming.retry();
        } else if endpoint.open_connections() < connections_max
            && let Some(permit) = handshakes.begin(incoming.remote_address().ip())
        {
            if let Ok(connecting) = incoming.accept() {
                tokio::spawn(finish_handshake(connecting, queue.clone(), permit));
            }
        } else {
            incoming.refuse();
        }
    }
}

/// Limits the concurrent QUIC handshakes of each remote host. The node limits the streams of each host, too, but never
/// sees an unfinished handshake.
#[derive(Default)]
struct Handshakes(HashMap<IpAddr, Arc<Semaphore>>);

impl Handshakes {
    /// Returns a permit for one handshake, or `None` if the host is at its limit.
    fn begin(&mut self, host: IpAddr) -> Option<OwnedSemaphorePermit> {
        // Forget the hosts without a running handshake, so that the map stays small.
        self.0.retain(|_, left| left.available_permits() < HANDSHAKES_PER_HOST_MAX);
        let left = self.0.entry(host).or_insert_with(|| Arc::new(Semaphore::new(HANDSHAKES_PER_HOST_MAX)));
        Arc::clone(left).try_acquire_owned().ok()
    }
}

/// A failure or a full queue closes the connection, and the other node tries again.
async fn finish_handshake(connecting: Connecting, queue: mpsc::Sender<Accepted>, _permit: OwnedSemaphorePermit) {
    // On a dual-stack socket, turn `::ffff:a.b.c.d` back into the IPv4 address.
    let from = canonical(connecting.remote_address());
    if let Ok(Ok(stream)) = timeout(HANDSHAKE_TIMEOUT, QuicStream::accept(connecting)).await {
        let _ = queue.try_send((Box::new(stream), from));
    }
}

/// Too short for a QUIC packet, so a node ignores it.
const PROBE: [u8; 1] = [0x40];
const PROBE_AFTER: Duration = Duration::from_millis(100);
/// A host limits its ICMP messages, so one probe may get no answer.
const PROBE_EVERY: Duration = Duration::from_millis(500);
/// The limit for streams that wait to be accepted. It is high, because a whole large cluster may restart at once.
const BACKLOG: usize = 1024;
/// The limit is high, because many members may share one IP address.
const HANDSHAKES_PER_HOST_MAX: usize = 256;
/// A node cancels its dial after 3 s, so a longer handshake does not come from a node.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_host_cannot_take_the_handshakes_of_another() {
        let (mut handshakes, stranger) = (Handshakes::default(), [10, 0, 0, 1].into());
        let held: Vec<_> = (0..1_000).filter_map(|_| handshakes.begin(stranger)).collect();
        assert!(held.len() == HANDSHAKES_PER_HOST_MAX && handshakes.begin([10, 0, 0, 2].into()).is_some());
        drop(held);
        assert!(handshakes.begin(stranger).is_some());
    }
}
