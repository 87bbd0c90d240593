//! The traits that a transport implements. A transport carries bytes between nodes: datagrams for SWIM, streams for
//! Raft, and optionally multicast for discovery.

use std::any::Any;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};

use super::address_wait::ADDRESS_WAIT_MAX;
use crate::discovery::BoxFuture;
use crate::error::StartError;

/// Carries bytes between nodes. If the node has a key, all bytes are encrypted before the transport gets them.
///
/// This example wraps the built-in `IpTransport`, and prints the size of each datagram that the node sends. Pass it to
/// `ClusterBuilder::transport`. The last line creates the conformance tests, which need the feature `contract`.
///
/// ```
/// use std::{io, net::SocketAddr, task::{Context, Poll}};
/// use slimcluster::{IpTransport, StartError, discovery::BoxFuture};
/// use slimcluster::transport::{BindOptions, DatagramSocket, Endpoint, Transport};
///
/// struct Printed(IpTransport);
/// struct PrintedSocket(Box<dyn DatagramSocket>);
///
/// impl Transport for Printed {
///     fn bind(&self, options: BindOptions) -> BoxFuture<'_, Result<Endpoint, StartError>> {
///         Box::pin(async move {
///             let endpoint = Transport::bind(&self.0, options).await?;
///             Ok(Endpoint { datagrams: Box::new(PrintedSocket(endpoint.datagrams)), ..endpoint })
///         })
///     }
/// }
/// impl DatagramSocket for PrintedSocket {
///     fn poll_receive(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<(usize, SocketAddr)>> {
///         self.0.poll_receive(cx, buffer)
///     }
///     fn try_send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
///         println!("{} bytes to {to}", bytes.len());
///         self.0.try_send(bytes, to)
///     }
/// }
/// slimcluster::contract::transport_tests!(|_| Printed(IpTransport::port(0)));
/// ```
pub trait Transport: Send + Sync + 'static {
    /// Checks the options as far as that is possible without binding anything.
    ///
    /// # Errors
    /// The error names the value and the remedy in one sentence.
    fn validate(&self) -> Result<(), StartError> {
        Ok(())
    }

    /// Binds the transport. Runs once, on the node's event loop. Dropping the endpoint must release everything.
    fn bind(&self, options: BindOptions) -> BoxFuture<'_, Result<Endpoint, StartError>>;
}

/// The options for [`Transport::bind`].
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct BindOptions {
    /// Whether other hosts may reach the node, because it has a key or the user accepts that it has none. If not, the
    /// transport must refuse an address that other hosts can reach, with [`StartError::Insecure`].
    pub allow_other_hosts: bool,
    /// How long to wait for an address or a name that does not exist yet.
    pub(crate) address_wait_max: Duration,
    /// The node needs other nodes, and has no other way to find them.
    pub(crate) depends_on_multicast: bool,
}

impl BindOptions {
    pub(crate) fn new(has_key: bool, allow_insecure: bool) -> Self {
        BindOptions {
            allow_other_hosts: has_key || allow_insecure,
            address_wait_max: ADDRESS_WAIT_MAX,
            depends_on_multicast: false,
        }
    }
}

/// A bound transport.
pub struct Endpoint {
    /// The bound address. Its IP may be unspecified (`0.0.0.0`), but its port must not be 0.
    pub address: SocketAddr,
    /// Sends and receives datagrams.
    pub datagrams: Box<dyn DatagramSocket>,
    /// Accepts and dials streams.
    pub streams: Arc<dyn StreamListener>,
    /// The multicast group, if one was configured.
    pub multicast: Option<Box<dyn MulticastSocket>>,
}

/// Sends and receives datagrams. They may be lost, duplicated or reordered, but never altered or merged.
pub trait DatagramSocket: Send + Sync {
    /// Receives one datagram into `buffer` and returns its length and source. Cuts a datagram that is too long.
    fn poll_receive(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<(usize, SocketAddr)>>;

    /// Sends without waiting. If that is impossible, the datagram is lost.
    ///
    /// # Errors
    /// The datagram was not sent. Loss is expected, so the driver only logs the error.
    fn try_send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()>;
}

/// Accepts and dials streams.
pub trait StreamListener: Send + Sync {
    /// Accepts one stream and returns it with its source.
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Box<dyn Stream>, SocketAddr)>>;

    /// Connects to another node. The driver drops the future to cancel the attempt.
    ///
    /// Fail with [`io::ErrorKind::ConnectionRefused`] if the host says that no node listens there. Otherwise the
    /// address counts as silent, and empty nodes that have it as a seed bootstrap no cluster.
    fn connect(&self, to: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>>;
}

/// Sends to all nodes of a multicast group and receives from them, including this node.
pub trait MulticastSocket: Send + Sync {
    /// Receives one datagram into `buffer` and returns its length and source.
    fn poll_receive(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<(usize, SocketAddr)>>;

    /// Sends without waiting, on every interface that has joined the group.
    ///
    /// # Errors
    /// No interface could send the datagram.
    fn try_send(&self, bytes: &[u8]) -> io::Result<()>;

    /// The group and its interfaces, for log messages.
    fn describe(&self) -> String;
}

/// A connected stream of bytes, reliable and in order until it ends.
pub trait Stream: Any + AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}
