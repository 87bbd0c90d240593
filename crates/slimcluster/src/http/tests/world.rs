//! Test nodes with real HTTP servers. Each test tells its nodes which node leads.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::{Duration, UNIX_EPOCH};

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use futures_core::Stream;
use futures_util::future::BoxFuture;
use http::Request;
use http_body_util::BodyExt as _;
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use slimcluster_core::io::LinkHealth;
use slimcluster_core::{ClusterUuid, NodeId, Term};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Sleep;
use tower::ServiceExt as _;

use super::super::DelegateToLeader;
use crate::Leader;
use crate::http::forwarding::leader_view::{LeaderSource, LeaderView};

pub const CLUSTER: ClusterUuid = ClusterUuid(0xc0ffee);
pub const TERM: Term = Term(7);

#[derive(Clone)]
pub struct TestNode {
    view: Arc<Mutex<LeaderView>>,
    changes: Arc<watch::Sender<u64>>,
    pub handled: Arc<AtomicUsize>,
    pub stopping: watch::Sender<bool>,
    /// The node that is declared dead.
    pub dead: Arc<Mutex<Option<NodeId>>>,
    /// The health of the links to node 2.
    pub link: Arc<Mutex<LinkHealth>>,
}

impl LeaderSource for TestNode {
    fn leader_view(&self) -> LeaderView {
        self.view.lock().unwrap().clone()
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    fn is_present(&self, node: NodeId) -> bool {
        *self.dead.lock().unwrap() != Some(node)
    }

    fn link(&self, node: NodeId) -> LinkHealth {
        if node == NodeId(2) { *self.link.lock().unwrap() } else { LinkHealth::default() }
    }

    fn stopping(&self) -> BoxFuture<'static, ()> {
        let stopping = self.stopping.clone();
        Box::pin(async move { drop(stopping.subscribe().wait_for(|stopping| *stopping).await) })
    }
}

impl TestNode {
    pub fn new(id: u128) -> Self {
        let view = LeaderView { cluster: Some(CLUSTER), own: NodeId(id), leader: None, waiting: None };
        TestNode {
            view: Arc::new(Mutex::new(view)),
            changes: Arc::new(watch::Sender::new(0)),
            handled: Arc::default(),
            stopping: watch::Sender::new(false),
            dead: Arc::default(),
            link: Arc::default(),
        }
    }

    pub fn leader(id: u128) -> Self {
        let node = TestNode::new(id);
        node.led_by(id, TERM, None);
        node
    }

    /// Creates node 1, which believes that node `id` leads and has the HTTP address `http`.
    pub fn follower_of(id: u128, http: &str) -> Self {
        let node = TestNode::new(1);
        node.led_by(id, TERM, Some(http));
        node
    }

    pub fn led_by(&self, id: u128, term: Term, http: Option<&str>) {
        let mut view = self.view.lock().unwrap();
        let is_self = view.own == NodeId(id);
        let (name, http) = (format!("n{id}"), http.map(str::to_owned));
        view.leader = Some(Leader { id: NodeId(id), name, term, http, is_self, since: UNIX_EPOCH });
        drop(view);
        self.changes.send_modify(|count| *count += 1);
    }

    pub fn layer(&self) -> DelegateToLeader {
        DelegateToLeader::new(self.clone(), |_| true).leader_wait(Duration::from_millis(300))
    }

    pub fn app(&self, handler: impl Fn(Request<Body>) -> Response + Clone + Send + Sync + 'static) -> Router {
        let handled = Arc::clone(&self.handled);
        let handler = move |request: Request<Body>| {
            handled.fetch_add(1, Ordering::SeqCst);
            let response = handler(request);
            async move { response }
        };
        Router::new().fallback(handler).layer(self.layer())
    }

    pub fn unreached(&self) -> Router {
        self.app(|_| Response::new(Body::from("handled on the wrong node")))
    }

    pub fn handled(&self) -> usize {
        self.handled.load(Ordering::SeqCst)
    }
}

pub async fn serve(app: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let authority = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { axum::serve(listener, app).await });
    authority
}

/// Like [`serve`], with the server of this crate, which also speaks HTTP/2.
pub async fn serve_both(app: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let authority = listener.local_addr().unwrap().to_string();
    tokio::spawn(crate::http::server::serve::serve_until(listener, app, std::future::pending()));
    authority
}

/// Like [`serve`], with a server that speaks only HTTP/1.1.
pub async fn serve_http1(app: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let authority = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let app = app.clone();
            let service = hyper::service::service_fn(move |request| app.clone().oneshot(request));
            let builder = hyper::server::conn::http1::Builder::new();
            tokio::spawn(builder.serve_connection(TokioIo::new(stream), service).with_upgrades());
        }
    });
    authority
}

/// Opens a connection of HTTP/2. The task ends with the connection.
pub async fn connect_http2(authority: &str) -> (SendRequest<Body>, JoinHandle<hyper::Result<()>>) {
    let stream = TokioIo::new(TcpStream::connect(authority).await.unwrap());
    let (sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    (sender, tokio::spawn(connection))
}

/// The limit is generous: only a hang exceeds it.
pub async fn soon<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(30), work).await.expect("an end in time")
}

pub async fn nowhere() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    listener.local_addr().unwrap().to_string()
}

pub async fn ask(app: &Router, request: Request<Body>) -> Response {
    app.clone().oneshot(request).await.unwrap()
}

pub fn get(path: &str) -> Request<Body> {
    Request::get(path).body(Body::empty()).unwrap()
}

pub fn post(body: impl Into<Body>) -> Request<Body> {
    Request::post("/counter/increment").body(body.into()).unwrap()
}

pub async fn text(response: Response) -> String {
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
}

/// The status, whether there is a `Retry-After`, and the `slimcluster-outcome`.
pub fn verdict(response: &Response) -> (u16, bool, Option<&str>) {
    let outcome = response.headers().get("slimcluster-outcome").map(|value| value.to_str().unwrap());
    (response.status().as_u16(), response.headers().contains_key("retry-after"), outcome)
}

pub const NOT_APPLIED: (u16, bool, Option<&str>) = (503, true, Some("not-applied"));
pub const UNKNOWN: (u16, bool, Option<&str>) = (504, false, Some("unknown"));

pub fn stream(pieces: Vec<Vec<u8>>) -> Pieces {
    Pieces { pieces: pieces.into(), pause: None, sleep: None }
}

/// Like [`stream`], with a pause before each piece.
pub fn slow_stream(pieces: Vec<Vec<u8>>, pause: Duration) -> Pieces {
    Pieces { pause: Some(pause), ..stream(pieces) }
}

pub struct Pieces {
    pieces: VecDeque<Vec<u8>>,
    pause: Option<Duration>,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl Stream for Pieces {
    type Item = Result<Vec<u8>, std::io::Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(pause) = self.pause
            && !self.pieces.is_empty()
        {
            let sleep = self.sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep(pause)));
            ready!(sleep.as_mut().poll(cx));
            self.sleep = None;
        }
        Poll::Ready(self.pieces.pop_front().map(Ok))
    }
}
