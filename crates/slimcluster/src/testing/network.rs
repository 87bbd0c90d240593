//! The network of a test cluster: a `MemoryNetwork` with simulated partitions.
//!
//! Each node's transport is wrapped in a filter, which drops all traffic from and to the nodes that are *cut off*. A
//! node is identified by its port.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::discovery::BoxFuture;
use crate::error::StartError;
use crate::transport::{
    BindOptions, DatagramSocket, Endpoint, MemoryNetwork, MemoryTransport, Stream, StreamListener, Transport,
};

/// Clones share the network.
#[derive(Clone, Default)]
pub(super) struct Network {
    memory: MemoryNetwork,
    cut: Arc<Mutex<BTreeSet<u16>>>,
}

impl Network {
    pub fn port(&self, port: u16) -> impl Transport {
        Filtered { inner: self.memory.port(port), filter: PartitionFilter { network: self.clone(), port } }
    }

    /// The ports of the nodes that are cut off.
    pub fn cut(&self) -> MutexGuard<'_, BTreeSet<u16>> {
        self.cut.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Decides whether one node can reach a peer.
#[derive(Clone)]
struct PartitionFilter {
    network: Network,
    port: u16,
}

impl PartitionFilter {
    /// Fails if either side is cut off. The error is "unreachable", because "refused" would tell the node that the
    /// peer's process has ended.
    fn check(&self, peer: SocketAddr) -> io::Result<()> {
        let cut = self.network.cut();
        let is_cut = peer.port() != self.port && (cut.contains(&self.port) || cut.contains(&peer.port()));
        if is_cut { Err(io::ErrorKind::HostUnreachable.into()) } else { Ok(()) }
    }

    fn wrap<T>(&self, inner: T) -> Filtered<T> {
        Filtered { inner, filter: self.clone() }
    }
}

/// A transport, socket or stream behind a filter.
struct Filtered<T> {
    inner: T,
    filter: PartitionFilter,
}

impl Transport for Filtered<MemoryTransport> {
    fn bind(&self, options: BindOptions) -> BoxFuture<'_, Result<Endpoint, StartError>> {
        Box::pin(async move {
            let Endpoint { address, datagrams, streams, multicast } = self.inner.bind(options).await?;
            let datagrams = Box::new(self.filter.wrap(datagrams));
            let streams = Arc::new(self.filter.wrap(streams));
            Ok(Endpoint { address, datagrams, streams, multicast })
        })
    }
}

impl DatagramSocket for Filtered<Box<dyn DatagramSocket>> {
    fn poll_receive(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<(usize, SocketAddr)>> {
        self.inner.poll_receive(cx, buffer)
    }

    fn try_send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        // As in a real partition, the datagram is lost without an error. Filtering the sender covers both directions.
        self.filter.check(to).map_or(Ok(()), |()| self.inner.try_send(bytes, to))
    }
}

impl StreamListener for Filtered<Arc<dyn StreamListener>> {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Box<dyn Stream>, SocketAddr)>> {
        self.inner.poll_accept(cx).map_ok(|(stream, from)| (Box::new(self.filter.wrap((stream, from))) as _, from))
    }

    fn connect(&self, to: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let filter = self.filter.clone();
        let inner = Arc::clone(&self.inner);
        Box::pin(async move {
            filter.check(to)?;
            Ok(Box::new(filter.wrap((inner.connect(to).await?, to))) as _)
        })
    }
}

/// A stream and its peer. It breaks at the first write after a cut. The bytes that were sent before still arrive.
type FilteredStream = Filtered<(Box<dyn Stream>, SocketAddr)>;

impl AsyncRead for FilteredStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for FilteredStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.filter.check(self.inner.1)?;
        Pin::new(&mut self.inner.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner.0).poll_shutdown(cx)
    }
}
