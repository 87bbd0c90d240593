//! The layer of `per_request` beside changes of the leader, other layers and other servers.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, Version};
use axum::routing::any;
use slimcluster::{Raft, Shard};
use tokio::net::TcpListener;
use tokio::sync::Barrier;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tower::ServiceExt as _;

use super::*;

const INSERT: &str = "INSERT INTO t VALUES (1)";

async fn with_table(copies: Copies) -> (Copies, usize, usize) {
    run(&connect(&copies[0]), "CREATE TABLE t (a)");
    let leader = copies.ready().await.unwrap();
    (copies, leader, (leader + 1) % 3)
}

fn routes(path: &str) -> Router {
    Router::new().route(path, any(async || "done"))
}

fn layered(routes: Router, db: &DatabaseFile) -> Router {
    routes.layer(db.per_request().confirm_layer())
}

fn in_place(routes: Router, db: &DatabaseFile) -> Router {
    routes.layer(db.per_request().confirm_layer().without_forwarding())
}

async fn post(service: Router, path: &'static str) -> (u16, String) {
    let request = Request::post(path).header("host", "shop").body(Body::empty()).unwrap();
    let (head, body) = service.oneshot(request).await.unwrap().into_parts();
    (head.status.as_u16(), String::from_utf8(to_bytes(body, 10_000).await.unwrap().into()).unwrap())
}

fn done() -> (u16, String) {
    (200, "done".to_owned())
}

async fn serve(copies: &Copies, copy: usize, service: Router) {
    let (listener, node) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), copies.node(copy).clone());
    tokio::spawn(async move { node.serve_on(listener, service).await });
    wait_for_address(copies, copy);
}

fn wait_for_address(copies: &Copies, copy: usize) {
    let id = copies.node(copy).node_id();
    wait_until(|| copies.nodes().all(|node| node.members().iter().any(|it| it.id == id && it.http.is_some())));
}

async fn lead(copies: &Copies, copy: usize) {
    copies.node(copy).transfer_leadership(copies.node(copy).node_name()).await.unwrap();
    assert_eq!(copies.ready().await.unwrap(), copy);
}

/// Returns a request that has run `sql`, and ends at the barrier.
async fn open_post(db: &DatabaseFile, sql: &'static str) -> (JoinHandle<(u16, String)>, Arc<Barrier>) {
    let barrier = Arc::new(Barrier::new(2));
    let (own, gate) = (db.per_request(), Arc::clone(&barrier));
    let handler = async move || {
        run(&connect(&own), sql);
        gate.wait().await;
        gate.wait().await;
        "done"
    };
    let answer = tokio::spawn(post(layered(Router::new().route("/", any(handler)), db), "/"));
    barrier.wait().await;
    (answer, barrier)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_committed_post_keeps_its_answer_if_its_copy_leads_again() {
    let (copies, leader, follower) = with_table(copies(3).await).await;
    let (early, late) = (open_post(&copies[leader], INSERT).await, open_post(&copies[leader], INSERT).await);
    for (next, (answer, end)) in [(follower, early), (leader, late)] {
        lead(&copies, next).await;
        end.wait().await;
        assert_eq!(answer.await.unwrap(), done(), "leads again: {}", next == leader);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_post_on_a_deposed_leader_does_not_make_other_queries_old() {
    // The first copy notices its loss late, as after a pause of its process.
    let patient = || Raft::nodes(3).election_timeout(Duration::from_millis(200)..Duration::from_secs(8));
    let started =
        copies_with(3, Options::default(), move |n, node| if n == 0 { node.consensus(patient()) } else { node });
    let (mut copies, ..) = with_table(started.await).await;
    lead(&copies, 0).await;
    let reader = connect(&copies[0].per_request());
    assert_eq!(count(&reader), 0);
    copies.cut(0).unwrap();
    run(&connect(&copies[1]), INSERT);
    sleep(Duration::from_secs(3)).await;
    let _post = tokio::time::timeout(Duration::from_secs(1), open_post(&copies[0], "")).await;
    assert_ne!(reader.query_row("SELECT count(*) FROM t", (), |row| row.get(0)), Ok(0), "the commit is 3 s old");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_call_with_an_unknown_outcome_gets_the_code_unknown() {
    let (mut copies, leader, _) = with_table(copies(3).await).await;
    let service = layered(routes("/"), &copies[leader]);
    assert_eq!(post(service.clone(), "/").await, done());
    copies.cut(leader).unwrap();
    let call = Request::post("/").version(Version::HTTP_2).header("content-type", "application/grpc");
    let answer = service.oneshot(call.body(Body::empty()).unwrap()).await.unwrap();
    assert!(answer.headers().contains_key("grpc-status"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_post_stays_on_its_copy_if_the_port_of_the_leader_is_closed() {
    let (copies, leader, follower) = with_table(copies(3).await).await;
    let [_, service] = [leader, follower].map(|copy| layered(routes("/"), &copies[copy]));
    let _socket = advertise_closed_port(&copies, leader);
    assert_eq!([post(service.clone(), "/").await, post(service, "/").await], [done(), done()]);
}

fn advertise_closed_port(copies: &Copies, copy: usize) -> tokio::net::TcpSocket {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    copies.node(copy).advertise_http(Some(socket.local_addr().unwrap().to_string()));
    wait_for_address(copies, copy);
    socket
}

#[tokio::test(flavor = "multi_thread")]
async fn a_post_does_not_go_to_another_build() {
    let started = copies_with(3, Options::default(), |n, node| node.build_name(format!("build-{n}")));
    let (copies, leader, follower) = with_table(started.await).await;
    serve(&copies, leader, layered(routes("/old"), &copies[leader])).await;
    assert_eq!(post(layered(routes("/new"), &copies[follower]), "/new").await, done());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_post_for_a_second_server_reaches_its_handler() {
    let (copies, leader, follower) = with_table(copies(3).await).await;
    let [of_leader, internal] = [leader, follower].map(|copy| in_place(routes("/internal"), &copies[copy]));
    serve(&copies, leader, layered(routes("/"), &copies[leader])).await;
    serve(&copies, leader, of_leader).await;
    assert_eq!(post(internal, "/internal").await, done());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_post_for_the_owner_of_a_key_gets_its_shard() {
    let copies = copies(1).await;
    let shards = copies.node(0).shards("customers", 4).unwrap();
    let to_owner = shards.delegate_to_owner(|_| Some("a".to_owned()));
    let routes = Router::new().route("/", any(async |_: Shard| "done")).route_layer(to_owner);
    assert_eq!(post(routes.clone().layer(copies[0].confirm_layer()), "/").await, done(), "without `per_request`");
    assert_eq!(post(in_place(routes, &copies[0]), "/").await, done());
}
