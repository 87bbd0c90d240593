//! Makes a QUIC connection with one bidirectional stream behave like a TCP stream. Dropping it closes the connection.
//!
//! The *dialler* is the node that opens the connection. QUIC authenticates no node here; the nodes do that afterwards,
//! with a handshake of their own on this stream.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use quinn::{Connecting, Connection, ConnectionError, ReadError, RecvStream, SendStream};
use slimcluster::discovery::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};

use crate::settings::WINDOW_BYTES;

pub(crate) struct QuicStream {
    writer: SendStream,
    reader: RecvStream,
    /// Set until this node's first write. Until then, the peer gets only a small receive window, and so little memory.
    unauthenticated: Option<Connection>,
    /// During a shutdown, waits until the peer has acknowledged all bytes.
    delivery: Option<BoxFuture<'static, io::Result<()>>>,
}

impl QuicStream {
    pub async fn open(connecting: Connecting) -> io::Result<Self> {
        let connection = connecting.await?;
        let (mut writer, reader) = connection.open_bi().await?;
        // The peer learns of a QUIC stream only from its first byte, but it may want to write first. So send a dummy
        // byte, which `accept` discards.
        writer.write_u8(0).await?;
        Ok(QuicStream { writer, reader, unauthenticated: Some(connection), delivery: None })
    }

    pub async fn accept(connecting: Connecting) -> io::Result<Self> {
        let connection = connecting.await?;
        let (writer, mut reader) = connection.accept_bi().await?;
        reader.read_u8().await?;
        Ok(QuicStream { writer, reader, unauthenticated: Some(connection), delivery: None })
    }
}

impl AsyncRead for QuicStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(match ready!(self.reader.poll_read_buf(cx, buffer)) {
            // A peer that hangs up ends the stream, as with TCP. The node recognises a refused key by that.
            Ok(()) | Err(ReadError::ConnectionLost(ConnectionError::ApplicationClosed(_))) => Ok(()),
            Err(ReadError::ConnectionLost(reason)) => Err(reason.into()),
            Err(error) => Err(error.into()),
        })
    }
}

impl AsyncWrite for QuicStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        // A node with a cluster key answers only a dialler that has proved the key. So the first write opens the full
        // window.
        if let Some(connection) = self.unauthenticated.take() {
            connection.set_receive_window(WINDOW_BYTES.into());
        }
        AsyncWrite::poll_write(Pin::new(&mut self.writer), cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_flush(cx)
    }

    /// Waits until the peer has all bytes. Unlike with TCP, the kernel does not send them after the process has ended.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let QuicStream { writer, delivery, .. } = self.get_mut();
        let waiting = delivery.get_or_insert_with(|| {
            // This fails only after an earlier shutdown.
            let _ = writer.finish();
            // This resolves once the peer has acknowledged all bytes, or has stopped reading.
            let stopped = writer.stopped();
            Box::pin(async { stopped.await.map(drop).map_err(io::Error::from) })
        });
        let result = ready!(waiting.as_mut().poll(cx));
        *delivery = None;
        Poll::Ready(result)
    }
}
