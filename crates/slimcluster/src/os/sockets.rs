//! The socket options and calls that differ between the systems. Where an option is missing, its function does nothing.

use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::Socket;
use tokio::io::ReadBuf;
use tokio::net::{TcpStream, UdpSocket};

type Received = Poll<io::Result<(usize, SocketAddr)>>;
type Sent = Poll<io::Result<usize>>;

/// Limits the bytes that wait unsent in the kernel (`TCP_NOTSENT_LOWAT`).
pub(crate) fn limit_unsent(_socket: &Socket, _bytes: u32) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    _socket.set_tcp_notsent_lowat(_bytes)?;
    Ok(())
}

/// Ends the connection if the peer acknowledges no bytes for this time (`TCP_USER_TIMEOUT`).
pub(crate) fn limit_unacknowledged(_socket: &Socket, _time: Option<Duration>) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    _socket.set_tcp_user_timeout(_time)?;
    Ok(())
}

/// Sets `SO_NOSIGPIPE` on macOS. Linux has a flag for each call instead, and Windows has no such signal.
pub(crate) fn forbid_sigpipe(_stream: &TcpStream) {
    // This fails once the peer has reset the connection. But std, mio and socket2 have set the option on each socket
    // that they have made, and an accepted one inherits it.
    #[cfg(target_os = "macos")]
    let _ = socket2::SockRef::from(_stream).set_nosigpipe(true);
}

/// Writes with one `sendmsg`. tokio calls `writev`, which takes no `MSG_NOSIGNAL`.
#[cfg(target_os = "linux")]
pub(crate) fn poll_send_vectored(stream: &mut TcpStream, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Sent {
    let send = || socket2::SockRef::from(&*stream).send_vectored_with_flags(parts, libc::MSG_NOSIGNAL);
    loop {
        std::task::ready!(stream.poll_write_ready(cx))?;
        match stream.try_io(tokio::io::Interest::WRITABLE, send) {
            // `try_io` has cleared the readiness, so the next poll waits.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            sent => return Poll::Ready(sent),
        }
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn poll_send_vectored(stream: &mut TcpStream, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Sent {
    tokio::io::AsyncWrite::poll_write_vectored(std::pin::Pin::new(stream), cx, parts)
}

/// Lets all nodes of the host receive the multicast datagrams of one port.
pub(crate) fn share_port(socket: &Socket) -> io::Result<()> {
    socket.set_reuse_address(true)?;
    #[cfg(unix)]
    socket.set_reuse_port(true)?;
    Ok(())
}

/// The address to bind for the datagrams of a multicast group. If the system allows it, this is the group's address, so
/// that the socket receives no other traffic to its port.
pub(crate) fn multicast_binding(group: IpAddr) -> IpAddr {
    match group {
        // Windows binds only addresses of the host.
        IpAddr::V4(_) if cfg!(windows) => Ipv4Addr::UNSPECIFIED.into(),
        // A link-local group, such as ff02::1, can only be bound for a single interface. The low four bits of the first
        // segment are the scope, and 2 means link-local.
        IpAddr::V6(v6) if cfg!(windows) || v6.segments()[0] & 0xf <= 2 => Ipv6Addr::UNSPECIFIED.into(),
        _ => group,
    }
}

/// Lets a listener bind its port before the connections of an earlier one have timed out. Windows allows that anyway.
/// There, `SO_REUSEADDR` would let this socket take a port that another process still uses.
pub(crate) fn allow_restart(socket: &Socket) -> io::Result<()> {
    socket.set_reuse_address(cfg!(unix))
}

/// Receives a datagram, and cuts it to the buffer. Returns its length and its source.
#[cfg(unix)]
pub(crate) fn poll_receive(socket: &UdpSocket, cx: &mut Context<'_>, buffer: &mut [u8]) -> Received {
    let mut buffer = ReadBuf::new(buffer);
    socket.poll_recv_from(cx, &mut buffer).map_ok(|from| (buffer.filled().len(), from))
}

/// Windows fails a receive if an earlier datagram has met a closed port or has expired, and if this one is longer than
/// the buffer.
#[cfg(windows)]
pub(crate) fn poll_receive(socket: &UdpSocket, cx: &mut Context<'_>, buffer: &mut [u8]) -> Received {
    use windows_sys::Win32::Networking::WinSock::{WSAECONNRESET, WSAENETRESET};

    let mut longest = [std::mem::MaybeUninit::uninit(); 1 << 16];
    let mut whole = ReadBuf::uninit(&mut longest);
    let from = loop {
        match std::task::ready!(socket.poll_recv_from(cx, &mut whole)) {
            Err(error) if matches!(error.raw_os_error(), Some(WSAECONNRESET | WSAENETRESET)) => {}
            received => break received?,
        }
    };
    let length = whole.filled().len().min(buffer.len());
    buffer[..length].copy_from_slice(&whole.filled()[..length]);
    Poll::Ready(Ok((length, from)))
}

/// The remedy if the system denies access to a port. Hyper-V and WSL reserve ranges of high ports.
pub(crate) const FORBIDDEN_PORT_REMEDY: &str = match cfg!(windows) {
    true => "the port is reserved or in use; choose one outside of `netsh interface ipv4 show excludedportrange tcp`",
    false => "the system forbids it; choose a port above 1023",
};
