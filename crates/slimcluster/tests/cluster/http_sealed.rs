//! Forwarding between nodes with a key. Their traffic usually passes through taps, which carry no datagrams.
#![cfg(target_os = "linux")]

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::extract::ConnectInfo;
use axum::http::{HeaderMap, StatusCode};
use axum::{Router, routing::post};
use slimcluster::prelude::*;
use slimcluster::{IpTransport, Memory, StaticMembers};
use slimcluster_harness::{eventually, free_port};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Barrier;

use crate::common::{LONG, patient, status, within};

const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

struct Rig {
    traffic: Mutex<Vec<u8>>,
    /// The handler of `/slow` waits here three times.
    steps: Barrier,
    /// The handler of `/block` blocks its only thread on this.
    brake: Mutex<()>,
    /// The handler of `/hold` takes this lock, waits at `steps`, and never returns.
    held: tokio::sync::Mutex<()>,
}

/// Node 0 leads, and node 1 forwards.
struct Pair {
    nodes: Vec<Cluster>,
    http: Vec<SocketAddr>,
    rig: Arc<Rig>,
}

/// Records what it passes on from the same port of another address.
async fn tap(to: SocketAddr, rig: &Arc<Rig>) -> String {
    async fn pass(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, rig: Arc<Rig>) {
        let mut bytes = [0; 4096];
        while let Ok(count @ 1..) = from.read(&mut bytes).await {
            rig.traffic.lock().unwrap().extend(&bytes[..count]);
            let _ = to.write_all(&bytes[..count]).await;
        }
    }
    let (listener, rig) = (TcpListener::bind(("127.0.0.2", to.port())).await.unwrap(), Arc::clone(rig));
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let Ok(far) = TcpStream::connect(to).await else { continue };
            let (near, far) = (near.into_split(), far.into_split());
            tokio::spawn(pass(near.0, far.1, Arc::clone(&rig)));
            tokio::spawn(pass(far.0, near.1, Arc::clone(&rig)));
        }
    });
    format!("127.0.0.2:{}", to.port())
}

fn app(cluster: &Cluster, rig: Arc<Rig>) -> Router {
    let (name, blocked, holding) = (cluster.node_name().to_owned(), Arc::clone(&rig), Arc::clone(&rig));
    let hold = async move || {
        let _held = holding.held.lock().await;
        holding.steps.wait().await;
        std::future::pending::<()>().await
    };
    let who = async move |ConnectInfo(client): ConnectInfo<SocketAddr>, headers: HeaderMap, body: String| {
        format!("{name} {} {:?} {body}", client.ip(), headers["x-forwarded-for"])
    };
    Router::new()
        .route("/who", post(who))
        .route("/refuse", post(StatusCode::FORBIDDEN))
        .route(
            "/slow",
            post(async move || {
                for _ in 0..3 {
                    rig.steps.wait().await;
                }
            }),
        )
        .route("/hold", post(hold))
        .route("/block", post(async move || drop(blocked.brake.lock())))
        .merge(cluster.api_router())
        .layer(cluster.delegate_to_leader(|_| true).answer_timeout(10 * LONG).transparent())
}

impl Pair {
    async fn start(key: Option<&str>) -> Pair {
        Pair::start_with(key, true).await
    }

    /// Uses SWIM, and so no taps. With static members, a node replaces its links to announce its server, which can lose
    /// a message.
    async fn start_with_gossip(key: Option<&str>) -> Pair {
        Pair::start_with(key, false).await
    }

    async fn start_with(key: Option<&str>, has_taps: bool) -> Pair {
        let rig = Arc::new(Rig {
            traffic: Mutex::default(),
            steps: Barrier::new(2),
            brake: Mutex::default(),
            held: Default::default(),
        });
        let mut pair = Pair { nodes: Vec::new(), http: Vec::new(), rig };
        let ports = [free_port(), free_port()];
        let peers = ports.map(|port| format!("127.0.0.{}:{port}", if has_taps { 2 } else { 1 }));
        for (at, raft) in [Raft::nodes(1), Raft::nodes(1).never_votes()].into_iter().enumerate() {
            let [own, http] = [ports[at], free_port()].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
            let advertised = async |to| if has_taps { tap(to, &pair.rig).await } else { to.to_string() };
            let node = Cluster::builder("tapped")
                .require_token(false)
                .node_name(format!("n{at}"))
                .transport(IpTransport::port(own.port()))
                .advertise(advertised(own).await)
                .advertise_http(advertised(http).await)
                .consensus(patient(raft))
                .storage(Memory)
                .handle_signals(false);
            let peers = peers.clone();
            let node = if has_taps { node.membership(StaticMembers::new(peers)) } else { node.seeds(peers) };
            let node = key.into_iter().fold(node, |node, key| node.key(key)).start().await.unwrap();
            status(&node, "readiness", |status| status.ready).await;
            let (served, rig) = (node.clone(), Arc::clone(&pair.rig));
            std::thread::spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(async { served.serve(http, app(&served, rig)).await })
            });
            eventually(LONG, "the server", async || TcpStream::connect(http).await.is_ok()).await;
            pair.nodes.push(node);
            pair.http.push(http);
        }
        pair.until_forwarding().await;
        pair
    }

    async fn until_forwarding(&self) {
        eventually(LONG, "forwarding", async || self.ask(1, "POST /refuse", "", "").await.contains(" 403 ")).await;
    }

    async fn send(&self, node: usize, line: &str, headers: &str, body: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.http[node]).await.unwrap();
        let head =
            format!("{line} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {}\r\n", body.len());
        stream.write_all(format!("{head}{headers}\r\n{body}").as_bytes()).await.unwrap();
        stream
    }

    async fn ask(&self, node: usize, line: &str, headers: &str, body: &str) -> String {
        let mut answer = String::new();
        within("an answer", self.send(node, line, headers, body).await.read_to_string(&mut answer)).await.unwrap();
        answer
    }

    async fn stop(self) {
        tokio::join!(self.nodes[0].abort(), self.nodes[1].abort());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_key_no_cookie_travels_in_plain_text_and_a_handler_sees_its_client() {
    for (key, client) in [(Some(KEY), "127.0.0.1"), (None, "0.0.0.0")] {
        let pair = Pair::start(key).await;
        let body = "tea".repeat(100_000);
        let headers = "cookie: chocolate\r\nx-forwarded-for: 203.0.113.9\r\nslimcluster-client: 10.0.0.1:1 0\r\n";
        assert!(
            pair.ask(1, "POST /who", headers, &body).await.ends_with(&format!("n0 {client} \"203.0.113.9\" {body}"))
        );
        let traffic = pair.rig.traffic.lock().unwrap().clone();
        assert!(traffic.len() > 2 * body.len());
        assert_eq!(traffic.windows(9).any(|bytes| bytes == b"chocolate"), key.is_none());

        assert!(pair.ask(1, "POST /who", "", "").await.ends_with("\"127.0.0.1\" "));
        assert!(pair.ask(0, "PUT /v1/kv/a", "", "1").await.starts_with("HTTP/1.1 200"));
        assert!(pair.ask(1, "PUT /v1/kv/a", "", "1").await.starts_with(if key.is_some() {
            "HTTP/1.1 401"
        } else {
            "HTTP/1.1 403"
        }));
        pair.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expectation_and_many_headers_get_the_same_answer_on_each_node() {
    let pair = Pair::start(Some(KEY)).await;
    for (line, headers, body, status) in [
        ("POST /refuse", "expect: 100-continue\r\n".to_owned(), "tea", "403"),
        ("POST /who", "expect: 100-continue\r\nx-forwarded-for: a\r\n".to_owned(), "tea", "100"),
        ("POST /refuse", "a: b\r\n".repeat(97), "", "403"),
        ("POST /refuse", "a: b\r\n".repeat(98), "", "431"),
    ] {
        for node in 0..2 {
            assert_eq!(&pair.ask(node, line, &headers, body).await[9..12], status, "{node} {line}");
        }
    }
    pair.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_outlives_the_node_that_has_forwarded_its_request() {
    let pair = Pair::start(Some(KEY)).await;
    let mut client = pair.send(1, "POST /slow", "", "tea").await;
    within("the handler", pair.rig.steps.wait()).await;
    pair.nodes[1].abort().await;
    let _ = within("the end of the server", client.read_to_end(&mut Vec::new())).await;
    // The leader notices the closed connection before it answers another one.
    pair.ask(0, "POST /refuse", "", "").await;
    for _ in 0..2 {
        within("the rest of the handler", pair.rig.steps.wait()).await;
    }
    pair.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_leaves_cancels_its_handler_on_whichever_node_it_runs() {
    for key in [Some(KEY), None] {
        let pair = Pair::start_with_gossip(key).await;
        for node in 0..2 {
            let client = pair.send(node, "POST /hold", "", "tea").await;
            within("the handler", pair.rig.steps.wait()).await;
            drop(client);
            drop(within("the end of the handler", pair.rig.held.lock()).await);
        }
        pair.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::await_holding_lock, reason = "it blocks the runtime of the leader")]
async fn a_hung_application_gets_no_requests_and_shows_in_health_until_it_answers_again() {
    let pair = Pair::start(Some(KEY)).await;
    let brake = pair.rig.brake.lock().unwrap();
    let _client = pair.send(0, "POST /block", "", "").await;
    let is_named =
        |status: &Status| status.problems.iter().any(|it| it.text.contains("n0: its application does not answer"));
    status(&pair.nodes[1], "the problem", is_named).await;
    assert_eq!(pair.nodes[1].why_not_ready(), None);
    let answer = pair.ask(1, "POST /refuse", "", "").await;
    assert!(answer.ends_with("\nnot applied: the service is unavailable, try again\n"), "{answer}");
    drop(brake);
    status(&pair.nodes[1], "health", |status| !is_named(status)).await;
    pair.until_forwarding().await;
    pair.stop().await;
}

#[tokio::test]
async fn tags_never_take_the_room_that_announces_the_encryption() {
    let network = slimcluster::MemoryNetwork::new();
    let node =
        |port| Cluster::builder("c").node_name("n1").key(KEY).transport(network.port(port)).handle_signals(false);
    let long = "x".repeat(245);
    let full = node(1).tag("a", &long).start().await.unwrap();
    assert!(full.serve("127.0.0.1:0", Router::new()).await.unwrap_err().to_string().contains("unencrypted"));

    let cluster = node(2).start().await.unwrap();
    let serving = cluster.clone();
    tokio::spawn(async move { serving.serve("127.0.0.1:0", Router::new()).await });
    eventually(LONG, "a server", async || cluster.self_node().http.is_some()).await;
    assert!(cluster.tag("a", &long).is_err() && cluster.tag("a", "short").is_ok());
}
