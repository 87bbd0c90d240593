//! The QUIC transport on real sockets.

mod cluster;
mod contract;
mod endpoints;

use std::net::TcpListener;

/// Returns a free UDP port. The listener occupies the same TCP port, so a transport that needed TCP would fail.
fn reserve_port() -> (u16, TcpListener) {
    let address = slimcluster_harness::free_address();
    (address.port(), TcpListener::bind(address).unwrap())
}
