//! The accept loop of the HTTP server, and the task that serves HTTP/1.1 or HTTP/2 on each connection.
//!
//! Connections come from the TCP listener, or from other nodes through the cluster port (the port of Raft and gossip).
//! The latter are encrypted (*sealed*). In a graceful shutdown, each connection waits briefly for requests that are
//! already on their way, and then finishes its running requests.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use http::header::{HOST, HeaderValue};
use http::{Request, Version};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use slimcluster_seal::Session;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tower::ServiceExt as _;

use super::activity::Activity;
use super::connections::{Connections, Socket};
use super::streams::{ShutdownSignal, WebSocketSlot};
use crate::driver::{Carrier, ForwardedStream};
use crate::http::http2;
use crate::http::sealed::confirm_server_id;
use crate::http::{answers, headers};
use crate::os::descriptors;
use crate::status::HttpServer;
use crate::{Cluster, log};

/// Dropping the server closes its connections.
pub(super) struct Server {
    app: Router,
    pub connections: Connections,
    stopping: watch::Sender<bool>,
    /// The node for which this server answers the health probes of forwarding nodes.
    pub node: Option<Cluster>,
    /// The encrypted connections on which other nodes forward requests.
    pub sealed: Option<mpsc::Receiver<ForwardedStream>>,
}

impl Server {
    pub fn new(app: Router) -> Self {
        Server {
            app,
            connections: Connections::default(),
            stopping: watch::Sender::new(false),
            node: None,
            sealed: None,
        }
    }

    /// Serves new clients, and never returns.
    pub async fn accept(&mut self, listener: &TcpListener) {
        loop {
            if let Err(error) = self.handle_next_event(listener).await {
                // The application has probably used up the file descriptors.
                log!(DEBUG, "a connection could not be accepted: {error}");
                self.connections.make_room().await;
            }
        }
    }

    /// Closes the listener, and waits until all connections have ended.
    pub async fn drain(&mut self, listener: TcpListener) {
        // This ends the long-lived streams first, because the last clients may need their connections.
        self.stopping.send_replace(true);
        // Take no more encrypted connections from other nodes.
        self.sealed = None;
        if let Err(error) = self.accept_backlog(listener).await {
            log!(DEBUG, "the last connections could not be accepted: {error}");
        }
        self.connections.all_ended().await;
    }

    /// Handles one event: a connection has ended, the node needs file descriptors, or a new connection has arrived.
    async fn handle_next_event(&mut self, listener: &TcpListener) -> io::Result<()> {
        tokio::select! {
            () = self.connections.one_ended() => {}
            // A connection between nodes has had to use the reserved descriptors, so close some clients to free others.
            () = descriptors::wanted() => {
                self.connections.make_room().await;
            }
            accepted = listener.accept() => {
                let (stream, peer) = accepted?;
                // A client of the TCP listener is not encrypted, so it has no session.
                self.admit(Carrier::Tcp(stream.into_std()?), None, peer).await?;
            }
            Some(ForwardedStream { carrier, session, peer }) = async { self.sealed.as_mut()?.recv().await } => {
                self.admit(carrier, Some(session), peer).await?;
            }
        }
        Ok(())
    }

    /// Waits for room within the connection limit, and starts the connection's task. `carrier` is the socket, and
    /// `session` has the keys if the connection is encrypted.
    async fn admit(&mut self, carrier: Carrier, session: Option<Session>, peer: SocketAddr) -> io::Result<()> {
        let (is_sealed, node) = (session.is_some(), self.node.clone());
        let socket = self.connections.admit(carrier, session).await?;
        let activity = Arc::clone(&socket.activity);
        let stopping = self.stopping.subscribe();
        let client = ConnectionTask { app: self.app.clone(), peer, activity: Arc::clone(&activity), stopping, node };
        self.connections.spawn(activity, client.serve(socket, is_sealed));
        Ok(())
    }

    /// Accepts the clients in the listen backlog. They are connected already, and closing the listener would reset
    /// them.
    async fn accept_backlog(&mut self, listener: TcpListener) -> io::Result<()> {
        // Ask the system itself, because tokio learns of new clients only from time to time.
        let listener = listener.into_std()?;
        while let Ok((stream, peer)) = listener.accept() {
            stream.set_nonblocking(true)?;
            self.admit(Carrier::Tcp(stream), None, peer).await?;
        }
        Ok(())
    }
}

/// The task that serves one connection.
struct ConnectionTask {
    app: Router,
    peer: SocketAddr,
    /// Records whether the server is waiting for this client, so that slow clients can be evicted.
    activity: Arc<Activity>,
    stopping: watch::Receiver<bool>,
    node: Option<Cluster>,
}

impl ConnectionTask {
    async fn serve(self, mut socket: Socket, is_sealed: bool) {
        // Both sides first send the id of the serving node. That proves that the peer has the keys, and means this
        // node.
        if is_sealed
            && let Some(node) = &self.node
            && !matches!(timeout(NODE_ID_TIMEOUT, confirm_server_id(node.node_id(), &mut socket)).await, Ok(Ok(())))
        {
            return;
        }
        let mut stop = pin!(self.stop());
        let is_http2 = tokio::select! {
            // First read what has arrived. Otherwise, a connection without any request yet would be closed.
            biased;
            is_http2 = timeout(IDLE_TIMEOUT, socket.begins_with(http2::PREFACE)) => is_http2,
            () = &mut stop => return,
        };
        match is_http2 {
            Ok(Ok(true)) => Box::pin(self.serve_http2(socket, stop)).await,
            Ok(Ok(false)) => self.serve_http1(socket, stop).await,
            Ok(Err(_)) | Err(_) => {}
        }
    }

    async fn serve_http1(&self, socket: Socket, stop: impl Future<Output = ()>) {
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(BUFFER_BYTES_MAX);
        // Leave room for the headers that a forwarding node adds to a client's request.
        builder.max_headers(headers::COUNT_MAX + headers::ADDED_MAX);
        let service = service_fn(|request| self.handle(request));
        let mut connection = pin!(builder.serve_connection(TokioIo::new(socket), service).with_upgrades());
        tokio::select! {
            biased;
            _ = connection.as_mut() => return,
            () = stop => connection.as_mut().graceful_shutdown(),
        }
        let _ = connection.await;
    }

    async fn serve_http2(&self, socket: Socket, stop: impl Future<Output = ()>) {
        // Dropping `_scope` ends all tasks that hyper has spawned for this connection.
        let (builder, _scope) = http2::server();
        let service = service_fn(|request| self.handle(request));
        let mut connection = pin!(builder.serve_connection(TokioIo::new(socket), service));
        tokio::select! {
            biased;
            _ = connection.as_mut() => return,
            () = stop => {}
            // The server is at its connection limit, and other clients are waiting.
            () = self.activity.go_away.notified() => {}
            () = self.idle_for(IDLE_TIMEOUT) => {}
        }
        // GOAWAY tells the client which of its requests are handled, so it can send the others elsewhere.
        connection.as_mut().graceful_shutdown();
        tokio::select! {
            _ = connection => {}
            // Running requests may finish, but an idle client that never confirms the GOAWAY must not keep its
            // connection.
            () = async { sleep(GOAWAY_TIMEOUT).await; self.idle_for(GOAWAY_TIMEOUT).await } => {}
        }
    }

    fn handle(&self, request: Request<Incoming>) -> impl Future<Output = Result<Response, Infallible>> + use<> {
        // An exchange is one request with its response. It keeps `activity` up to date.
        let (mut request, exchange) = self.activity.begin_exchange(request);
        // Handlers and the check of access read `Host`, for which HTTP/2 has the authority of the URI.
        if request.version() == Version::HTTP_2
            && let Some(Ok(host)) = request.uri().authority().map(|host| HeaderValue::from_str(host.as_str()))
        {
            request.headers_mut().insert(HOST, host);
        }
        request.extensions_mut().insert(ConnectInfo(self.peer));
        // Handlers of long-lived responses extract this, to end them when the server shuts down.
        request.extensions_mut().insert(ShutdownSignal(Some(self.stopping.clone())));
        // The server cannot evict a WebSocket, so each needs a slot in a separate limit.
        let slot = headers::wants_web_socket(request.headers()).then(WebSocketSlot::take).transpose();
        let built_in_response = self.built_in_response(&request);
        let app = self.app.clone();
        let activity = Arc::clone(&self.activity);
        async move {
            let mut answer = match (built_in_response, slot) {
                (Some(answer), _) => answer,
                (None, Ok(slot)) => {
                    let answer = app.oneshot(request).await?;
                    // The WebSocket keeps its slot for as long as its socket lives.
                    if answer.status() == StatusCode::SWITCHING_PROTOCOLS
                        && let Some(slot) = slot
                    {
                        activity.upgraded.get_or_init(|| slot);
                    }
                    answer
                }
                (None, Err(reason)) => answers::not_applied(format_args!("not applied: {reason}")),
            };
            headers::add_date(answer.headers_mut());
            Ok(exchange.answer(answer))
        }
    }

    /// The responses that the server gives without the application: to too many headers, and to the health probe of a
    /// forwarding node. A probe passes no middleware, so it only tests whether the runtime has a free thread.
    fn built_in_response<B>(&self, request: &Request<B>) -> Option<Response> {
        let request_headers = request.headers();
        // hyper allows a few more headers, but those are reserved for the ones that a forwarding node adds.
        if request_headers.len() > headers::COUNT_MAX
            && request.version() != Version::HTTP_2
            && !request_headers.contains_key(&headers::TO)
        {
            return Some(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE.into_response());
        }
        if request.uri() != "/livez" || !request_headers.contains_key(&headers::PROBE) {
            return None;
        }
        let node = self.node.as_ref()?;
        let mut answer = StatusCode::NO_CONTENT.into_response();
        headers::add_probe_response(answer.headers_mut(), node.node_id());
        // Tell the prober if this node advertises encrypted connections. The closure only reads what is advertised.
        if node.shared().advertise(|meta| HttpServer::of(meta)) == Some(HttpServer::Sealed) {
            answer.headers_mut().insert(&headers::SEALED, HeaderValue::from_static("?1"));
        }
        Some(answer)
    }

    /// Resolves when the server shuts down, after a grace period for requests that are on their way.
    async fn stop(&self) {
        // The server lives longer than its connections.
        let _ = self.stopping.clone().wait_for(|stopping| *stopping).await;
        // A new client or a forwarding node could not repeat a `POST` that meets a closing connection, so it gets
        // longer.
        sleep(if self.activity.may_lose_a_request() { LONG_SHUTDOWN_GRACE } else { SHUTDOWN_GRACE }).await;
    }

    async fn idle_for(&self, time: Duration) {
        while self.activity.idle_for() < time {
            sleep(time.saturating_sub(self.activity.idle_for())).await;
        }
    }
}

/// The timeout for the exchange of the node id on an encrypted connection.
const NODE_ID_TIMEOUT: Duration = Duration::from_secs(5);
/// Requests that are on their way when the server stops get this time to arrive.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(20);
/// The same for another node or a new client. A follower needs a round trip to hear of the new leader, and a request
/// that it has sent just before needs half of one.
const LONG_SHUTDOWN_GRACE: Duration = Duration::from_millis(250);
/// A client of HTTP/2 without requests gets this time to confirm GOAWAY.
const GOAWAY_TIMEOUT: Duration = Duration::from_secs(1);
/// The buffer for each direction of a connection. It also limits the head of a request.
const BUFFER_BYTES_MAX: usize = 64 * 1024;
/// A client may be silent this long. Load balancers must close idle connections first, and usually do so after 60 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::*;

    #[tokio::test]
    async fn a_cut_upload_is_the_clients_error_even_if_the_handler_blames_itself() {
        let handler = async |body: axum::body::Body| {
            let _ = axum::body::to_bytes(body, usize::MAX).await;
            StatusCode::INTERNAL_SERVER_ERROR
        };
        for (length, status) in [(4, "500"), (10, "400")] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            write!(client, "POST / HTTP/1.0\r\ncontent-length: {length}\r\n\r\nhalf").unwrap();
            if length > 4 {
                client.shutdown(std::net::Shutdown::Write).unwrap();
            }
            let mut server = Server::new(Router::new().fallback(handler));
            server.accept_backlog(listener).await.unwrap();
            server.connections.all_ended().await;
            let mut answer = String::new();
            client.read_to_string(&mut answer).unwrap();
            assert_eq!(answer.get(9..12), Some(status), "{answer}");
        }
    }

    #[tokio::test]
    async fn a_stop_waits_longer_for_the_first_request_of_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _silent = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let began = std::time::Instant::now();
        Server::new(Router::new()).drain(listener).await;
        assert!(began.elapsed() >= LONG_SHUTDOWN_GRACE);
    }

    #[tokio::test]
    async fn a_client_that_connects_just_before_the_stop_gets_its_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        // This call blocks, so tokio does not look at the listener meanwhile.
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
        let mut server = Server::new(Router::new());
        server.accept_backlog(listener).await.unwrap();
        server.connections.all_ended().await;
        let mut answer = String::new();
        client.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.0 404"), "{answer}");
    }
}
