//! Real sockets behind a gate. A closed gate acts like a lossy network: datagrams vanish, and streams stall.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker, ready};

use serde::Deserialize;
use slimcluster::discovery::BoxFuture;
use slimcluster::transport::{BindOptions, DatagramSocket, Endpoint, Stream, StreamListener};
use slimcluster::{IpTransport, StartError, Transport};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum Cut {
    #[default]
    Nothing,
    /// The commits of the node still reach the others, but it does not learn their outcome.
    Incoming,
    Both,
}

/// The way of one node to all others. Clones share it.
#[derive(Clone, Default)]
pub struct Gate(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    cut: Cut,
    stalled: Vec<Waker>,
}

impl Cut {
    fn receives(self) -> bool {
        self == Cut::Nothing
    }

    fn sends(self) -> bool {
        self != Cut::Both
    }
}

impl Gate {
    pub fn set(&self, cut: Cut) {
        let before = std::mem::replace(&mut *self.state(), State { cut, stalled: Vec::new() });
        before.stalled.into_iter().for_each(Waker::wake);
    }

    pub fn around<T>(&self, inner: T) -> Gated<T> {
        Gated { inner, gate: self.clone() }
    }

    fn poll(&self, cx: &Context<'_>, is_open: fn(Cut) -> bool) -> Poll<()> {
        let mut state = self.state();
        if is_open(state.cut) {
            return Poll::Ready(());
        }
        if !state.stalled.iter().any(|waker| waker.will_wake(cx.waker())) {
            state.stalled.push(cx.waker().clone());
        }
        Poll::Pending
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no holder panics")
    }
}

pub struct Gated<T> {
    inner: T,
    gate: Gate,
}

impl Transport for Gated<IpTransport> {
    fn bind(&self, options: BindOptions) -> BoxFuture<'_, Result<Endpoint, StartError>> {
        Box::pin(async move {
            let Endpoint { address, datagrams, streams, multicast } = Transport::bind(&self.inner, options).await?;
            let (datagrams, streams) = (Box::new(self.gate.around(datagrams)), Arc::new(self.gate.around(streams)));
            Ok(Endpoint { address, datagrams, streams, multicast })
        })
    }
}

impl DatagramSocket for Gated<Box<dyn DatagramSocket>> {
    fn poll_receive(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<(usize, SocketAddr)>> {
        loop {
            let received = ready!(self.inner.poll_receive(cx, buffer))?;
            if self.gate.state().cut.receives() {
                return Poll::Ready(Ok(received));
            }
        }
    }

    fn try_send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        if self.gate.state().cut.sends() { self.inner.try_send(bytes, to) } else { Ok(()) }
    }
}

impl StreamListener for Gated<Arc<dyn StreamListener>> {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Box<dyn Stream>, SocketAddr)>> {
        self.inner.poll_accept(cx).map_ok(|(stream, from)| (Box::new(self.gate.around(stream)) as _, from))
    }

    fn connect(&self, to: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let (gate, inner) = (self.gate.clone(), Arc::clone(&self.inner));
        Box::pin(async move {
            poll_fn(|cx| gate.poll(cx, Cut::receives)).await;
            Ok(Box::new(gate.around(inner.connect(to).await?)) as _)
        })
    }
}

impl AsyncRead for Gated<Box<dyn Stream>> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.gate.poll(cx, Cut::receives));
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Gated<Box<dyn Stream>> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.gate.poll(cx, Cut::sends));
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
