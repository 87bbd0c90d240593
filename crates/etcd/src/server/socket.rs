//! A socket that coalesces writes, so that the responses of many calls share one system call.
//!
//! hyper flushes after nearly every response. This socket ignores those flushes, and [`Socket::drive`] flushes once
//! after each poll of the connection.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

/// A shared handle to a buffered stream. hyper reads and writes through two clones, and [`Socket::drive`] flushes
/// through a third. All belong to one task, so the mutex is never contended.
#[derive(Clone)]
pub struct Socket {
    stream: Arc<Mutex<Buffered>>,
    /// A later call of `drive` must not poll a connection that has ended.
    has_ended: bool,
}

type Buffered = BufWriter<Box<dyn Stream>>;

/// With this trait, hyper is compiled once for TCP and TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

impl Socket {
    pub fn new(stream: impl Stream) -> Self {
        let stream = Buffered::with_capacity(BUFFER_BYTES, Box::new(stream));
        Socket { stream: Arc::new(Mutex::new(stream)), has_ended: false }
    }

    /// Runs the connection that uses this socket, and sends its output after each poll.
    ///
    /// hyper assumes that buffered output is sent, and may end the connection as idle. So this also waits for the rest.
    pub async fn drive(&mut self, mut connection: Pin<&mut impl Future>) {
        let mut has_yielded = true;
        std::future::poll_fn(|cx| {
            // Yield once before each poll. tokio would run the connection right after each task that wakes it, and so
            // flush each response alone. This way, the other ready tasks add their responses first.
            if !std::mem::take(&mut has_yielded) {
                has_yielded = true;
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            self.has_ended = self.has_ended || connection.as_mut().poll(cx).is_ready();
            // End once the connection has ended and all output is sent, or once the client can no longer be written to.
            match self.with(|stream| stream.poll_flush(cx)) {
                Poll::Ready(flushed) if self.has_ended || flushed.is_err() => Poll::Ready(()),
                _ => Poll::Pending,
            }
        })
        .await;
    }

    fn with<R>(&self, poll: impl FnOnce(Pin<&mut Buffered>) -> R) -> R {
        poll(Pin::new(&mut self.stream.lock().unwrap_or_else(PoisonError::into_inner)))
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_read(cx, buffer))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.with(|stream| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.with(|stream| stream.poll_write_vectored(cx, parts))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing on purpose: only `drive` flushes.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// This sends the rest of the buffer first.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_shutdown(cx))
    }
}

/// The size of one TLS record. A full HTTP/2 frame is larger, so it bypasses the buffer and is not copied.
const BUFFER_BYTES: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn output_waits_for_the_end_of_a_poll_and_reaches_a_slow_reader_while_the_connection_is_idle() {
        let (near, mut far) = duplex(2);
        let (mut socket, mut received) = (Socket::new(near), [0; 3]);
        for part in [b"one", b"two"] {
            socket.clone().write_all(part).now_or_never().unwrap().unwrap();
            socket.clone().flush().now_or_never().unwrap().unwrap();
        }
        assert!(far.read_u8().now_or_never().is_none());
        let driving = tokio::spawn(async move { socket.drive(pin!(std::future::pending::<()>())).await });
        far.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"one");
        drop(far);
        driving.await.unwrap();
    }

    #[tokio::test]
    async fn output_reaches_a_slow_reader_after_the_connection_has_ended() {
        let (near, mut far) = duplex(2);
        let (mut socket, mut received) = (Socket::new(near), String::new());
        socket.write_all(b"the tail").await.unwrap();
        tokio::spawn(async move { socket.drive(pin!(async {})).await });
        far.read_to_string(&mut received).await.unwrap();
        assert_eq!(received, "the tail");
    }
}
