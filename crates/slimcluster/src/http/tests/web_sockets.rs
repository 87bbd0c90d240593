//! A WebSocket passes through a follower, and ends with either side or with the follower.

use axum::Router;
use axum::extract::WebSocketUpgrade;
use axum::extract::ws::WebSocket;
use axum::routing::get;
use futures_util::{SinkExt as _, StreamExt as _};
use slimcluster_core::{NodeId, Term};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

use super::world::{TestNode, serve_both, serve_http1, soon};
use crate::http::server::streams::forwarded_max;

struct Pair {
    follower: TestNode,
    authority: String,
    /// The leader's ends of the WebSockets.
    accepted: mpsc::UnboundedReceiver<WebSocket>,
}

async fn pair() -> Pair {
    let (accept, accepted) = mpsc::unbounded_channel();
    let handler = |upgrade: WebSocketUpgrade| async {
        upgrade.protocols(["chat"]).on_upgrade(|socket| async move { drop(accept.send(socket)) })
    };
    let leader = serve_http1(Router::new().route("/chat", get(handler)).layer(TestNode::leader(2).layer())).await;
    let follower = TestNode::follower_of(2, &leader);
    Pair { authority: serve_both(follower.unreached()).await, follower, accepted }
}

impl Pair {
    /// The error is the status of a refusal.
    async fn open(&mut self, path: &str) -> Result<(WebSocketStream<TcpStream>, WebSocket), u16> {
        let mut request = format!("ws://{}{path}", self.authority).into_client_request().unwrap();
        request.headers_mut().insert("sec-websocket-protocol", "chat".parse().unwrap());
        match client_async(request, TcpStream::connect(&self.authority).await.unwrap()).await {
            Ok((client, _)) => Ok((client, self.accepted.recv().await.unwrap())),
            Err(Error::Http(refusal)) => Err(refusal.status().as_u16()),
            Err(error) => panic!("{error}"),
        }
    }
}

#[tokio::test]
async fn messages_cross_both_ways_until_one_side_closes() {
    let mut pair = pair().await;
    let (mut client, mut server) = pair.open("/chat").await.unwrap();
    server.send("welcome".into()).await.unwrap();
    assert_eq!(client.next().await.unwrap().unwrap(), Message::text("welcome"));
    let long: Vec<u8> = (0..3_000_000u32).map(|n| (n % 251) as u8).collect();
    let (sent, heard) = tokio::join!(client.send(Message::binary(long.clone())), server.recv());
    sent.unwrap();
    assert!(heard.unwrap().unwrap().into_data() == long);
    server.send(axum::extract::ws::Message::Close(None)).await.unwrap();
    drop(server);
    assert_eq!(client.next().await.unwrap().unwrap(), Message::Close(None));

    let (client, mut server) = pair.open("/chat").await.unwrap();
    drop(client);
    assert!(!matches!(soon(server.recv()).await, Some(Ok(_))));
    assert_eq!(pair.open("/other").await.err(), Some(404), "the refusal of the leader is an ordinary answer");
}

#[tokio::test]
async fn web_sockets_have_a_limit_and_end_when_the_follower_stops() {
    let mut pair = pair().await;
    let mut open = Vec::new();
    for _ in 0..forwarded_max() {
        open.push(pair.open("/chat").await.unwrap());
    }
    assert_eq!(pair.open("/chat").await.err(), Some(503));
    pair.follower.stopping.send_replace(true);
    for (client, server) in &mut open {
        assert!(!matches!(soon(client.next()).await, Some(Ok(_))));
        assert!(!matches!(soon(server.recv()).await, Some(Ok(_))));
    }
    assert_eq!(pair.open("/chat").await.err(), Some(503));
    pair.follower.stopping.send_replace(false);
    assert!(pair.open("/chat").await.is_ok(), "the places are free again");
}

#[tokio::test]
async fn a_web_socket_outlasts_the_leadership_but_not_the_life_of_its_node() {
    let mut pair = pair().await;
    let (mut client, mut server) = pair.open("/chat").await.unwrap();
    pair.follower.led_by(3, Term(8), None);
    tokio::time::pause();
    tokio::time::sleep(std::time::Duration::from_secs(3_600)).await;
    tokio::time::resume();
    server.send("still here".into()).await.unwrap();
    assert_eq!(client.next().await.unwrap().unwrap(), Message::text("still here"));

    *pair.follower.dead.lock().unwrap() = Some(NodeId(2));
    pair.follower.led_by(3, Term(8), None);
    assert!(!matches!(soon(client.next()).await, Some(Ok(_))));
}
