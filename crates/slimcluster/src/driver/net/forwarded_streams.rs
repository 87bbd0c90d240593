//! Encrypted connections between nodes that carry forwarded HTTP requests. They use the cluster port, like the *links*
//! that carry Raft.
//!
//! The event loop's thread only does the I/O of the handshake, and a side thread computes the key exchange. The stream
//! then moves to the runtime of the application, which encrypts its bytes. So an upload shares neither a connection nor
//! a thread with Raft.

use std::any::Any;
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use slimcluster_seal::{Purpose, Session};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::timeout;

use super::encryption::{Encryption, EstablishedStream};
use crate::base::spawn::spawn_local;
use crate::transport::ip::KEEPALIVE;
use crate::transport::{NoSigpipeStream, Stream, StreamListener};

/// A connection after its handshake, with the keys of its session.
pub(crate) struct ForwardedStream {
    pub carrier: Carrier,
    pub session: Session,
    pub peer: SocketAddr,
}

/// The socket under a forwarded stream.
pub(crate) enum Carrier {
    /// A TCP socket that is detached from the event loop's runtime. `descriptors.rs` limits the number of these.
    Tcp(std::net::TcpStream),
    /// The stream of another transport, such as QUIC, with a permit that limits their number. The mutex only keeps the
    /// future of `serve` `Sync`.
    Other(Mutex<Box<dyn Stream>>, OwnedSemaphorePermit),
}

/// A request to the event loop's thread: connect to this address, and return the stream.
type Dial = (SocketAddr, oneshot::Sender<io::Result<EstablishedStream>>);

/// Passes streams between the event loop's thread and the application's HTTP server and client.
pub(crate) struct ForwardedStreams {
    /// The queue to the event loop's thread, which opens the connections. It is set at the start of the node.
    dials: OnceLock<mpsc::Sender<Dial>>,
    /// The queue to the HTTP server, once there is one.
    server: Mutex<Option<mpsc::Sender<ForwardedStream>>>,
    non_tcp_permits: Arc<Semaphore>,
}

impl Default for ForwardedStreams {
    fn default() -> Self {
        ForwardedStreams {
            dials: OnceLock::new(),
            server: Mutex::default(),
            non_tcp_permits: Arc::new(Semaphore::new(NON_TCP_STREAMS_MAX)),
        }
    }
}

impl ForwardedStreams {
    /// Registers the HTTP server. It receives the streams that other nodes open from now on.
    pub fn listen(&self) -> mpsc::Receiver<ForwardedStream> {
        let (sender, streams) = mpsc::channel(BACKLOG);
        *self.server.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
        streams
    }

    /// Opens a stream to another node. Any thread may call this.
    pub async fn dial(&self, to: SocketAddr) -> io::Result<ForwardedStream> {
        let (answer, established) = oneshot::channel();
        if let Some(dials) = self.dials.get() {
            // A refused request drops the sender.
            let _ = dials.send((to, answer)).await;
        } else {
            // The node has not started. Without its sender, the wait below fails at once.
            drop(answer);
        }
        self.detach(established.await.map_err(|_| io::Error::other("this node has stopped"))??, to)
    }

    pub(super) fn start(&self, listener: Arc<dyn StreamListener>, encryption: Rc<Encryption>) {
        let (sender, dials) = mpsc::channel(BACKLOG);
        self.dials.get_or_init(|| sender);
        spawn_local(dial_all(dials, listener, encryption));
    }

    /// Gives an accepted stream to the HTTP server. Without a server or a permit, the stream is closed. That loses
    /// nothing, because its dialler has sent no request yet.
    pub(super) async fn hand_to_server(&self, established: EstablishedStream, from: SocketAddr) {
        let server = self.server.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let (Some(server), Ok(stream)) = (server, self.detach(established, from)) {
            let _ = server.send(stream).await;
        }
    }

    /// Releases a stream from the event loop's runtime, so that the application's runtime can take it over.
    fn detach(
        &self,
        EstablishedStream { stream, session, .. }: EstablishedStream,
        peer: SocketAddr,
    ) -> io::Result<ForwardedStream> {
        let session = session.ok_or_else(|| io::Error::other("this node has no key"))?;
        // Only a TCP socket can move to another runtime. Any other stream is passed on as it is.
        let any = &*stream as &dyn Any;
        if !any.is::<NoSigpipeStream>() && !any.is::<TcpStream>() {
            let permit = Arc::clone(&self.non_tcp_permits).try_acquire_owned();
            let permit = permit
                .map_err(|_| io::Error::other(format!("{NON_TCP_STREAMS_MAX} connections forward requests already")))?;
            return Ok(ForwardedStream { carrier: Carrier::Other(Mutex::new(stream), permit), session, peer });
        }
        let tcp = match (stream as Box<dyn Any>).downcast::<NoSigpipeStream>() {
            Ok(wrapped) => wrapped.0,
            // A custom transport may give a bare socket.
            Err(bare) => *bare.downcast::<TcpStream>().map_err(|_| io::ErrorKind::Unsupported)?,
        };
        // Remove the timeout that suits links. A link ends if its peer takes no bytes for 10 s, but an HTTP client may
        // pause a download for longer.
        crate::os::sockets::limit_unacknowledged(&socket2::SockRef::from(&tcp), None)?;
        // Unlike a link, this stream has no pings of its own, so TCP keepalive must notice a dead peer.
        socket2::SockRef::from(&tcp).set_tcp_keepalive(&socket2::TcpKeepalive::new().with_time(KEEPALIVE))?;
        Ok(ForwardedStream { carrier: Carrier::Tcp(tcp.into_std()?), session, peer })
    }
}

/// Opens a connection for each request, and limits the concurrent handshakes with each peer.
async fn dial_all(mut dials: mpsc::Receiver<Dial>, listener: Arc<dyn StreamListener>, encryption: Rc<Encryption>) {
    let mut handshake_limits: HashMap<SocketAddr, Rc<Semaphore>> = HashMap::new();
    while let Some((to, mut answer)) = dials.recv().await {
        // Forget the peers without a running handshake.
        handshake_limits.retain(|_, limit| Rc::strong_count(limit) > 1);
        let limit = Rc::clone(handshake_limits.entry(to).or_insert_with(|| Rc::new(Semaphore::new(HANDSHAKES_MAX))));
        let (listener, encryption) = (Arc::clone(&listener), Rc::clone(&encryption));
        spawn_local(async move {
            let established = async {
                let _permit = limit.acquire().await;
                timeout(HANDSHAKE_TIMEOUT, async {
                    encryption.handshake_as_dialler(listener.connect(to).await?, to, Purpose::Http).await
                })
                .await?
            };
            tokio::select! {
                established = established => drop(answer.send(established)),
                // The caller has given up.
                () = answer.closed() => {}
            }
        });
    }
}

/// The most concurrent handshakes with one peer. A peer allows 16 unauthenticated streams from one host, and then
/// closes the oldest, which may be a link.
const HANDSHAKES_MAX: usize = 12;
/// Enough for two round trips: one to connect, and one for the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The length of both queues. It is small, because each waiting stream keeps a file descriptor while the application
/// hangs.
const BACKLOG: usize = 32;
/// Half of the connection limit of the QUIC transport. The other half stays free for links.
const NON_TCP_STREAMS_MAX: usize = 2_048;
