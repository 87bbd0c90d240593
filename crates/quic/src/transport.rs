//! Implements `Transport` for QUIC: binds one UDP port, which carries both the datagrams and the streams of a node.

use std::sync::Arc;

use slimcluster::discovery::BoxFuture;
use slimcluster::transport::{BindOptions, Endpoint, Transport, UdpEndpoint};
use slimcluster::{BoxError, IpTransport, StartError};

use crate::listener::Listener;
use crate::settings::{self, CONNECTIONS_MAX};
use crate::socket::Port;

/// Datagrams and QUIC streams on one UDP port, over IPv4 or IPv6. It opens no TCP socket.
#[derive(Clone, Debug)]
pub struct QuicTransport(IpTransport);

impl QuicTransport {
    /// Uses the host, the port and the multicast group of `ip`. Every address except loopback needs a key.
    pub fn new(ip: IpTransport) -> Self {
        QuicTransport(ip)
    }
}

impl Transport for QuicTransport {
    fn validate(&self) -> Result<(), StartError> {
        self.0.validate()
    }

    fn bind(&self, options: BindOptions) -> BoxFuture<'_, Result<Endpoint, StartError>> {
        Box::pin(async move {
            let udp = self.0.bind_udp_only(options).await?;
            let address = udp.address.to_string();
            start(udp, CONNECTIONS_MAX)
                .map_err(|error| StartError::Address { address, problem: format!("QUIC does not start ({error})") })
        })
    }
}

/// Splits the socket into the node's own `datagrams` (SWIM) and the `packets` of QUIC, and starts QUIC on the latter.
fn start(udp: UdpEndpoint, connections_max: usize) -> Result<Endpoint, BoxError> {
    let port = Port::new(udp.socket)?;
    let (datagrams, packets) = port.split();
    let streams = Arc::new(Listener::new(settings::endpoint(packets)?, port, connections_max));
    Ok(Endpoint { address: udp.address, datagrams: Box::new(datagrams), streams, multicast: udp.multicast })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn bind(connections_max: usize) -> Endpoint {
        start(IpTransport::port(0).bind_udp_only(BindOptions::default()).await.unwrap(), connections_max).unwrap()
    }

    #[tokio::test]
    async fn a_node_at_its_limit_refuses_connections_but_still_dials() {
        let (stranger, node) = (bind(CONNECTIONS_MAX).await, bind(1).await);
        let _first = stranger.streams.connect(node.address).await.unwrap();
        let error = stranger.streams.connect(node.address).await.map(drop).unwrap_err();
        assert!(error.to_string().contains("refused"), "{error}");
        node.streams.connect(stranger.address).await.unwrap();
    }
}
