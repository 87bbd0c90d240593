//! One round for each request, and writes on the leader.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use axum::routing::any;
use futures_util::future::try_join_all;
use tokio::net::TcpListener;
use tokio::sync::{Barrier, watch};
use tokio::time::timeout;
use tower::ServiceExt as _;

use super::*;

const INSERT: &str = "INSERT INTO t VALUES (1)";

/// Returns the leader and a follower, too.
async fn with_table() -> (Copies, usize, usize) {
    // A pause of a busy machine must not change the leader.
    let raft =
        || slimcluster::Raft::nodes(3).election_timeout(Duration::from_millis(1_500)..Duration::from_millis(2_500));
    let copies = copies_with(3, Options::default(), move |_, node| node.consensus(raft())).await;
    run(&connect(&copies[0]), "CREATE TABLE t (a)");
    let leader = copies.ready().await.unwrap();
    (copies, leader, (leader + 1) % 3)
}

/// Runs the body of a request, and answers with the number of the copy and the count of the rows.
fn service(copies: &Copies, copy: usize) -> Router {
    let db = copies[copy].per_request();
    let layer = db.confirm_layer();
    let handler = async move |sql: String| {
        let connection = connect(&db);
        let count = connection.execute_batch(&sql).and_then(|()| try_count(&connection));
        count.map_or_else(|error| error.to_string(), |count| format!("{copy} {count}"))
    };
    Router::new().route("/", any(handler)).layer(layer)
}

fn try_count(connection: &Connection) -> rusqlite::Result<i64> {
    connection.query_row("SELECT count(*) FROM t", (), |row| row.get(0))
}

async fn ask(service: &Router, method: &str, sql: &'static str) -> (u16, String) {
    let request = Request::builder().method(method).uri("/").header("host", "shop").body(Body::from(sql)).unwrap();
    let (head, body) = service.clone().oneshot(request).await.unwrap().into_parts();
    (head.status.as_u16(), String::from_utf8(to_bytes(body, 10_000).await.unwrap().into()).unwrap())
}

#[tokio::test]
async fn a_request_sees_each_earlier_commit() {
    let (copies, leader, follower) = with_table().await;
    let services = [leader, follower].map(|copy| service(&copies, copy));
    let writer = connect(&copies[(leader + 2) % 3]);
    for rows in 1..=60 {
        run(&writer, INSERT);
        let (_, answer) = ask(&services[rows % 2], ["GET", "POST"][rows / 2 % 2], "").await;
        assert!(answer.ends_with(&format!(" {rows}")), "{rows}: {answer}");
    }
}

#[tokio::test]
async fn queries_need_no_majority_within_a_request_but_outside() {
    let (mut copies, _, follower) = with_table().await;
    let db = copies[follower].per_request();
    let connection = connect(&db);
    let began = Instant::now();
    let within = db.confirm(async {
        copies.cut(follower).unwrap();
        (began.elapsed(), try_count(&connection))
    });
    let (delay, count) = within.await.unwrap();
    // A round serves for a second.
    assert!(count == Ok(0) || delay > Duration::from_millis(500), "{count:?}");
    assert_eq!(cause(try_count(&connection)), Some(Cause::Unavailable));
    assert_eq!(db.confirm(async { panic!("no work may begin") }).await.unwrap_err().cause(), Cause::Unavailable);
}

#[tokio::test]
async fn an_endless_request_does_not_keep_a_lost_copy_reading() {
    let (mut copies, _, follower) = with_table().await;
    let db = copies[follower].per_request();
    let endless = async {
        copies.cut(follower).unwrap();
        wait_until(|| try_count(&connect(&db)).is_err());
    };
    db.without_failure_check().confirm(endless).await.unwrap();
}

/// Each handler ends after another statement of its node has failed.
#[tokio::test(flavor = "multi_thread")]
async fn no_answer_hides_a_lost_majority() {
    let mut copies = copies_with(2, Options::default().transaction_bytes_max(1 << 20), |_, node| node).await;
    let (db, connection) = (copies[0].clone(), connect(&copies[0]));
    run(&connection, "CREATE TABLE t (a)");
    let too_large = db.confirm(async { cause(connection.execute_batch(&fill(1_200))) });
    assert_eq!(too_large.await, Ok(Some(Cause::TooLarge)), "a limit concerns no other request");

    let handles = [(db.clone(), 200), (db.clone(), 409), (db.clone(), 503), (db.local(), 200)];
    let handles = handles.into_iter().chain([(db.without_failure_check(), 200)]);
    let barrier = Arc::new(Barrier::new(6));
    let request = |(db, status): (DatabaseFile, u16)| {
        let barrier = Arc::clone(&barrier);
        let handler = async move || {
            barrier.wait().await;
            barrier.wait().await;
            StatusCode::from_u16(status).unwrap()
        };
        let service = Router::new().route("/", any(handler)).layer(db.confirm_layer());
        tokio::spawn(async move { ask(&service, "GET", "").await.0 })
    };
    let requests: Vec<_> = handles.map(request).collect();
    barrier.wait().await;
    copies.cut(1).unwrap();
    let careless = db.confirm(async { try_count(&connection).unwrap_or_default() });
    assert_eq!(careless.await.unwrap_err().cause(), Cause::Unknown);
    barrier.wait().await;
    assert_eq!(try_join_all(requests).await.unwrap(), [504, 504, 503, 200, 200]);
}

#[tokio::test]
async fn a_post_that_only_reads_gets_no_answer_from_a_leader_that_is_cut_off() {
    let (mut copies, leader, _) = with_table().await;
    let service = service(&copies, leader);
    assert_eq!(ask(&service, "POST", "").await, (200, format!("{leader} 0")));
    copies.cut(leader).unwrap();
    let (post, get) = tokio::join!(ask(&service, "POST", ""), ask(&service, "GET", ""));
    // The handler does not run if the leader has already noticed its loss.
    assert!(matches!((post.0, get.0), (503 | 504, 503)), "{post:?} {get:?}");
}

#[tokio::test]
async fn writes_go_to_the_leader_once_it_has_the_layer() {
    let (copies, leader, follower) = with_table().await;
    let (probes, mut probed) = watch::channel(0);
    let (of_leader, current) = watch::channel(Router::new());
    let server = Router::new()
        .route("/livez", any(async move || probes.send_modify(|count| *count += 1)))
        .fallback(move |request: Request<Body>| current.borrow().clone().oneshot(request));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    copies.node(leader).advertise_http(Some(listener.local_addr().unwrap().to_string()));
    tokio::spawn(axum::serve(listener, server).into_future());
    let of_follower = service(&copies, follower);
    // A write also stays on its node until a probe has passed. The second probe shows that the first one has.
    timeout(HANG, probed.wait_for(|count| *count >= 2)).await.unwrap().unwrap();
    assert_eq!(ask(&of_follower, "POST", INSERT).await, (200, format!("{follower} 1")));

    of_leader.send(service(&copies, leader)).unwrap();
    wait_until(|| copies.node(follower).members_with("slimcluster.sql", "layer").len() == 2);
    assert_eq!(ask(&of_follower, "POST", INSERT).await, (200, format!("{leader} 2")));
    assert_eq!(ask(&of_follower, "GET", INSERT).await, (200, format!("{follower} 3")));
}

/// A job comes through the log after its transaction, like this key. The pages need longer for a large commit.
#[tokio::test]
async fn a_query_beside_a_request_sees_the_commits_before_a_command_that_its_node_has_applied() {
    let (copies, leader, follower) = with_table().await;
    let db = copies[follower].per_request();
    let (writer, reader) = (connect(&copies[leader]), connect(&db));
    for round in 1..=20 {
        let job = async {
            run(&writer, &fill(800));
            copies.node(follower).kv().get("job").await.unwrap();
            count(&reader)
        };
        assert_eq!(db.confirm(job).await.unwrap(), 800 * round);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_counts_only_if_it_has_failed_a_statement() {
    for (after_the_stop, expected) in
        [("nothing", None), ("insert", Some(Cause::Unknown)), ("connect", Some(Cause::Unknown))]
    {
        let (copies, _, follower) = with_table().await;
        let db = &copies[follower];
        let connection = connect(db);
        let careless = db.confirm(async {
            copies.node(follower).shutdown().await;
            match after_the_stop {
                "insert" => assert!(connection.execute_batch(INSERT).is_err()),
                "connect" => assert!(try_count(&connect(db)).is_err()),
                _ => {}
            }
        });
        assert_eq!(careless.await.err().map(|failure| failure.cause()), expected, "{after_the_stop}");
    }
}
