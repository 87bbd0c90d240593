//! More clients connect than the server can keep. Clients that keep it waiting lose their connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::routing::{get, post};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::world::{connect_http2, get as get_request, soon, stream, text};
use crate::http::server::connections::CONNECTIONS_MAX;
use crate::http::server::streams;
use crate::{Cluster, MemoryNetwork};

/// For each request, `/slow` adds a permit to `asked`, and waits for a permit from `go_on` before it answers.
struct Served {
    cluster: Cluster,
    address: SocketAddr,
    asked: Arc<Semaphore>,
    go_on: Arc<Semaphore>,
    serving: tokio::task::JoinHandle<crate::Result<()>>,
}

async fn served() -> Served {
    let cluster = Cluster::builder("test").node_name("n1").transport(MemoryNetwork::new().port(1));
    let cluster = cluster.handle_signals(false).start().await.unwrap();
    let (asked, go_on) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
    let (asks, waits) = (Arc::clone(&asked), Arc::clone(&go_on));
    let slow = || async move {
        asks.add_permits(1);
        waits.acquire().await.unwrap().forget();
        "slow"
    };
    let app = Router::new()
        .route("/quick", get(|| async { "quick" }))
        .route("/slow", get(slow))
        .route("/long", get(|| async { Body::from_stream(stream(vec![vec![0; 1 << 20]; 64])) }))
        .route("/events", get(|| async { streams::events(futures_util::stream::pending()) }))
        .route("/sum", post(|body: Bytes| async move { body.len().to_string() }));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = cluster.clone();
    let serving = tokio::spawn(async move { server.serve_on(listener, app).await });
    Served { cluster, address, asked, go_on, serving }
}

impl Served {
    async fn client(&self, says: &str) -> TcpStream {
        let mut client = TcpStream::connect(self.address).await.unwrap();
        client.write_all(says.as_bytes()).await.unwrap();
        client
    }

    async fn quick(&self) -> String {
        answer(&mut self.client("GET /quick HTTP/1.1\r\nhost: x\r\n\r\n").await).await
    }
}

async fn answer(client: &mut TcpStream) -> String {
    let mut bytes = vec![0; 1024];
    let read = timeout(Duration::from_secs(30), client.read(&mut bytes)).await.expect("an answer in time").unwrap();
    String::from_utf8(bytes[..read].to_vec()).unwrap()
}

#[tokio::test]
async fn whoever_keeps_the_server_waiting_makes_room() {
    let served = served().await;
    for says in [
        "",
        "GET /quick HT",
        "GET /quick HTTP/1.1\r\nhost: x\r\n\r\n",
        "POST /sum HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\nab",
        "GET /long HTTP/1.1\r\nhost: x\r\n\r\n",
    ] {
        let mut clients = Vec::new();
        for _ in 0..CONNECTIONS_MAX {
            clients.push(served.client(says).await);
        }
        assert!(served.quick().await.ends_with("quick"), "after {says:?}");
    }
    served.cluster.shutdown().await;
}

#[tokio::test]
async fn while_all_are_busy_each_answer_makes_room() {
    let served = served().await;
    let mut busy = Vec::new();
    for _ in 0..CONNECTIONS_MAX {
        busy.push(served.client("GET /slow HTTP/1.1\r\nhost: x\r\n\r\n").await);
        served.asked.acquire().await.unwrap().forget();
    }
    let newcomer = served.quick();
    tokio::pin!(newcomer);
    // Wait longer than any client may be idle.
    assert!(timeout(Duration::from_millis(1_500), &mut newcomer).await.is_err());
    served.go_on.add_permits(1);
    assert!(newcomer.await.ends_with("quick"));
    served.go_on.add_permits(CONNECTIONS_MAX - 1);
    let mut said_goodbye = 0;
    for client in &mut busy {
        let answer = answer(client).await;
        assert!(answer.ends_with("slow"), "{answer}");
        said_goodbye += usize::from(answer.contains("connection: close"));
    }
    assert_eq!(said_goodbye, 1);
    served.cluster.shutdown().await;
}

#[tokio::test]
async fn a_client_that_is_still_sending_gets_the_refusal() {
    let served = served().await;
    for length in [1 << 20, 20 << 20] {
        let head = format!("POST /quick HTTP/1.1\r\nhost: x\r\ncontent-length: {length}\r\n\r\n");
        let mut client = served.client(&head).await;
        client.write_all(&vec![0; length]).await.unwrap();
        assert!(answer(&mut client).await.starts_with("HTTP/1.1 405 "));
        // The connection is still usable.
        client.write_all(b"GET /quick HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        assert!(answer(&mut client).await.ends_with("quick"));
    }
}

#[tokio::test]
async fn clients_that_wait_for_room_do_not_keep_the_server_from_stopping() {
    let served = served().await;
    let mut clients = Vec::new();
    for _ in 0..2 * CONNECTIONS_MAX {
        clients.push(served.client("GET /slow HTTP/1.1\r\nhost: x\r\n\r\n").await);
    }
    served.asked.acquire_many(CONNECTIONS_MAX as u32).await.unwrap().forget();
    served.cluster.shutdown().await;
    timeout(Duration::from_secs(10), served.serving).await.expect("the end in time").unwrap().unwrap();
}

#[tokio::test]
async fn streams_of_the_application_leave_room_for_health_checks() {
    let served = served().await;
    let mut watchers = Vec::new();
    for _ in 0..CONNECTIONS_MAX {
        let mut watcher = served.client("GET /events HTTP/1.1\r\nhost: x\r\n\r\n").await;
        assert!(answer(&mut watcher).await.contains("x-accel-buffering: no"));
        watchers.push(watcher);
    }
    assert!(served.quick().await.ends_with("quick"));
}

#[tokio::test]
async fn a_connection_of_http2_makes_room_only_if_none_of_its_requests_is_busy() {
    let served = served().await;
    let (mut busy, _) = connect_http2(&served.address.to_string()).await;
    let slow = tokio::spawn(busy.send_request(get_request("http://x/slow")));
    served.asked.acquire().await.unwrap().forget();
    // The latest event on this connection is a finished answer, and no other connection is older.
    let quick = busy.send_request(get_request("http://x/quick")).await.unwrap();
    assert_eq!(text(quick.map(Body::new)).await, "quick");
    let mut idle = Vec::new();
    for _ in 0..2 * CONNECTIONS_MAX {
        let (mut client, _) = connect_http2(&served.address.to_string()).await;
        assert_eq!(soon(client.send_request(get_request("http://x/quick"))).await.unwrap().status(), 200);
        idle.push(client);
    }
    served.go_on.add_permits(1);
    assert_eq!(text(slow.await.unwrap().unwrap().map(Body::new)).await, "slow");
}

#[tokio::test]
async fn busy_clients_of_http2_take_turns() {
    let served = served().await;
    let mut busy = Vec::new();
    for _ in 0..CONNECTIONS_MAX {
        let (mut client, _) = connect_http2(&served.address.to_string()).await;
        // Each client has a request under way at all times.
        for _ in 0..2 {
            let mut client = client.clone();
            tokio::spawn(async move { while client.send_request(get_request("http://x/slow")).await.is_ok() {} });
        }
        served.asked.acquire_many(2).await.unwrap().forget();
        client.ready().await.unwrap();
        busy.push(client);
    }
    let answers = async {
        loop {
            served.go_on.add_permits(1);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        answer = served.quick() => assert!(answer.ends_with("quick")),
        () = answers => {}
    }
}
