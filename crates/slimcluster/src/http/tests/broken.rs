//! Leaders that cannot be reached, or fail during a request.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::IntoResponse as _;
use slimcluster_core::NodeId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};

use super::super::headers;
use super::world::*;

/// Starts a server that reads the head of a request on each connection, and then calls `act`. Returns its address.
async fn misbehaving<F>(act: impl Fn(usize, TcpStream) -> F + Send + 'static) -> String
where
    F: Future<Output = ()> + Send,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let authority = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        for number in 0..usize::MAX {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = Vec::new();
            while !head.windows(4).any(|window| window == b"\r\n\r\n") {
                let mut byte = [0];
                if stream.read(&mut byte).await.unwrap_or(0) == 0 {
                    break;
                }
                head.push(byte[0]);
            }
            act(number, stream).await;
        }
    });
    authority
}

fn good_answer() -> String {
    let echo = headers::echo(NodeId(2), TERM);
    format!("HTTP/1.1 200 OK\r\nslimcluster-from: {}\r\ncontent-length: 2\r\n\r\nok", echo.to_str().unwrap())
}

#[tokio::test]
async fn an_unreachable_leader_gives_503() {
    let node = TestNode::follower_of(2, &nowhere().await);
    for body in [Body::from("abc"), Body::from_stream(stream(vec![vec![1; 100_000]]))] {
        let response = ask(&node.unreached(), post(body)).await;
        assert_eq!(verdict(&response), NOT_APPLIED);
    }
}

#[tokio::test]
async fn an_untouched_body_goes_to_the_next_leader_whatever_its_length() {
    let leader = TestNode::leader(3);
    let app =
        Router::new().fallback(|body: axum::body::Bytes| async move { body.len().to_string() }).layer(leader.layer());
    let leader_at = serve(app).await;
    let node = TestNode::follower_of(2, &nowhere().await);
    let app = Router::new().fallback(|| async { "here" }).layer(node.layer().leader_wait(Duration::from_secs(60)));
    let long = post(Body::from_stream(stream(vec![vec![1; 60_000]; 10])));
    let (response, ()) = tokio::join!(ask(&app, long), async { node.led_by(3, TERM, Some(&leader_at)) });
    assert_eq!(text(response).await, "600000");
}

#[tokio::test]
async fn a_connection_that_breaks_leaves_the_outcome_unknown() {
    let closes = misbehaving(|_, stream| async move { drop(stream) }).await;
    let half = misbehaving(|_, mut stream| async move { stream.write_all(b"HTTP/1.1 20").await.unwrap() }).await;
    let garbage =
        misbehaving(|_, mut stream| async move { stream.write_all(b"\0\0\0\0\r\n\r\n").await.unwrap() }).await;
    for authority in [closes, half, garbage] {
        let node = TestNode::follower_of(2, &authority);
        let response = ask(&node.unreached(), post("abc")).await;
        assert_eq!(verdict(&response), UNKNOWN);
        assert_eq!(node.handled(), 0);
    }
}

#[tokio::test]
async fn silence_leaves_the_outcome_unknown() {
    let silent = misbehaving(|_, stream| async move {
        // Keep the connection open.
        std::mem::forget(stream);
    });
    let node = TestNode::follower_of(2, &silent.await);
    let app = Router::new().fallback(|| async { "here" }).layer(node.layer().answer_timeout(Duration::from_millis(50)));
    for request in [post("abc"), get("/")] {
        let response = ask(&app, request).await;
        assert_eq!(verdict(&response), UNKNOWN);
        assert!(text(response).await.contains("in time"));
    }
}

#[tokio::test]
async fn get_is_retried_once() {
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    let flaky = misbehaving(move |number, mut stream| {
        counted.fetch_add(1, Ordering::SeqCst);
        async move {
            if number == 1 {
                stream.write_all(good_answer().as_bytes()).await.unwrap();
            }
        }
    });
    let node = TestNode::follower_of(2, &flaky.await);
    let app = node.unreached();
    assert_eq!(text(ask(&app, get("/")).await).await, "ok");
    assert_eq!(count.load(Ordering::SeqCst), 2);
    // The server has closed the kept connection, and does not answer on the next ones.
    assert_eq!(verdict(&ask(&app, get("/")).await), UNKNOWN);
    assert_eq!(count.load(Ordering::SeqCst), 4);
    assert_eq!(verdict(&ask(&app, post("")).await), UNKNOWN);
    assert_eq!(count.load(Ordering::SeqCst), 5, "what may change something is not");
}

#[tokio::test]
async fn a_kept_connection_that_was_closed_meanwhile_is_no_loss() {
    let (closed, was_closed) = oneshot::channel();
    let closed = std::sync::Mutex::new(Some(closed));
    let short_lived = misbehaving(move |number, mut stream| {
        let closed = if number == 0 { closed.lock().unwrap().take() } else { None };
        async move {
            stream.write_all(good_answer().as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
            let _ = stream.read(&mut [0]).await;
            if let Some(closed) = closed {
                let _ = closed.send(());
            }
        }
    });
    let node = TestNode::follower_of(2, &short_lived.await);
    let app = node.unreached();
    assert_eq!(text(ask(&app, post("")).await).await, "ok");
    was_closed.await.unwrap();
    assert_eq!(text(ask(&app, post("")).await).await, "ok");
}

#[tokio::test]
async fn an_answer_that_breaks_off_does_not_look_complete() {
    let breaks = misbehaving(|_, mut stream| async move {
        let echo = headers::echo(NodeId(2), TERM);
        let head =
            format!("HTTP/1.1 200 OK\r\nslimcluster-from: {}\r\ncontent-length: 9\r\n\r\nhalf", echo.to_str().unwrap());
        stream.write_all(head.as_bytes()).await.unwrap();
    });
    let node = TestNode::follower_of(2, &breaks.await);
    let response = ask(&node.unreached(), post("")).await;
    assert_eq!(response.status(), 200);
    assert!(axum::body::to_bytes(response.into_body(), 100).await.is_err());
}

#[tokio::test]
async fn a_request_that_breaks_off_is_the_clients_fault() {
    let leader = TestNode::leader(2);
    let node = TestNode::follower_of(2, &serve(leader.app(|_| "done".into_response())).await);
    let app = serve(node.unreached()).await;
    let mut stream = TcpStream::connect(app).await.unwrap();
    stream.write_all(b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 10\r\n\r\nhalf").await.unwrap();
    stream.shutdown().await.unwrap();
    let mut answer = String::new();
    soon(stream.read_to_string(&mut answer)).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
    assert!(answer.contains("\r\nslimcluster-outcome: not-applied\r\n"), "{answer}");
    assert_eq!((node.handled(), leader.handled()), (0, 0));
}

/// Node 1, its router, and each connection on which node 2 has got a request. Only a sign of trouble ends a wait.
async fn before_a_mute_leader() -> (TestNode, Router, mpsc::UnboundedReceiver<TcpStream>) {
    let (asked, streams) = mpsc::unbounded_channel();
    let authority = misbehaving(move |_, stream| {
        asked.send(stream).unwrap();
        async {}
    });
    let node = TestNode::follower_of(2, &authority.await);
    let app = Router::new().fallback(|| async { "here" }).layer(node.layer().answer_timeout(Duration::from_secs(600)));
    (node, app, streams)
}

#[tokio::test]
async fn a_request_ends_when_its_leader_has_vanished_but_not_when_that_is_only_deposed_or_silent() {
    for (is_deposed, is_silent) in [(true, true), (true, false), (false, true)] {
        let (node, app, mut streams) = before_a_mute_leader().await;
        let leader = async {
            let mut stream = streams.recv().await.unwrap();
            node.link.lock().unwrap().is_silent = is_silent;
            if is_deposed {
                node.led_by(1, TERM, None);
            }
            if !(is_deposed && is_silent) {
                // The handler works for longer than a vanished leader is awaited.
                tokio::time::sleep(Duration::from_millis(1_500)).await;
                stream.write_all(good_answer().as_bytes()).await.unwrap();
            }
            stream
        };
        let (response, _open) = tokio::join!(soon(ask(&app, post(""))), leader);
        assert_eq!(verdict(&response), if is_deposed && is_silent { UNKNOWN } else { (200, false, None) });
    }
}

#[tokio::test]
async fn half_an_answer_of_a_vanished_leader_ends_with_an_error() {
    let (node, app, mut streams) = before_a_mute_leader().await;
    let leader = async {
        let mut stream = streams.recv().await.unwrap();
        stream.write_all(good_answer().trim_end_matches('k').as_bytes()).await.unwrap();
        stream
    };
    let (response, _open) = tokio::join!(ask(&app, post("")), leader);
    node.link.lock().unwrap().is_silent = true;
    node.led_by(1, TERM, None);
    let error = soon(axum::body::to_bytes(response.into_body(), 2)).await.unwrap_err();
    assert!(error.to_string().contains("has fallen silent"), "{error}");
}

#[tokio::test]
async fn no_connection_from_before_a_dead_link_is_used_or_awaited() {
    let (node, app, mut streams) = before_a_mute_leader().await;
    let answers = async {
        let mut stream = streams.recv().await.unwrap();
        stream.write_all(good_answer().as_bytes()).await.unwrap();
        stream
    };
    let (response, _idle) = tokio::join!(ask(&app, post("")), answers);
    assert_eq!(text(response).await, "ok");
    node.link.lock().unwrap().replacements = 1;
    let is_forgotten = async {
        let stream = soon(streams.recv()).await;
        node.link.lock().unwrap().replacements = 2;
        stream
    };
    let (response, _open) = tokio::join!(soon(ask(&app, post(""))), is_forgotten);
    assert_eq!(verdict(&response), UNKNOWN);
}

#[tokio::test]
async fn a_streamed_upload_that_breaks_off_is_the_clients_fault_too() {
    let app = Router::new().fallback(async |_: axum::body::Bytes| "done");
    let leader = serve_both(app.layer(TestNode::leader(2).layer())).await;
    let follower = TestNode::follower_of(2, &leader).unreached();
    let pieces = [Ok(vec![1; 100_000]), Err(std::io::Error::other("the client has gone"))];
    let cut = post(Body::from_stream(futures_util::stream::iter(pieces)));
    assert_eq!(verdict(&soon(ask(&follower, cut)).await), (400, false, Some("unknown")));
}
