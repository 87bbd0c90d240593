//! Accepts connections, speaks HTTP/1.1 or HTTP/2 on them, and ends them when the node stops.

use std::convert::Infallible;
use std::fmt::{self, Display};
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use rustix::process::{Resource, getrlimit};
use slimcluster::{Cluster, log};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::authority::AnyAuthority;
use super::builder::ServerBuilder;
use super::password::User;
use super::routes::{CALLS_MAX, Routes};
use super::socket::Socket;
use super::tls::Tls;
use crate::boxed::SyncBoxFuture;
use crate::service::{Node, URL_TAG};

/// Serves clients of etcd at a loopback address, until the node stops. [`Server::builder`] has further settings.
///
/// # Errors
/// Like [`ServerBuilder::bind`] and [`Server::serve`].
pub async fn serve(cluster: &Cluster, address: impl Display) -> slimcluster::Result<()> {
    Server::builder(address).bind()?.serve(cluster).await
}

/// A bound port for clients of etcd.
pub struct Server {
    pub(super) listener: std::net::TcpListener,
    pub(super) address: SocketAddr,
    pub(super) url: Option<String>,
    pub(super) tls: Option<Tls>,
    pub(super) user: Option<(String, String)>,
    pub(super) bytes_max: u64,
}

impl Server {
    /// Begins the settings of a server at `address`, such as `127.0.0.1:2379`.
    pub fn builder(address: impl Display) -> ServerBuilder {
        ServerBuilder::new(address.to_string())
    }

    /// The bound address. It tells the port if you have asked for port 0.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves clients until the node stops, like a server in [`Cluster::serve_with`]. Call it soon after the start.
    ///
    /// # Errors
    /// The node has no consensus, its tags have no room for the URL, or it has failed. The node is stopped, too.
    pub async fn serve(self, cluster: &Cluster) -> slimcluster::Result<()> {
        cluster.serve_with(self.run(cluster)).await
    }

    fn run(mut self, cluster: &Cluster) -> SyncBoxFuture<'_, slimcluster::Result<()>> {
        Box::pin(async move {
            let url = self.url.take().unwrap_or_else(|| self.default_url(cluster));
            cluster.tag(URL_TAG, &url)?;
            let Some(node) = Node::attach(cluster).await? else { return Ok(()) };
            let listener = TcpListener::from_std(self.listener)?;
            let user = self.user.map(|(name, password)| User::new(cluster.cluster_id(), name, &password));
            let routes = Arc::new(Routes::new(Arc::clone(&node), url.clone(), user));
            log!(INFO, node = cluster.node_name(), "serving etcd on {}, advertised as {url}", self.address);

            let mut upkeep = JoinSet::new();
            let mut connections = JoinSet::new();
            let mut is_full = false;
            upkeep.spawn(node.keep_up(self.bytes_max));
            let mut stopping = pin!(cluster.stopping());
            loop {
                let accepted = tokio::select! {
                    () = &mut stopping => break,
                    Some(_) = connections.join_next() => continue,
                    accepted = listener.accept() => accepted,
                };
                match accepted {
                    Ok((stream, client)) if has_room(&stream, connections.len()) => {
                        is_full = false;
                        connections.spawn(connect(
                            Arc::clone(&routes),
                            self.tls.as_mut().map(Tls::acceptor),
                            stream,
                            client,
                        ));
                    }
                    Ok(_) if std::mem::replace(&mut is_full, true) => {}
                    Ok(_) => {
                        log!(WARN, "the port for etcd is full at {} clients: raise `ulimit -n`", connections.len())
                    }
                    Err(_) => sleep(ACCEPT_PAUSE).await,
                }
            }
            drop(listener);
            let _ = timeout(GOODBYE_MAX, async { while connections.join_next().await.is_some() {} }).await;
            Ok(())
        })
    }

    fn default_url(&self, cluster: &Cluster) -> String {
        let mut address = self.address;
        if address.ip().is_unspecified() {
            address.set_ip(cluster.self_node().address.ip());
        }
        format!("{}://{address}", if self.tls.is_some() { "https" } else { "http" })
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("address", &self.address).finish_non_exhaustive()
    }
}

/// The system assigns the lowest free descriptor. The highest ones stay free for the log, for other nodes and for HTTP.
fn has_room(stream: &TcpStream, connections: usize) -> bool {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    connections < CONNECTIONS_MAX && (stream.as_raw_fd() as u64) < limit - (limit / 3).min(DESCRIPTORS_RESERVED)
}

async fn connect(
    routes: Arc<Routes>,
    tls: Option<TlsAcceptor>,
    stream: TcpStream,
    client: SocketAddr,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    // The watches of a host that has disappeared must end.
    SockRef::from(&stream)
        .set_tcp_keepalive(&TcpKeepalive::new().with_time(SILENCE_MAX).with_interval(HANDSHAKE_MAX))?;
    match tls {
        None => converse(routes, Socket::new(stream), client).await,
        Some(tls) => match timeout(HANDSHAKE_MAX, tls.accept(stream)).await? {
            Ok(stream) => converse(routes, Socket::new(stream), client).await,
            Err(error) => routes.warn_of_handshake(client, &error),
        },
    }
    Ok(())
}

async fn converse(routes: Arc<Routes>, mut socket: Socket, client: SocketAddr) {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(SILENCE_MAX);
    // A client may put all its watches on one connection, and cancel them together.
    (builder.http2().max_concurrent_streams(CALLS_MAX as u32).max_pending_accept_reset_streams(CALLS_MAX))
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    let is_known = AtomicBool::new(false);
    let service = service_fn(|request: http::Request<_>| {
        let access = routes.check_access(request.headers());
        is_known.fetch_or(access.is_ok(), Ordering::Relaxed);
        Arc::clone(&routes).answer(request, client.ip().to_canonical(), access).map(Ok::<_, Infallible>)
    });
    let stream = tokio::io::join(AnyAuthority::new(socket.clone()), socket.clone());
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        () = socket.drive(connection.as_mut()) => return,
        () = routes.node.cluster().stopping() => {}
        false = sleep(SILENCE_MAX).map(|()| is_known.load(Ordering::Relaxed)) => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ = timeout(GOODBYE_MAX, socket.drive(connection)).await;
}

const CONNECTIONS_MAX: usize = 16_384;
const DESCRIPTORS_RESERVED: u64 = 384;
/// The process has probably used up its descriptors if `accept` fails.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// This is the time for the first admitted request, and between requests of HTTP/1.1. Load balancers allow 60 s.
const SILENCE_MAX: Duration = Duration::from_secs(75);
/// The node waits 3 s for its servers.
const GOODBYE_MAX: Duration = Duration::from_millis(2_500);
// The unread requests of a stalled watch must leave room for the other calls of its connection.
const STREAM_WINDOW: u32 = 256 << 10;
/// h2 counts each unread small frame with up to 256 bytes, and ends the connection at half of this window. A stream
/// window full of the smallest renewals counts as 9 MiB.
const CONNECTION_WINDOW: u32 = 32 << 20;
