//! An HTTP connection between two nodes, encrypted (*sealed*) with the cluster key. It goes through the cluster port,
//! which also carries Raft and gossip.
//!
//! After the key handshake, each side first sends the id of the serving node. So the client sends no request before the
//! right server has taken the connection. And the server drops a connection whose handshake was replayed by an
//! attacker, who cannot encrypt that id.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use slimcluster_core::NodeId;
use slimcluster_seal::Session;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;

use crate::transport::Stream;

/// A byte stream that encrypts its writes and decrypts its reads.
pub(super) struct EncryptedStream {
    stream: Box<dyn Stream>,
    /// The keys from the handshake: its `sealer` encrypts records, and its `opener` decrypts them.
    session: Session,
    /// Received ciphertext that is not a whole record yet.
    ciphertext: BytesMut,
    /// Decrypted bytes that the reader has not taken yet.
    plaintext: BytesMut,
    /// Ciphertext that the socket has not taken yet.
    unsent: BytesMut,
    /// A write has returned with bytes left in `unsent`. The writer may never flush, so the next read sends them.
    must_send_on_read: bool,
    /// Counts the connection towards the transport's limit, if it is not plain TCP.
    _permit: Option<OwnedSemaphorePermit>,
}

impl EncryptedStream {
    pub fn new(stream: Box<dyn Stream>, session: Session, permit: Option<OwnedSemaphorePermit>) -> Self {
        let (ciphertext, plaintext, unsent) = Default::default();
        EncryptedStream { stream, session, ciphertext, plaintext, unsent, must_send_on_read: false, _permit: permit }
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.must_send_on_read = false;
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.unsent.advance(sent),
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// Exchanges the id of the serving node, and fails if the sides disagree. Both sides call this first.
pub(super) async fn confirm_server_id(server: NodeId, stream: &mut impl Stream) -> io::Result<()> {
    stream.write_u128_le(server.0).await?;
    stream.flush().await?;
    if stream.read_u128_le().await? == server.0 {
        Ok(())
    } else {
        Err(io::Error::other("another node has that address"))
    }
}

impl AsyncRead for EncryptedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.must_send_on_read {
            self.must_send_on_read = self.poll_send(cx).is_pending();
        }
        let EncryptedStream { stream, session, ciphertext, plaintext, .. } = self.get_mut();
        while plaintext.is_empty() {
            // Begin with a small buffer, because most connections are idle, and most requests are short.
            ciphertext.reserve(if ciphertext.is_empty() { RECORD_BYTES / 8 } else { RECORD_BYTES });
            if ready!(std::pin::pin!(stream.read_buf(ciphertext)).poll(cx))? == 0 {
                return Poll::Ready(if ciphertext.is_empty() {
                    Ok(())
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                });
            }
            // This decrypts the whole records, and leaves an incomplete one in `ciphertext`.
            if let Err(reason) = session.opener.open(ciphertext, plaintext) {
                plaintext.clear();
                return Poll::Ready(Err(io::Error::other(reason.text())));
            }
        }
        buffer.put_slice(&plaintext.split_to(plaintext.len().min(buffer.remaining())));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for EncryptedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_send(cx))?;
        let taken = &bytes[..bytes.len().min(RECORD_BYTES)];
        self.unsent = self.session.sealer.seal(taken).map_err(|reason| io::Error::other(reason.text()))?;
        // A handler with an upgraded connection may never flush, because TCP does not need that.
        self.must_send_on_read = self.poll_send(cx)?.is_pending();
        Poll::Ready(Ok(taken.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// The most plaintext in one encrypted record.
const RECORD_BYTES: usize = 32 << 10;
