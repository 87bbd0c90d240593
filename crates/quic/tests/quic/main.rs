//! The QUIC transport on real sockets.

mod cluster;
mod contract;
mod endpoints;

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

/// Returns a free UDP port below the range from which the system selects ports. The listener occupies the same TCP
/// port, so other tests avoid the number, and a transport that needed TCP would fail.
fn reserve_port() -> (u16, TcpListener) {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    loop {
        let at = std::process::id() * 20 + GIVEN.fetch_add(1, Ordering::Relaxed);
        let address = (Ipv4Addr::LOCALHOST, 20_000 + (at % 12_000) as u16);
        if let Ok(listener) = TcpListener::bind(address)
            && UdpSocket::bind(address).is_ok()
        {
            return (address.1, listener);
        }
    }
}
