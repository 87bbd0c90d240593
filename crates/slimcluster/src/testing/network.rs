//! A network in memory whose nodes can be cut off.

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
        Gated { inner: self.memory.port(port), gate: Gate { network: self.clone(), port } }
    }

    /// The ports that reach no other one.
    pub fn cut(&self) -> MutexGuard<'_, BTreeSet<u16>> {
        self.cut.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The way of one node into the network.
#[derive(Clone)]
struct Gate {
    network: Network,
    port: u16,
}

impl Gate {
    /// A refused connection would tell the node that the peer's process is gone.
    fn check(&self, peer: SocketAddr) -> io::Result<()> {
        let cut = self.network.cut();
        let is_cut = peer.port() != self.port && (cut.contains(&self.port) || cut.contains(&peer.port()));
        if is_cut { Err(io::ErrorKind::HostUnreachable.into()) } else { Ok(()) }
    }

    fn around<T>(&self, inner: T) -> Gated<T> {
        Gated { inner, gate: self.clone() }
    }
}

struct Gated<T> {
    inner: T,
    gate: Gate,
}

impl Transport for Gated<MemoryTransport> {
    fn bind(&self, options: BindOptions) -> BoxFuture<'_, Result<Endpoint, StartError>> {
        Box::pin(async move {
            let Endpoint { address, datagrams, streams, multicast } = self.inner.bind(options).await?;
            let datagrams = Box::new(self.gate.around(datagrams));
            let streams = Arc::new(self.gate.around(streams));
            Ok(Endpoint { address, datagrams, streams, multicast })
        })
    }
}

impl DatagramSocket for Gated<Box<dyn DatagramSocket>> {
    fn poll_receive(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<(usize, SocketAddr)>> {
        self.inner.poll_receive(cx, buffer)
    }

    fn try_send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        self.gate.check(to).map_or(Ok(()), |()| self.inner.try_send(bytes, to))
    }
}

impl StreamListener for Gated<Arc<dyn StreamListener>> {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Box<dyn Stream>, SocketAddr)>> {
        self.inner.poll_accept(cx).map_ok(|(stream, from)| (Box::new(self.gate.around((stream, from))) as _, from))
    }

    fn connect(&self, to: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let gate = self.gate.clone();
        let inner = Arc::clone(&self.inner);
        Box::pin(async move {
            gate.check(to)?;
            Ok(Box::new(gate.around((inner.connect(to).await?, to))) as _)
        })
    }
}

/// A stream and its peer. It breaks at the first write after a cut. The bytes that were sent before still arrive.
type GatedStream = Gated<(Box<dyn Stream>, SocketAddr)>;

impl AsyncRead for GatedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for GatedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.gate.check(self.inner.1)?;
        Pin::new(&mut self.inner.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner.0).poll_shutdown(cx)
    }
}
