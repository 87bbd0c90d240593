//! Multiplexes one UDP socket between QUIC and the node's own datagrams (SWIM), by the first bytes of each datagram.
//!
//! | First bytes | Meaning |
//! |---|---|
//! | `SLIM` | A datagram of a node, encrypted or not. It travels unchanged, so it stays within 1,232 bytes |
//! | 0 | Any other datagram follows, because a transport must carry all bytes |
//! | others | A QUIC packet |
//!
//! The first byte of a QUIC packet has the bit `0x40`, so it is never 0. It may be `S`, but then a connection id
//! follows, and [`ConnectionIds`] begin with 0. Only a stateless reset has random bytes there. One in a billion is
//! lost that way, and the next packet causes another one.

use std::borrow::Cow;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, ConnectionId, ConnectionIdGenerator, UdpPoller};
use quinn_proto::RandomConnectionIdGenerator;
use slimcluster::transport::DatagramSocket;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

/// The shared UDP socket.
pub(crate) struct Port {
    socket: UdpSocket,
    address: SocketAddr,
    /// Lets a host with several addresses answer from the dialled one. A dialler ignores all other answers.
    state: UdpSocketState,
}

impl Port {
    pub fn new(socket: UdpSocket) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Port { address: socket.local_addr()?, state: UdpSocketState::new((&socket).into())?, socket }))
    }

    /// Returns the node's side and QUIC's side of the socket.
    pub fn split(self: &Arc<Self>) -> (Datagrams, Packets) {
        let (datagrams, received) = mpsc::channel(UNREAD_MAX);
        let packets = Packets { port: Arc::downgrade(self), datagrams };
        (Datagrams { port: Arc::clone(self), received: Mutex::new(received) }, packets)
    }

    fn send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.state.try_send((&self.socket).into(), transmit)
    }
}

/// The node's side of the port.
pub(crate) struct Datagrams {
    port: Arc<Port>,
    received: Mutex<mpsc::Receiver<(Vec<u8>, SocketAddr)>>,
}

impl DatagramSocket for Datagrams {
    fn poll_receive(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<(usize, SocketAddr)>> {
        let mut received = self.received.lock().unwrap_or_else(PoisonError::into_inner);
        let (bytes, from) = ready!(received.poll_recv(cx)).ok_or(io::ErrorKind::NotConnected)?;
        let length = bytes.len().min(buffer.len());
        buffer[..length].copy_from_slice(&bytes[..length]);
        Poll::Ready(Ok((length, from)))
    }

    fn try_send(&self, bytes: &[u8], mut to: SocketAddr) -> io::Result<()> {
        // An IPv6 socket reaches an IPv4 peer only through the mapped address `::ffff:a.b.c.d`.
        if let (SocketAddr::V4(v4), SocketAddr::V6(_)) = (to, self.port.address) {
            to.set_ip(v4.ip().to_ipv6_mapped().into());
        }
        let contents = &encode(bytes);
        self.port.send(&Transmit { destination: to, contents, ecn: None, segment_size: None, src_ip: None })
    }
}

/// Puts a 0 before a datagram of the node, unless its first bytes already tell it from a QUIC packet.
fn encode(datagram: &[u8]) -> Cow<'_, [u8]> {
    if datagram.starts_with(MAGIC) { datagram.into() } else { [&[NOT_QUIC], datagram].concat().into() }
}

/// Returns `None` for a QUIC packet.
fn decode(bytes: &[u8]) -> Option<&[u8]> {
    if bytes.starts_with(MAGIC) { Some(bytes) } else { bytes.strip_prefix(&[NOT_QUIC]) }
}

/// A dual-stack socket shows the IPv4 address `a.b.c.d` as `::ffff:a.b.c.d`. The node uses the short form.
pub(crate) fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// QUIC's side of the port. A task of quinn reads the socket for both sides.
#[derive(Debug)]
pub(crate) struct Packets {
    /// The port must be free when the node drops its endpoint, but the tasks of quinn end later.
    port: Weak<Port>,
    datagrams: mpsc::Sender<(Vec<u8>, SocketAddr)>,
}

impl Packets {
    /// Passes datagrams to the node, and marks them so that quinn ignores them.
    fn take_datagrams(&self, buffer: &mut [u8], meta: &RecvMeta) {
        // The kernel may put several datagrams of one sender into one buffer.
        for bytes in buffer[..meta.len].chunks_mut(meta.stride.max(1)) {
            if let Some(datagram) = decode(bytes) {
                let datagram = datagram[..datagram.len().min(RECEIVED_BYTES_MAX.into())].to_vec();
                // A full queue loses the datagram, like a full socket.
                let _ = self.datagrams.try_send((datagram, canonical(meta.addr)));
                // Quinn reads the same buffer next, and discards a packet that begins with 0.
                bytes[0] = NOT_QUIC;
            }
        }
    }
}

// An error would end the task of quinn that gets it. So errors count as lost packets, which QUIC sends again.
impl AsyncUdpSocket for Packets {
    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        // Once the node has closed the port, nothing will arrive any more.
        let Some(port) = self.port.upgrade() else { return Poll::Pending };
        loop {
            ready!(port.socket.poll_recv_ready(cx))?;
            let receive = || port.state.recv((&port.socket).into(), buffers, metas);
            if let Ok(count) = port.socket.try_io(Interest::READABLE, receive) {
                for (buffer, meta) in buffers.iter_mut().zip(&metas[..count]) {
                    self.take_datagrams(buffer, meta);
                }
                return Poll::Ready(Ok(count));
            }
        }
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if let Some(port) = self.port.upgrade() {
            let _ = port.send(transmit);
        }
        Ok(())
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.port.upgrade().ok_or(io::ErrorKind::NotConnected)?.address)
    }

    fn max_transmit_segments(&self) -> usize {
        // The kernel may send (GSO) and receive (GRO) several packets in one system call.
        self.port.upgrade().map_or(1, |port| port.state.max_gso_segments())
    }

    fn max_receive_segments(&self) -> usize {
        self.port.upgrade().map_or(1, |port| port.state.gro_segments())
    }
}

/// Quinn never has to wait for the socket, because `try_send` drops a packet that does not fit.
#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Makes connection ids of a zero and eight random bytes.
pub(crate) struct ConnectionIds;

impl ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut id = RandomConnectionIdGenerator::new(self.cid_len()).generate_cid();
        // So no QUIC packet begins with `SLIM`, even if its first byte is `S`.
        id[0] = 0;
        id
    }

    fn cid_len(&self) -> usize {
        9
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

const MAGIC: &[u8] = b"SLIM";
const NOT_QUIC: u8 = 0;
/// Longer datagrams are cut. A node accepts at most 1,500 bytes, so it still recognises them as too long.
pub(crate) const RECEIVED_BYTES_MAX: u16 = 2048;
/// The queue for the node holds the burst that joining members cause, in at most 2 MiB.
const UNREAD_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datagrams_and_packets_are_told_apart() {
        for first in 0..=u8::MAX {
            let packet = [&[first | 0x40], &ConnectionIds.generate_cid()[..]].concat();
            assert_eq!(decode(&packet), None);
            for datagram in [&[][..], &[first], &[first, b'L', b'I', b'M'], &packet] {
                assert_eq!(decode(&encode(datagram)), Some(datagram));
            }
        }
    }
}
