//! More WebSockets or files than a server has descriptors for. Each test lowers that limit, so it has its own process.

use axum::extract::WebSocketUpgrade;
use axum::{Router, routing::get};
use slimcluster::testing::TestCluster;
use slimcluster_harness::{leave_out, limit_descriptors, ran_in_own_process};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::common::within;

const HANDSHAKE: &[u8] = b"GET /listen HTTP/1.1\r\nhost: test\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                           sec-websocket-version: 13\r\nsec-websocket-key: MDEyMzQ1Njc4OWFiY2RlZg==\r\n\r\n";

#[tokio::test]
async fn idle_web_sockets_leave_room_for_a_health_check() {
    if ran_in_own_process() {
        return;
    }
    if limit_descriptors(1_024) < 1_024 {
        return leave_out("1,024 file descriptors");
    }
    let nodes = TestCluster::start(1, |_| async { Ok(()) }).await.unwrap();
    let listen = |upgrade: WebSocketUpgrade| async move {
        upgrade.on_upgrade(|mut socket| async move { while let Some(Ok(_)) = socket.recv().await {} })
    };
    let cluster = nodes.node(0).clone();
    let app = Router::new().route("/listen", get(listen)).merge(cluster.ops_router());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    limit_descriptors(512);
    tokio::spawn(async move { cluster.serve_on(listener, app).await });

    // The clients keep their sockets in this process, too. High descriptors stay out of the server's way.
    let mut open = Vec::new();
    let refusal = loop {
        let (mut stream, mut status) = (TcpStream::connect(address).await.unwrap(), [0; 12]);
        stream.write_all(HANDSHAKE).await.unwrap();
        within("an answer", stream.read_exact(&mut status)).await.unwrap();
        if !status.ends_with(b"101") {
            break status;
        }
        limit_descriptors(1_024);
        open.push(rustix::io::fcntl_dupfd_cloexec(&stream, 512).unwrap());
        limit_descriptors(512);
    };
    assert_eq!((open.len(), &refusal[9..]), (288, &b"503"[..]));
    assert!(within("the health check", crate::http_common::call(address, "GET", "/livez")).await.is_ok());
}

#[tokio::test]
async fn the_files_of_the_program_leave_room_for_a_health_check() {
    if ran_in_own_process() {
        return;
    }
    if limit_descriptors(512) < 512 {
        return leave_out("512 file descriptors");
    }
    let nodes = TestCluster::start(1, |_| async { Ok(()) }).await.unwrap();
    let cluster = nodes.node(0).clone();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    // The reserve begins at 384.
    let _files: Vec<_> = (0..400).map(|_| rustix::io::dup(&listener).unwrap()).collect();
    tokio::spawn(async move { cluster.serve_on(listener, cluster.ops_router()).await });
    for _ in 0..3 {
        assert!(within("the health check", crate::http_common::call(address, "GET", "/livez")).await.is_ok());
    }
}
