//! Serves an application over HTTP, and stops server and node in the right order.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::Router;
use tokio::net::{TcpListener, ToSocketAddrs, lookup_host};
use tokio::time::{Instant, timeout, timeout_at};

use super::server::Server;
use crate::signals::Signals;
use crate::transport::bindable;
use crate::{Cluster, Error, Result, driver, settings};

impl Cluster {
    /// Serves `app` at `address` until SIGTERM, Ctrl-C, or the end of the node. Then hands the leadership over,
    /// finishes the requests under way, stops the node, and returns, all within ten seconds.
    ///
    /// The port accepts HTTP/1.1, and HTTP/2 with prior knowledge, as gRPC clients speak it without TLS.
    ///
    /// Advertises the bound address unless `advertise_http` was used. Ignores signals if the builder has
    /// `handle_signals(false)`. Handlers may extract `ConnectInfo<SocketAddr>`.
    ///
    /// Each connection needs a file descriptor (`ulimit -n`). A quarter of the descriptors, at most 256, is reserved
    /// for the log and other nodes. When the rest is in use, new clients replace idle and slow ones, and
    /// then streams of server-sent events and of gRPC.
    ///
    /// # Errors
    /// [`Error::Io`] if the address cannot be bound. [`Error::Failed`] if the storage or consensus has failed: a
    /// supervisor should start the process again. The node is stopped, too.
    pub async fn serve(&self, address: impl ToSocketAddrs + Display, app: Router) -> Result<()> {
        let bind = async {
            // The address often comes straight from a variable.
            let text = address.to_string();
            let found: Vec<SocketAddr> = match settings::clean(&text) {
                cleaned if cleaned != text => lookup_host(cleaned).await?.map(bindable).collect(),
                _ => lookup_host(&address).await?.map(bindable).collect(),
            };
            TcpListener::bind(&*found).await
        };
        match bind.await {
            Ok(listener) => self.serve_on(listener, app).await,
            Err(error) => {
                self.shutdown().await;
                let sentence = format!(
                    "the HTTP address {address} cannot be bound: {error}; give an address of this host and a port that is free"
                );
                Err(io::Error::new(error.kind(), sentence).into())
            }
        }
    }

    /// Like [`Cluster::serve`], on a listener that is already bound.
    ///
    /// # Errors
    /// [`Error::Io`] if the listener has no address or signals cannot be received, and as [`Cluster::serve`]. The node
    /// is stopped, too.
    pub async fn serve_on(&self, listener: TcpListener, app: Router) -> Result<()> {
        let prepared = self.prepare(&listener);
        let mut signals = match prepared {
            Ok(signals) => signals,
            Err(error) => {
                self.shutdown().await;
                return Err(error.into());
            }
        };
        let mut server = Server::new(app);
        tokio::select! {
            () = server.accept(&listener) => {}
            () = signals.stop() => {}
            () = self.stopped() => {}
            reason = self.failed() => tracing::error!(node = self.node_name(), "stopping: {reason}"),
        }

        self.shared().begin_stop();
        let begin = Instant::now();
        let deadline = begin + STOP_MAX;
        // The other nodes delegate requests to a leader. So it must serve until it has transferred its leadership.
        tokio::select! {
        () = server.accept(&listener) => {}
        _ = timeout(TRANSFER_MAX, self.give_up_leadership()) => {}
        }
        let _ = timeout_at((Instant::now() + DRAIN_MAX).min(begin + DRAINED_BY), server.drain(listener)).await;
        // The stopping node answers the requests that still wait.
        let mut shutdown = pin!(self.shutdown());
        let stopped = timeout_at(deadline, async {
            tokio::select! {
                () = &mut shutdown => {}
                () = server.connections.all_ended() => shutdown.await,
            }
        });
        if stopped.await.is_err() {
            tracing::warn!(node = self.node_name(), "the node has not stopped in time");
        }
        let _ = timeout(LAST_ANSWERS, server.connections.all_closed()).await;
        // Dropping the server closes the remaining connections.
        match &*self.shared().failed.borrow() {
            Some(reason) => Err(Error::Failed(reason.to_string())),
            None => Ok(()),
        }
    }

    /// Waits until the storage or consensus has failed. A supervisor may repair that by a restart.
    async fn failed(&self) -> Arc<str> {
        let mut failed = self.shared().failed.subscribe();
        match failed.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone()) {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }

    fn prepare(&self, listener: &TcpListener) -> io::Result<TakenSignals> {
        let bound = listener.local_addr()?;
        let own = self.self_node();
        self.warn_of_proxies(bound.ip());
        self.warn_of_proxies(own.address.ip());
        let advertised = own.http.unwrap_or_else(|| {
            let ip = if bound.ip().is_unspecified() { own.address.ip() } else { bound.ip() };
            if bound.is_ipv4() && ip.is_ipv6() {
                tracing::warn!("other nodes cannot reach the HTTP server, which has only IPv4: serve on [::] instead");
            }
            let authority = SocketAddr::new(ip, bound.port()).to_string();
            self.advertise_http(Some(authority.clone()));
            authority
        });
        let node = self.node_name();
        tracing::info!(node, "serving HTTP on {bound}, advertised as {advertised}");
        TakenSignals::new(self.shared())
    }
}

/// Serves `app` until `until` ends, and then finishes the requests under way. Advertises nothing, and takes no signals.
pub(super) async fn serve_until(listener: TcpListener, app: Router, until: impl Future<Output = ()>) {
    let mut server = Server::new(app);
    tokio::select! {
        () = server.accept(&listener) => {}
        () = until => {}
    }
    let _ = timeout(DRAIN_MAX, server.drain(listener)).await;
}

/// This value lets `serve` handle SIGTERM and Ctrl-C instead of the node, because requests must end before the node.
struct TakenSignals {
    shared: Arc<driver::Shared>,
    /// `None` if the application handles the signals.
    signals: Option<Signals>,
}

impl TakenSignals {
    fn new(shared: &Arc<driver::Shared>) -> io::Result<Self> {
        let signals = shared.settings.handle_signals.then(Signals::listen).transpose()?;
        shared.signals_taken.store(true, Ordering::SeqCst);
        Ok(TakenSignals { shared: Arc::clone(shared), signals })
    }

    async fn stop(&mut self) {
        let Some(signals) = &mut self.signals else { return std::future::pending().await };
        let name = signals.next().await;
        tracing::info!(node = self.shared.settings.node_name, "{name}: stopping");
    }
}

impl Drop for TakenSignals {
    fn drop(&mut self) {
        self.shared.signals_taken.store(false, Ordering::SeqCst);
    }
}

/// Supervisors often kill a process ten seconds after SIGTERM.
const STOP_MAX: Duration = Duration::from_millis(9_000);
/// Leader tasks get 3 s to end, and the next leader an election timeout to catch up.
const TRANSFER_MAX: Duration = Duration::from_secs(4);
/// The rest of the stop is for the node, whose holders of locks get 3 s.
const DRAINED_BY: Duration = Duration::from_secs(5);
/// Requests may take this long before the node begins to stop. The stopping node answers those that wait for a quorum.
const DRAIN_MAX: Duration = Duration::from_secs(3);
/// The last answers, and the last frames of WebSockets, may take this long after the node has stopped.
const LAST_ANSWERS: Duration = Duration::from_millis(500);
