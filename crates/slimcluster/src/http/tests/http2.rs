//! The server speaks HTTP/2, and its requests reach the leader in HTTP/2 or HTTP/1.1.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::super::http2::{PREFACE, STREAMS_MAX};
use super::world::*;
use crate::http::server::serve::serve_until;
use crate::http::server::streams;

fn with_trailer(data: Bytes, sum: HeaderValue) -> Body {
    let trailers = HeaderMap::from_iter([(HeaderName::from_static("x-sum"), sum)]);
    let frames = [Frame::data(data), Frame::trailers(trailers)];
    Body::new(StreamBody::new(futures_util::stream::iter(frames.map(Ok::<_, Infallible>))))
}

/// Describes the request, and returns its trailer.
async fn mirror(request: Request) -> Response {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap();
    let sum = body.trailers().unwrap()["x-sum"].clone();
    let cookies: Vec<_> = head.headers.get_all("cookie").iter().collect();
    let (host, via) = (&head.headers["host"], &head.headers["via"]);
    let seen = format!("{:?} {} {host:?} {via:?} {cookies:?} {:?}", head.version, head.uri.path(), body.to_bytes());
    ([("trailer", "x-sum")], with_trailer(seen.into(), sum)).into_response()
}

#[tokio::test]
async fn a_request_crosses_with_its_trailers_whichever_protocol_the_leader_speaks() {
    let app = Router::new().fallback(mirror).layer(TestNode::leader(2).layer());
    for (leader, expected) in [
        (serve_both(app.clone()).await, r#"HTTP/2.0 /a "shop.example" "2 slimcluster" ["a=1", "b=2"] b"abc""#),
        (serve_http1(app).await, r#"HTTP/1.1 /a "shop.example" "2 slimcluster" ["a=1; b=2"] b"abc""#),
    ] {
        let follower = serve_both(TestNode::follower_of(2, &leader).unreached()).await;
        let (mut client, _) = connect_http2(&follower).await;
        // The later requests find a connection in the pool.
        for _ in 0..3 {
            let request = Request::post("http://shop.example/a").header("te", "trailers").header("trailer", "x-sum");
            let request = request.header("cookie", "a=1").header("cookie", "b=2");
            let request = request.body(with_trailer("abc".into(), 7.into())).unwrap();
            let answer = client.send_request(request).await.unwrap().into_body().collect().await.unwrap();
            assert_eq!(answer.trailers().unwrap()["x-sum"], "7");
            assert_eq!(answer.to_bytes(), expected);
        }
    }
}

#[tokio::test]
async fn the_first_bytes_tell_the_protocol_however_they_arrive() {
    let server = serve_both(Router::new().fallback(|| async { "ok" })).await;
    let http2 = [PREFACE, &[0, 0, 0, 4, 0, 0, 0, 0, 0]].concat();
    // The fourth byte of the answer is the type of a SETTINGS frame, or the last letter of `HTTP`.
    for (says, fourth) in [(&http2[..], 4), (b"PRI / HTTP/1.0\r\n\r\n", b'P'), (b"PRI * HTTP/2.0\r\nx\r\n\r\n", 0)] {
        let mut client = TcpStream::connect(&server).await.unwrap();
        client.set_nodelay(true).unwrap();
        for byte in says {
            let _ = client.write_all(&[*byte]).await;
            tokio::task::yield_now().await;
        }
        let mut answer = [0; 4];
        let _ = soon(client.read_exact(&mut answer)).await;
        assert!(answer[3] == fourth || (fourth == 0 && answer[3] != 4), "{says:?}: {answer:?}");
    }
}

#[tokio::test]
async fn a_connection_has_a_limit_of_streams_and_a_stop_finishes_them() {
    let (asked, go_on) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
    let (asks, waits) = (Arc::clone(&asked), Arc::clone(&go_on));
    let app = Router::new().fallback(|| async move {
        asks.add_permits(1);
        waits.acquire().await.unwrap().forget();
        "done"
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let authority = listener.local_addr().unwrap().to_string();
    let (stop, stopped) = oneshot::channel::<()>();
    let serving = tokio::spawn(serve_until(listener, app, async { drop(stopped.await) }));
    let (mut client, connection) = connect_http2(&authority).await;
    // After the first answer, the client knows the limit.
    go_on.add_permits(1);
    client.send_request(get("http://x/")).await.unwrap();
    asked.acquire().await.unwrap().forget();

    let answers: Vec<_> = (0..=STREAMS_MAX).map(|_| tokio::spawn(client.send_request(get("http://x/")))).collect();
    asked.acquire_many(STREAMS_MAX).await.unwrap().forget();
    assert!(timeout(Duration::from_millis(200), asked.acquire()).await.is_err(), "the last request waits");
    go_on.add_permits(1);
    asked.acquire().await.unwrap().forget();

    drop(stop);
    soon(async { while TcpStream::connect(&authority).await.is_ok() {} }).await;
    go_on.add_permits(STREAMS_MAX as usize);
    for answer in answers {
        assert_eq!(text(answer.await.unwrap().unwrap().map(Body::new)).await, "done");
    }
    soon(serving).await.unwrap();
    assert!(client.send_request(get("http://x/")).await.is_err());
    soon(connection).await.unwrap().expect("an end by GOAWAY");
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_of_http2_is_closed() {
    let server = serve_both(Router::new()).await;
    for says in [&PREFACE[..9], PREFACE] {
        let mut client = TcpStream::connect(&server).await.unwrap();
        client.write_all(says).await.unwrap();
        let end = timeout(Duration::from_secs(3_600), client.read_to_end(&mut Vec::new())).await.is_ok();
        assert!(end, "{says:?}");
    }
}

#[tokio::test]
async fn a_streamed_body_goes_to_the_next_leader_after_a_refusal() {
    let new = Router::new().fallback(|body: String| async { body }).layer(TestNode::leader(3).layer());
    let new = serve_both(new).await;
    let node = TestNode::new(1);
    let told = node.clone();
    // The old leader reads a part of the body before it refuses.
    let old = Router::new().fallback(move |request: Request| async move {
        request.into_body().frame().await;
        told.led_by(3, TERM, Some(&new));
        http::StatusCode::MISDIRECTED_REQUEST
    });
    let old = serve_both(old).await;
    let app = Router::new().fallback(|| async { "here" }).layer(node.layer().leader_wait(Duration::MAX));
    for version in [http::Version::HTTP_11, http::Version::HTTP_2] {
        node.led_by(2, TERM, Some(&old));
        let mut request = post(Body::from_stream(stream(vec![b"ab".into(), b"cd".into(), b"ef".into()])));
        *request.version_mut() = version;
        assert_eq!(text(soon(ask(&app, request)).await).await, "abcdef");
    }
}

#[tokio::test]
async fn forwarded_events_end_when_this_node_stops() {
    let leader = TestNode::leader(2).app(|_| streams::events(futures_util::stream::pending()));
    let node = TestNode::follower_of(2, &serve_both(leader).await);
    let events = ask(&node.unreached(), get("/")).await;
    node.stopping.send_replace(true);
    assert_eq!(soon(text(events)).await, "");
}
