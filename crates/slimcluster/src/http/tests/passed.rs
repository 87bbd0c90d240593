//! Requests and answers cross to the leader and back unchanged, except for some headers.

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use http::{Method, StatusCode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::world::*;

#[tokio::test]
async fn the_leader_handles_its_own_requests() {
    let node = TestNode::leader(1);
    let app = node.app(|request| {
        assert!(request.headers().keys().all(|name| !name.as_str().starts_with("slimcluster-")));
        ([("slimcluster-from", "forged"), ("x-kept", "1")], "here").into_response()
    });
    let request = Request::get("/").header("slimcluster-from", "forged").body(Body::empty()).unwrap();
    let response = ask(&app, request).await;
    assert_eq!(response.headers()["x-kept"], "1");
    assert!(!response.headers().contains_key("slimcluster-from"), "only a delegated request is answered with the echo");
    assert_eq!(text(response).await, "here");
}

#[tokio::test]
async fn what_is_not_selected_stays_on_this_node() {
    let leader = TestNode::leader(2);
    let node = TestNode::follower_of(2, &serve(leader.unreached()).await);
    let layer = super::super::DelegateToLeader::new(node, |request| request.uri().path() == "/a");
    let app = Router::new().fallback(|| async { "here" }).layer(layer);
    assert_eq!(text(ask(&app, get("/b")).await).await, "here");
    assert_eq!(leader.handled(), 0);
    assert_eq!(text(ask(&app, get("/a")).await).await, "handled on the wrong node");
}

fn mirror(request: Request) -> Response {
    let mut seen = format!("{} {}\n", request.method(), request.uri());
    let mut lines: Vec<String> =
        request.headers().iter().map(|(name, value)| format!("{name}: {}\n", value.to_str().unwrap())).collect();
    lines.sort();
    seen.extend(lines);
    let mut response = Response::new(Body::from(seen));
    *response.status_mut() = StatusCode::IM_A_TEAPOT;
    for (name, value) in [
        ("x-answer", "1"),
        ("set-cookie", "a=1"),
        ("connection", "x-hop"),
        ("x-hop", "1"),
        ("keep-alive", "timeout=9"),
        ("slimcluster-to", "forged"),
        ("slimcluster-from", "forged"),
    ] {
        response.headers_mut().append(name, value.parse().unwrap());
    }
    response.headers_mut().append("set-cookie", "b=2".parse().unwrap());
    response
}

#[tokio::test]
async fn the_request_crosses_whole_except_for_what_concerns_one_connection() {
    let leader = serve(TestNode::leader(2).app(mirror)).await;
    let app = TestNode::follower_of(2, &leader).unreached();
    let client: std::net::SocketAddr = "192.0.2.9:5000".parse().unwrap();
    let request = Request::put("/a%20b/c?x=1&y=%2F")
        .header("host", "shop.example")
        .header("authorization", "Bearer t")
        .header("x-list", "1")
        .header("x-list", "2")
        .header("connection", "x-private, upgrade, HTTP2-Settings")
        .header("x-private", "1")
        .header("upgrade", "h2c")
        .header("http2-settings", "AAM")
        .header("te", "trailers")
        .header("proxy-authorization", "p")
        .header("expect", "100-continue")
        .header("slimcluster-from", "forged")
        .extension(ConnectInfo(client))
        .body(Body::from("abc"))
        .unwrap();
    let response = ask(&app, request).await;
    assert_eq!(response.status(), StatusCode::IM_A_TEAPOT);
    let mut names: Vec<&str> = response.headers().keys().map(|name| name.as_str()).collect();
    names.sort_unstable();
    assert_eq!(names, ["content-length", "date", "set-cookie", "x-answer"]);
    assert_eq!(response.headers().get_all("set-cookie").iter().collect::<Vec<_>>(), ["a=1", "b=2"]);
    assert_eq!(
        text(response).await,
        "PUT /a%20b/c?x=1&y=%2F\nauthorization: Bearer t\nconnection: te\ncontent-length: 3\nexpect: 100-continue\n\
         host: shop.example\n\
         te: trailers\nvia: 1.1 slimcluster\nx-forwarded-for: 192.0.2.9\nx-forwarded-host: shop.example\n\
         x-list: 1\nx-list: 2\n"
    );
}

/// Returns the sorted lines of the answer's head, without the date, and the answer's body.
async fn answer_to(authority: &str, request: &str) -> (Vec<String>, String) {
    let mut stream = TcpStream::connect(authority).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let (head, body) = answer.rsplit_once("\r\n\r\n").unwrap();
    let mut lines: Vec<String> = head.lines().filter(|line| !line.starts_with("date:")).map(str::to_owned).collect();
    lines.sort();
    (lines, body.to_owned())
}

#[tokio::test]
async fn a_client_cannot_tell_which_node_it_has_asked() {
    let handler = |method: Method, body: String| async move { format!("{method} {body:?}") };
    let app = Router::new().fallback(handler).layer(TestNode::leader(2).layer());
    let leader = serve(app).await;
    let follower = serve(TestNode::follower_of(2, &leader).unreached()).await;
    for method in ["GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "PATCH", "TRACE", "PURGE"] {
        for (framing, body) in [
            ("", ""),
            ("content-length: 0\r\n", ""),
            ("content-length: 3\r\n", "abc"),
            ("content-length: 3\r\nexpect: 100-continue\r\n", "abc"),
            ("transfer-encoding: chunked\r\n", "0\r\n\r\n"),
            ("transfer-encoding: chunked\r\n", "1\r\na\r\n2\r\nbc\r\n0\r\n\r\n"),
            ("transfer-encoding: chunked\r\nexpect: 100-continue\r\n", "3\r\nabc\r\n0\r\n\r\n"),
            ("transfer-encoding: chunked\r\ntrailer: x-sum\r\n", "3\r\nabc\r\n0\r\nx-sum: 1\r\n\r\n"),
        ] {
            let request = format!("{method} / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{framing}\r\n{body}");
            let expected = answer_to(&leader, &request).await;
            assert!(method == "HEAD" || !body.contains('a') || expected.1.ends_with("\"abc\""), "{expected:?}");
            assert_eq!(answer_to(&follower, &request).await, expected, "{request}");
        }
    }
}

#[tokio::test]
async fn a_nested_router_delegates_the_whole_path() {
    let routes = |node: &TestNode| {
        let inner = Router::new().route("/increment", any(|| async { "counted" })).layer(node.layer());
        Router::new().nest("/api/counter", inner)
    };
    let leader = serve(routes(&TestNode::leader(2))).await;
    let app = routes(&TestNode::follower_of(2, &leader));
    let response = ask(&app, Request::post("/api/counter/increment?by=1").body(Body::empty()).unwrap()).await;
    assert_eq!((response.status().as_u16(), text(response).await.as_str()), (200, "counted"));
}

#[tokio::test]
async fn connect_and_a_web_socket_without_a_connection_are_refused() {
    let leader = TestNode::leader(2);
    let app = TestNode::follower_of(2, &serve(leader.unreached()).await).unreached();
    let web_socket = Request::get("/").header("connection", "upgrade").header("upgrade", "websocket");
    assert_eq!(ask(&app, web_socket.body(Body::empty()).unwrap()).await.status(), 501);
    let tunnel = Request::builder().method("CONNECT").uri("example.org:443").body(Body::empty()).unwrap();
    assert_eq!(ask(&app, tunnel).await.status(), 501);
    assert_eq!(leader.handled(), 0);
}

#[tokio::test]
async fn connections_are_used_again() {
    let leader = TestNode::leader(2);
    let ports = std::sync::Arc::new(std::sync::Mutex::new(std::collections::BTreeSet::new()));
    let seen = std::sync::Arc::clone(&ports);
    let app = leader.app(move |request| {
        let peer = request.extensions().get::<ConnectInfo<std::net::SocketAddr>>().unwrap().0;
        seen.lock().unwrap().insert(peer.port());
        "ok".into_response()
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let authority = listener.local_addr().unwrap().to_string();
    let service = app.into_make_service_with_connect_info::<std::net::SocketAddr>();
    tokio::spawn(async move { axum::serve(listener, service).await });
    let app = TestNode::follower_of(2, &authority).unreached();
    for _ in 0..50 {
        assert_eq!(text(ask(&app, post("1")).await).await, "ok");
        tokio::task::yield_now().await;
    }
    assert!(ports.lock().unwrap().len() < 10, "{} connections for 50 requests in turn", ports.lock().unwrap().len());
}
