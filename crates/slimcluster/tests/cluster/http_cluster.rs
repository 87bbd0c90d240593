//! Three nodes in one process, each with a real HTTP server.
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::common::{LONG, patient, status, within};
use crate::http_common::{app, call};
use serde_json::{Value, json};
use slimcluster::prelude::*;
use slimcluster::{Member, MemberState, MemoryNetwork, Role};
use slimcluster_harness::eventually;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

struct Served {
    cluster: Cluster,
    http: SocketAddr,
    serving: JoinHandle<slimcluster::Result<()>>,
}

async fn serve(network: &MemoryNetwork, port: u16, nodes: usize) -> Served {
    let cluster = Cluster::builder("test")
        .node_name(format!("n{port}"))
        .transport(network.port(port))
        .seeds(["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"])
        .membership(Swim::local())
        .consensus(patient(Raft::nodes(nodes)))
        .storage(Memory)
        .require_token(false)
        .handle_signals(false)
        .start()
        .await
        .unwrap();
    let app = app(&cluster).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let http = listener.local_addr().unwrap();
    let server = cluster.clone();
    let serving = tokio::spawn(async move { server.serve_on(listener, app).await });
    Served { cluster, http, serving }
}

async fn view(node: &Served) -> Value {
    let answer = call(node.http, "GET", "/cluster").await.unwrap();
    assert_eq!(answer.status, 200);
    assert!(answer.head.contains("content-type: application/json"), "{}", answer.head);
    serde_json::from_str(&answer.body).unwrap()
}

/// Waits until `node` is ready and knows a leader other than `not`.
async fn leader(node: &Served, not: Option<&str>) -> String {
    let mut watch = node.cluster.watch_status();
    let known = |status: &Status| {
        status.ready && status.leader.as_ref().is_some_and(|l| l.http.is_some() && Some(l.name.as_str()) != not)
    };
    within("a leader", watch.wait_for(known)).await.unwrap().leader.unwrap().name
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_answers_for_the_cluster_before_it_exists_and_after_its_leader_died() {
    let network = MemoryNetwork::new();
    let first = serve(&network, 1, 3).await;

    let mut watch = first.cluster.watch_status();
    within("a first look", watch.wait_for(|status| status.waiting().is_some_and(|waiting| waiting.contains("of 3"))))
        .await;
    let seen = view(&first).await;
    let keys: Vec<&String> = seen.as_object().unwrap().keys().collect();
    let expected = "applied autopilot build cluster_id commit drained key keys_accepted keys_heard leader leader_seconds learners log machines members node \
                    problems receiving role snapshot tasks term tolerates version voter_ids voters waiting";
    assert_eq!(keys, expected.split(' ').collect::<Vec<_>>());
    assert_eq!(seen["log"], json!({ "first": 1, "last": 0, "bytes": 0 }));
    assert_eq!((&seen["cluster_id"], &seen["role"], &seen["leader"]), (&"test".into(), &"none".into(), &Value::Null));
    assert_eq!((&seen["term"], &seen["commit"], &seen["applied"]), (&0.into(), &0.into(), &0.into()));
    assert!(seen["waiting"].is_string(), "{seen}");
    assert_eq!(seen["node"]["name"], "n1");
    let id = seen["node"]["id"].as_str().unwrap();
    assert!(id.len() == 32 && id.bytes().all(|b| b.is_ascii_hexdigit()), "{id}");
    assert_eq!(seen["members"][0]["id"], id);
    assert_eq!(
        (&seen["members"][0]["state"], &seen["members"][0]["address"]),
        (&"alive".into(), &"127.0.0.1:1".into())
    );
    assert_eq!(call(first.http, "GET", "/livez").await.unwrap().status, 200);
    let ready = call(first.http, "GET", "/readyz").await.unwrap();
    assert_eq!(ready.status, 503);
    assert_eq!(ready.body.trim(), seen["waiting"].as_str().unwrap());
    let begin = Instant::now();
    let (write, read) = tokio::join!(call(first.http, "POST", "/add"), call(first.http, "GET", "/value"));
    for refused in [write.unwrap(), read.unwrap()] {
        assert!(refused.status == 503 && refused.head.contains("retry-after: 1"), "{refused:?}");
    }
    assert!(begin.elapsed() < Duration::from_secs(6), "{:?}", begin.elapsed());

    let mut nodes = vec![first, serve(&network, 2, 3).await, serve(&network, 3, 3).await];
    let name = leader(&nodes[0], None).await;
    for (number, node) in nodes.iter().enumerate() {
        assert_eq!(leader(node, None).await, name);
        let answer = within("an answer", call(node.http, "POST", "/add")).await.unwrap();
        assert_eq!((answer.status, answer.body), (200, format!("{} {name}", number + 1)));
        assert!(!answer.head.contains("slimcluster-"), "{}", answer.head);
        assert_eq!(call(node.http, "GET", "/value").await.unwrap().body, (number + 1).to_string());
        assert_eq!(call(node.http, "GET", "/readyz").await.unwrap().status, 200);
        assert_eq!(call(node.http, "GET", "/add").await.unwrap().status, 405);
    }
    // The session of a command has the index of a log entry, above the base.
    let base = nodes[0].cluster.recovery_base();
    let fates =
        (base + 1..base + 50).flat_map(|session| (1..4).map(move |number| format!("/commands/{session}-{number}")));
    let mut applied = 0;
    for path in fates {
        let answer = call(nodes[0].http, "GET", &path).await.unwrap();
        applied += usize::from(answer.status == 200 && answer.body.starts_with("applied at "));
    }
    assert!(applied > 0);
    assert_eq!(call(nodes[0].http, "GET", "/commands/abc").await.unwrap().status, 400);

    let seen = view(&nodes[2]).await;
    assert_eq!((&seen["leader"], seen["members"].as_array().unwrap().len()), (&name.clone().into(), 3));
    let mut advertised: Vec<&str> = Vec::new();
    advertised.extend(seen["members"].as_array().unwrap().iter().filter_map(|member| member["http"].as_str()));
    assert_eq!(advertised, nodes.iter().map(|node| node.http.to_string()).collect::<Vec<_>>());

    // Requests may fail until there is a new leader.
    let at = nodes.iter().position(|node| node.cluster.node_name() == name).unwrap();
    let dead = nodes.remove(at);
    dead.cluster.abort().await;
    within("the end of serving", dead.serving).await.unwrap().unwrap();
    let (mut counted, mut unknown) = (3, 0);
    within("an increment", async {
        loop {
            let answer = call(nodes[0].http, "POST", "/add").await.unwrap();
            match answer.status {
                200 => break,
                503 => {}
                504 => unknown += 1,
                _ => panic!("{answer:?}"),
            }
        }
    })
    .await;
    counted += 1;
    leader(&nodes[1], Some(&name)).await;
    let value: i64 = within("a value", call(nodes[1].http, "GET", "/value")).await.unwrap().body.parse().unwrap();
    assert!((counted..=counted + unknown).contains(&value), "{value} after {counted} and {unknown} unknown");
    assert_eq!(nodes.iter().filter(|node| node.cluster.status().role == Role::Leader).count(), 1);
    for node in nodes {
        node.cluster.shutdown().await;
        within("the end of serving", node.serving).await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_takes_the_work_from_a_copy() {
    let network = MemoryNetwork::new();
    let nodes = [serve(&network, 1, 3).await, serve(&network, 2, 3).await, serve(&network, 3, 3).await];
    for node in &nodes {
        let task = node.cluster.run_on_leader("job", |hold| async move {
            hold.lost().await;
            Ok(())
        });
        drop(task.unwrap());
    }
    let first = leader(&nodes[0], None).await;
    let drained = nodes.iter().find(|node| node.cluster.node_name() == first).unwrap();
    status(&drained.cluster, "it has caught up", |status| status.ready).await;
    // Any node passes the order on, once it knows the address.
    let asked = nodes.iter().find(|node| node.cluster.node_name() != first).unwrap();
    let knows = || asked.cluster.members().iter().any(|member| member.name == first && member.http.is_some());
    eventually(LONG, "the address", async || knows()).await;
    let answer = call(asked.http, "POST", &format!("/admin/drain?name={first}")).await.unwrap();
    assert_eq!(answer.status, 200, "{answer:?}");
    let answer = call(asked.http, "POST", "/admin/drain?name=n9").await.unwrap();
    assert!(answer.status == 409 && answer.body.contains("\"n9\" is no member"), "{answer:?}");

    let seen = view(drained).await;
    assert!(seen["drained"] == true && seen["leader"] != first && seen["role"] == "follower", "{seen}");
    assert_eq!(seen["tasks"], json!([{ "name": "job", "state": "waits", "failures": 0, "last_error": null }]));
    let ready = call(drained.http, "GET", "/readyz").await.unwrap();
    assert!(ready.status == 503 && ready.body.starts_with("drained"), "{ready:?}");
    // The copy still works.
    assert_eq!(call(drained.http, "POST", "/add").await.unwrap().status, 200);

    let next = seen["leader"].as_str().unwrap();
    let next = nodes.iter().find(|node| node.cluster.node_name() == next).unwrap();
    eventually(LONG, "the task", async || view(next).await["tasks"][0]["state"] == "runs").await;
    let metrics = call(next.http, "GET", "/metrics").await.unwrap();
    for line in
        ["slimcluster_leads 1", "slimcluster_members{state=\"alive\"} 3", "slimcluster_task_runs{task=\"job\"} 1"]
    {
        assert!(metrics.body.lines().any(|found| found == line), "{line} is not in {}", metrics.body);
    }

    let saved = call(next.http, "POST", "/admin/snapshot").await.unwrap();
    let saved: Value = serde_json::from_str(&saved.body).unwrap();
    assert!(saved["index"].as_u64() > Some(0) && view(next).await["snapshot"] == saved, "{saved}");
}

#[tokio::test]
async fn viewers_without_the_token_are_limited_and_do_not_lock_operators_out() {
    let node = serve(&MemoryNetwork::new(), 1, 1).await;
    let mut viewers = Vec::new();
    for (host, expected) in [("a.example", "200"); 32].into_iter().chain([("a.example", "503"), ("localhost", "200")]) {
        let mut viewer = TcpStream::connect(node.http).await.unwrap();
        viewer.write_all(format!("GET /cluster/live HTTP/1.1\r\nhost: {host}\r\n\r\n").as_bytes()).await.unwrap();
        let mut head = [0; 12];
        within("an answer", viewer.read_exact(&mut head)).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&head), format!("HTTP/1.1 {expected}"));
        viewers.push(viewer);
    }
}

#[tokio::test]
async fn admin_routes_refuse_unknown_parameters() {
    let node = serve(&MemoryNetwork::new(), 1, 1).await;
    for route in ["drain?", "snapshot?", "voters?target=1&", "remove?name=n9&"] {
        let answer = call(node.http, "POST", &format!("/admin/{route}node=n2")).await.unwrap();
        assert!(answer.status == 400 && answer.body.contains("`node`"), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_order_reaches_only_the_member_that_it_names() {
    let network = MemoryNetwork::new();
    let start = async |port: u16, http: SocketAddr| {
        let builder = Cluster::builder("test").node_name(format!("n{port}")).transport(network.port(port));
        let builder = builder.seeds(["127.0.0.1:1"]).membership(Swim::local()).handle_signals(false);
        builder.require_token(false).advertise_http(http.to_string()).start().await.unwrap()
    };
    let nested = async |port| {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = listener.local_addr().unwrap();
        let cluster = start(port, http).await;
        let (server, app) = (cluster.clone(), axum::Router::new().nest("/ops", cluster.admin_router()));
        Served { cluster, http, serving: tokio::spawn(async move { server.serve_on(listener, app).await }) }
    };
    let (asked, second) = (nested(1).await, nested(2).await);
    let displaced = start(3, second.http).await;
    let _unreachable = start(4, "127.0.0.1:1".parse().unwrap()).await;
    let drain = async |name: &str, runs: bool, status: u16, text: &str| {
        let is_known = |member: &Member| {
            let is_there = matches!(member.state, MemberState::Alive | MemberState::Suspect);
            member.name == name && member.http.is_some() && is_there == runs
        };
        eventually(LONG, "news of the member", async || asked.cluster.members().iter().any(is_known)).await;
        let answer = call(asked.http, "POST", &format!("/ops/admin/drain?name={name}")).await.unwrap();
        assert!(answer.status == status && answer.body.contains(text), "{name}: {answer:?}");
    };
    drain("n3", true, 200, r#"{"drained":"n3"}"#).await;
    drain("n4", true, 200, r#"{"drained":"n4"}"#).await;
    // Release 0.1.8 passes an order on over HTTP.
    let answer = call(second.http, "POST", &format!("/ops/admin/drain?id={}", displaced.node_id())).await.unwrap();
    assert!(answer.status == 409 && answer.body.contains("n2 now has the address"), "{answer:?}");
    assert_eq!(second.cluster.why_not_ready(), None);
    drain("n2", true, 200, r#"{"drained":"n2"}"#).await;
    displaced.abort().await;
    drain("n3", false, 409, "is dead or has left").await;
}
