//! Large requests, slow clients, wrong input and a full store.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prost::Message as _;
use slimcluster::testing::TestCluster;
use slimcluster_harness::golden::Log;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::servers::*;
use crate::proto::*;
use crate::store::{Command, Payload, REQUEST_BYTES_MAX, Store, check};
use crate::{Endpoint, Server};

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_requests_work_and_a_large_revision_comes_in_fragments() {
    let test = nodes(3).await;
    let large = |node: usize| put(node.to_string(), vec![node as u8; REQUEST_BYTES_MAX - 7]);
    assert_eq!(large(0).encoded_len(), REQUEST_BYTES_MAX);
    futures_util::future::try_join_all((0..3).map(|node| test[node].send(PUT, large(node)))).await.unwrap();
    assert!(test[0].all().await.iter().map(|kv| kv.value.clone()).eq((0..3).map(|node| large(node).value)));
    for (fragment, expected) in [(true, &[(1, true), (1, true), (1, false)][..]), (false, &[(3, false)])] {
        let options = WatchCreateRequest { start_revision: 5, prev_kv: true, fragment, ..Default::default() };
        let mut watch = test[0].watch_all(options).await;
        assert_eq!(test[1].send(DELETE, delete_all()).await, Ok(5));
        for expected in expected {
            assert_eq!(watch.next().await.map(|it| (it.events.len(), it.fragment)).unwrap(), *expected);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_watcher_has_no_queue_and_holds_up_no_other() {
    let test = nodes(1).await;
    let other = Port { client: Endpoint::new(test[0].address).connect().await.unwrap(), ..test[0] };
    let mut stalled = other.watch_all(WatchCreateRequest::default()).await;
    let mut quick = test[0].watch_all(WatchCreateRequest::default()).await;
    let mut idle: Duplex<_, WatchResponse> =
        test[0].open(WATCH, create(WatchCreateRequest { key: "idle".into(), ..Default::default() })).await;
    assert!(idle.next().await.unwrap().created);
    for _ in 0..100 {
        test[0].send(PUT, put("a", vec![0; 200_000])).await.unwrap();
        assert_eq!(quick.next().await.unwrap().events.len(), 1);
    }
    test[0].send(COMPACT, CompactionRequest { revision: 101, physical: true }).await.unwrap();
    let mut buffered = 0;
    while let response @ WatchResponse { compact_revision: 0, .. } = stalled.next().await.unwrap() {
        buffered += response.events.len();
        assert!(buffered < 30, "the node has kept more than the windows of HTTP/2 hold");
    }
    test[0].send(PUT, put("idle", "")).await.unwrap();
    assert_eq!(idle.next().await.unwrap().events.len(), 1, "a compaction ends no watcher that lacks nothing");
}

/// A client may renew all its leases at once, each in a frame of its own. tonic would join these frames.
#[tokio::test(flavor = "multi_thread")]
async fn a_window_full_of_small_requests_keeps_its_connection() {
    let [data, headers, settings, ping, go_away, window_update] = [0, 1, 4, 6, 7, 8];
    let frame =
        |kind, flags, stream, body: &[u8]| [&[0, 0, body.len() as u8, kind, flags, 0, 0, 0, stream], body].concat();
    let test = nodes(1).await;
    let mut socket = TcpStream::connect(test[0].address).await.unwrap();
    let mut exchange = async |parts: &[Vec<u8>], awaited| {
        socket.write_all(&parts.concat()).await.unwrap();
        let mut head = [0; 9];
        while head[3] != awaited {
            socket.read_exact(&mut head).await.unwrap();
            let mut body = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
            socket.read_exact(&mut body).await.unwrap();
            assert_ne!(head[3], go_away, "{}", body.escape_ascii());
        }
    };
    // The node cannot answer without a window, so the requests stay unread.
    let no_window = frame(settings, 0, 0, &[0, 4, 0, 0, 0, 0]);
    soon(exchange(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), no_window], window_update)).await;

    let fields =
        [(":method", "POST"), (":scheme", "http"), (":path", KEEP_ALIVE), ("content-type", "application/grpc")];
    let fields = fields
        .map(|(name, text)| [&[0, name.len() as u8], name.as_bytes(), &[text.len() as u8], text.as_bytes()].concat());
    let (acknowledgement, call) = (frame(settings, 1, 0, &[]), frame(headers, 4, 1, &fields.concat()));
    let renewal = [vec![0, 0, 0, 0, 2], LeaseId { id: 1 }.encode_to_vec()].concat();
    let renewals = frame(data, 0, 1, &renewal).repeat((256 << 10) / renewal.len());
    soon(exchange(&[acknowledgement, call, renewals, frame(ping, 0, 0, &[0; 8])], ping)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_store_takes_deletes_and_compacts_by_itself_after_ten_minutes() {
    let mut test = nodes_with(1, |builder| builder.bytes_max(1 << 20)).await;
    let port = test[0].clone();
    let fill = async || {
        while port.send(PUT, put("a", vec![0; 10_000])).await.is_ok() {}
        assert_eq!(port.send(PUT, put("b", "")).await, refused(Refusal::NoSpace));
        assert_eq!(port.post("/health", "").await.0, 503);
    };
    fill().await;
    let revision = port.send(DELETE, delete_all()).await.unwrap();
    port.send(COMPACT, CompactionRequest { revision, physical: false }).await.unwrap();
    port.send("/etcdserverpb.Maintenance/Defragment", Empty {}).await.unwrap();
    assert_eq!(port.post("/health", "").await.0, 200);

    fill().await;
    test.advance(Duration::from_secs(540)).await.unwrap();
    port.send(RANGE, RangeRequest { revision, ..everything() }).await.unwrap();
    test.advance(Duration::from_secs(130)).await.unwrap();
    until(async || port.client.call::<AlarmResponse>(ALARM, Empty {}).await.unwrap().alarms.is_empty()).await;
    assert_eq!(port.send(RANGE, RangeRequest { revision, ..everything() }).await, refused(Refusal::Compacted));
    port.send(PUT, put("b", "")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "LEFT OUT: needs Linux, for a memory limit")]
async fn without_memory_the_store_cannot_grow_but_can_shrink() {
    static LIMIT: AtomicU64 = AtomicU64::new(1 << 40);
    let setup = |cluster| async move { Ok(Port::at(serve(&cluster, |builder| builder)).await) };
    let test = TestCluster::start_with(1, |_, node| node.memory_limit(LIMIT.load(Ordering::Relaxed)), setup);
    let mut test = test.await.unwrap();
    test[0].send(GRANT, LeaseGrantRequest { id: 1, ttl: 900 }).await.unwrap();
    test[0].send(PUT, put("a", "")).await.unwrap();
    LIMIT.store(1 << 20, Ordering::Relaxed);
    test.restart(0).await.unwrap();
    until(async || test.node(0).check_memory().is_err()).await;

    let port = &test[0];
    for answer in [
        port.send(PUT, put("b", "")).await,
        port.send(TXN, all_of([nested(all_of([RequestOp::put(put("b", ""))]))])).await,
        port.send(GRANT, LeaseGrantRequest { id: 2, ttl: 900 }).await,
        port.send("/v3lockpb.Lock/Lock", LockRequest { name: "b".into(), lease: 1 }).await,
        port.send("/slimcluster.Etcd/Import", ImportRequest::default()).await,
    ] {
        assert_eq!(answer, refused(Refusal::NoSpace));
    }
    assert_eq!(port.client.call::<AlarmResponse>(ALARM, Empty {}).await.unwrap().alarms.len(), 1);
    assert_eq!([port.get("/health").await.0, port.get("/readyz").await.0], [503, 200]);
    port.send(KEEP_ALIVE, LeaseId { id: 1 }).await.unwrap();
    let revision = port.send(DELETE, delete_all()).await.unwrap();
    port.send(COMPACT, CompactionRequest { revision, physical: false }).await.unwrap();
    port.send(REVOKE, LeaseId { id: 1 }).await.unwrap();
}

fn many(inner: TxnRequest) -> TxnRequest {
    all_of(vec![nested(inner); 60].into_iter().chain([RequestOp::put(put("b", ""))]))
}

fn all_exist() -> Compare {
    Compare { key: "\0".into(), range_end: "\0".into(), result: 1, ..Compare::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_request_cannot_cause_unbounded_work() {
    let setup = |cluster| async move { Ok(Port::at(serve(&cluster, |server| server)).await) };
    let test =
        TestCluster::start_with(1, |_, node| node.request_timeout(Duration::from_secs(300)), setup).await.unwrap();
    test[0].send(PUT, put("a", vec![0; 1 << 20])).await.unwrap();
    let ranges = many(all_of(vec![RequestOp::range(everything()); 60]));
    assert_eq!(test[0].send(TXN, ranges).await, refused(Refusal::AnswerTooLarge));
    for batch in 0..5 {
        test[0].send(TXN, all_of((0..128).map(|key| RequestOp::put(put(vec![batch, key], ""))))).await.unwrap();
    }
    // The value counts once for each key.
    let large = Compare { value: vec![0; 1 << 20].into(), ..all_exist() };
    let compare = TxnRequest { compare: vec![large], ..all_of([RequestOp::put(put("b", ""))]) };
    assert_eq!(test[0].send(TXN, compare).await, refused(Refusal::TooManyOperations));
}

/// On a busy machine, a debug build can take a minute for the allowed compares. So this test has no timeout.
#[test]
fn many_small_compares_cannot_cause_unbounded_work() {
    let mut log = Log::<Store>::default();
    log.apply(Command::Open { cluster_id: 1, bytes_max: 1 << 30 }).unwrap();
    let mut send = |txn: TxnRequest| log.apply(Command::Txn(Payload(None, txn.encode_to_vec().into()))).map(drop);
    for batch in 0..5 {
        send(all_of((0..128).map(|key| RequestOp::put(put(vec![batch, key], ""))))).unwrap();
    }
    let compares = many(TxnRequest { compare: vec![all_exist(); 60], ..TxnRequest::default() });
    assert_eq!(check(&compares), Ok(()));
    assert_eq!(send(compares), Err(Refusal::TooManyOperations));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_only_after_its_whole_request_learns_that_it_is_too_large() {
    let (test, mut answer) = (nodes(1).await, String::new());
    let body = format!(r#"{{"key": "{}"}}"#, "A".repeat(40 << 20));
    let request =
        format!("POST /v3/kv/put HTTP/1.1\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let mut socket = TcpStream::connect(test[0].address).await.unwrap();
    soon(socket.write_all(request.as_bytes())).await.unwrap();
    soon(socket.read_to_string(&mut answer)).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 429") && answer.contains("larger than max"), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_explains_wrong_requests() {
    let test = nodes(1).await;
    for (path, body, status, text) in [
        ("kv/put", r#"{"key": "foo"}"#, 400, r#"key: give base64, not "foo""#),
        ("kv/put", r#"{"key": "#, 400, "give JSON"),
        ("kv/put", "[]", 400, "give an object"),
        ("kv/put", "{}{}", 400, "exactly one"),
        ("kv/range", r#"{"limit": 1e30}"#, 400, "limit: give an integer"),
        ("kv/range", r#"{"sort_order": "up"}"#, 400, "NONE or ASCEND or DESCEND"),
        ("kv/range", r#"{"key": "YQ==", "sort_target": -9}"#, 400, "invalid sort option"),
        ("watch", r#"{"create_request": 1}"#, 400, "create_request: give an object"),
        ("maintenance/snapshot", "", 501, "slimcluster backup"),
        ("cluster/member/remove", "", 501, "slimcluster remove"),
        ("auth/role/add", "", 501, "--etcd-user"),
        ("kv/get", "", 404, "kv/get"),
    ] {
        let answer = test[0].post(&format!("/v3/{path}"), body).await;
        assert!(answer.0 == status && answer.1["message"].as_str().unwrap().contains(text), "{body}: {answer:?}");
    }
}

#[test]
fn wrong_settings_are_refused_with_a_remedy() {
    let (local, open) = (|| Server::builder(" http://localhost:0/\n"), || Server::builder("0.0.0.0:0"));
    let bound = local().advertise("n1:2379").bind().unwrap();
    for (builder, remedy) in [
        (open(), "--etcd-cert"),
        (open().user("root", "secret"), "--etcd-cert"),
        (open().tls("Cargo.toml", "Cargo.toml"), "--etcd-client-ca"),
        (open().tls("Cargo.toml", "Cargo.toml").user("root", "secret"), "PEM"),
        (local().client_ca("Cargo.toml"), "a certificate and a key"),
        (local().user("root", ""), "not empty"),
        (local().bytes_max(1), "1 MiB"),
        (local().advertise("http://0.0.0.0:2379"), "clients can reach"),
        (Server::builder("https://127.0.0.1:0"), "with a certificate"),
        (Server::builder("2379"), "127.0.0.1:2379"),
        (Server::builder(bound.address()), "free"),
    ] {
        let error = builder.bind().unwrap_err().to_string();
        assert!(error.contains(remedy), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_full_of_keys_without_values_gets_room_again() {
    let mut test = nodes_with(1, |builder| builder.bytes_max(1 << 20)).await;
    let port = test[0].clone();
    // 128 such keys fill the store exactly.
    let marker = |number: u8| put(vec![number; 8_192 - 150], "");
    port.send(TXN, all_of((0..128).map(marker).map(RequestOp::put))).await.unwrap();
    assert_eq!(port.send(PUT, marker(0)).await, refused(Refusal::NoSpace));
    let revision = port.send(DELETE, delete_all()).await.unwrap();
    port.send(COMPACT, CompactionRequest { revision, physical: true }).await.unwrap();

    // Very little history keeps this store above 98 %.
    port.send(TXN, all_of((0..125).map(marker).map(RequestOp::put))).await.unwrap();
    for bytes in [5_000, 0] {
        port.send(PUT, put("a", vec![0; bytes])).await.unwrap();
    }
    assert_eq!(port.send(PUT, put("b", vec![0; 30_000])).await, refused(Refusal::NoSpace));
    assert_eq!(port.post("/health", "").await.0, 503);
    test.advance(Duration::from_secs(670)).await.unwrap();
    until(async || port.post("/health", "").await.0 == 200).await;
}
