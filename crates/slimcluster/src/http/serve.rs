//! Serves an application over HTTP, and stops server and node in the right order.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream, ToSocketAddrs, lookup_host};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tower::ServiceExt as _;

use super::connections::{Connections, Socket};
use super::streams::Closing;
use crate::signals::Signals;
use crate::transport::bindable;
use crate::{Cluster, Error, Result, descriptors, driver, settings};

impl Cluster {
    /// Serves `app` over HTTP/1.1 at `address` until SIGTERM, Ctrl-C, or the end of the node. Then hands the
    /// leadership over, finishes the requests under way, stops the node, and returns, all within ten seconds.
    ///
    /// Advertises the bound address unless `advertise_http` was used. Ignores signals if the builder has
    /// `handle_signals(false)`. Handlers may extract `ConnectInfo<SocketAddr>`.
    ///
    /// Each connection needs a file descriptor (`ulimit -n`). A quarter of the descriptors, at most 256, is reserved
    /// for the log and other nodes. When the rest is in use, new clients replace idle and slow ones, and
    /// then streams of server-sent events.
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
        let _ = timeout(LAST_ANSWERS, server.connections.all_ended()).await;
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

struct Server {
    app: Router,
    connections: Connections,
    stopping: watch::Sender<bool>,
}

impl Server {
    fn new(app: Router) -> Self {
        Server { app, connections: Connections::default(), stopping: watch::Sender::new(false) }
    }

    /// Closes the listener, and waits until all connections have ended.
    async fn drain(&mut self, listener: TcpListener) {
        // This ends the streams first, because the last clients may need their room.
        self.stopping.send_replace(true);
        if let Err(error) = self.accept_waiting(listener).await {
            tracing::debug!("the last connections could not be accepted: {error}");
        }
        self.connections.all_ended().await;
    }

    async fn accept(&mut self, listener: &TcpListener) {
        loop {
            if let Err(error) = self.work(listener).await {
                // The application has probably used up the file descriptors.
                tracing::debug!("a connection could not be accepted: {error}");
                self.connections.make_room().await;
            }
        }
    }

    async fn work(&mut self, listener: &TcpListener) -> io::Result<()> {
        tokio::select! {
            () = self.connections.one_ended() => {}
            () = descriptors::wanted() => {
                self.connections.make_room().await;
            }
            accepted = listener.accept() => {
                let (stream, peer) = accepted?;
                self.admit(stream, peer).await?;
            }
        }
        Ok(())
    }

    async fn admit(&mut self, stream: TcpStream, peer: SocketAddr) -> io::Result<()> {
        let socket = self.connections.admit(stream).await?;
        let turn = Arc::clone(&socket.turn);
        let task = connection(socket, peer, self.app.clone(), self.stopping.subscribe());
        self.connections.spawn(turn, task);
        Ok(())
    }

    /// Takes the last clients. The system has connected them already, and closing the listener would drop them.
    async fn accept_waiting(&mut self, listener: TcpListener) -> io::Result<()> {
        // Ask the system itself, because tokio learns of new clients only from time to time.
        let listener = listener.into_std()?;
        while let Ok((stream, peer)) = listener.accept() {
            stream.set_nonblocking(true)?;
            self.admit(TcpStream::from_std(stream)?, peer).await?;
        }
        Ok(())
    }
}

async fn connection(socket: Socket, peer: SocketAddr, app: Router, mut stopping: watch::Receiver<bool>) {
    let turn = Arc::clone(&socket.turn);
    let closing = Closing(Some(stopping.clone()));
    let service = service_fn(move |request| {
        let mut request = turn.ask(request);
        request.extensions_mut().insert(ConnectInfo(peer));
        request.extensions_mut().insert(closing.clone());
        let (answer, turn) = (app.clone().oneshot(request), Arc::clone(&turn));
        async move { answer.await.map(|answer| turn.answer(answer)) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_READ_MAX).max_buf_size(BUFFER_BYTES_MAX);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(socket), service).with_upgrades());
    let stop = async {
        // The server lives longer than its connections.
        let _ = stopping.wait_for(|stopping| *stopping).await;
        sleep(LAST_REQUESTS).await;
    };
    tokio::select! {
        // First read what has arrived. Otherwise, a connection without any request yet would be closed.
        biased;
        _ = connection.as_mut() => return,
        () = stop => connection.as_mut().graceful_shutdown(),
    }
    let _ = connection.await;
}

/// Supervisors often kill a process ten seconds after SIGTERM.
const STOP_MAX: Duration = Duration::from_millis(9_000);
/// Leader tasks get 3 s to end, and the next leader an election timeout to catch up.
const TRANSFER_MAX: Duration = Duration::from_secs(4);
/// The rest of the stop is for the node, whose holders of locks get 3 s.
const DRAINED_BY: Duration = Duration::from_secs(5);
/// Requests may take this long before the node begins to stop. The stopping node answers those that wait for a quorum.
const DRAIN_MAX: Duration = Duration::from_secs(3);
/// Requests that are on their way when the server stops get this time to arrive.
const LAST_REQUESTS: Duration = Duration::from_millis(20);
/// The last answers may take this long after the node has stopped.
const LAST_ANSWERS: Duration = Duration::from_millis(500);
/// The buffer for each direction of a connection. It also limits the head of a request.
const BUFFER_BYTES_MAX: usize = 64 * 1024;
/// A client may be silent this long. Load balancers must close idle connections first, and usually do so after 60 s.
const HEADER_READ_MAX: Duration = Duration::from_secs(75);

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::*;

    #[tokio::test]
    async fn a_client_that_connects_just_before_the_stop_gets_its_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        // This call blocks, so tokio does not look at the listener meanwhile.
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
        let mut server = Server::new(Router::new());
        server.accept_waiting(listener).await.unwrap();
        server.connections.all_ended().await;
        let mut answer = String::new();
        client.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.0 404"), "{answer}");
    }
}
