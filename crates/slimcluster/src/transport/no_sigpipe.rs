//! `NoSigpipeStream`, which wraps each TCP socket that this library writes to.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::os::sockets;

/// Linux refuses a write with more parts, and so does Wine.
const PARTS_MAX: usize = 1_024;

/// A TCP stream that never raises SIGPIPE. Use it in a transport or a server of your own.
///
/// A vectored write on tokio's `TcpStream` raises that signal if the peer has gone. Rust programs ignore it, but it
/// kills a host in C, or a tool that has restored the default action. This stream only returns `BrokenPipe`.
#[derive(Debug)]
pub struct NoSigpipeStream(pub(crate) TcpStream);

impl NoSigpipeStream {
    /// Wraps a connected stream. Set its socket options first.
    pub fn new(stream: TcpStream) -> Self {
        sockets::forbid_sigpipe(&stream);
        NoSigpipeStream(stream)
    }
}

impl AsyncRead for NoSigpipeStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for NoSigpipeStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        // The standard library passes `MSG_NOSIGNAL` for a single buffer.
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        sockets::poll_send_vectored(&mut self.0, cx, &parts[..parts.len().min(PARTS_MAX)])
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use slimcluster_harness::{die_of_sigpipe, ran_in_own_process};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use crate::transport::{BindOptions, IpTransport, Stream, Transport};

    pub(crate) async fn connected_pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        (TcpStream::connect(listener.local_addr().unwrap()).await.unwrap(), listener.accept().await.unwrap().0)
    }

    /// Needs a process of its own. A write after `shutdown` fails like one after the death of the peer.
    pub(crate) async fn assert_no_sigpipe(mut stream: impl Stream) {
        die_of_sigpipe();
        assert!(stream.is_write_vectored());
        stream.shutdown().await.unwrap();
        stream.write(b"a").await.unwrap_err();
        stream.write_vectored(&[IoSlice::new(b"a"), IoSlice::new(b"b")]).await.unwrap_err();
    }

    #[tokio::test]
    async fn neither_end_of_a_link_raises_sigpipe() {
        if ran_in_own_process() {
            return;
        }
        let endpoint = Transport::bind(&IpTransport::port(0), BindOptions::default()).await.unwrap();
        assert_no_sigpipe(endpoint.streams.connect(endpoint.address).await.unwrap()).await;
        assert_no_sigpipe(std::future::poll_fn(|cx| endpoint.streams.poll_accept(cx)).await.unwrap().0).await;
    }

    #[tokio::test]
    async fn more_parts_and_bytes_than_the_kernel_takes_at_once_arrive_in_order() {
        let (writer, reader) = connected_pair().await;
        let [mut writer, mut reader] = [writer, reader].map(NoSigpipeStream::new);
        let sent: Vec<u8> = (0..2_000_000).flat_map(u64::to_le_bytes).collect();
        let write = async {
            let mut parts: Vec<_> = sent.chunks(8_000).map(IoSlice::new).collect();
            let mut rest = &mut parts[..];
            while !rest.is_empty() {
                let written = writer.write_vectored(rest).await.unwrap();
                IoSlice::advance_slices(&mut rest, written);
            }
            writer.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        tokio::join!(write, reader.read_to_end(&mut received)).1.unwrap();
        assert!(received == sent);
    }
}
