//! A connection of HTTP through the node port, encrypted with the key of the cluster.
//!
//! Each side begins with the id of the serving node. So the dialler sends no request before the right server has taken
//! the connection, and the server keeps none whose handshake was only a recording.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use slimcluster_core::NodeId;
use slimcluster_seal::Session;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;

use crate::transport::Stream;

pub(super) struct Sealed {
    stream: Box<dyn Stream>,
    session: Session,
    unopened: BytesMut,
    unread: BytesMut,
    unsent: BytesMut,
    /// A writer has left `unsent` behind, and may never flush.
    is_abandoned: bool,
    _room: Option<OwnedSemaphorePermit>,
}

impl Sealed {
    pub fn new(stream: Box<dyn Stream>, session: Session, room: Option<OwnedSemaphorePermit>) -> Self {
        let (unopened, unread, unsent) = Default::default();
        Sealed { stream, session, unopened, unread, unsent, is_abandoned: false, _room: room }
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_abandoned = false;
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.unsent.advance(sent),
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// Both sides call this first.
pub(super) async fn agree_on(server: NodeId, stream: &mut impl Stream) -> io::Result<()> {
    stream.write_u128_le(server.0).await?;
    stream.flush().await?;
    if stream.read_u128_le().await? == server.0 {
        Ok(())
    } else {
        Err(io::Error::other("another node has that address"))
    }
}

impl AsyncRead for Sealed {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.is_abandoned {
            self.is_abandoned = self.poll_send(cx).is_pending();
        }
        let Sealed { stream, session, unopened, unread, .. } = self.get_mut();
        while unread.is_empty() {
            // Most connections are idle, and most requests are short.
            unopened.reserve(if unopened.is_empty() { RECORD_BYTES / 8 } else { RECORD_BYTES });
            if ready!(std::pin::pin!(stream.read_buf(unopened)).poll(cx))? == 0 {
                return Poll::Ready(if unopened.is_empty() {
                    Ok(())
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                });
            }
            if let Err(reason) = session.opener.open(unopened, unread) {
                unread.clear();
                return Poll::Ready(Err(io::Error::other(reason.text())));
            }
        }
        buffer.put_slice(&unread.split_to(unread.len().min(buffer.remaining())));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Sealed {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_send(cx))?;
        let taken = &bytes[..bytes.len().min(RECORD_BYTES)];
        self.unsent = self.session.sealer.seal(taken).map_err(|reason| io::Error::other(reason.text()))?;
        // A handler with an upgraded connection may never flush, because TCP does not need that.
        self.is_abandoned = self.poll_send(cx)?.is_pending();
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

const RECORD_BYTES: usize = 32 << 10;
