//! `IpTransport`, the default transport: UDP for datagrams and TCP for streams, on the same port number.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};

use super::address_wait::{AddressWait, Missing, is_absent};
use super::multicast::{self, Group};
use super::{
    BindOptions, DatagramSocket, Endpoint, MulticastSocket, NoSigpipeStream, Stream, StreamListener, Transport,
};
use crate::discovery::BoxFuture;
use crate::error::StartError;
use crate::log;
use crate::os::{descriptors, sockets};

/// UDP and TCP on one port number, over IPv4 or IPv6. SWIM uses the datagrams, Raft uses the streams.
///
/// If a firewall blocks the port, the nodes log what to open:
///
/// * **A node cannot reach its seeds.** After 10 s without finding another node, the node logs its seeds. If a seed
///   accepts TCP connections, the message also names the UDP port to open.
/// * **A firewall blocks TCP, but not UDP.** If a live member accepts no connection for about 30 s, the connecting node
///   logs the TCP port to open.
/// * **A firewall blocks UDP, but not TCP.** The affected node is declared dead until UDP works again. After about
///   20 s, that node and the leader log the port to open. Raft is unaffected, so the node still votes, serves requests
///   and passes its readiness probe. However, `Cluster::members_with` omits the node, and messages are not sent to it.
#[derive(Clone, Debug)]
pub struct IpTransport {
    host: String,
    port: u16,
    /// The multicast group for discovery.
    group: Option<Group>,
}

/// The UDP half of an [`IpTransport`], from [`IpTransport::bind_udp_only`].
#[non_exhaustive]
pub struct UdpEndpoint {
    /// The bound address.
    pub address: SocketAddr,
    /// The socket. If it is bound to `::`, it shows the IPv4 address `a.b.c.d` as `::ffff:a.b.c.d`.
    pub socket: UdpSocket,
    /// The multicast group, if one was configured.
    pub multicast: Option<Box<dyn MulticastSocket>>,
}

impl IpTransport {
    /// Listens on this port of `127.0.0.1`, or of the host given to [`IpTransport::bind`]. Port 0 selects a free port.
    pub fn port(port: u16) -> Self {
        IpTransport { host: "127.0.0.1".to_owned(), port, group: None }
    }

    /// Listens on `host`: a name, an IPv4 address, or an IPv6 address with or without brackets. `::` listens on every
    /// address of the host, and `0.0.0.0` on those of IPv4.
    ///
    /// Every address except loopback needs a key (see [`ClusterBuilder::key`](crate::ClusterBuilder::key)). The start
    /// of a node waits up to 30 s for an address or a name that does not exist yet.
    #[must_use]
    pub fn bind(mut self, host: impl Into<String>) -> Self {
        self.host = host.into();
        self
    }

    /// Finds other nodes through this multicast group on port 60000. All nodes of a host share that port.
    #[must_use]
    pub fn multicast(self, group: impl Into<IpAddr>) -> Self {
        self.multicast_on(group, multicast::PORT_DEFAULT)
    }

    /// Like [`IpTransport::multicast`], but on another port.
    #[must_use]
    pub fn multicast_on(mut self, group: impl Into<IpAddr>, port: u16) -> Self {
        self.group = Some(Group { address: group.into(), port });
        self
    }

    /// Binds UDP and joins the multicast group, but opens no TCP socket. For transports with streams of their own.
    ///
    /// # Errors
    /// The address cannot be bound, or `options` do not allow it.
    pub async fn bind_udp_only(&self, options: BindOptions) -> Result<UdpEndpoint, StartError> {
        let wanted = self.awaited_address(options).await?;
        let socket = bind_udp(wanted).map_err(|error| cannot_bind(wanted, &error))?;
        // All streams will share this buffer with the datagrams. The kernel limits it to `net.core.wmem_max`.
        let _ = SockRef::from(&socket).set_send_buffer_size(UDP_BUFFER_BYTES);
        let address = socket.local_addr().map_err(|error| cannot_bind(wanted, &error))?;
        let multicast = self.join(address, options).await?;
        Ok(UdpEndpoint { address, socket, multicast })
    }

    /// Joins the multicast group, if there is one. A wrong IP version is an error only if the node has no other way to
    /// find its peers.
    async fn join(
        &self,
        bound: SocketAddr,
        options: BindOptions,
    ) -> Result<Option<Box<dyn MulticastSocket>>, StartError> {
        let Some(group) = self.group else { return Ok(None) };
        if let Err(error) = group.check_family(bound.ip()) {
            if options.depends_on_multicast {
                return Err(error);
            }
            log!(WARN, "no node is found by multicast: {error}");
        }
        multicast::join(group, bound.ip(), AddressWait::new(options.address_wait_max)).await.map(Some)
    }

    /// The address to bind. Waits while the host lacks it. Each attempt resolves the name again, because it may still
    /// have the address of an earlier host.
    async fn awaited_address(&self, options: BindOptions) -> Result<SocketAddr, StartError> {
        let mut wait = AddressWait::new(options.address_wait_max);
        loop {
            let found = self.resolve().await;
            // `allowed` refuses a wrong address at once, without a wait. `is_absent` is true while the host lacks it.
            let missing = match found {
                Ok(wanted) if is_absent(self.allowed(wanted, options)?) => Missing::Address(wanted),
                Ok(wanted) => return Ok(wanted),
                Err(_) => Missing::Name(&self.host),
            };
            if !wait.waits_for(missing).await {
                // The time is up. An absent address is still returned, so that binding it fails with the usual error.
                return found;
            }
        }
    }

    /// Refuses a multicast address, and one that other hosts can reach unless the options allow that.
    fn allowed(&self, wanted: SocketAddr, options: BindOptions) -> Result<SocketAddr, StartError> {
        if wanted.ip().is_multicast() {
            return Err(StartError::address(
                &self.host,
                "this is a multicast group, not an address of this host; bind one of its own, and name the group with .multicast(..)",
            ));
        }
        if !wanted.ip().is_loopback() && !options.allow_other_hosts {
            return Err(StartError::Insecure { address: wanted });
        }
        Ok(wanted)
    }

    /// The address to bind: the first one that the host name resolves to.
    async fn resolve(&self) -> Result<SocketAddr, StartError> {
        let host = self.host.trim_start_matches('[').trim_end_matches(']');
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(bindable(SocketAddr::new(ip, self.port)));
        }
        let mut found = tokio::net::lookup_host((host, self.port)).await.map_err(|error| {
            StartError::address(
                &self.host,
                format!("the name does not resolve ({error}); bind an address of this host"),
            )
        })?;
        found
            .next()
            .ok_or_else(|| StartError::address(&self.host, "the name has no address; bind an address of this host"))
    }
}

impl Transport for IpTransport {
    fn validate(&self) -> Result<(), StartError> {
        if self.host.is_empty() || self.host.len() > 255 || self.host.contains(char::is_whitespace) {
            return Err(StartError::option(
                "bind",
                &self.host,
                "give a name or an address of this host, such as 127.0.0.1",
            ));
        }
        self.group.as_ref().map_or(Ok(()), Group::validate)
    }

    fn bind(&self, options: BindOptions) -> BoxFuture<'_, Result<Endpoint, StartError>> {
        Box::pin(async move {
            let wanted = self.awaited_address(options).await?;
            let (listener, udp) = bind_pair(wanted)?;
            let address = listener.local_addr().map_err(|error| cannot_bind(wanted, &error))?;
            let group = self.join(address, options).await?;
            Ok(Endpoint {
                address,
                datagrams: Box::new(Datagrams { socket: udp, v6: address.is_ipv6() }),
                streams: Arc::new(Streams(listener)),
                multicast: group,
            })
        })
    }
}

/// Replaces the wildcard `::` by `0.0.0.0` if the kernel has no IPv6.
pub fn bindable(address: SocketAddr) -> SocketAddr {
    let is_without_ipv6 = || Socket::new(Domain::IPV6, Type::DGRAM, None).is_err();
    if address.ip().is_unspecified() && is_without_ipv6() {
        (Ipv4Addr::UNSPECIFIED, address.port()).into()
    } else {
        address
    }
}

/// Binds TCP and UDP to the same port. Port 0 selects a free TCP port. If UDP already uses that port, tries another.
fn bind_pair(wanted: SocketAddr) -> Result<(TcpListener, UdpSocket), StartError> {
    let mut tries = if wanted.port() == 0 { FREE_PORT_TRIES } else { 1 };
    loop {
        tries -= 1;
        let listener = bind_tcp(wanted).map_err(|error| cannot_bind(wanted, &error))?;
        let address = listener.local_addr().map_err(|error| cannot_bind(wanted, &error))?;
        match bind_udp(address) {
            Ok(udp) => return Ok((listener, udp)),
            Err(error) if tries == 0 => return Err(cannot_bind(address, &error)),
            Err(_) => {}
        }
    }
}

fn cannot_bind(address: SocketAddr, error: &io::Error) -> StartError {
    let remedy = match error.kind() {
        io::ErrorKind::AddrInUse => "the port is in use; stop what uses it or choose another port",
        io::ErrorKind::AddrNotAvailable => "this host has no such address; bind one that it has, or 0.0.0.0 for all",
        io::ErrorKind::PermissionDenied => sockets::FORBIDDEN_PORT_REMEDY,
        _ => descriptors::remedy(error).unwrap_or("choose another address or port"),
    };
    StartError::address(address, format!("{remedy} ({error})"))
}

fn bind_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_nonblocking(true)?;
    sockets::allow_restart(&socket)?;
    set_dual_stack(&socket, address)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

fn bind_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    set_dual_stack(&socket, address)?;
    // The kernel silently limits the size to `net.core.rmem_max`. A joining member causes bursts that need 128 KiB.
    let _ = socket.set_recv_buffer_size(UDP_BUFFER_BYTES);
    let granted = socket.recv_buffer_size()?;
    if granted < UDP_BUFFER_BYTES_LOW {
        log!(WARN, "the UDP receive buffer is only {granted} bytes: bursts will be lost; raise net.core.rmem_max");
    }
    socket.bind(&address.into())?;
    UdpSocket::from_std(socket.into())
}

/// The IPv6 wildcard address `::` also accepts IPv4. Any other IPv6 address accepts only IPv6.
fn set_dual_stack(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    if address.is_ipv6() { socket.set_only_v6(!address.ip().is_unspecified()) } else { Ok(()) }
}

/// A dual-stack socket shows the IPv4 address `a.b.c.d` as `::ffff:a.b.c.d`. All other code uses the short form.
fn canonical(address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V6(v6) if v6.ip().to_ipv4_mapped().is_some() => SocketAddr::new(v6.ip().to_canonical(), v6.port()),
        other => other,
    }
}

struct Datagrams {
    socket: UdpSocket,
    /// Whether the socket is IPv6. It then reaches IPv4 peers through mapped addresses.
    v6: bool,
}

impl DatagramSocket for Datagrams {
    fn poll_receive(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<(usize, SocketAddr)>> {
        receive(&self.socket, cx, buffer)
    }

    fn try_send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        let to = match to {
            SocketAddr::V4(v4) if self.v6 => SocketAddr::new(v4.ip().to_ipv6_mapped().into(), v4.port()),
            other => other,
        };
        send(&self.socket, bytes, to)
    }
}

/// Sends immediately or not at all. Bypasses tokio, which learns too late that a new socket is writable.
fn send(socket: &UdpSocket, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
    SockRef::from(socket).send_to(bytes, &to.into()).map(drop)
}

pub(super) fn receive(
    socket: &UdpSocket,
    cx: &mut Context<'_>,
    buffer: &mut [u8],
) -> Poll<io::Result<(usize, SocketAddr)>> {
    sockets::poll_receive(socket, cx, buffer).map_ok(|(length, from)| (length, canonical(from)))
}

struct Streams(TcpListener);

impl StreamListener for Streams {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Box<dyn Stream>, SocketAddr)>> {
        loop {
            let (stream, from) = ready!(self.0.poll_accept(cx))?;
            // The last file descriptors are reserved for the log, and for the connections that this node opens.
            if descriptors::nodes_may_keep(&stream) {
                tune(&stream)?;
                return Poll::Ready(Ok((Box::new(NoSigpipeStream::new(stream)), canonical(from))));
            }
            // The other node tries again.
            log!(DEBUG, "a connection from {from} was refused: too few file descriptors are left");
        }
    }

    fn connect(&self, to: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
            let stream = socket.connect(to).await?;
            tune(&stream)?;
            Ok(Box::new(NoSigpipeStream::new(stream)) as Box<dyn Stream>)
        })
    }
}

/// With these options, small frames leave immediately, heartbeats do not wait behind data in the kernel, and the node
/// notices a peer that vanished.
fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(KEEPALIVE))?;
    sockets::limit_unsent(&socket, NOTSENT_LOWAT_BYTES)?;
    sockets::limit_unacknowledged(&socket, Some(UNACKNOWLEDGED_MAX))
}

const FREE_PORT_TRIES: usize = 16;
// The limit for connections that wait to be accepted. It is high, because a whole large cluster may restart at once.
const BACKLOG: i32 = 1024;
// Room for a thousand datagrams of full length, with the overhead of the kernel.
const UDP_BUFFER_BYTES: usize = 4 << 20;
/// A smaller receive buffer causes a warning.
const UDP_BUFFER_BYTES_LOW: usize = 128 << 10;
/// The most unsent bytes in the kernel (`TCP_NOTSENT_LOWAT`). A heartbeat waits behind at most these.
const NOTSENT_LOWAT_BYTES: u32 = 128 << 10;
// TCP keepalive begins late, because the nodes ping their connections themselves. Earlier probes would be most of the
// traffic of a large idle cluster, which has a connection for each pair of nodes.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);
/// The interval of the keepalive probes.
pub(crate) const KEEPALIVE: Duration = Duration::from_secs(5);
// A connection is dead if the peer acknowledges no bytes for this long, even if the kernel would still retransmit.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(10);
