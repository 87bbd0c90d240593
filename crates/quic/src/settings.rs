//! Configures the limits and timers of quinn, the QUIC library. Its defaults suit a server on the internet, not a
//! cluster.
//!
//! Each connection carries one stream between two nodes; the *dialler* is the node that opens it. A *stateless reset*
//! tells a peer that this process does not know its connection, as after a restart.

use std::sync::Arc;
use std::time::Duration;

use quinn::{ClientConfig, Endpoint, EndpointConfig, ServerConfig, TokioRuntime, TransportConfig};
use ring::hmac;
use slimcluster::BoxError;

use crate::socket::{ConnectionIds, Packets, RECEIVED_BYTES_MAX};
use crate::tls;

/// Starts quinn on the event loop of the node. `packets` is QUIC's side of the UDP socket, which it shares with the
/// datagrams of SWIM.
pub(crate) fn endpoint(packets: Packets) -> Result<Endpoint, BoxError> {
    let mut config = EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, RESET_KEY)));
    // Do not limit the rate of stateless resets: after a restart, all peers need one at the same time. This allows no
    // amplification, because each reset is shorter than the packet that causes it.
    config.min_reset_interval(Duration::ZERO);
    // `socket.rs` relies on these three settings to tell QUIC packets from the node's own datagrams.
    config.grease_quic_bit(false).cid_generator(|| Box::new(ConnectionIds)).max_udp_payload_size(RECEIVED_BYTES_MAX)?;

    // The argument of `connection` is the number of streams that the peer may open. Only the dialler opens one.
    let mut server = ServerConfig::with_crypto(Arc::new(tls::server()?));
    server
        .transport_config(connection(1)?)
        .max_incoming(PENDING_HANDSHAKES_MAX)
        .incoming_buffer_size(PENDING_HANDSHAKE_BYTES_MAX);
    // The node limits unauthenticated connections by their source address, so a connection must not change it.
    server.migration(false);
    let mut client = ClientConfig::new(Arc::new(tls::client()?));
    client.transport_config(connection(0)?);

    let runtime = Arc::new(TokioRuntime);
    let mut endpoint = Endpoint::new_with_abstract_socket(config, Some(server), Arc::new(packets), runtime)?;
    endpoint.set_default_client_config(client);
    Ok(endpoint)
}

/// The settings of one connection. The peer may open `streams_of_peer` streams: the dialler one, and the acceptor none.
fn connection(streams_of_peer: u8) -> Result<Arc<TransportConfig>, BoxError> {
    let mut config = TransportConfig::default();
    config
        .max_concurrent_bidi_streams(streams_of_peer.into())
        .max_concurrent_uni_streams(0_u8.into())
        .datagram_receive_buffer_size(None)
        .receive_window(UNAUTHENTICATED_WINDOW_BYTES.into())
        .send_window(WINDOW_BYTES.into())
        // Packets keep their first size of 1,200 bytes, so they pass wherever the datagrams of SWIM do.
        .mtu_discovery_config(None)
        .initial_rtt(INITIAL_ROUND_TRIP)
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_idle_timeout(Some(IDLE_TIMEOUT.try_into()?));
    Ok(Arc::new(config))
}

/// The key for stateless resets is fixed, so that a restarted node can end the connections of its earlier process (RFC
/// 9000, section 10.3). It is no secret. A forged reset also needs the connection id, and an attacker who sees that
/// could reset TCP, too.
const RESET_KEY: &[u8] = b"slimcluster stateless reset";
/// Allows two connections, one in each direction, with each of 2,000 members. Connections count from their handshake
/// until their memory is free.
pub(crate) const CONNECTIONS_MAX: usize = 4096;
/// The limit for first packets that wait for the listener. A whole large cluster may dial at once.
const PENDING_HANDSHAKES_MAX: usize = 1024;
/// The buffer of each waiting handshake. It holds three packets after the first one.
const PENDING_HANDSHAKE_BYTES_MAX: u64 = 4 << 10;
/// The most bytes on their way in one direction. A heartbeat may wait behind all of them.
pub(crate) const WINDOW_BYTES: u32 = 256 << 10;
/// The receive window until this node first writes to the peer; `stream.rs` then raises it. It is enough for the
/// handshake with the cluster key, and keeps a peer without that key from using much memory.
const UNAUTHENTICATED_WINDOW_BYTES: u32 = 16 << 10;
/// A dial repeats its first packet after three times this, so it soon reaches a node that was just starting.
const INITIAL_ROUND_TRIP: Duration = Duration::from_millis(30);
/// An idle connection notices a restarted peer within this time.
const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// A connection ends after this much silence. It survives a member that pauses for 5 s just before a keep-alive.
const IDLE_TIMEOUT: Duration = Duration::from_secs(8);
