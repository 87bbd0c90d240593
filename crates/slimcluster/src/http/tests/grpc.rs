//! A tonic client calls a tonic service through a follower.

use std::convert::Infallible;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _};
use http::uri::PathAndQuery;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic::{Code, Request, Response, Status, Streaming, client, server};
use tonic_prost::ProstCodec;
use tower::{Service, service_fn};

use super::world::{TestNode, nowhere, serve_both, serve_http1, soon};
use crate::http::server::streams::forwarded_max;

/// The service that tonic would generate. Its messages are strings, and its answers begin with the name of the node.
#[derive(Clone)]
struct Echo(&'static str);

impl server::NamedService for Echo {
    const NAME: &'static str = "test.Echo";
}

impl Service<http::Request<tonic::body::Body>> for Echo {
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        let node = self.0;
        let reply = move |text: String| match text.as_str() {
            "fail" => {
                let mut details = MetadataMap::new();
                details.insert("x-detail", "7".parse().unwrap());
                Err(Status::with_metadata(Code::NotFound, "no such thing", details))
            }
            _ => Ok(format!("{node}: {text}")),
        };
        let once = service_fn(move |call: Request<String>| async move {
            assert_eq!(call.metadata().get("te").unwrap(), "trailers");
            if call.get_ref() == "hang" {
                std::future::pending::<()>().await;
            }
            reply(call.into_inner()).map(Response::new)
        });
        let each = service_fn(move |call: Request<Streaming<String>>| async move {
            let replies: BoxStream<'static, _> = call.into_inner().map(move |text| reply(text?)).boxed();
            Ok(Response::new(replies))
        });
        let count = service_fn(|call: Request<Streaming<String>>| async {
            Ok(Response::new(call.into_inner().count().await.to_string()))
        });
        Box::pin(async move {
            let mut grpc = server::Grpc::new(ProstCodec::<String, String>::default());
            Ok(match request.uri().path() {
                "/test.Echo/Once" => grpc.unary(once, request).await,
                "/test.Echo/Count" => grpc.client_streaming(count, request).await,
                _ => grpc.streaming(each, request).await,
            })
        })
    }
}

fn app(name: &'static str, node: &TestNode) -> Router {
    Routes::new(Echo(name)).into_axum_router().layer(node.layer())
}

async fn serve_by_tonic(app: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let authority = listener.local_addr().unwrap().to_string();
    tokio::spawn(Server::builder().add_routes(app.into()).serve_with_incoming(TcpIncoming::from(listener)));
    authority
}

struct Client(client::Grpc<Channel>);

impl Client {
    async fn of(authority: &str) -> Self {
        Client(client::Grpc::new(Channel::from_shared(format!("http://{authority}")).unwrap().connect().await.unwrap()))
    }

    /// A client of a follower whose leader has this address.
    async fn through_a_follower(leader: &str) -> (Self, TestNode) {
        let node = TestNode::follower_of(2, leader);
        (Client::of(&serve_both(app("follower", &node)).await).await, node)
    }

    async fn once(&mut self, text: &str) -> Result<String, Status> {
        self.0.ready().await.unwrap();
        let path = PathAndQuery::from_static("/test.Echo/Once");
        Ok(self.0.unary(Request::new(text.to_owned()), path, ProstCodec::default()).await?.into_inner())
    }

    async fn each(&mut self) -> Result<(mpsc::UnboundedSender<String>, Streaming<String>), Status> {
        self.0.ready().await.unwrap();
        let ((say, said), path) = (texts(), PathAndQuery::from_static("/test.Echo/Each"));
        Ok((say, self.0.streaming(Request::new(said), path, ProstCodec::default()).await?.into_inner()))
    }
}

fn texts() -> (mpsc::UnboundedSender<String>, impl Stream<Item = String>) {
    let (say, mut said) = mpsc::unbounded_channel();
    (say, stream::poll_fn(move |cx| said.poll_recv(cx)))
}

fn verdict(status: &Status) -> (Code, &str) {
    (status.code(), status.metadata().get("slimcluster-outcome").map_or("", |outcome| outcome.to_str().unwrap()))
}

#[tokio::test]
async fn calls_and_streams_cross_in_our_server_and_in_that_of_tonic() {
    let leader = app("leader", &TestNode::leader(2));
    let ours = serve_both(app("follower", &TestNode::follower_of(2, &serve_both(leader.clone()).await))).await;
    let theirs = serve_by_tonic(app("follower", &TestNode::follower_of(2, &serve_by_tonic(leader).await))).await;
    for follower in [ours, theirs] {
        let mut client = Client::of(&follower).await;
        assert_eq!(client.once("hello").await.unwrap(), "leader: hello");
        let long = "x".repeat(3_000_000);
        assert!(client.once(&long).await.unwrap() == format!("leader: {long}"));
        let refused = client.once("fail").await.unwrap_err();
        assert_eq!((refused.code(), refused.message()), (Code::NotFound, "no such thing"));

        let (say, mut heard) = client.each().await.unwrap();
        for text in ["one", "two"] {
            say.send(text.to_owned()).unwrap();
            assert_eq!(soon(heard.message()).await.unwrap(), Some(format!("leader: {text}")));
        }
        drop(say);
        assert_eq!(soon(heard.message()).await.unwrap(), None);

        let (say, mut heard) = client.each().await.unwrap();
        say.send("fail".to_owned()).unwrap();
        let trailers = soon(heard.message()).await.unwrap_err();
        assert_eq!(trailers.code(), Code::NotFound);
        assert_eq!(trailers.metadata().get("x-detail").unwrap(), "7");
    }
}

#[tokio::test]
async fn streams_may_be_idle_for_long_before_and_after_the_answer_has_begun() {
    let (mut client, _) = Client::through_a_follower(&serve_both(app("leader", &TestNode::leader(2))).await).await;
    let (say, mut heard) = client.each().await.unwrap();
    let ((add, added), mut counter) = (texts(), client.0.clone());
    let count = tokio::spawn(async move {
        counter.ready().await.unwrap();
        let path = PathAndQuery::from_static("/test.Echo/Count");
        counter.client_streaming(Request::new(added), path, ProstCodec::<String, String>::default()).await
    });
    // Five minutes pass in steps. The calls between them give the connections real time for their pings.
    for _ in 0..100 {
        client.once("tick").await.unwrap();
        client.once("tock").await.unwrap();
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(3)).await;
        tokio::time::resume();
    }
    say.send("late".to_owned()).unwrap();
    assert_eq!(soon(heard.message()).await.unwrap().unwrap(), "leader: late");
    add.send("late".to_owned()).unwrap();
    drop(add);
    assert_eq!(soon(count).await.unwrap().unwrap().into_inner(), "1");
}

#[tokio::test]
async fn the_code_says_whether_a_call_may_have_been_applied() {
    let leader = app("leader", &TestNode::leader(2));
    for (authority, reason) in [
        (nowhere().await, "refused"),
        (serve_both(app("other", &TestNode::new(2))).await, "is not the leader"),
        (serve_http1(leader.clone()).await, "does not answer in HTTP/2"),
    ] {
        let status = Client::through_a_follower(&authority).await.0.once("hello").await.unwrap_err();
        assert_eq!(verdict(&status), (Code::Unavailable, "not-applied"));
        assert!(status.message().contains(reason), "{status}");
    }
    let layer = TestNode::follower_of(2, &serve_both(leader).await).layer().answer_timeout(Duration::from_millis(50));
    let follower = serve_both(Routes::new(Echo("follower")).into_axum_router().layer(layer)).await;
    assert_eq!(verdict(&Client::of(&follower).await.once("hang").await.unwrap_err()), (Code::Unknown, "unknown"));
}

#[tokio::test]
async fn streams_have_a_limit_and_end_with_a_status_when_the_follower_stops() {
    let leader = serve_both(app("leader", &TestNode::leader(2))).await;
    let (mut client, node) = Client::through_a_follower(&leader).await;
    let mut open = Vec::new();
    for _ in 0..forwarded_max() {
        open.push(client.each().await.unwrap());
    }
    assert_eq!(verdict(&client.once("hello").await.unwrap_err()), (Code::Unavailable, "not-applied"));
    node.stopping.send_replace(true);
    for (_, heard) in &mut open {
        assert_eq!(verdict(&soon(heard.message()).await.unwrap_err()), (Code::Unavailable, "unknown"));
    }
    assert_eq!(client.once("hello").await.unwrap(), "leader: hello", "a short call is not cut off");
}

#[tokio::test]
async fn a_stream_ends_with_a_status_when_the_leader_dies() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (mut client, _) = Client::through_a_follower(&listener.local_addr().unwrap().to_string()).await;
    let leader = app("leader", &TestNode::leader(2));
    let leader = tokio::spawn(crate::http::server::serve::serve_until(listener, leader, std::future::pending()));
    let (_say, mut heard) = client.each().await.unwrap();
    leader.abort();
    assert_eq!(verdict(&soon(heard.message()).await.unwrap_err()), (Code::Unavailable, "unknown"));
}
