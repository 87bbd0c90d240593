//! A node beside a server of the application: the order of a stop, the routes for operators, and what they show.

use std::future::pending;
use std::io;
use std::net::SocketAddr;

use axum::Router;
use futures_util::FutureExt as _;
use serde_json::Value;
use slimcluster::metrics::Value::{Counter as Count, Histogram};
use slimcluster::prelude::*;
use slimcluster::{ClusterBuilder, Error, MemoryNetwork};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::{TcpListener, TcpStream};

use crate::common::{Command, Counter, leader, start, status, within};
use crate::http_common::call;

fn builder(network: &MemoryNetwork, port: u16, nodes: usize) -> ClusterBuilder {
    Cluster::builder("test")
        .node_name(format!("n{port}"))
        .transport(network.port(port))
        .seeds(["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"])
        .membership(Swim::local())
        .consensus(Raft::nodes(nodes))
        .storage(Memory)
        .require_token(false)
        .handle_signals(false)
}

async fn working(nodes: u16) -> Vec<(Cluster, Replicated<Counter>)> {
    let network = MemoryNetwork::new();
    let nodes =
        start((1..=nodes).map(|port| builder(&network, port, nodes.into()).build_name(format!("1.{port}")))).await;
    for (cluster, _) in &nodes {
        leader(cluster).await;
    }
    nodes
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Opens a stream, and waits for the head of its answer.
async fn open(address: SocketAddr, path: &str) -> Lines<BufReader<TcpStream>> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes()).await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    assert_eq!(lines.next_line().await.unwrap().unwrap(), "HTTP/1.1 200 OK");
    lines
}

/// The names of the nodes that have answered for the page at `address`.
async fn pictured(address: SocketAddr) -> Vec<String> {
    let mut lines = open(address, "/cluster/live").await;
    loop {
        if let Some(data) = lines.next_line().await.unwrap().unwrap().strip_prefix("data: ") {
            let picture: Value = serde_json::from_str(data).unwrap();
            let nodes = picture["nodes"].as_array().unwrap().iter();
            return nodes.map(|view| format!("{} {}", view["node"]["name"], view["build"]).replace('"', "")).collect();
        }
    }
}

#[tokio::test]
async fn stopping_resolves_for_each_kind_of_stop_and_keeps_no_node_running() {
    let network = MemoryNetwork::new();
    for (port, kind) in (1..).zip(["shutdown", "abort", "drop"]) {
        let cluster = builder(&network, port, 3).start().await.unwrap();
        let mut stopping = Box::pin(cluster.stopping());
        assert!((&mut stopping).now_or_never().is_none());
        match kind {
            "shutdown" => cluster.shutdown().await,
            "abort" => cluster.abort().await,
            _ => drop(cluster),
        }
        within(kind, stopping).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_resolves_before_the_end_of_a_node_that_leaves() {
    let nodes = working(3).await;
    let cluster = &nodes[0].0;
    // The node waits for the holder of a lock.
    let guard = cluster.lock("work").acquire().await.unwrap();
    let observed = async {
        cluster.stopping().await;
        assert!(!cluster.is_stopped() && cluster.why_not_ready().as_deref() == Some("stopping"));
        drop(guard);
    };
    within("the end", async { tokio::join!(cluster.leave_cluster(), observed) }).await.0.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leadership_moves_first_then_the_server_ends_and_then_the_node() {
    let nodes = working(3).await;
    let name = leader(&nodes[0].0).await.name;
    let (cluster, counter) = nodes.iter().find(|(cluster, _)| cluster.node_name() == name).unwrap();
    let (mut leads, mut last_request) = (true, None);
    let server = async {
        cluster.stopping().await;
        last_request = Some(counter.submit(Command::Add(1)).await);
        leads = cluster.is_leader();
        io::Result::Ok(())
    };
    let (served, ()) =
        within("the end", async { tokio::join!(biased; cluster.serve_with(server), cluster.shutdown()) }).await;
    assert!(served.is_ok() && cluster.is_stopped() && !leads);
    assert_eq!(last_request, Some(Ok(1)));
}

#[tokio::test]
async fn a_server_that_is_no_longer_polled_does_not_keep_the_node() {
    let (cluster, _) = working(1).await.remove(0);
    let mut served = Box::pin(cluster.serve_with(pending::<io::Result<()>>()));
    assert!((&mut served).now_or_never().is_none());
    within("the end of the node", cluster.shutdown()).await;
    within("the end of the server", served).await.unwrap();
}

#[tokio::test]
async fn a_server_that_fails_stops_the_node_after_the_other_servers() {
    let (cluster, counter) = working(1).await.remove(0);
    let other = cluster.serve_with(async {
        cluster.stopping().await;
        counter.submit(Command::Add(1)).await.map(drop)
    });
    let failing = cluster.serve_with(async { Err(io::Error::new(io::ErrorKind::AddrInUse, "port 80")) });
    let (other, failed) = within("the end", async { tokio::join!(biased; other, failing) }).await;
    other.unwrap();
    let Err(Error::Io(error)) = failed else { panic!("{failed:?}") };
    assert_eq!((error.kind(), &*error.to_string()), (io::ErrorKind::AddrInUse, "the server has failed: port 80"));
    assert!(cluster.is_stopped());
}

#[tokio::test]
async fn the_streams_of_the_library_let_another_server_end() {
    let (cluster, _) = working(1).await.remove(0);
    let ((listener, address), app) = (listen().await, cluster.page_router().merge(cluster.api_router()));
    let server = axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>());
    let server = async {
        server.with_graceful_shutdown(cluster.stopping()).await?;
        cluster.kv().put("the node", "still works").await?;
        Ok::<_, Error>(())
    };
    let viewer = async {
        let _streams = (open(address, "/cluster/live").await, open(address, "/v1/watch").await);
        cluster.shutdown().await;
    };
    within("the end", async { tokio::join!(cluster.serve_with(server), viewer) }).await.0.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_shows_nodes_with_a_port_for_operators_and_nodes_with_only_the_page() {
    let nodes = working(3).await;
    let [first, second, third] = [0, 1, 2].map(|at| nodes[at].0.clone());
    let ops = first.serve_ops("127.0.0.1:0", first.admin_router()).await.unwrap();
    // These routes overlap with those of the port, and the application's own port has none of them.
    second.serve_ops("127.0.0.1:0", second.admin_router().merge(second.ops_router())).await.unwrap();
    let ((plain, _), (with_page, page)) = (listen().await, listen().await);
    tokio::spawn(async move { second.serve_on(plain, Router::new()).await });
    tokio::spawn(async move { third.serve_on(with_page, third.page_router()).await });
    for (cluster, _) in &nodes {
        let addresses = || cluster.members().iter().flat_map(|member| [&member.ops, &member.http]).flatten().count();
        status(cluster, "all addresses", |_| addresses() == 4).await;
        assert!(cluster.members().iter().all(|member| member.tags.is_empty() && member.build.is_some()));
    }
    assert_eq!(within("a picture", pictured(ops)).await, ["n1 1.1", "n2 1.2", "n3 1.3"]);
    assert_eq!(within("a picture", pictured(page)).await, ["n3 1.3", "n1 1.1", "n2 1.2"]);
    for path in ["/livez", "/readyz", "/metrics"] {
        assert_eq!(
            [call(ops, "GET", path).await, call(page, "GET", path).await].map(|it| it.unwrap().status),
            [200, 404]
        );
    }
    let passed_on = call(ops, "POST", "/admin/drain?name=n2").await.unwrap();
    assert_eq!(passed_on.body, r#"{"drained":"n2"}"#);

    let refused = first.serve_ops(ops, Router::new()).await.unwrap_err().to_string();
    assert!(refused.contains(&format!("{ops} for operators cannot be bound")) && !first.is_stopped(), "{refused}");
}

#[tokio::test]
async fn the_port_for_operators_keeps_no_node_running() {
    let cluster = builder(&MemoryNetwork::new(), 1, 1).start().await.unwrap();
    cluster.serve_ops("127.0.0.1:0", Router::new()).await.unwrap();
    let stopping = cluster.stopping();
    drop(cluster);
    within("the stop", stopping).await;
}

#[tokio::test]
async fn the_histograms_count_each_command_and_each_sync() {
    let (cluster, counter) = working(1).await.remove(0);
    let histogram = |name| match cluster.metrics().value(name) {
        Some(Histogram(histogram)) => histogram.clone(),
        other => panic!("{name} is {other:?}"),
    };
    counter.submit(Command::Add(1)).await.unwrap();
    let before = histogram("slimcluster_commit_seconds").count;
    counter.submit_all((0..100).map(Command::Add)).await;
    let commits = histogram("slimcluster_commit_seconds");
    assert!(commits.count == before + 100 && commits.sum > 0.0, "{commits:?}");
    cluster.shutdown().await;
    let syncs = histogram("slimcluster_sync_seconds").count;
    assert!(syncs > 0 && cluster.metrics().value("slimcluster_log_writes_total") == Some(&Count(syncs as f64)));
}
