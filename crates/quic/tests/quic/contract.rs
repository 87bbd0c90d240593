//! The transport keeps all promises that the library relies on.

use slimcluster::IpTransport;
use slimcluster::contract::transport_tests;
use slimcluster_quic::QuicTransport;

/// Each node keeps its port. QUIC sends to a closed port for seconds, so no other test may get that port.
fn nodes(host: &'static str) -> impl Fn(u16) -> QuicTransport {
    let ports: [_; 4] = std::array::from_fn(|_| crate::reserve_port());
    move |node| QuicTransport::new(IpTransport::port(ports[usize::from(node) - 1].0).bind(host))
}

mod ipv4 {
    super::transport_tests!(super::nodes("127.0.0.1"));
}

mod ipv6 {
    super::transport_tests!(super::nodes("[::1]"));
}

mod multicast_group {
    use super::*;

    transport_tests!(multicast: {
        let (port, _) = crate::reserve_port();
        move |_| QuicTransport::new(IpTransport::port(0).multicast_on([239, 1, 1, 79], port))
    });
}
