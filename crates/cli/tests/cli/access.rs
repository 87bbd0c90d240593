//! Who may use which route.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use axum::Router;
use axum::middleware::map_response;
use axum::response::Response;
use slimcluster::testing::TestCluster;
use slimcluster::{Cluster, Memory, MemoryNetwork, Raft};
use slimcluster_harness::{command, free_address};
use slimcluster_queue::Queues;
use slimcluster_seal::{Key, Scope};
use slimcluster_sqlite::Database;
use tokio::net::TcpListener;
use tokio::task::block_in_place;

use super::backups::KEY;
use super::single::{Single, ask};
use super::{AGENT, assert_says, output_of};

/// The narrowest scope of each route. `open` needs no token.
const SCOPES: &str = "
    open    GET /cluster/ui, GET /commands/{id}, GET /livez, GET /readyz, GET /v1/openapi.json
    monitor GET /cluster, GET /cluster/live, GET /cluster/nodes, GET /cluster/now, GET /metrics
    read    GET /v1/kv, GET /v1/kv/, GET /v1/kv/{*key}, GET /v1/leader, GET /v1/locks, GET /v1/members, GET /v1/watch
    read    GET /v1/queues, GET /v1/queues/{queue}, GET /v1/queues/{queue}/dead, GET /v1/queues/{queue}/jobs
    read    GET /v1/queues/{queue}/jobs/{id}
    admin   GET /admin/backup, POST /admin/compact, POST /admin/compare, POST /admin/drain
    admin   POST /admin/remove, POST /admin/run, POST /admin/slimcluster/{table}/{action}, POST /admin/snapshot
    admin   POST /admin/transfer, POST /admin/voters, POST /v1/locks/{*name_and_verb}
    admin   PUT /v1/kv/, POST /v1/kv/, DELETE /v1/kv/, PUT /v1/kv/{*key}, DELETE /v1/kv/{*key}
    admin   DELETE /v1/queues/{queue}, POST /v1/queues/{queue}/pause, POST /v1/queues/{queue}/resume
    admin   POST /v1/queues/{queue}/clear, POST /v1/queues/{queue}/claim, POST /v1/queues/{queue}/finish
    admin   POST /v1/queues/{queue}/jobs, DELETE /v1/queues/{queue}/jobs/{id}, POST /v1/queues/{queue}/jobs/{id}/finish
    admin   POST /v1/queues/{queue}/jobs/{id}/extend, POST /v1/queues/{queue}/jobs/{id}/fail
    admin   POST /v1/queues/{queue}/jobs/{id}/snooze, POST /v1/queues/{queue}/jobs/{id}/cancel
    admin   POST /v1/queues/{queue}/jobs/{id}/retry, POST /v1/queues/{queue}/jobs/{id}/release";

fn token(scope: Scope) -> String {
    KEY.parse::<Key>().unwrap().token(scope)
}

fn header(scope: Scope) -> String {
    format!("authorization: Bearer {}", token(scope))
}

async fn all_routes(cluster: &Cluster) -> Router {
    Queues::attach(cluster).await.unwrap().api_router().merge(cluster.ops_router()).merge(cluster.admin_router())
}

/// Each method with each path of the router. axum shows its paths only in this form.
fn requests_of(routes: &Router) -> Vec<String> {
    let shown = format!("{routes:?}");
    let paths = shown.split('"').filter(|part| part.starts_with('/') && *part != "/" && !part.contains("__private"));
    paths.flat_map(|path| ["GET", "PUT", "POST", "DELETE"].map(|method| format!("{method} {path}"))).collect()
}

/// A server of the program, to which other nodes speak plain HTTP.
async fn serve(routes: Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, routes.into_make_service_with_connect_info::<SocketAddr>()).into_future());
    address
}

fn status(node: SocketAddr, request: &str, headers: &[&str]) -> u16 {
    block_in_place(|| ask(node, &request.replace(['{', '}', '*'], ""), headers, "").status)
}

async fn with_key(nodes: usize) -> TestCluster<Router> {
    let setup = |cluster| async move { Ok(all_routes(&cluster).await) };
    TestCluster::start_with(nodes, |_, node| node.key(KEY).require_token(true), setup).await.unwrap()
}

fn listed() -> BTreeMap<String, &'static str> {
    let lines = SCOPES.trim().lines().map(|line| line.trim().split_once(' ').unwrap());
    lines.flat_map(|(scope, routes)| routes.split(',').map(move |route| (route.trim().to_owned(), scope))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_route_has_its_listed_scope() {
    let test = with_key(1).await;
    let node = serve(test[0].clone()).await;
    let mut found = BTreeMap::new();
    for request in requests_of(&test[0]) {
        let with = |scope| status(node, &request, &[&header(scope)]);
        let (anonymous, by_scope) = (status(node, &request, &[]), Scope::ALL.map(with));
        let narrowest = Scope::ALL.into_iter().zip(by_scope).find(|(_, status)| *status != 403).unwrap();
        if narrowest.1 != 405 {
            found.insert(request, if anonymous == 401 { narrowest.0.name() } else { "open" });
        }
    }
    assert_eq!(found, listed(), "decide the scope of a new route, and list it");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_key_a_program_serves_only_the_open_routes_and_its_ops_port() {
    let node = Cluster::builder("c").node_name("n1").transport(MemoryNetwork::new().port(1)).storage(Memory);
    let cluster = node.consensus(Raft::nodes(1)).handle_signals(false).start().await.unwrap();
    let routes = all_routes(&cluster).await;
    let (http, ops) = (serve(routes.clone()).await, cluster.serve_ops("127.0.0.1:0", routes).await.unwrap());
    for (request, scope) in listed() {
        let refused = [http, ops].map(|port| status(port, &request, &[]) == 403);
        assert_eq!(refused, [scope != "open", !["open", "monitor"].contains(&scope)], "{request}");
    }
    assert_says(block_in_place(|| ask(http, "GET /cluster", &[], "").body()), "`slimcluster key`");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_stays_on_the_node_that_has_got_it() {
    let test = with_key(2).await;
    let follower = 1 - test.ready().await.unwrap();
    let mark = async |mut response: Response| {
        response.headers_mut().insert("ran-here", 1.into());
        response
    };
    let routes = test[follower].clone().route("/admin/own", axum::routing::get("")).layer(map_response(mark));
    // The leader has no HTTP server, so only the connection between the nodes leads there.
    let layer = test.node(follower).delegate_to_leader(|_| true);
    let node = serve(Router::new().nest("/ops", routes.layer(layer))).await;
    let admin = header(Scope::Admin);
    let ask = |request: &str| block_in_place(|| ask(node, &request.replacen(" /", " /ops/", 1), &[&admin], ""));
    let other = test.node(1 - follower).node_name();
    assert_says(ask("GET /cluster/nodes").body(), &format!(r#""name":"{other}""#));
    assert_says(ask(&format!("POST /admin/snapshot?name={other}")).body(), r#""index""#);
    assert!(test.node(1 - follower).status().snapshot.is_some());
    assert!(!ask("GET /admin/own").head.contains("ran-here"));
    for (request, _) in listed().into_iter().filter(|(_, scope)| *scope != "open") {
        assert_says(ask(&request.replace(['{', '}', '*'], "")).head, "ran-here");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_for_reading_runs_queries_and_shows_jobs() {
    let test = with_key(1).await;
    let db =
        Database::builder("shop").migration(1, "CREATE TABLE t AS SELECT 'tea' a").attach(test.node(0)).await.unwrap();
    db.migrated().await.unwrap();
    let node = serve(test[0].clone()).await;
    let sql = |scope, arguments: &[&str]| {
        let mut shell = command(AGENT);
        shell.args(["sql", "shop", "--url", &node.to_string(), "--token", &token(scope)]).args(arguments);
        block_in_place(|| output_of(&mut shell))
    };
    assert_says(sql(Scope::Read, &["--write", "DELETE FROM t"]).unwrap_err(), "this needs admin");
    sql(Scope::Read, &["DELETE FROM t"]).unwrap_err();
    assert_says(sql(Scope::Monitor, &["SELECT a FROM t"]).unwrap_err(), "--scope read");
    assert_says(sql(Scope::Read, &["SELECT a FROM t"]).unwrap(), "tea");
    for (action, is_refused) in [("jobs", false), ("job", false), ("clear", true), ("%6aobs", true)] {
        let request = format!("POST /admin/slimcluster/queue/{action}?name=q");
        assert_eq!(status(node, &request, &[&header(Scope::Read)]) == 403, is_refused, "{action}");
    }
}

#[test]
fn an_agent_with_a_key_opens_only_its_ops_port_and_the_cli_derives_its_token() {
    let (mut agent, ops) = (Single::new(), free_address());
    assert_says(agent.start(&[("KEY", KEY), ("ETCD", &ops.to_string())]).unwrap_err(), "--etcd-user");
    agent.start(&[("KEY", KEY), ("ETCD", &ops.to_string()), ("REQUIRE_TOKEN", "false")]).unwrap();
    agent.start(&[("KEY", KEY), ("OPS", &ops.to_string())]).unwrap();
    let statuses = |request| [agent.http, ops].map(|port| ask(port, request, &[], "").status);
    assert_eq!(["GET /metrics", "GET /cluster", "GET /v1/kv"].map(statuses), [[401, 200], [401, 200], [401, 404]]);
    let run = |line: &str, key: &str| {
        let mut cli = command(AGENT);
        output_of(cli.args(line.split(' ')).args(["--url", &agent.http.to_string()]).env("SLIMCLUSTER_KEY", key))
    };
    for line in ["members", "kv put a b"] {
        run(line, KEY).unwrap();
        assert_says(run(line, "").unwrap_err(), "SLIMCLUSTER_TOKEN");
        assert_says(run(line, &"cd".repeat(32)).unwrap_err(), "the key in the environment");
    }
}

#[test]
fn an_agent_founds_no_cluster_beside_a_silent_seed() {
    let (silent, closed) = (std::net::TcpListener::bind("127.0.0.1:0").unwrap(), free_address());
    let seeds = format!("{},{closed},[2001:db8::1]:1", silent.local_addr().unwrap());
    for transport in ["tcp", "quic"] {
        Single::new().start(&[("SEEDS", &closed.to_string()), ("TRANSPORT", transport)]).unwrap();
    }
    Single::new().start(&[("SEEDS", &seeds), ("IGNORE_SILENT_SEEDS", "true")]).unwrap();
    let mut agent = Single::new();
    let awaited = format!("the silent seeds {}, because", silent.local_addr().unwrap());
    agent.start_until(&[("SEEDS", &seeds)], |agent| agent.log().contains(&awaited)).unwrap();
    assert_says(agent.ask("GET /cluster", &[], "").body(), "SLIMCLUSTER_IGNORE_SILENT_SEEDS");
    drop(silent);
    slimcluster_harness::until(super::PATIENCE, "a cluster", || agent.is_ready());
}

#[test]
fn a_private_key_in_the_place_of_its_path_is_not_printed() {
    let key = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----";
    let settings = [("ETCD", "127.0.0.1:0"), ("ETCD_CERT", "cert.pem"), ("ETCD_KEY", key)];
    let said = Single::new().start(&settings).unwrap_err();
    assert!(said.contains("SLIMCLUSTER_ETCD_KEY") && !said.contains("c2VjcmV0"), "{said}");
}
