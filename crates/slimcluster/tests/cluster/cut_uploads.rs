//! A handler never gets a cut request body as a whole one. `.ci/floors` runs this with the oldest hyper.

use std::time::Duration;

use axum::body::Body;
use axum::{Router, routing};
use futures_util::StreamExt as _;
use slimcluster::testing::TestCluster;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use crate::common::within;

#[derive(Clone, Copy, Debug)]
enum Cut {
    Close,
    ResetConnection,
    /// `RST_STREAM` of HTTP/2, with this error code.
    ResetStream(u8),
}

/// Starts a POST on stream 1, and sends one byte of its body. The three header fields are from HPACK's static table.
const HTTP_2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\
                        \0\0\0\x04\0\0\0\0\0\
                        \0\0\x03\x01\x04\0\0\0\x01\x83\x86\x84\
                        \0\0\x01\0\0\0\0\0\x01a";
const WITH_LENGTH: &[u8] = b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\na";
const CHUNKED: &[u8] = b"POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n";

#[tokio::test]
async fn each_kind_of_cut_is_an_error_of_the_body() {
    let nodes = TestCluster::start(1, |_| async { Ok(()) }).await.unwrap();
    let (sender, mut bodies) = mpsc::unbounded_channel();
    let handler = async move |body: Body| {
        sender.send(body.into_data_stream()).unwrap();
        std::future::pending::<()>().await;
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let node = nodes.node(0).clone();
    tokio::spawn(async move { node.serve_on(listener, Router::new().route("/", routing::post(handler))).await });

    let of_connections = [WITH_LENGTH, CHUNKED, HTTP_2].map(|it| [(it, Cut::Close), (it, Cut::ResetConnection)]);
    let of_streams = (0..=13).map(|code| (HTTP_2, Cut::ResetStream(code)));
    for (request, cut) in of_connections.into_iter().flatten().chain(of_streams) {
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(request).await.unwrap();
        let mut body = within("the handler", bodies.recv()).await.unwrap();
        assert_eq!(within("the first byte", body.next()).await.unwrap().unwrap(), "a");
        match cut {
            Cut::Close => client.shutdown().await.unwrap(),
            Cut::ResetConnection => {
                socket2::SockRef::from(&client).set_linger(Some(Duration::ZERO)).unwrap();
                drop(client);
            }
            Cut::ResetStream(code) => client.write_all(&[0, 0, 4, 3, 0, 0, 0, 0, 1, 0, 0, 0, code]).await.unwrap(),
        }
        let end = within("the end of the body", body.next()).await;
        assert!(matches!(end, Some(Err(_))), "{cut:?} of {}: {end:?}", request.escape_ascii());
    }
}
