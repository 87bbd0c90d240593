//! The accept loop of the etcd port. It serves HTTP/1.1 or HTTP/2 on each connection, with TLS if that is configured,
//! and shuts the connections down gracefully when the node stops.

use std::convert::Infallible;
use std::fmt::{self, Display};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use slimcluster::internal::NoSigpipeStream;
use slimcluster::{Cluster, StartError, log};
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
use crate::os;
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
    /// The URL to advertise, if the user has set one.
    pub(super) url: Option<String>,
    pub(super) tls: Option<Tls>,
    pub(super) has_client_ca: bool,
    /// The name and the password that clients must give.
    pub(super) user: Option<(String, String)>,
    /// The size limit of the store.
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

    /// Fails unless clients need a password or a certificate. [`Server::serve`] demands that on a node that
    /// [requires API tokens](Cluster::requires_token), because a proxy on this host could let anybody in.
    ///
    /// # Errors
    /// The server has neither a user nor a client CA.
    pub fn check_authentication(&self) -> Result<(), StartError> {
        if self.user.is_some() || self.has_client_ca {
            return Ok(());
        }
        let problem = "the cluster key does not guard the port for etcd; give --etcd-user or --etcd-client-ca (in Rust: \
                       user or client_ca). If no proxy runs on this host, SLIMCLUSTER_REQUIRE_TOKEN=false lets its \
                       clients in";
        Err(StartError::Address { address: self.address.to_string(), problem: problem.to_owned() })
    }

    /// Serves clients until the node stops, like a server in [`Cluster::serve_with`]. Call it soon after the start.
    ///
    /// # Errors
    /// The node has no consensus, its tags have no room for the URL, it has failed, or
    /// [`Server::check_authentication`] fails. The node is stopped, too.
    pub async fn serve(self, cluster: &Cluster) -> slimcluster::Result<()> {
        cluster.serve_with(self.run(cluster)).await
    }

    fn run(mut self, cluster: &Cluster) -> SyncBoxFuture<'_, slimcluster::Result<()>> {
        Box::pin(async move {
            if cluster.requires_token() {
                self.check_authentication()?;
            }
            let url = self.url.take().unwrap_or_else(|| self.default_url(cluster));
            // Other nodes read this tag for their list of members.
            cluster.tag(URL_TAG, &url)?;
            // This attaches the state machine with etcd's keys. The result is `None` if the node is stopping already.
            let Some(node) = Node::attach(cluster).await? else { return Ok(()) };
            let listener = TcpListener::from_std(self.listener)?;
            // The auth token depends on the cluster id, so it is the same on all nodes, and useless in another cluster.
            let user = self.user.map(|(name, password)| User::new(cluster.cluster_id(), name, &password));
            let routes = Arc::new(Routes::new(Arc::clone(&node), url.clone(), user));
            log!(INFO, node = cluster.node_name(), "serving etcd on {}, advertised as {url}", self.address);

            let mut background = JoinSet::new();
            let mut connections = JoinSet::new();
            let mut is_full = false;
            // This task makes the store ready for calls, and wakes the watchers. Dropping `background` aborts it.
            background.spawn(node.run_background_work(self.bytes_max));
            let mut stopping = pin!(cluster.stopping());
            loop {
                // `join_next` removes ended connections, so that `connections.len()` counts only the open ones.
                let accepted = tokio::select! {
                    () = &mut stopping => break,
                    Some(_) = connections.join_next() => continue,
                    accepted = listener.accept() => accepted,
                };
                match accepted {
                    Ok((stream, client)) if has_room(&stream, connections.len()) => {
                        is_full = false;
                        // `Tls::acceptor` first reloads the certificate files if they have changed.
                        connections.spawn(handle_connection(
                            Arc::clone(&routes),
                            self.tls.as_mut().map(Tls::acceptor),
                            stream,
                            client,
                        ));
                    }
                    // Without room, dropping the stream closes the connection. Only the first refusal in a row is
                    // logged.
                    Ok(_) if std::mem::replace(&mut is_full, true) => {}
                    Ok(_) => {
                        let remedy = if connections.len() < CONNECTIONS_MAX {
                            "raise `ulimit -n`"
                        } else {
                            "this limit is fixed, so spread the clients over more nodes"
                        };
                        log!(WARN, "the port for etcd is full at {} clients: {remedy}", connections.len())
                    }
                    Err(_) => sleep(ACCEPT_PAUSE).await,
                }
            }
            // Refuse new clients. Each open connection sees the stop, too, and gets some time to finish its calls.
            drop(listener);
            let _ = timeout(SHUTDOWN_GRACE, async { while connections.join_next().await.is_some() {} }).await;
            Ok(())
        })
    }

    /// The URL to advertise if none is set: the bound address, with the node's own IP address instead of `0.0.0.0`.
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

/// Whether a new connection may stay. Some file descriptors are reserved for the log, for other nodes and for HTTP.
fn has_room(stream: &TcpStream, connections: usize) -> bool {
    let limit = os::descriptors_max();
    connections < CONNECTIONS_MAX && os::descriptors_before(stream) < limit - (limit / 3).min(DESCRIPTORS_RESERVED)
}

/// Sets the socket options, completes the TLS handshake if there is one, and serves the connection.
async fn handle_connection(
    routes: Arc<Routes>,
    tls: Option<TlsAcceptor>,
    stream: TcpStream,
    client: SocketAddr,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    // TCP keepalive detects a host that has disappeared. Its watches would otherwise stay open forever.
    SockRef::from(&stream)
        .set_tcp_keepalive(&TcpKeepalive::new().with_time(IDLE_TIMEOUT).with_interval(KEEPALIVE_INTERVAL))?;
    let stream = NoSigpipeStream::new(stream);
    match tls {
        None => serve_http(routes, Socket::new(stream), client).await,
        Some(tls) => match timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await? {
            Ok(stream) => serve_http(routes, Socket::new(stream), client).await,
            Err(error) => routes.warn_of_handshake(client, &error),
        },
    }
    Ok(())
}

/// Serves requests until the connection ends, the node stops, or the client fails to authenticate in time.
async fn serve_http(routes: Arc<Routes>, mut socket: Socket, client: SocketAddr) {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    // A client may put all its watches on one connection, and cancel them together.
    (builder.http2().max_concurrent_streams(CALLS_MAX as u32).max_pending_accept_reset_streams(CALLS_MAX))
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    let was_authorized = AtomicBool::new(false);
    let service = service_fn(|request: http::Request<_>| {
        let access = routes.check_access(request.headers());
        was_authorized.fetch_or(access.is_ok(), Ordering::Relaxed);
        Arc::clone(&routes).answer(request, client.ip().to_canonical(), access).map(Ok::<_, Infallible>)
    });
    // Reads pass through `AnyAuthority`, which repairs a header of Go clients. Writes collect in the socket's buffer,
    // which `Socket::drive` flushes while it runs the connection.
    let stream = tokio::io::join(AnyAuthority::new(socket.clone()), socket.clone());
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        () = socket.drive(connection.as_mut()) => return,
        () = routes.node.cluster().stopping() => {}
        // Close a connection that has sent no authorized request in time, so that it cannot occupy the port.
        false = sleep(IDLE_TIMEOUT).map(|()| was_authorized.load(Ordering::Relaxed)) => {}
    }
    // Accept no further request, but let the open ones finish.
    connection.as_mut().graceful_shutdown();
    let _ = timeout(SHUTDOWN_GRACE, socket.drive(connection)).await;
}

const CONNECTIONS_MAX: usize = 16_384;
/// The file descriptors that clients may not use. With a low `ulimit -n`, a third of that limit is reserved instead.
const DESCRIPTORS_RESERVED: u64 = 384;
/// The pause after a failed `accept`. The process has probably used up its file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between TCP keepalive probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The time for the first authorized request, between HTTP/1.1 requests, and before the first keepalive probe. It is
/// longer than the 60 s for which load balancers keep an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// The time for open calls at a shutdown. It is below the 3 s that a stopping node waits for its servers.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(2_500);
/// The HTTP/2 flow-control window of one call. It is much smaller than that of the connection, so that the unread
/// requests of a stalled watch leave room for the other calls.
const STREAM_WINDOW: u32 = 256 << 10;
/// The flow-control window of a connection. h2 counts each unread small frame as up to 256 bytes, and closes the
/// connection when they reach half of this window. A stream window full of the smallest lease renewals counts as 9 MiB.
const CONNECTION_WINDOW: u32 = 32 << 20;
