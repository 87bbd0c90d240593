//! `Cluster::serve`: binds the HTTP port, advertises it to the other nodes, and serves the application's router. The
//! graceful shutdown goes through `Cluster::serve_with`, as for a server of the application's own.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use axum::Router;
use tokio::net::{TcpListener, ToSocketAddrs, lookup_host};
use tokio::time::timeout;

use super::accept::Server;
use crate::base::boxed::SyncBoxFuture;
use crate::status::{HttpServer, announce_http};
use crate::transport::address_wait::{ADDRESS_WAIT_MAX, AddressWait, Missing, all_absent};
use crate::transport::ip::bindable;
use crate::{Cluster, Result, log, settings};

/// # Serve: your router
impl Cluster {
    /// Serves `app` at `address` until SIGTERM, Ctrl-C, [`Cluster::shutdown`] or the end of the node. Then hands the
    /// leadership over, finishes the requests under way, stops the node, and returns, all within ten seconds.
    ///
    /// The port accepts HTTP/1.1, and HTTP/2 with prior knowledge, as gRPC clients speak it without TLS. This call
    /// waits up to 30 s for an address or a name that does not exist yet.
    ///
    /// Advertises the bound address unless `advertise_http` was used. Ignores signals if the builder has
    /// `handle_signals(false)`. Handlers may extract `ConnectInfo<SocketAddr>`.
    ///
    /// If the program runs several HTTP servers, `SLIMCLUSTER_ADVERTISE_HTTP` refers to the server that listens at
    /// `SLIMCLUSTER_HTTP`, or otherwise to the first server started. If your code calls `Cluster::advertise_http` with
    /// a port other than the one that `serve` binds, the node assumes that you run a separate server there, so requests
    /// are forwarded to that port as plain HTTP.
    ///
    /// Each connection needs a file descriptor (`ulimit -n`). A quarter of the descriptors, at most 256, is reserved
    /// for the log and other nodes. When the rest is in use, new clients replace idle and slow ones, and
    /// then streams of server-sent events and of gRPC.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) if the address cannot be bound. [`Error::Failed`](crate::Error::Failed) if the
    /// storage or consensus has failed: a supervisor should start the process again. The node is stopped, too.
    pub async fn serve(&self, address: impl ToSocketAddrs + Display, app: Router) -> Result<()> {
        let bound = bind(&address, self.stopping()).await;
        self.serve_if_bound(address.to_string(), bound, app).await
    }

    pub(super) fn serve_if_bound(
        &self,
        address: String,
        bound: io::Result<TcpListener>,
        app: Router,
    ) -> SyncBoxFuture<'_, Result<()>> {
        Box::pin(async move {
            match bound {
                Ok(listener) => self.serve_on(listener, app).await,
                Err(error) => {
                    self.shutdown().await;
                    let remedy = crate::os::descriptors::remedy(&error)
                        .unwrap_or("give an address of this host and a port that is free");
                    let sentence = format!("the HTTP address {address} cannot be bound: {error}; {remedy}");
                    Err(io::Error::new(error.kind(), sentence).into())
                }
            }
        })
    }

    /// Like [`Cluster::serve`], on a listener that is already bound.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) if the listener has no address, and as [`Cluster::serve`]. The node is
    /// stopped, too.
    pub async fn serve_on(&self, listener: TcpListener, app: Router) -> Result<()> {
        self.serve_on_boxed(listener, app).await
    }

    fn serve_on_boxed(&self, listener: TcpListener, app: Router) -> SyncBoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let mut server = Server::new(app);
            // The server answers the health probes of forwarding nodes for this node. The handle does not keep it
            // running.
            server.node = Some(self.unowned());
            if let Err(error) = self.advertise_listener(&listener, &mut server) {
                self.shutdown().await;
                return Err(error.into());
            }
            // `serve_with` runs the node's graceful shutdown around this future.
            let served = self.serve_with(async {
                accept(&mut server, &listener, self.stopping()).await;
                server.drain(listener).await;
                io::Result::Ok(())
            });
            let served = served.await;
            // Dropping the server closes the remaining connections.
            let _ = timeout(WEB_SOCKET_CLOSE_WAIT, server.connections.all_closed()).await;
            served
        })
    }

    /// Publishes the HTTP address by gossip. With a cluster key, also accepts encrypted requests through the cluster
    /// port (the port of Raft and gossip). The gossip also names the kind of server: `Sealed` with such encryption,
    /// `Plain` without, and `Custom` for one that the application runs itself.
    fn advertise_listener(&self, listener: &TcpListener, server: &mut Server) -> io::Result<()> {
        let bound = listener.local_addr()?;
        let own = self.self_node();
        let as_bound = || {
            let ip = if bound.ip().is_unspecified() { own.address.ip() } else { bound.ip() };
            if bound.is_ipv4() && ip.is_ipv6() {
                log!(WARN, "other nodes cannot reach the HTTP server, which has only IPv4: serve on [::] instead");
            }
            SocketAddr::new(ip, bound.port()).to_string()
        };
        let settings = self.shared().settings();
        let has_port = |address: &String| address.ends_with(&format!(":{}", bound.port()));
        // Keep an HTTP address that this node already gossips.
        let advertised = self.shared().advertise(|gossiped| {
            let advertised = gossiped.http.get_or_insert_with(as_bound).clone();
            // The application may advertise another one of its servers. Other nodes may treat this server as the
            // advertised one only if the ports are equal, or if the settings map the advertised port to this one.
            let is_mapped =
                settings.is_http_mapped && gossiped.http == settings.meta.http && settings.http.iter().all(has_port);
            let is_advertised = has_port(&advertised) || is_mapped;
            // Only the first server of `serve` receives the encrypted connections, so a second one changes nothing.
            let is_first_server = matches!(HttpServer::of(gossiped), None | Some(HttpServer::Custom));
            if is_advertised && is_first_server {
                announce_http(gossiped, if settings.has_key() { HttpServer::Sealed } else { HttpServer::Plain });
                // Read the kind back, because the announcement fails if the node's tags have no room for it.
                if HttpServer::of(gossiped) == Some(HttpServer::Sealed) {
                    server.sealed = Some(self.shared().forwarded_streams().listen());
                } else if settings.has_key() {
                    return Err(io::Error::other(NO_ROOM_FOR_ENCRYPTION));
                }
            }
            Ok(advertised)
        })?;
        let node = self.node_name();
        log!(INFO, node, "serving HTTP on {bound}, advertised as {advertised}");
        Ok(())
    }
}

/// Waits for an address or a name that does not exist yet, but not beyond `stop`.
pub(crate) async fn bind(
    address: &(impl ToSocketAddrs + Display),
    stop: impl Future<Output = ()>,
) -> io::Result<TcpListener> {
    // The address often comes straight from an environment variable, so clean it like any other setting.
    let text = address.to_string();
    let cleaned = settings::clean(&text);
    let mut wait = AddressWait::new(ADDRESS_WAIT_MAX);
    let mut stop = pin!(stop);
    loop {
        // `bindable` replaces `[::]` by `0.0.0.0` on a host without IPv6.
        let found: io::Result<Vec<SocketAddr>> = if cleaned == text {
            lookup_host(address).await.map(|found| found.map(bindable).collect())
        } else {
            lookup_host(cleaned).await.map(|found| found.map(bindable).collect())
        };
        // The name does not resolve, or the host has none of its addresses yet, as early in a boot. Wait, and retry.
        if let Some(missing) = found.as_deref().map_or(Some(Missing::name_in(cleaned)), all_absent) {
            tokio::select! {
                // `waits_for` pauses before the next attempt. Once its time is over, the last line reports the error.
                has_time = wait.waits_for(missing) => if has_time { continue },
                () = &mut stop => {}
            }
        }
        return TcpListener::bind(&*found?).await;
    }
}

/// Serves `app` until `until` ends, and then finishes the requests under way. Advertises nothing, and stops no node.
pub(crate) async fn serve_until(listener: TcpListener, app: Router, until: impl Future<Output = ()>) {
    let mut server = Server::new(app);
    accept(&mut server, &listener, until).await;
    let _ = timeout(DRAIN_MAX, server.drain(listener)).await;
}

async fn accept(server: &mut Server, listener: &TcpListener, until: impl Future<Output = ()>) {
    tokio::select! {
        () = server.accept(listener) => {}
        () = until => {}
    }
}

const NO_ROOM_FOR_ENCRYPTION: &str = "other nodes would forward requests to this one unencrypted, because its tags lack \
                                      19 free bytes: use fewer or shorter tags";
/// How long `serve_until` waits for the requests under way.
const DRAIN_MAX: Duration = Duration::from_secs(3);
/// The last frames of WebSockets may take this long after the node has stopped.
const WEB_SOCKET_CLOSE_WAIT: Duration = Duration::from_millis(250);
