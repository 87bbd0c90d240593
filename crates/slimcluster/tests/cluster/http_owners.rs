//! Requests reach the owners of their keys, through a router with several layers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::response::sse::{Event, Sse};
use axum::{Router, routing::get};
use slimcluster::http::path_param;
use slimcluster::prelude::*;
use slimcluster::{MemoryNetwork, Shard, Shards};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tower::ServiceExt as _;

use crate::common::{LONG, status, within};
use crate::http_common::call;

struct Copy {
    cluster: Cluster,
    carts: Shards,
    users: Shards,
    http: SocketAddr,
}

/// `/slow` adds a permit to the first one, and then waits for the second one.
static SLOW: (Semaphore, Semaphore) = (Semaphore::const_new(0), Semaphore::const_new(0));

async fn copy(network: &MemoryNetwork, port: u16) -> Copy {
    let builder = Cluster::builder("test").node_name(format!("n{port}")).transport(network.port(port));
    let builder = builder.seeds(["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"]).membership(Swim::local());
    let cluster = builder.consensus(Raft::nodes(3)).storage(Memory).handle_signals(false).start().await.unwrap();
    let (carts, users) = (cluster.shards("carts", 16).unwrap(), cluster.shards("users ü", 8).unwrap());
    let owned = async |State(node): State<String>, shard: Shard, Path(key): Path<String>| {
        assert!(shard.contains(&key), "{key}");
        format!("{node} {key}")
    };
    let slow = async |_: Shard| {
        SLOW.0.add_permits(1);
        SLOW.1.acquire().await.unwrap().forget();
        "done"
    };
    let app = Router::new()
        .route("/carts/{cart}", get(owned))
        .route("/carts/{cart}/slow", get(slow))
        .route("/users/{user}", get(owned))
        .route("/led", get(async |State(node): State<String>| node))
        .route("/led/{cart}", get(owned))
        .layer(carts.delegate_to_owner(|request| path_param(request, "cart")))
        .layer(cluster.delegate_to_leader(|request: &Request| request.uri().path().starts_with("/led")))
        .layer(users.delegate_to_owner(|request| path_param(request, "user")))
        .with_state(cluster.node_name().to_owned());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (http, server) = (listener.local_addr().unwrap(), cluster.clone());
    tokio::spawn(async move { server.serve_on(listener, app).await });
    Copy { cluster, carts, users, http }
}

async fn copies() -> [Copy; 3] {
    let network = MemoryNetwork::new();
    let copies = [copy(&network, 1).await, copy(&network, 2).await, copy(&network, 3).await];
    for copy in &copies {
        within("owners", async { tokio::try_join!(copy.carts.ready(), copy.users.ready()) }).await.unwrap();
    }
    copies
}

/// The copy that holds the cart, and another one.
async fn owner_and_other<'a>(copies: &'a [Copy; 3], cart: &str) -> (&'a Copy, &'a Copy) {
    let answer = call(copies[0].http, "GET", &format!("/carts/{cart}")).await.unwrap();
    let at = copies.iter().position(|copy| answer.body.starts_with(copy.cluster.node_name())).unwrap();
    (&copies[at], &copies[(at + 1) % 3])
}

async fn send(to: SocketAddr, path: &str, header: &str) -> (TcpStream, String) {
    let mut stream = TcpStream::connect(to).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{header}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    (stream, String::from_utf8_lossy(&status[9..]).into_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_layer_of_a_router_finds_its_own_node() {
    let copies = copies().await;
    for (path, key) in [("/carts/a", "a"), ("/carts/%61", "a"), ("/carts/a%2Fb+%C3%BC", "a/b+ü"), ("/users/a", "a")] {
        for copy in &copies {
            let answer = call(copy.http, "GET", path).await.unwrap();
            assert!(answer.status == 200 && answer.body.ends_with(&format!(" {key}")), "{path}: {answer:?}");
            assert!(!answer.head.contains("slimcluster-"), "{answer:?}");
        }
    }
    let mut leaders = BTreeSet::new();
    for copy in &copies {
        leaders.insert(call(copy.http, "GET", "/led").await.unwrap().body);
        assert_eq!(call(copy.http, "GET", "/carts/%FF").await.unwrap().status, 400);
        // The outer layer has taken the request, so the handler has no shard, whichever node leads.
        assert_eq!(call(copy.http, "GET", "/led/a").await.unwrap().status, 500);
    }
    assert!(leaders.iter().all(|name| copies.iter().any(|copy| copy.cluster.node_name() == name)), "{leaders:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_named_holder_of_a_shard_runs_the_handler() {
    let copies = copies().await;
    let (owner, other) = owner_and_other(&copies, "a").await;
    let to = |copy: &Copy, shards: &str| {
        let (cluster, hash) = (copy.cluster.status().uuid.unwrap(), xxhash_rust::xxh3::xxh3_64(shards.as_bytes()));
        format!("slimcluster-to: {cluster}/{}/shards/{hash:016x}\r\n", copy.cluster.node_id())
    };
    assert_eq!(send(owner.http, "/carts/a", &to(owner, "carts")).await.1, "200");
    for (copy, path, header) in [
        (other, "/carts/a", to(other, "carts")),
        (other, "/carts/a", to(owner, "carts")),
        (owner, "/carts/a", to(other, "carts")),
        (owner, "/carts/a", to(owner, "users ü")),
        (owner, "/carts/a", to(owner, "carts").repeat(2)),
        // The header of an owner does not get a request past the layer of the leader.
        (other, "/led", to(other, "carts")),
    ] {
        assert_eq!(send(copy.http, path, &header).await.1, "421", "{path} {header}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_lets_the_handler_finish_and_later_requests_wait_for_the_next_owner() {
    let copies = copies().await;
    let (owner, other) = owner_and_other(&copies, "a").await;
    let slow = tokio::spawn(call(other.http, "GET", "/carts/a/slow"));
    within("the handler", SLOW.0.acquire()).await.unwrap().forget();
    let (shard, stopped) = (owner.carts.hold_of("a").unwrap(), owner.cluster.clone());
    tokio::spawn(async move { stopped.shutdown().await });
    within("the begin of the move", shard.lost()).await;
    let mut next = tokio::spawn(call(other.http, "GET", "/carts/a"));
    assert!(tokio::time::timeout(Duration::from_millis(300), &mut next).await.is_err(), "the handler keeps the shard");
    SLOW.1.add_permits(1);
    assert_eq!(slow.await.unwrap().unwrap().body, "done");
    let next = next.await.unwrap().unwrap();
    assert!(next.status == 200 && !next.body.starts_with(owner.cluster.node_name()), "{next:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_stream_ends_when_its_shard_has_another_owner() {
    let copies = copies().await;
    // This server stays when its node has gone, like that of a process that stands still.
    let (owner, other) = owner_and_other(&copies, "a").await;
    let endless = async || Sse::new(futures_util::stream::pending::<Result<Event, std::io::Error>>());
    let layer = owner.carts.delegate_to_owner(|_| Some("a".to_owned()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(endless).layer(layer)).await });
    let mut events = other.cluster.events();
    owner.cluster.advertise_http(Some(address.clone()));
    while !other.cluster.members().iter().any(|member| member.http.as_ref() == Some(&address)) {
        within("the address", events.next()).await;
    }
    let (mut stream, status) = send(other.http, "/carts/a", "").await;
    assert_eq!(status, "200");
    owner.cluster.shutdown().await;
    within("the end of the stream", stream.read_to_end(&mut Vec::new())).await.unwrap();
}

#[tokio::test]
async fn a_request_without_an_owner_is_not_applied() {
    let alone = copy(&MemoryNetwork::new(), 1).await;
    let layer = alone.carts.delegate_to_owner(|_| Some("a".to_owned())).owner_wait(Duration::from_millis(50));
    let app = Router::new().fallback(async || "handled").layer(layer);
    let answer = app.oneshot(Request::new(Body::empty())).await.unwrap();
    assert_eq!(
        (answer.status().as_u16(), answer.headers()["slimcluster-outcome"].as_bytes()),
        (503, &b"not-applied"[..])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_wait_for_one_owner_leave_room_for_the_others() {
    let copies = copies().await;
    let cart_of = |copy: &Copy| (0..).map(|cart: u32| cart.to_string()).find(|cart| copy.carts.hold_of(cart).is_some());
    let [good, bad] = [1, 2].map(|owner| format!("/carts/{}", cart_of(&copies[owner]).unwrap()));
    let layer = copies[0].carts.delegate_to_owner(|request| path_param(request, "cart")).owner_wait(2 * LONG);
    let app: Router = Router::new().route("/carts/{cart}", get(async || "here")).layer(layer);
    let ask = |path: &String| app.clone().oneshot(Request::get(path).body(Body::empty()).unwrap());
    // Unlike a crashed owner, this one stays out of reach for the whole test.
    assert_eq!([ask(&good).await.unwrap().status(), ask(&bad).await.unwrap().status()], [200, 200]);
    copies[2].cluster.advertise_http(None);
    let is_hidden = |_: &Status| copies[0].cluster.members().iter().any(|member| member.http.is_none());
    status(&copies[0].cluster, "an owner without an address", is_hidden).await;

    let mut waiting: JoinSet<_> = (0..1_025).map(|_| ask(&bad)).collect();
    let refused = within("the refusal", waiting.join_next()).await.unwrap().unwrap().unwrap();
    assert_eq!((refused.status().as_u16(), waiting.len()), (503, 1_024));
    assert_eq!(ask(&good).await.unwrap().status(), 200);
}
